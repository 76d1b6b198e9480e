//! Deferred sync, for topics with `Durability::Replicated`.
//!
//! Appends complete as soon as they are written. They are synced about a second later, or sooner if
//! many bytes accumulate, while the log keeps accepting appends.
//!
//! After a power loss, the log may lack entries that it acknowledged. So before it first
//! acknowledges an unsynced entry, the log durably sets a flag (`runs_ahead`) in `votes.log`. After
//! a power loss, the broker calls [`Log::mark_behind`] for each log with that flag, which makes the
//! replica catch up before it votes.

use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use tidelog_types::Durability;

use super::state::{CachedEntry, State};
use super::{Log, lock};
use crate::disk::BOOT_FILE;
use crate::entry::Kind;
use crate::flusher::FlushJob;
use crate::segment::Segment;

/// A log that acknowledges entries before syncing them normally syncs once a second. It syncs
/// sooner once this many bytes are unsynced. A smaller value causes more fsyncs. A larger value
/// leaves the disk idle between syncs. It also slows down segment rolls, which wait until all data
/// is synced.
const OVERDUE_BYTES: u64 = 4 * 1024 * 1024;

/// The state of one log's deferred syncs, which happen after the appends were acknowledged.
pub(super) struct DeferredSync {
    /// Whether the topic's durability setting allows acknowledging appends before they are synced.
    wanted: AtomicBool,
    /// Whether `votes.log` durably records that this log may ack entries before it syncs them.
    recorded: AtomicBool,
    /// The job that syncs the acknowledged entries.
    job: Arc<dyn FlushJob>,
    /// The bytes written since the last sync began.
    bytes: AtomicU64,
}

struct DeferredSyncJob(Weak<Log>);

impl DeferredSync {
    pub(super) fn new(log: Weak<Log>) -> Self {
        let (job, bytes) = (Arc::new(DeferredSyncJob(log)), AtomicU64::new(0));
        Self { wanted: AtomicBool::new(false), recorded: AtomicBool::new(false), job, bytes }
    }

    pub(super) fn is_wanted(&self) -> bool {
        self.wanted.load(Ordering::Acquire)
    }

    pub(super) fn wrote(&self, bytes: u64) {
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
    }
}

impl FlushJob for DeferredSyncJob {
    fn flush(&self) {
        if let Some(log) = self.0.upgrade() {
            log.sync_deferred();
        }
    }
}

impl Log {
    /// Sets whether appends must be synced before they complete. The change takes effect
    /// asynchronously. Only records and no-ops can be synced late: membership changes and commands
    /// are always synced first.
    pub fn set_durability(&self, durability: Durability) {
        let wanted = durability == Durability::Replicated;
        if self.deferred_sync.wanted.swap(wanted, Ordering::AcqRel) == wanted || !wanted {
            return;
        }
        let me = Weak::clone(&self.me);
        let recorded = move |recorded: Result<(), Arc<io::Error>>| {
            if let (Ok(()), Some(log)) = (recorded, me.upgrade()) {
                log.deferred_sync.recorded.store(true, Ordering::Release);
            }
        };
        self.env.votes.enable_deferred_sync(self.group, Box::new(recorded));
    }

    /// Whether the append of these entries may be acknowledged before they are synced to disk.
    pub(super) fn may_defer_sync(&self, entries: &[CachedEntry]) -> bool {
        self.deferred_sync.is_wanted()
            && self.deferred_sync.recorded.load(Ordering::Acquire)
            && entries
                .iter()
                .all(|cached| matches!(cached.header.kind, Kind::Records | Kind::Blank))
    }

    /// Schedules this log to be synced with the broker's next once-a-second sync.
    pub(super) fn sync_later(&self) {
        self.env.votes.sync_later(self.group, &self.deferred_sync.job);
    }

    /// Starts a sync early if at least [`OVERDUE_BYTES`] are unsynced.
    pub(super) fn sync_if_overdue(&self) {
        if self.deferred_sync.bytes.load(Ordering::Relaxed) >= OVERDUE_BYTES {
            self.env.votes.sync_soon(self.group, &self.deferred_sync.job);
        }
    }

    /// Syncs the entries written so far, without blocking further writes.
    fn sync_deferred(&self) {
        // Keep the log from being truncated during the sync. Otherwise we could record truncated
        // entries as synced, and recovery would then report them as lost.
        let _maintenance = lock(&self.maintenance_lock);
        let (segment, end) = {
            let state = self.state();
            if state.poison.is_some() || state.is_synced() {
                return;
            }
            (Arc::clone(state.last()), state.stored_end)
        };
        // This sync need not cover entries that a concurrent flush adds to the segment. If that
        // flush rolls the segment, it syncs them first.
        if let Err(err) = self.sync_segment(&segment) {
            self.poison(err);
            self.mark_behind_if_unsynced();
            return;
        }
        let mut state = self.state();
        state.synced_end = state.synced_end.max(end);
        state.assert_invariants();
        self.env.votes.raise_mark(self.group, state.synced_end);
    }

    /// Called after an I/O failure. If the log has unsynced entries, they may be gone at the next
    /// startup, although they were acknowledged. In that case this writes a marker file, which
    /// makes the replica catch up before it rejoins its Raft group.
    pub(super) fn mark_behind_if_unsynced(&self) {
        if self.state().is_synced() {
            return;
        }
        if let Err(err) = Self::mark_behind(&self.env, self.group) {
            // The marker file could not be written. This error is not passed on to callers: the log
            // has already failed, and keeps reporting the error that caused that.
            self.poison(io::Error::other(err));
            // Withdraw the proof that unsynced writes have survived. That needs no sync, because the
            // proof holds only as long as the page cache does. If this fails too, so will a restart.
            let _ = self.env.disk.remove_file(&self.env.data.join(BOOT_FILE));
        }
    }

    /// Syncs a segment. Only one sync per log runs at a time.
    pub(super) fn sync_segment(&self, segment: &Segment) -> io::Result<()> {
        self.check_not_poisoned()?;
        let file = segment.file().map_err(io::Error::other)?;
        self.deferred_sync.bytes.store(0, Ordering::Relaxed);
        self.segment_sync.sync(&file, self.env.votes.stats()).map_err(|err| self.record_poison(err))
    }

    /// Syncs all written entries, if any are unsynced. The caller holds the flush lock, and has stored
    /// the late entries.
    pub(super) fn sync_written(&self) -> io::Result<()> {
        let segment = {
            let state = self.state();
            if state.is_synced() {
                return Ok(());
            }
            assert_eq!(state.stored_end, state.written.next_index(), "the file has every entry");
            Arc::clone(state.last())
        };
        self.sync_segment(&segment)?;
        let mut state = self.state();
        state.synced_end = state.written.next_index();
        Ok(())
    }

    fn check_not_poisoned(&self) -> io::Result<()> {
        match self.poisoned() {
            Some(poison) => Err(io::Error::new(poison.kind(), poison)),
            None => Ok(()),
        }
    }
}

impl State {
    /// Whether all written entries are synced.
    pub(super) fn is_synced(&self) -> bool {
        self.synced_end == self.written.next_index()
    }
}
