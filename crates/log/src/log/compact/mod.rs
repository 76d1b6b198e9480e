//! Log compaction, which keeps only the newest record of each key, like Kafka's log cleaner.
//!
//! A pass first reads the records appended since the last pass, and builds a map from each key to
//! its newest offset. It then visits the closed segments, oldest first, and rewrites those that
//! hold a superseded record or an expired tombstone. Records are removed from inside their batches
//! and every entry stays, so the Raft log has no gaps.
//!
//! The records of an aborted transaction supersede nothing, and are all removed. Markers stay. If the
//! new records include transactional ones, the pass reads ahead to their markers before it adds
//! their keys to the map.
//!
//! Invariants:
//! - Within the range that the map covers, a key's newest record is never removed, unless it is an
//!   expired tombstone.
//! - Segments are rewritten oldest first, and each is durable before the next. So even after a
//!   crash, a tombstone is never removed before the records that it supersedes.
//! - A pass only considers committed records, so a Raft truncation cannot affect them.
//! - Below the offset that a pass has reached, aborted batches are empty.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use smallvec::SmallVec;
use tidelog_types::batch::{self, BatchError, BatchKind, BatchView, Info, Keyed};
use tidelog_types::transaction::AbortedSet;
use tidelog_types::{LogIndex, Offset, canary};

use super::Log;
use super::compacted::Compacted;
use super::rewrite::{Closed, Rewrite};
use crate::entry::{Entry, Header, Kind, NewEntry};
use crate::envelope::Part;
use crate::error::Error;

/// The memory that compaction uses for each record key that it tracks, in addition to the key
/// itself.
const KEY_BYTES: usize = 64;

/// The memory limits of a compaction pass.
#[derive(Clone, Copy, Debug)]
pub struct CompactLimits {
    /// The most bytes of memory that a compaction pass may use to track each key's newest offset.
    /// When it reaches this limit, the pass compacts only the records that it has read so far. The
    /// next pass continues from there, and has to read all segments again.
    pub keys_bytes_max: usize,
    /// The maximum decompressed size of a batch. Larger batches are not compacted.
    pub inflate_bytes_max: usize,
}

/// Statistics of a compaction pass.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct CompactReport {
    /// Bytes that were read.
    pub read: u64,
    /// Bytes that were written.
    pub written: u64,
    /// Bytes of disk space that were freed.
    pub freed: u64,
    /// The number of records removed.
    pub removed: u64,
}

/// The result of one step of a compaction pass.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CompactStep {
    /// The step read this many bytes, and there is more to do.
    Read(u64),
    /// The pass has finished.
    Over(CompactReport),
}

/// One compaction pass over a log.
#[derive(Debug)]
pub struct Compaction {
    log: Arc<Log>,
    since: u64,
    rule: Rule,
    /// The offsets up to which this pass should compact the log. The pass stops earlier if it
    /// reaches its memory limit for tracking keys.
    goal: Compacted,
    phase: Phase,
    report: CompactReport,
}

/// Decides which records a compaction pass keeps and which it removes.
#[derive(Debug)]
struct Rule {
    limits: CompactLimits,
    /// The newest offset of each key, among the records from the end of the previous compaction
    /// pass up to `end`.
    newest: HashMap<Bytes, Offset>,
    keys_bytes: usize,
    /// Records at or above this offset are kept.
    end: Offset,
    /// Tombstones below this offset are removed.
    tombstones_to: Offset,
    /// The aborted transactions among the new records. `None` until the pass meets a transaction.
    aborted: Option<AbortedSet>,
}

#[derive(Debug)]
enum Phase {
    /// The pass is building the map from keys to their newest offsets, and reads this entry next.
    Keys(LogIndex),
    /// The pass is reading ahead to find the aborted transactions, and reads the entry `next`. It
    /// continues with the keys at `resume`.
    Markers { next: LogIndex, resume: LogIndex },
    /// The pass is about to pick the next segment: the first that starts at or after this index.
    Segment(LogIndex),
    /// The pass is checking whether the segment `closed` has any record to remove. `next` is the
    /// index of the entry at which the check continues.
    Check { closed: Closed, next: LogIndex },
    /// Rewriting a segment.
    Write(Box<Rewrite>),
    /// Nothing is left to do.
    Over,
}

impl Compaction {
    /// Starts a pass that compacts the log up to the offsets in `goal`, which must cover only
    /// committed records outside open transactions. Records above [`Compacted::to`] and records in the active segment are
    /// kept.
    #[must_use]
    pub fn new(log: Arc<Log>, goal: Compacted, limits: CompactLimits) -> Self {
        let since = log.uncompactions();
        let done = log.compacted();
        let (from, end) = {
            let state = log.state();
            let behind = state.segments.partition_point(|s| s.base_offset() <= done.to);
            let from = state.segments[behind.saturating_sub(1)].first_index();
            // The records below the log start offset are already deleted, so treat that range as
            // compacted.
            (from, done.to.max(state.first().base_offset().min(goal.to)))
        };
        let rule = Rule {
            limits,
            newest: HashMap::new(),
            keys_bytes: 0,
            end,
            tombstones_to: goal.tombstones_to,
            aborted: None,
        };
        let phase = Phase::Keys(from);
        Self { log, since, rule, goal, phase, report: CompactReport::default() }
    }

    /// Continues the compaction pass, processing about `bytes` bytes of the log. Blocks.
    ///
    /// # Errors
    /// Corruption, an I/O error, or [`Error::Gone`] if the log was truncated or purged
    /// concurrently, in which case the caller should start a new pass. Segments that were already
    /// rewritten stay compacted.
    pub fn step(&mut self, bytes: usize) -> Result<CompactStep, Error> {
        let before = self.report.read;
        self.phase = match std::mem::replace(&mut self.phase, Phase::Over) {
            Phase::Keys(next) => self.note_keys(next, bytes)?,
            Phase::Markers { next, resume } => self.find_markers(next, resume, bytes)?,
            Phase::Segment(from) => self.begin_segment(from)?,
            Phase::Check { closed, next } => self.check_segment(closed, next, bytes)?,
            Phase::Write(rewrite) => self.write(rewrite, bytes)?,
            Phase::Over => Phase::Over,
        };
        Ok(match self.phase {
            Phase::Over => CompactStep::Over(self.report),
            _ => CompactStep::Read(self.report.read - before),
        })
    }

    fn note_keys(&mut self, mut next: LogIndex, bytes: usize) -> Result<Phase, Error> {
        let active = self.log.state().last().first_index();
        if next >= active {
            return Ok(Phase::Segment(LogIndex::ZERO));
        }
        for entry in self.load(next, active, bytes)? {
            let end = entry.header.next_offset();
            if end > self.goal.to || self.rule.is_full() {
                return Ok(Phase::Segment(LogIndex::ZERO));
            }
            let has_transaction = || entry.body.batch_kinds().contains(&BatchKind::Transactional);
            if end > self.rule.end && self.rule.aborted.is_none() && has_transaction() {
                return Ok(Phase::Markers { next, resume: next });
            }
            next = entry.header.index().next();
            if end > self.rule.end {
                self.rule.note(&entry)?;
                self.rule.end = end;
            }
        }
        Ok(Phase::Keys(next))
    }

    /// Reads up to the goal, and then on until every transaction below the goal has ended.
    fn find_markers(
        &mut self,
        mut next: LogIndex,
        resume: LogIndex,
        bytes: usize,
    ) -> Result<Phase, Error> {
        let entries = self.load(next, self.log.log_tail().next_index(), bytes)?;
        let aborted = self.rule.aborted.get_or_insert_default();
        for entry in entries {
            let (end, is_below_goal) =
                (entry.header.next_offset(), entry.header.base_offset < self.goal.to);
            let batches = entry.batches.iter().zip(entry.body.batch_kinds());
            for (info, kind) in batches.filter(|_| !entry.header.void) {
                match is_below_goal {
                    true => aborted.observe(info.producer_id, info.base_offset, kind),
                    false => aborted.observe_later(info.producer_id, info.base_offset, kind),
                }
            }
            // Leave the rest to the next pass if the transactions take too much memory.
            if aborted.iter().len() * KEY_BYTES > self.rule.limits.keys_bytes_max {
                self.goal.to = self.goal.to.min(end);
            }
            if end >= self.goal.to && aborted.is_resolved() {
                return Ok(Phase::Keys(resume));
            }
            next = entry.header.index().next();
        }
        Ok(Phase::Markers { next, resume })
    }

    fn begin_segment(&mut self, from: LogIndex) -> Result<Phase, Error> {
        let first = {
            let state = self.log.state();
            let closed = state.segments.len() - 1;
            let mut rest = state.segments.iter().take(closed);
            rest.find(|segment| segment.first_index() >= from).cloned()
        };
        let Some(first) = first.filter(|first| first.base_offset() < self.rule.end) else {
            return self.finish();
        };
        let closed = self.log.closed_segment(first.first_index())?;
        let next = closed.segment.first_index();
        Ok(Phase::Check { closed, next })
    }

    fn check_segment(
        &mut self,
        closed: Closed,
        mut next: LogIndex,
        bytes: usize,
    ) -> Result<Phase, Error> {
        let end = closed.end.next_index();
        for entry in self.load(next, end, bytes)? {
            if self.rule.removes_from(&entry)? {
                return Ok(Phase::Write(Box::new(Rewrite::begin(&self.log, closed)?)));
            }
            next = entry.header.index().next();
        }
        Ok(if next < end { Phase::Check { closed, next } } else { Phase::Segment(end) })
    }

    fn write(&mut self, mut rewrite: Box<Rewrite>, bytes: usize) -> Result<Phase, Error> {
        let missing = rewrite.missing();
        if missing.is_empty() {
            let (old, new) = (rewrite.segment().end(), rewrite.bytes());
            self.report.written += new;
            self.report.freed += old.saturating_sub(new);
            rewrite.finish(|| Ok(()))?;
            return Ok(Phase::Segment(missing.start));
        }
        let mut run = Vec::new();
        for entry in self.load(missing.start, missing.end, bytes)? {
            let (entry, removed) = self.rule.apply(entry)?;
            self.report.removed += removed;
            run.push(entry);
        }
        rewrite.push(run)?;
        Ok(Phase::Write(rewrite))
    }

    fn finish(&mut self) -> Result<Phase, Error> {
        let Compacted { to, tombstones_to } = self.log.compacted();
        let reached = Compacted {
            to: self.rule.end.max(to),
            tombstones_to: self.goal.tombstones_to.min(self.rule.end).max(tombstones_to),
        };
        if reached != (Compacted { to, tombstones_to }) {
            let noted = self.log.note_compacted(reached, self.since);
            noted.map_err(Error::io("save the compaction progress of", &self.log.dir))?;
        }
        Ok(Phase::Over)
    }

    /// Loads about `bytes` of entries starting at `from`, and at least one entry.
    fn load(&mut self, from: LogIndex, end: LogIndex, bytes: usize) -> Result<Vec<Entry>, Error> {
        let entries = self.log.load(from..end, bytes)?;
        if entries.is_empty() {
            return Err(Error::Gone { index: from });
        }
        let batches = entries.iter().flat_map(|entry| &entry.batches);
        self.report.read += batches.map(|info| u64::from(info.bytes)).sum::<u64>();
        Ok(entries)
    }
}

impl Rule {
    fn is_full(&self) -> bool {
        self.keys_bytes >= self.limits.keys_bytes_max
    }

    /// Adds the keys of an entry's records to the map from keys to their newest offsets.
    fn note(&mut self, entry: &Entry) -> Result<(), Error> {
        let mut added = 0;
        for (info, part) in batches(entry)? {
            if self.is_aborted(&info, &part) && !canary!(AbortedKeysCompact) {
                continue;
            }
            let newest = &mut self.newest;
            each_key(&info, &part, self.limits.inflate_bytes_max, |offset, record| {
                let Some(key) = record.key else { return };
                match newest.get_mut(key) {
                    Some(newest) => *newest = offset,
                    None => {
                        newest.insert(Bytes::copy_from_slice(key), offset);
                        added += key.len() + KEY_BYTES;
                    }
                }
            });
        }
        self.keys_bytes += added;
        Ok(())
    }

    /// Whether a batch belongs to an aborted transaction.
    fn is_aborted(&self, info: &Info, part: &[u8]) -> bool {
        let contains = |aborted: &AbortedSet| aborted.contains(info.producer_id, info.base_offset);
        BatchKind::of(part) == BatchKind::Transactional
            && self.aborted.as_ref().is_some_and(contains)
    }

    /// Whether to keep a record. Records without a key are always kept.
    fn keeps(&self, offset: Offset, record: &Keyed<'_>) -> bool {
        let Some(key) = record.key else { return true };
        if offset >= self.end {
            return true;
        }
        let is_over = record.is_tombstone && offset < self.tombstones_to;
        match self.newest.get(key) {
            Some(newest) if canary!(CompactionTakesNewest) => offset < *newest,
            Some(newest) if offset < *newest => false,
            _ => !is_over,
        }
    }

    /// Whether compaction would remove any record from this entry.
    fn removes_from(&mut self, entry: &Entry) -> Result<bool, Error> {
        if entry.header.base_offset >= self.end {
            return Ok(false);
        }
        let mut takes = false;
        for (info, part) in batches(entry)? {
            let is_aborted = self.is_aborted(&info, &part);
            let is_decoded =
                each_key(&info, &part, self.limits.inflate_bytes_max, |offset, record| {
                    takes |= is_aborted || !self.keeps(offset, record);
                });
            if !is_decoded {
                self.keep_tombstones_from(entry.header.base_offset);
            }
        }
        Ok(takes)
    }

    /// Keeps all tombstones from `offset` on. Called when the batch at `offset` cannot be decoded,
    /// and so cannot be compacted. That batch may hold old values of keys that were deleted later.
    /// Removing their tombstones would bring those values back.
    fn keep_tombstones_from(&mut self, offset: Offset) {
        self.tombstones_to = self.tombstones_to.min(offset);
    }

    /// Returns the compacted entry and the number of records removed from it.
    fn apply(&mut self, entry: Entry) -> Result<(NewEntry, u64), Error> {
        let mut parts = entry.body.load()?;
        let mut removed = 0;
        let mut now = SmallVec::<[Part; 1]>::new();
        for (info, part) in batches(&entry)? {
            now.push(Part { bytes: info.bytes, crc: info.crc });
            let at = now.len() - 1;
            match self.retain(&info, &part) {
                Ok(Some((left, gone))) => {
                    parts[at] = left;
                    removed += gone;
                }
                Ok(None) => {}
                Err(_) => self.keep_tombstones_from(entry.header.base_offset),
            }
        }
        let Header { position, kind, append_time, ordinal, chain, .. } = entry.header;
        let original = match entry.original {
            Some(original) => Some(original),
            None => (removed > 0).then_some(now),
        };
        let expect_chain = Some(chain);
        let body = parts;
        let entry = NewEntry { position, kind, append_time, ordinal, body, expect_chain, original };
        Ok((entry, removed))
    }

    /// Returns the compacted batch and the number of records removed, or `None` if it is unchanged.
    /// An error means that this broker cannot decompress the batch. The caller does not treat that
    /// as corruption, and keeps the batch as it is.
    fn retain(&self, info: &Info, part: &Bytes) -> Result<Option<(Bytes, u64)>, BatchError> {
        let view = BatchView::new(part)?;
        if view.is_control() {
            return Ok(None);
        }
        let (base, is_aborted, mut gone) = (view.base_offset(), self.is_aborted(info, part), 0);
        let left = batch::retain(part, self.limits.inflate_bytes_max, |record| {
            let keeps = !is_aborted && self.keeps(placed(info, base, record.offset), &record);
            gone += u64::from(!keeps);
            keeps
        });
        Ok(left?.map(|left| (left, gone)))
    }
}

/// Returns the record batches of an entry, each with a header that has its assigned offsets. The
/// list is empty if the log ignores the entry's records ([`Header::void`]), because such records
/// have no offsets.
fn batches(entry: &Entry) -> Result<Vec<(Info, Bytes)>, Error> {
    if entry.header.kind != Kind::Records || entry.header.void {
        return Ok(Vec::new());
    }
    let parts = entry.body.load()?;
    Ok(entry.batches.iter().copied().zip(parts).collect())
}

/// Calls `each` with the offset and key of every record in a batch, skipping control batches.
/// Returns `false` if some records could not be decompressed or decoded.
fn each_key(
    info: &Info,
    part: &Bytes,
    inflate_bytes_max: usize,
    mut each: impl FnMut(Offset, &Keyed<'_>),
) -> bool {
    let Ok(view) = BatchView::new(part) else { return false };
    if view.is_control() {
        return true;
    }
    let base = view.base_offset();
    let each = |record: Keyed<'_>| each(placed(info, base, record.offset), &record);
    batch::each_key(part, inflate_bytes_max, each).is_ok()
}

/// Converts a decoded record's `offset` to its real offset in the partition. A cached batch may
/// still have the base offset that its producer sent (`base`), and its records are decoded relative
/// to that. `info` has the base offset that the log assigned.
fn placed(info: &Info, base: Offset, offset: Offset) -> Offset {
    info.base_offset.plus(offset.0 - base.0)
}
