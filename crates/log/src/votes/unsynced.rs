//! The queue of logs that have acknowledged entries before syncing them, and still need that sync.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, Weak};

use tidelog_types::RaftGroupId;

use super::VotesLog;
use crate::flusher::{FlushJob, Flusher};

impl VotesLog {
    /// Schedules `job`, which syncs a Raft group's log, for the next [`VotesLog::tick`].
    pub(crate) fn sync_later(&self, group: RaftGroupId, job: &Arc<dyn FlushJob>) {
        self.unsynced.push(group, job);
    }

    /// Starts `job`, which syncs a Raft group's log, without waiting for the next
    /// [`VotesLog::tick`]. If jobs that this method started earlier are still running, `job` is
    /// only queued, and a later call starts it.
    pub(crate) fn sync_soon(&self, group: RaftGroupId, job: &Arc<dyn FlushJob>) {
        self.overdue.push(group, job);
        self.overdue.start(&*self.flusher);
    }
}

/// A queue of jobs that sync already acknowledged entries, at most one job per log. The jobs run
/// sequentially on one flusher thread, so that they don't delay the syncs that producers are
/// waiting for.
#[derive(Default)]
pub(super) struct Unsynced {
    jobs: Mutex<BTreeMap<RaftGroupId, Weak<dyn FlushJob>>>,
    at_work: AtomicBool,
}

impl Unsynced {
    fn push(&self, group: RaftGroupId, job: &Arc<dyn FlushJob>) {
        self.jobs().insert(group, Arc::downgrade(job));
    }

    /// Starts running the queued jobs, unless a run is in progress. Jobs queued during a run wait
    /// for the next call.
    pub(super) fn start(self: &Arc<Self>, flusher: &dyn Flusher) {
        let has_jobs = !self.jobs().is_empty();
        if has_jobs && !self.at_work.swap(true, Ordering::AcqRel) {
            flusher.submit(Arc::clone(self) as _);
        }
    }

    fn jobs(&self) -> MutexGuard<'_, BTreeMap<RaftGroupId, Weak<dyn FlushJob>>> {
        self.jobs.lock().expect("nothing panics under the lock of unsynced logs")
    }
}

impl FlushJob for Unsynced {
    fn flush(&self) {
        let jobs = std::mem::take(&mut *self.jobs());
        jobs.values().filter_map(Weak::upgrade).for_each(|job| job.flush());
        self.at_work.store(false, Ordering::Release);
    }
}
