//! Checks a recovered disk against the entries and votes that it must and may contain.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use tidelog_log::flusher::InlineFlusher;
use tidelog_log::sim::{CrashPlan, Image, SimDisk, Timeline};
use tidelog_log::{Checkpoint, Kind, Log, OpenError, Vote};
use tidelog_types::batch;
use tidelog_types::{LogIndex, LogPosition, Offset};

use crate::support::*;

/// An entry as a reader sees it: position, chain checksum, and body without base offsets and
/// epochs.
pub(super) type Seen = (LogPosition, u32, Vec<Bytes>);

/// A log-level event, recorded in order with the disk operations.
#[derive(Clone, Debug)]
pub(super) enum Event {
    Created,
    Appended(Vec<Seen>),
    /// An append completed: all entries below this index are durable.
    Acked(u64),
    Cutting(u64),
    Truncation,
    /// A purge has started, so the log may begin at any of these indexes.
    Purging(Vec<u64>),
    Purged(u64),
    Resetting(Checkpoint),
    Reset,
    /// A compaction has started, so superseded records below this offset may be gone.
    Compacting(u64),
    Voting(Vote),
    Voted(Vote),
}

/// The state that a recovered disk must and may contain.
#[derive(Clone, Debug, Default)]
pub(super) struct Expected {
    created: bool,
    /// The current log, including unflushed entries.
    log: BTreeMap<u64, Seen>,
    acked_end: u64,
    cutting: Option<u64>,
    firsts: BTreeSet<u64>,
    resetting: Option<Checkpoint>,
    /// Whether compaction may have removed records from entries.
    compacted: bool,
    /// The newest record below this offset must still exist.
    newest_below: Option<u64>,
    voted: Option<Vote>,
    voting: Vec<Vote>,
}

impl Expected {
    pub(super) fn step(&mut self, event: &Event) {
        match event {
            Event::Created => {
                self.created = true;
                self.firsts = [0].into();
            }
            Event::Appended(entries) => {
                self.log.extend(entries.iter().map(|entry| (entry.0.index.0, entry.clone())));
            }
            Event::Acked(end) => self.acked_end = *end,
            Event::Cutting(end) => {
                self.cutting = Some(*end);
                self.acked_end = self.acked_end.min(*end);
                // Raft never truncates committed entries, which are the only ones that get
                // compacted. This script can, so the newest record may be gone.
                self.newest_below = None;
            }
            Event::Truncation => {
                let end = self.cutting.take().expect("a cut began");
                self.log.split_off(&end);
            }
            Event::Purging(firsts) => self.firsts.extend(firsts),
            Event::Purged(first) => self.firsts = [*first].into(),
            Event::Resetting(start) => self.resetting = Some(start.clone()),
            Event::Reset => {
                let start = self.resetting.take().expect("a reset began");
                self.firsts = [start.index.0].into();
                self.acked_end = start.index.0;
                self.log.clear();
                self.newest_below = None;
            }
            Event::Compacting(to) => {
                self.compacted = true;
                self.newest_below = Some(*to);
            }
            Event::Voting(vote) => self.voting.push(*vote),
            Event::Voted(vote) => {
                self.voted = Some(*vote);
                self.voting.clear();
            }
        }
    }
}

/// Recovers the log from a disk and checks it. An error describes the violation.
pub(super) fn check(disk: &SimDisk, expected: &Expected) -> Result<(), String> {
    let node = Node::with(Arc::new(disk.clone()), data(), Arc::new(InlineFlusher::default()), None)
        .map_err(|err| format!("votes: {err}"))?
        .segment_bytes(9000)
        .cache_bytes(0);

    let vote = node.env.votes.get(group()).and_then(|record| record.vote);
    let vote_fits =
        vote == expected.voted || vote.is_some_and(|vote| expected.voting.contains(&vote));
    if !vote_fits {
        return Err(format!("vote {vote:?}, voted {:?}", expected.voted));
    }

    let opened = match node.try_open() {
        Ok(opened) => opened,
        // The crash came before the log was created, so creating it must work and yield an empty
        // log.
        Err(OpenError::Missing { .. }) if !expected.created => {
            let created = Log::create(node.env.clone(), group(), node.config.clone());
            created.map_err(|err| format!("create: {err}"))?;
            return Ok(());
        }
        Err(err) => return Err(format!("open: {err}")),
    };
    let log = opened.log;
    let seen = try_contents(&log)?;
    if !expected.created {
        return if seen.is_empty() { Ok(()) } else { Err("entries before create".into()) };
    }
    let reset_done = expected
        .resetting
        .as_ref()
        .is_some_and(|start| seen.is_empty() && log.log_tail() == start.frontier);
    if !reset_done {
        check_entries(&log, &seen, expected)?;
    }
    let start = log.oldest_checkpoint().map_err(|err| err.to_string())?;
    if start.is_none() != (log.first_index() == LogIndex::ZERO) {
        return Err("a log that does not begin at 0 has no checkpoint".into());
    }
    log.newest_checkpoint().map_err(|err| err.to_string())?;

    // The log must accept new entries, and they must survive another power loss.
    let entry = next_records(&log.log_tail(), 9, 1, 50);
    log.append(vec![entry], Box::new(|_| {})).map_err(|err| err.to_string())?;
    if log.synced_end() != log.log_tail().next_index() {
        return Err("the log does not go on".into());
    }
    let seen = try_contents(&log)?;
    disk.crash(CrashPlan::LoseAll);
    let log = Node::start(disk).try_open().map_err(|err| format!("open again: {err}"))?.log;
    if try_contents(&log)? != seen {
        return Err("what was recovered is lost in the next power cut".into());
    }
    Ok(())
}

/// Like [`check`], but the log may also report corruption or a torn tail, which its replicas then
/// repair. Returns whether it did.
pub(super) fn check_garbled(image: &Image, expected: &Expected) -> Result<bool, String> {
    let node = Node::start(&SimDisk::of(image.clone()));
    let is_corrupt = matches!(node.try_open(), Err(OpenError::Corrupt { .. }));
    if is_corrupt || Log::has_torn_marker(&node.env, group()).unwrap() {
        return Ok(true);
    }
    check(&SimDisk::of(image.clone()), expected).map(|()| false)
}

pub(super) fn check_entries(log: &Log, seen: &[Seen], expected: &Expected) -> Result<(), String> {
    let first = log.first_index().0;
    if !expected.firsts.contains(&first) {
        return Err(format!("begins at {first}, not one of {:?}", expected.firsts));
    }
    let end = first + seen.len() as u64;
    if end < expected.acked_end {
        return Err(format!("ends at {end}, {} were completed", expected.acked_end));
    }
    for entry in seen {
        let appended = expected.log.get(&entry.0.index.0);
        let is_left_of = |appended| expected.compacted && is_left_of(entry, appended);
        if appended != Some(entry) && !appended.is_some_and(is_left_of) {
            return Err(format!("entry {} was never appended so", entry.0));
        }
    }
    check_newest(log, expected)?;
    let mut offset = log.log_start();
    while offset < log.written_end() {
        let read = log.read(offset, log.written_end(), 4000).map_err(|err| err.to_string())?;
        if read.next <= offset {
            return Err(format!("reading stands still at {offset}"));
        }
        offset = read.next;
    }
    Ok(())
}

/// Whether `entry` could be a compacted form of `appended`: it has the same position, chain
/// checksum and batch offsets.
fn is_left_of(entry: &Seen, appended: &Seen) -> bool {
    // After the stamped prefix come the magic, the CRC, the attributes and the last offset delta.
    let delta = |part: &Bytes| part.get(7..11).map(Bytes::copy_from_slice);
    let same_offsets =
        entry.2.iter().zip(&appended.2).all(|(left, whole)| delta(left) == delta(whole));
    (entry.0, entry.1) == (appended.0, appended.1)
        && entry.2.len() == appended.2.len()
        && same_offsets
}

/// All records in the script have the same key, so the newest one that compaction saw must still
/// exist.
fn check_newest(log: &Log, expected: &Expected) -> Result<(), String> {
    let Some(end) = expected.newest_below.filter(|end| *end > log.log_start().0) else {
        return Ok(());
    };
    let read = log.read(Offset(end - 1), Offset(end), 1).map_err(|err| err.to_string())?;
    let batch = read.batches.first().ok_or("the newest record is not to be read")?;
    let records = batch::records(batch, 0).map_err(|err| err.to_string())?;
    let is_there = records.filter_map(Result::ok).any(|record| record.offset.0 == end - 1);
    if is_there { Ok(()) } else { Err(format!("record {} is gone", end - 1)) }
}

pub(super) fn try_contents(log: &Log) -> Result<Vec<Seen>, String> {
    let mut seen = Vec::new();
    let (mut from, end) = (log.first_index(), log.log_tail().next_index());
    while from < end {
        for entry in log.load(from..end, 1 << 20).map_err(|err| err.to_string())? {
            let body = entry.body.load().map_err(|err| err.to_string())?;
            let unstamped = body.iter().map(|part| match entry.header.kind {
                Kind::Records => part.slice(16..),
                _ => part.clone(),
            });
            from = entry.header.position.index.next();
            seen.push((entry.header.position, entry.header.chain, unstamped.collect()));
        }
    }
    Ok(seen)
}

/// Kills the process, reopens the log, and then cuts the power. Everything that the second process
/// recovered must survive.
pub(super) fn check_kill(timeline: &Timeline, expected: &Expected) -> Result<(), String> {
    let disk = SimDisk::resume(timeline.clone());
    if !expected.created {
        return check(&disk, expected);
    }
    let node = Node::start(&disk);
    let log = node.try_open().map_err(|err| format!("open: {err}"))?.log;
    let (seen, votes) = (try_contents(&log)?, node.env.votes.groups());
    disk.crash(CrashPlan::LoseAll);
    let node = Node::start(&disk);
    let log = node.try_open().map_err(|err| format!("open after the power cut: {err}"))?.log;
    if try_contents(&log)? != seen {
        return Err("what the second process saw is lost".into());
    }
    let kept: Vec<_> = node.env.votes.groups().iter().map(|(_, record)| record.vote).collect();
    if kept != votes.iter().map(|(_, record)| record.vote).collect::<Vec<_>>() {
        return Err("the vote that the second process saw is lost".into());
    }
    check(&disk, expected)
}
