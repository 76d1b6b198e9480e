//! The scripts that run against a log while its disk operations are recorded.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use tidelog_log::disk::Disk;
use tidelog_log::flusher::StepFlusher;
use tidelog_log::sim::{Op, SimDisk};
use tidelog_log::{Checkpoint, Compacted, Kind, Log, LogTail, NewEntry, Vote};
use tidelog_types::{LogIndex, NodeId, Offset, Term, Timestamp};

use super::check::Event;
use crate::support::*;

/// One run of a script, which records disk operations interleaved with log events.
pub(super) struct Script {
    disk: SimDisk,
    /// Set once the log is created. From then on, a faulty disk skips its fsyncs.
    armed: Arc<AtomicBool>,
    node: Node,
    log: Option<Arc<Log>>,
    events: Arc<Mutex<Vec<Event>>>,
    term: u64,
}

impl Script {
    pub(super) fn new(wrap: impl FnOnce(SimDisk, Arc<AtomicBool>) -> Arc<dyn Disk>) -> Self {
        let disk = SimDisk::new();
        let armed = Arc::new(AtomicBool::new(false));
        disk.record();
        let steps = Arc::new(StepFlusher::default());
        let node = Node::with(
            wrap(disk.clone(), Arc::clone(&armed)),
            data(),
            Arc::clone(&steps) as _,
            Some(steps),
        )
        .expect("votes open")
        .segment_bytes(9000);
        Self { disk, armed, node, log: None, events: Arc::default(), term: 1 }
    }

    pub(super) fn event(&self, event: Event) {
        note(&self.disk, &self.events, event);
    }

    pub(super) fn log(&self) -> &Log {
        self.log.as_ref().expect("the log was created")
    }

    /// Makes all small writes use the journal, or none.
    fn use_journal(&self, uses: bool) {
        self.node.env.votes.journal().set_logs_min(uses.then_some(1));
    }

    fn reuse_journal_files(&self) {
        self.node.env.votes.journal().enable_reuse(Arc::clone(&self.node.env.generations));
    }

    fn drain_journal(&self) {
        self.node.env.votes.journal().drain().expect("the journal is drained");
    }

    pub(super) fn create(&mut self) {
        self.log = Some(self.node.create());
        self.event(Event::Created);
        self.armed.store(true, Ordering::Relaxed);
    }

    /// Appends one entry per body size, and then flushes them together.
    pub(super) fn append(&self, sizes: &[usize]) {
        for size in sizes {
            let entry = self.next_entry(*size);
            let body = entry.body.iter().map(|part| match entry.kind {
                Kind::Records => part.slice(16..),
                _ => part.clone(),
            });
            let header = self.log().log_tail().step(&entry).expect("entry fits");
            let seen = (entry.position, header.chain, body.collect());
            self.event(Event::Appended(vec![seen]));
            let (disk, events) = (self.disk.clone(), Arc::clone(&self.events));
            let end = entry.position.index.0 + 1;
            let done = Box::new(move |result: Result<(), _>| {
                result.expect("flush succeeds");
                note(&disk, &events, Event::Acked(end));
            });
            self.log().append(vec![entry], done).expect("append");
        }
        self.node.step();
    }

    pub(super) fn next_entry(&self, size: usize) -> NewEntry {
        let log_tail = self.log().log_tail();
        let index = log_tail.next_index().0;
        match size {
            0 => noop(self.term, index),
            1 => command(self.term, index, b"a command"),
            size => next_records(&log_tail, self.term, 3, size / 3),
        }
    }

    pub(super) fn vote(&mut self, term: u64) {
        self.term = term;
        let vote =
            Vote { term: Term(term), node: Some(NodeId::new(term as u32 % 3, 1)), committed: true };
        self.event(Event::Voting(vote));
        let (disk, events) = (self.disk.clone(), Arc::clone(&self.events));
        self.node.env.votes.save_vote(
            group(),
            vote,
            Box::new(move |result| {
                result.expect("vote is saved");
                note(&disk, &events, Event::Voted(vote));
            }),
        );
        self.node.step();
    }

    pub(super) fn tick(&self) {
        self.node.env.votes.tick();
        self.node.step();
    }

    pub(super) fn truncate(&self, end: u64) {
        self.event(Event::Cutting(end));
        self.log().truncate_after(end.checked_sub(1).map(LogIndex)).expect("truncate");
        self.event(Event::Truncation);
    }

    pub(super) fn checkpoints(&self) {
        put_checkpoints(self.log());
        self.node.step();
    }

    pub(super) fn purge(&self, upto: u64) {
        let firsts = self.log().segments().iter().map(|s| s.first_index.0).collect();
        self.event(Event::Purging(firsts));
        self.log().purge(LogIndex(upto)).expect("purge");
        self.event(Event::Purged(self.log().first_index().0));
    }

    /// Starts the next segment recycling round.
    pub(super) fn age_recycled(&self, max: usize) {
        if self.log().age_recycled(max) {
            self.log().drop_recycled().expect("recycled files are dropped");
        }
    }

    /// Compacts all closed segments.
    pub(super) fn compact(&self) {
        let log = self.log.as_ref().expect("the log was created");
        let to = log.segments().last().expect("a log has a segment").base_offset;
        self.event(Event::Compacting(to.0));
        compact(log, Compacted { to, tombstones_to: Offset(0) });
    }

    pub(super) fn reset(&self, index: u64) {
        let log_tail = LogTail {
            last: Some(at(self.term, index - 1)),
            next_offset: Offset(900),
            ordinal_term: Term(self.term),
            ordinal_next: 4,
            append_time: Timestamp(3_000_000),
            chain: 0xfeed,
        };
        let machine = Bytes::from(vec![0x5a; 700]);
        let start = Checkpoint { index: LogIndex(index), frontier: log_tail, machine };
        self.event(Event::Resetting(start.clone()));
        self.log().reset(start).expect("reset");
        self.event(Event::Reset);
    }
}

pub(super) fn note(disk: &SimDisk, events: &Mutex<Vec<Event>>, event: Event) {
    let mut events = events.lock().expect("events");
    disk.note(events.len() as u64);
    events.push(event);
}

/// A fixed script with several rolls, truncations, votes, purges, resets and checkpoints.
pub(super) fn run(
    wrap: impl FnOnce(SimDisk, Arc<AtomicBool>) -> Arc<dyn Disk>,
) -> (Vec<Op>, Vec<Event>) {
    let mut script = Script::new(wrap);
    script.create();
    script.vote(1);
    script.append(&[0]);
    script.append(&[300, 1, 700]);
    script.append(&[5000]);
    script.append(&[2500, 100, 100]); // rolls
    script.checkpoints();
    script.append(&[6000, 2000, 6000]); // rolls twice in one flush
    script.tick();
    script.checkpoints();
    script.vote(2);
    script.append(&[0, 1200]);
    script.truncate(9); // removes whole segments and part of another
    script.append(&[600, 1]);
    script.append(&[4000, 4500]); // rolls
    script.vote(3);
    script.truncate(12); // within the active segment
    script.append(&[0, 900]);
    script.tick();
    script.append(&[7000, 800]); // rolls
    script.checkpoints();
    script.append(&[300]);
    script.compact();
    script.purge(10);
    script.append(&[8000, 400]); // rolls
    script.checkpoints();
    script.purge(1000);
    script.tick();
    script.append(&[200, 1000]);
    script.reset(200); // far ahead
    script.append(&[0, 1500]);
    script.vote(4);
    script.append(&[8000, 100]); // rolls
    script.checkpoints();
    script.tick();
    script.reset(201); // before the end of the log
    script.append(&[2000, 7500, 1]); // rolls
    script.compact();
    script.checkpoints();
    script.purge(1000);
    script.append(&[100]);
    script.truncate(202);
    script.append(&[100]);

    let events = script.events.lock().expect("events").clone();
    (script.disk.recorded(), events)
}

/// A script in which most segments reuse recycled files, both longer and shorter than they need.
pub(super) fn run_recycling(
    wrap: impl FnOnce(SimDisk, Arc<AtomicBool>) -> Arc<dyn Disk>,
) -> (Vec<Op>, Vec<Event>) {
    let mut script = Script::new(wrap);
    script.create();
    script.age_recycled(16);
    script.append(&[8000, 5000, 6000, 7000, 3000]); // rolls four times
    script.checkpoints();
    script.tick();
    script.purge(1000);
    script.append(&[6500]); // rolls into a longer file
    script.append(&[100, 1]);
    script.append(&[4000]); // truncates the old data, and rolls
    script.append(&[1200, 2500]); // outgrows the file
    script.append(&[300]);
    script.append(&[1500, 100]); // rolls
    script.truncate(12); // into a recycled file
    script.append(&[100]);
    script.append(&[7800]); // rolls
    script.age_recycled(0); // truncates the old data
    script.append(&[2000]); // rolls into a new file

    let events = script.events.lock().expect("events").clone();
    (script.disk.recorded(), events)
}

/// A script in which the journal takes all writes that don't roll the log.
pub(super) fn run_journaled(
    wrap: impl FnOnce(SimDisk, Arc<AtomicBool>) -> Arc<dyn Disk>,
) -> (Vec<Op>, Vec<Event>) {
    let mut script = Script::new(wrap);
    script.create();
    script.use_journal(true);
    script.age_recycled(16);
    script.append(&[0, 300]);
    script.append(&[4200]); // a frame of two blocks
    script.tick(); // records entries as synced that only the journal holds
    script.vote(2);
    script.append(&[1, 700]);
    script.append(&[5000]); // rolls
    script.checkpoints();
    script.append(&[100]);
    script.append(&[200]);
    script.truncate(6); // drains the journal
    script.use_journal(false);
    script.append(&[400]); // replaces a journaled entry
    script.use_journal(true);
    script.append(&[100]);
    script.append(&[6000]); // rolls
    script.checkpoints();
    script.compact(); // replaces a segment that the journal refers to
    script.append(&[100]);
    script.purge(1000);
    script.append(&[3000]); // rolls into a recycled file
    script.append(&[100]);
    script.use_journal(false);
    script.append(&[100]); // replaces the end marker of a journaled write
    script.use_journal(true);
    script.append(&[100]);
    script.reset(10); // a new segment takes the name of one that the journal refers to
    script.append(&[0, 500]);
    script.tick();
    script.tick(); // drains the unused journal
    script.append(&[100]);

    let events = script.events.lock().expect("events").clone();
    (script.disk.recorded(), events)
}

/// A script in which one journal file is used again and again, with frames of other sizes each time.
pub(super) fn run_reusing_journal(
    wrap: impl FnOnce(SimDisk, Arc<AtomicBool>) -> Arc<dyn Disk>,
) -> (Vec<Op>, Vec<Event>) {
    let mut script = Script::new(wrap);
    script.create();
    script.use_journal(true);
    script.reuse_journal_files();
    script.append(&[0, 300]);
    script.append(&[4200]); // a frame of two blocks
    script.append(&[100]);
    script.append(&[200]);
    script.truncate(2); // drains the journal, whose old frames have the truncated entries
    script.vote(2);
    script.append(&[100]); // ends in the middle of an old frame
    script.append(&[4300]);
    script.drain_journal();
    script.append(&[150]); // ends at the start of an old frame
    script.truncate(3);
    script.use_journal(false);
    script.append(&[400]); // replaces entries of both earlier uses
    script.use_journal(true);
    for _ in 0..6 {
        script.append(&[60]); // outgrows the file
    }
    script.use_journal(false);
    script.tick(); // deletes the file

    let events = script.events.lock().expect("events").clone();
    (script.disk.recorded(), events)
}

/// A script in which late entries are stored without a sync, in writes that repeat a partial block.
pub(super) fn run_storing_late(
    wrap: impl FnOnce(SimDisk, Arc<AtomicBool>) -> Arc<dyn Disk>,
) -> (Vec<Op>, Vec<Event>) {
    let mut script = Script::new(wrap);
    // Entries are stored once they take half of the cache.
    script.node = script.node.cache_bytes(5000);
    script.create();
    script.age_recycled(16);
    script.append(&[8000, 8000, 100]); // rolls
    script.checkpoints();
    script.purge(1000);
    script.append(&[700]); // rolls into a recycled file
    script.use_journal(true);
    script.append(&[600]);
    script.append(&[1500]); // stores both, within the first block
    script.tick();
    script.append(&[2400]); // stores it across a block's end
    script.append(&[100]);
    script.drain_journal();
    script.append(&[100]);
    script.use_journal(false);
    script.append(&[100]); // stores the late entry first
    script.use_journal(true);
    script.append(&[100]);
    script.append(&[5000]); // stores the late entry, and rolls

    let events = script.events.lock().expect("events").clone();
    (script.disk.recorded(), events)
}

/// A random script, generated from `seed`.
pub(super) fn run_random(seed: u64) -> (Vec<Op>, Vec<Event>) {
    let mut rng = Rng(seed);
    let mut script = Script::new(|disk, _| Arc::new(disk));
    script.create();
    script.vote(1);
    script.age_recycled(seed as usize % 3);
    if seed % 4 == 3 {
        script.reuse_journal_files();
    }
    let mut next_term = 2;
    for _ in 0..16 {
        script.use_journal(seed % 2 == 1 && rng.below(4) > 0);
        let (first, end) = (script.log().first_index().0, script.log().log_tail().next_index().0);
        match rng.below(13) {
            0 => {
                script.vote(next_term);
                next_term += 1;
            }
            1 => script.tick(),
            2 if end > first => script.truncate(first + rng.below(end - first + 1)),
            3 => script.checkpoints(),
            4 => {
                script.checkpoints();
                script.purge(first + rng.below(end - first + 2));
            }
            5 if rng.below(2) == 0 => script.reset(1 + rng.below(end + 20)),
            6 => script.compact(),
            _ => {
                let sizes = [0, 1, 60, 300, 1200, 4200, 9500];
                let sizes: Vec<_> =
                    (0..1 + rng.below(4)).map(|_| sizes[rng.below(7) as usize]).collect();
                script.append(&sizes);
            }
        }
    }
    let events = script.events.lock().expect("events").clone();
    (script.disk.recorded(), events)
}
