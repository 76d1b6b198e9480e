//! The log of one Raft group. Each submodule implements one set of operations on [`Log`].
//!
//! Lock order: the maintenance lock, the flush lock, the store lock, [`SegmentSync`], then the state lock.

mod append;
mod caching;
mod checkpoint_backups;
mod checkpoints;
mod coalesce;
mod compact;
mod compacted;
mod copy;
mod create;
mod deferred_sync;
mod describe;
mod encode;
mod env;
mod flush;
mod journaled;
mod late;
mod lookup;
mod prefix_repair;
mod read;
mod rebuild;
mod record_repair;
mod recover;
mod recycle;
mod release;
mod repair;
mod reread;
mod rewrite;
mod roll;
mod salvage;
mod scrub;
mod seal;
mod segment_sync;
mod state;
mod store;
mod torn;
mod truncate;
mod writer;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex, MutexGuard, Weak};

use tidelog_types::{LogIndex, RaftGroupId};

use caching::Readers;
pub use compact::{CompactLimits, CompactReport, CompactStep, Compaction};
pub use compacted::Compacted;
pub use copy::{CopiedLog, RecordCopy};
pub use create::NewLog;
use deferred_sync::DeferredSync;
pub use env::{Config, Done, Env, Generations, Listener, Opened, Read, SegmentInfo};
pub(crate) use journaled::JournaledFlush;
pub use prefix_repair::PrefixRepair;
pub use read::ReadAhead;
pub use record_repair::RecordRepair;
pub use recycle::RECYCLE_ROUNDS;
pub use repair::SegmentRepair;
pub use salvage::Salvaged;
pub(crate) use salvage::write_behind_marker;
pub use scrub::{Damage, DamagedFile, Scrub, Scrubbed};
pub(crate) use segment_sync::SegmentSync;
use state::State;
pub(crate) use torn::write_marker as write_torn_marker;

use crate::disk::{self, Disk};
use crate::error::Error;
use crate::flusher::Submitted;
use crate::full_disk::Failure;
use crate::journal::LastCounted;
use crate::segment::Segment;

/// The log of one Raft group, stored as `<data>/<group>/<first index>.log | .idx | .start`.
///
/// Invariants:
/// - There is at least one segment, the segments are contiguous, and only the last (active) one is
///   appended to.
/// - The Raft log starts at index 0, or at a segment whose checkpoint is on disk. Merged segments
///   all precede it.
/// - Every entry that is not in its segment's file is cached in memory.
/// - An append that completed successfully is synced, in its segment or in the journal. With
///   deferred sync, it is at least in the page cache.
#[derive(derive_more::Debug)]
#[debug("Log {{ group: {group:?}, .. }}")]
pub struct Log {
    me: Weak<Self>,
    group: RaftGroupId,
    dir: PathBuf,
    env: Env,
    config: Config,
    /// The current size limit of a segment.
    segment_bytes: AtomicU64,
    readers: Readers,
    /// Whether a [`RecordCopy`] or its result exists.
    is_copying: AtomicBool,
    /// The size of that copy so far.
    copy_bytes: AtomicU64,
    state: Mutex<State>,
    /// The flush lock, held while writing pending entries.
    flush_lock: Mutex<()>,
    /// The store lock, held while writing [late] entries to the active segment.
    store_lock: Mutex<()>,
    /// The maintenance lock, which keeps these operations from running concurrently: truncating the
    /// log, deleting old segments, replacing the log with a snapshot, and syncing entries that were
    /// already acknowledged.
    maintenance_lock: Mutex<()>,
    segment_sync: Arc<SegmentSync>,
    last_counted: LastCounted,
    deferred_sync: DeferredSync,
    /// Tracks the queued and the running flush job.
    submitted: Submitted,
    /// The same for the job that stores late entries.
    store_submitted: Submitted,
}

impl Log {
    fn new(env: Env, group: RaftGroupId, config: Config, state: State) -> Arc<Self> {
        let dir = directory(&env.data, group);
        let segment_bytes = AtomicU64::new(config.segment_bytes);
        Arc::new_cyclic(|me| Self {
            me: Weak::clone(me),
            group,
            dir,
            env,
            config,
            segment_bytes,
            readers: Readers::default(),
            is_copying: AtomicBool::new(false),
            copy_bytes: AtomicU64::new(0),
            state: Mutex::new(state),
            flush_lock: Mutex::default(),
            store_lock: Mutex::default(),
            maintenance_lock: Mutex::default(),
            segment_sync: Arc::default(),
            last_counted: LastCounted::default(),
            deferred_sync: DeferredSync::new(Weak::clone(me)),
            submitted: Submitted::default(),
            store_submitted: Submitted::default(),
        })
    }

    /// The Raft group that this log belongs to.
    #[must_use]
    pub const fn group(&self) -> RaftGroupId {
        self.group
    }

    fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }

    /// Submits a flush job, unless one is already queued.
    fn submit(&self) {
        self.submitted.submit(&self.me, &*self.env.flusher, self.env.votes.in_flight());
    }

    /// Fails the log permanently. All pending and future callbacks get the first such error.
    fn poison(&self, err: io::Error) -> Arc<io::Error> {
        let (poison, done) = {
            let mut state = self.state();
            let poison = state.poison.get_or_insert_with(|| Arc::new(err)).clone();
            (poison, std::mem::take(&mut state.done))
        };
        for done in done {
            done(Err(Arc::clone(&poison)));
        }
        poison
    }

    /// Like [`Log::poison`], but leaves the callbacks to the next flush. Returns the log's first error.
    fn record_poison(&self, err: io::Error) -> io::Error {
        let poison = Arc::clone(self.state().poison.get_or_insert_with(|| Arc::new(err)));
        io::Error::new(poison.kind(), poison)
    }

    fn poisoned_by(&self, err: io::Error) -> Error {
        Error::Poisoned { source: self.poison(err) }
    }

    fn failed(&self, failure: Failure) -> Error {
        match failure {
            Failure::Full(_) if !self.state().fails_when_full => Error::Full,
            Failure::Full(err) | Failure::Final(err) => self.poisoned_by(err),
        }
    }

    /// The error that made the log fail permanently, if there was one.
    #[must_use]
    pub fn poisoned(&self) -> Option<Arc<io::Error>> {
        self.state().poison.clone()
    }

    fn alive(&self) -> Result<(), Error> {
        self.poisoned().map_or(Ok(()), |source| Err(Error::Poisoned { source }))
    }

    /// Closes the log: it will not modify its files again, so they can be reopened as a new `Log`.
    /// Reads keep working as long as the files exist. Blocks.
    pub fn retire(&self) {
        let _maintenance = lock(&self.maintenance_lock);
        let _flush = lock(&self.flush_lock);
        let store = lock(&self.store_lock);
        // After a failure, the journal's next drain restores the entries from its own copy.
        let _ = self.store_late_with(&store);
        self.poison(io::Error::other("the log was closed"));
    }

    /// Marks a segment as recently read, so that the broker's cache keeps its file open and its
    /// index loaded.
    fn touch(&self, segment: &Arc<Segment>) {
        self.config.cache.hot.touch(&self.me, segment);
    }

    /// Whether `segment` is the active segment.
    pub(crate) fn is_active(&self, segment: &Arc<Segment>) -> bool {
        self.state().is_last(segment)
    }
}

impl Drop for Log {
    fn drop(&mut self) {
        self.config.cache.hot.forget(&self.me);
        self.clear_cache(&mut self.state());
    }
}

/// The directory of a Raft group's log.
pub(crate) fn directory(data: &Path, group: RaftGroupId) -> PathBuf {
    data.join(group.to_string())
}

/// The name of a segment's file.
pub(crate) fn file_name(first_index: LogIndex, extension: &str) -> String {
    format!("{:020}.{extension}", first_index.0)
}

/// Removes those of a segment's files that have one of `extensions`, without syncing.
fn remove_files(disk: &dyn Disk, segment: &Path, extensions: &[&str]) -> io::Result<()> {
    let remove =
        |extension| disk::remove_if_exists(disk, &segment.with_extension(extension)).map(drop);
    extensions.iter().try_for_each(remove)
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("another thread panicked while holding a lock of the log")
}
