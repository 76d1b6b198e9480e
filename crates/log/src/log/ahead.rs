//! Acks that run ahead of the disk: entries are completed once they are written, and synced about a second
//! later, or as soon as they are many, while the log goes on taking others.
//!
//! After a power loss the log may lack what it has acked. So its vote record says that it runs ahead before it
//! does; what that means after a power loss is the node's business ([`Log::mark_behind`]).

use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use tidelog_types::Durability;

use super::state::{Held, State};
use super::{Log, lock};
use crate::entry::Kind;
use crate::flusher::FlushJob;
use crate::segment::Segment;

/// So many bytes are synced without waiting for the tick. Fewer: more syncs. More: the disk stands idle between ticks, and
/// the end of a segment, at which entries wait for all before them, takes longer.
const OVERDUE_BYTES: u64 = 4 * 1024 * 1024;

/// Whether a log runs ahead of its disk.
pub(super) struct Ahead {
    /// Somebody wants it.
    wanted: AtomicBool,
    /// The vote record says so, on stable storage.
    noted: AtomicBool,
    /// Syncs what was completed.
    job: Arc<dyn FlushJob>,
    /// Written ahead since the last sync began.
    bytes: AtomicU64,
}

struct LaterSync(Weak<Log>);

impl Ahead {
    pub(super) fn new(log: Weak<Log>) -> Self {
        let (job, bytes) = (Arc::new(LaterSync(log)), AtomicU64::new(0));
        Self { wanted: AtomicBool::new(false), noted: AtomicBool::new(false), job, bytes }
    }

    pub(super) fn wrote(&self, bytes: u64) {
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
    }
}

impl FlushJob for LaterSync {
    fn flush(&self) {
        if let Some(log) = self.0.upgrade() {
            log.sync_rest();
        }
    }
}

impl Log {
    /// What the completion of an entry stands for, from some moment on. Records and blank entries alone run
    /// ahead: memberships and commands are always synced first.
    pub fn set_durability(&self, durability: Durability) {
        let wanted = durability == Durability::Replicated;
        if self.ahead.wanted.swap(wanted, Ordering::AcqRel) == wanted || !wanted {
            return;
        }
        let me = Weak::clone(&self.me);
        let noted = move |noted: Result<(), Arc<io::Error>>| {
            if let (Ok(()), Some(log)) = (noted, me.upgrade()) {
                log.ahead.noted.store(true, Ordering::Release);
            }
        };
        self.env.votes.let_run_ahead(self.group, Box::new(noted));
    }

    /// Whether these entries are completed before they are synced.
    pub(super) fn runs_ahead_with(&self, entries: &[Held]) -> bool {
        self.ahead.wanted.load(Ordering::Acquire)
            && self.ahead.noted.load(Ordering::Acquire)
            && entries.iter().all(|held| matches!(held.header.kind, Kind::Records | Kind::Blank))
    }

    /// Has what was completed synced with the next tick.
    pub(super) fn sync_later(&self) {
        self.env.votes.sync_later(self.group, &self.ahead.job);
    }

    /// Has it synced sooner, if it is much.
    pub(super) fn sync_if_overdue(&self) {
        if self.ahead.bytes.load(Ordering::Relaxed) >= OVERDUE_BYTES {
            self.env.votes.sync_soon(self.group, &self.ahead.job);
        }
    }

    /// Syncs what is written, while others write more.
    fn sync_rest(&self) {
        // Nothing is cut meanwhile, so that the mark is never above the end of the log.
        let _upkeep = lock(&self.upkeep);
        let (segment, end) = {
            let state = self.state();
            if state.poison.is_some() || state.is_synced() {
                return;
            }
            (Arc::clone(state.last()), state.written.next_index())
        };
        let bytes = segment.end();
        // A segment that is closed meanwhile is synced by whoever closes it.
        if let Err(err) = self.sync_segment(&segment) {
            self.poison(err);
            self.forget_nothing();
            return;
        }
        self.uncache(&segment, bytes);
        let mut state = self.state();
        state.synced_end = state.synced_end.max(end);
        self.env.votes.raise_mark(self.group, state.synced_end);
    }

    /// After a failure: what was acked and not synced may be gone by the next start, though the machine has not
    /// lost power. So the log does not open before it has caught up.
    pub(super) fn forget_nothing(&self) {
        if self.state().is_synced() {
            return;
        }
        if let Err(err) = Self::mark_behind(&self.env, self.group) {
            // It is poisoned already: this only tells why the disk is no more use.
            self.poison(io::Error::other(err));
        }
    }

    /// Syncs a segment, and no other one at the same time.
    pub(super) fn sync_segment(&self, segment: &Segment) -> io::Result<()> {
        let _one = lock(&self.syncing);
        self.unpoisoned()?;
        let file = segment.file().map_err(io::Error::other)?;
        self.env.votes.stats().synced();
        self.ahead.bytes.store(0, Ordering::Relaxed);
        self.end_at_failure(file.sync_data())
    }

    /// Syncs what is in the files, if anything is to be; the flush lock is held.
    pub(super) fn catch_up_with_writes(&self) -> io::Result<()> {
        let segment = {
            let state = self.state();
            if state.is_synced() {
                return Ok(());
            }
            Arc::clone(state.last())
        };
        self.sync_segment(&segment)?;
        let mut state = self.state();
        state.synced_end = state.written.next_index();
        Ok(())
    }

    fn unpoisoned(&self) -> io::Result<()> {
        match self.poisoned() {
            Some(poison) => Err(io::Error::new(poison.kind(), poison)),
            None => Ok(()),
        }
    }

    /// Whoever syncs next must know of a failure before it is told anything.
    fn end_at_failure(&self, synced: io::Result<()>) -> io::Result<()> {
        synced.map_err(|err| {
            let poison = Arc::clone(self.state().poison.get_or_insert_with(|| Arc::new(err)));
            io::Error::new(poison.kind(), poison)
        })
    }
}

impl State {
    /// Whether all that is written is on stable storage.
    pub(super) fn is_synced(&self) -> bool {
        self.synced_end == self.written.next_index()
    }
}
