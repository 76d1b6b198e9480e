//! The journal, which makes small writes to many logs durable with one fdatasync.
//!
//! A log normally syncs its own segment. With many active logs, that is one fdatasync for every few
//! kilobytes, and the kernel's work for these calls limits the broker. The journal is a physical
//! redo log that takes their place:
//!
//! 1. A [round] appends the entries of all waiting logs to the journal file, and syncs that file.
//!    The entries are now durable, and their callbacks run.
//! 2. The entries are *late*: they stay in the cache, until one large write stores them in their
//!    segment.
//! 3. Once the file has saved enough fsyncs, and at least every 30 seconds, a [drain] stores the
//!    remaining entries, syncs the segments and empties the file. A later round reuses it, because
//!    syncing a file that grows costs more, and so does filling it with zeros first.
//!
//! After a crash, even of the process alone, a [replay] writes the journal's entries to the segments
//! before any log is opened. So readers, recovery and repair never read the journal.
//!
//! The journal is an optimization that a log can do without at any time. A log syncs its own
//! segment if its write is large, if it has other work such as a roll, if few logs are active, or
//! if the journal has failed.
//!
//! # Invariants
//!
//! - A journal file is emptied or deleted only after all its writes are synced in their segments.
//! - The journal never holds bytes that differ from those in the segment: a log drains the journal
//!   before it truncates a segment.
//! - So the order in which files are replayed does not matter.
//! - A frame is synced before the next is written.
//!
//! Lock order: a log's flush lock, `drain_lock`, then a log's store lock or `writer`, `state`. A round holds the flush locks
//! of many logs, but never waits for one.

mod drain;
mod file;
mod frame;
mod replay;
mod round;
mod scan;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, Weak};

use tidelog_types::RaftGroupId;

use self::drain::JournalFile;
pub(crate) use self::drain::Member;
use self::file::Writer;
use self::frame::Generation;
pub(crate) use self::frame::{Destination, FORMAT, Frame};
pub(crate) use self::replay::writes_to;
use self::round::Rounds;
use crate::disk::Disk;
use crate::error::OpenError;
use crate::flusher::Flusher;
use crate::log::Generations;
use crate::stats::Stats;

/// The largest write of one log that is journaled. A larger write is cheaper to sync than to write
/// twice.
pub(crate) const WRITE_BYTES_MAX: u64 = 128 * 1024;

/// A journal file is drained once it has this many writes for each of its logs. A drain costs one
/// fdatasync per log, but waiting longer makes it a burst of writes that delays acks.
const WRITES_PER_LOG: usize = 32;

/// The sizes between which [`WRITES_PER_LOG`] applies. A larger file takes longer to replay.
const FILE_BYTES_MIN: u64 = 8 * 1024 * 1024;
const FILE_BYTES_MAX: u64 = 128 * 1024 * 1024;

/// The journal is not used while it has more files than this, because drains are not keeping up.
const FILES_MAX: usize = 2;

/// The age, in ticks, at which a journal file is drained. An empty file is deleted once the journal
/// has been unused for as long.
const AGE_TICKS_MAX: u32 = 30;

/// For how many ticks the journal is not used after it has failed.
const PAUSE_TICKS: u32 = 10;

/// A broker's journal for small writes. It is off until [`Journal::set_logs_min`] is called. Get it
/// from [`VotesLog::journal`](crate::VotesLog::journal).
#[derive(derive_more::Debug)]
#[debug("Journal {{ files: {:?}, .. }}", self.state().files.len())]
pub struct Journal {
    disk: Arc<dyn Disk>,
    data: PathBuf,
    flusher: Arc<dyn Flusher>,
    stats: Arc<Stats>,
    state: Mutex<State>,
    /// The last of `State::files`, if it takes more frames.
    writer: Mutex<Option<Writer>>,
    /// Allows only one drain at a time.
    drain_lock: Mutex<()>,
}

#[derive(Default)]
struct State {
    /// How many logs must be active for the journal to be used. `None` if it is off.
    logs_min: Option<usize>,
    is_low_on_space: bool,
    /// The number of ticks so far.
    ticks: u64,
    /// How many logs made a small write since the last tick, and between the two ticks before.
    active_logs: [usize; 2],
    /// For how many more ticks the journal is not used, because it has failed.
    paused_ticks: u32,
    /// The number of ticks since the first write after the last drain.
    age_ticks: u32,
    /// The number of ticks since the last write.
    idle_ticks: u32,
    /// The files that wait for a drain, oldest first.
    files: Vec<JournalFile>,
    /// One of `files` that takes no more frames, and can be reused after the drain.
    finished: Option<Writer>,
    /// An emptied file, which takes the place of the next new one.
    spare: Option<Writer>,
    /// `None` while files must not be reused.
    generations: Option<Generations>,
    next_number: u64,
    /// The job that runs rounds, if it is queued or running.
    rounds: Weak<Rounds>,
    is_drain_queued: bool,
}

impl State {
    /// Whether small writes should use the journal now.
    fn is_active(&self) -> bool {
        let active_logs = self.active_logs[0].max(self.active_logs[1]);
        self.logs_min.is_some_and(|min| active_logs >= min)
            && !self.is_low_on_space
            && self.paused_ticks == 0
            && self.files.len() <= FILES_MAX
    }

    fn keeps_spare(&self) -> bool {
        self.logs_min.is_some() && !self.is_low_on_space && self.idle_ticks < AGE_TICKS_MAX
    }

    fn next_generation(&self) -> Option<Generation> {
        let random = self.generations.as_ref()?();
        Some(Generation::new(random).unwrap_or(Generation::MAX))
    }

    /// The files that a drain empties, which include a spare file that is no longer wanted.
    fn list_files_to_drain(&mut self) -> Vec<JournalFile> {
        if !self.keeps_spare() {
            let spare = self.spare.take();
            self.files.extend(spare.map(|spare| JournalFile::new(spare.path().to_owned())));
        }
        self.files.clone()
    }

    /// Whether the newest file, which has grown to `bytes`, takes no more frames. It keeps growing
    /// while an earlier file is being drained.
    fn is_file_full(&self, bytes: u64) -> bool {
        let has_paid_off =
            matches!(&self.files[..], [only] if only.writes_per_log() >= WRITES_PER_LOG);
        bytes >= FILE_BYTES_MAX
            || (bytes >= FILE_BYTES_MIN && has_paid_off && !self.is_drain_queued)
    }
}

/// Remembers when the journal last counted a log as active, so that it counts the log once per
/// tick.
#[derive(Debug, Default)]
pub(crate) struct LastCounted(AtomicU64);

impl Journal {
    /// Replays and deletes any journal files in `data`, and returns an empty journal. `groups` are
    /// the Raft groups that may have used those files. Blocks.
    pub(crate) fn open(
        disk: Arc<dyn Disk>,
        data: PathBuf,
        flusher: Arc<dyn Flusher>,
        stats: Arc<Stats>,
        groups: &BTreeSet<RaftGroupId>,
    ) -> Result<Arc<Self>, OpenError> {
        replay::recover(&*disk, &data, groups)?;
        let (state, writer, drain_lock) = Default::default();
        Ok(Arc::new(Self { disk, data, flusher, stats, state, writer, drain_lock }))
    }

    /// Uses the journal while at least `logs_min` partitions get small writes within one tick, or
    /// never if it is `None`.
    ///
    /// Versions before feature level 10 ignore the journal, and would lose its entries. Turn it on
    /// only if no such version can open the data directory again.
    pub fn set_logs_min(&self, logs_min: Option<usize>) {
        self.state().logs_min = logs_min;
    }

    /// Makes new files reusable. `generations` must not be predictable.
    ///
    /// Versions before feature level 26 cannot read such files. Call this only if no such version can
    /// open the data directory again.
    pub fn enable_reuse(&self, generations: Generations) {
        self.state().generations = Some(generations);
    }

    /// Sets whether the disk is low on space. If so, the journal is not used, and the next tick
    /// deletes its files.
    pub fn set_low_on_space(&self, is_low: bool) {
        self.state().is_low_on_space = is_low;
    }

    /// The disk space that the journal's files take until it is unused.
    #[must_use]
    pub fn disk_bytes(&self) -> u64 {
        let state = self.state();
        let spare = state.spare.as_ref().map(Writer::file_bytes);
        state.files.iter().map(|file| file.bytes).chain(spare).sum()
    }

    /// Whether the journal has no files, so that all acknowledged entries are in synced segments.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        let state = self.state();
        state.files.is_empty() && state.spare.is_none()
    }

    /// Counts a log's small write, and returns whether the log should use the journal for it.
    pub(crate) fn count_write(&self, last: &LastCounted) -> bool {
        let mut state = self.state();
        let now = state.ticks + 1;
        if last.0.swap(now, Ordering::Relaxed) != now {
            state.active_logs[0] += 1;
        }
        state.is_active()
    }

    /// Does the periodic work: drains the journal if it is old or no longer in use.
    pub(crate) fn tick(self: &Arc<Self>) {
        let mut state = self.state();
        state.ticks += 1;
        state.active_logs = [0, state.active_logs[0]];
        state.paused_ticks = state.paused_ticks.saturating_sub(1);
        state.idle_ticks = state.idle_ticks.saturating_add(1);
        let is_due = if state.files.is_empty() {
            state.spare.is_some() && !state.keeps_spare()
        } else {
            state.age_ticks += 1;
            state.age_ticks >= AGE_TICKS_MAX || state.files.len() > 1 || !state.is_active()
        };
        if is_due {
            drop(state);
            self.drain_later();
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("nothing panics under a lock of the journal")
}
