//! Handling a full disk, the only write failure that is retried.
//!
//! A write that fails with ENOSPC has not harmed any durable data, and its contents are still in
//! memory. So the log truncates the partial write, and waits in [`SpaceWaiters`] until the broker
//! asks it to retry. Creating a file, renaming one and rewriting one from scratch are retried too.
//!
//! A failed fsync of a file that stays in use is never retried, even on ENOSPC, because the file's
//! contents are then unknown.

use std::io;
use std::sync::{Mutex, MutexGuard, Weak};

use crate::flusher::{FlushJob, Flusher};

/// Why a write failed.
#[derive(Debug, derive_more::From)]
pub(crate) enum Failure {
    /// The disk is full. Nothing has changed, and the write can be retried.
    Full(io::Error),
    /// The state of the disk is unknown, so the write must not be retried.
    #[from]
    Final(io::Error),
}

impl Failure {
    /// Classifies an error from a write, a file creation or a rename: it can be retried only if the
    /// disk is full. Do not use this for the fsync of a file that stays in use, because a failed
    /// fsync must never be retried.
    pub(crate) fn of_write(err: io::Error) -> Self {
        if is_full(&err) { Self::Full(err) } else { Self::Final(err) }
    }

    /// Copies the failure, so that it can be reported to several callers.
    pub(crate) fn duplicate(&self) -> Self {
        let copy = |err: &io::Error| io::Error::new(err.kind(), err.to_string());
        match self {
            Self::Full(err) => Self::Full(copy(err)),
            Self::Final(err) => Self::Final(copy(err)),
        }
    }
}

/// Whether an error means that the disk is full or that a disk quota is exceeded.
#[must_use]
pub fn is_full(err: &io::Error) -> bool {
    matches!(err.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

impl From<Failure> for io::Error {
    fn from(failure: Failure) -> Self {
        let (Failure::Full(err) | Failure::Final(err)) = failure;
        err
    }
}

/// The logs, and the votes file, that are waiting for free disk space.
#[derive(Default, derive_more::Debug)]
#[debug("SpaceWaiters {{ waiting: {:?} }}", self.waiting().len())]
pub struct SpaceWaiters {
    waiting: Mutex<Vec<Waiting>>,
}

/// A flush job whose last write hit a full disk.
struct Waiting {
    job: Weak<dyn FlushJob>,
    /// Whether a retry of this job is already queued. Queuing another would waste a flusher thread.
    tries: bool,
}

impl SpaceWaiters {
    /// The number of logs that are waiting for space. The votes file counts as one.
    #[must_use]
    pub fn waiter_count(&self) -> usize {
        self.waiting().iter().filter(|waiting| waiting.job.strong_count() > 0).count()
    }

    /// Resubmits every flush job that is waiting for disk space. A job stays on the waiting list
    /// until its write succeeds.
    pub fn try_again(&self, flusher: &dyn Flusher) {
        let mut waiting = self.waiting();
        let rest = waiting.iter_mut().filter(|waiting| !waiting.tries);
        let jobs = rest.filter_map(|waiting| {
            let job = waiting.job.upgrade()?;
            waiting.tries = true;
            Some(job)
        });
        let jobs: Vec<_> = jobs.collect();
        // Release the lock before submitting the jobs. A job may run on this thread, hit the full
        // disk again, and need the lock to register itself.
        drop(waiting);
        jobs.into_iter().for_each(|job| flusher.submit(job));
    }

    /// Registers a job whose write hit a full disk. Registering it twice has no further effect.
    pub(crate) fn register(&self, job: Weak<dyn FlushJob>) {
        let mut waiting = self.waiting();
        match waiting.iter_mut().find(|other| other.job.ptr_eq(&job)) {
            Some(known) => known.tries = false,
            None => waiting.push(Waiting { job, tries: false }),
        }
    }

    /// Unregisters a job whose write has succeeded.
    pub(crate) fn leave(&self, job: &Weak<dyn FlushJob>) {
        let is_other = |other: &Waiting| !other.job.ptr_eq(job) && other.job.strong_count() > 0;
        self.waiting().retain(is_other);
    }

    fn waiting(&self) -> MutexGuard<'_, Vec<Waiting>> {
        self.waiting.lock().expect("nothing panics under the lock of the space waiters")
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    struct Slow;

    impl FlushJob for Slow {
        fn flush(&self) {}
    }

    /// A flusher that counts submitted jobs and never runs them.
    #[derive(Default, derive_more::Debug)]
    #[debug("Busy")]
    struct Busy(Mutex<usize>);

    impl Flusher for Busy {
        fn submit(&self, _job: Arc<dyn FlushJob>) {
            *self.0.lock().unwrap() += 1;
        }
    }

    #[test]
    fn a_queued_retry_is_not_submitted_twice() {
        let (space_waiters, busy, slow) =
            (SpaceWaiters::default(), Busy::default(), Arc::new(Slow));
        let job = || Arc::downgrade(&slow) as Weak<dyn FlushJob>;
        let tried = |times: usize| {
            space_waiters.try_again(&busy);
            space_waiters.try_again(&busy);
            assert_eq!(*busy.0.lock().unwrap(), times);
        };
        tried(0);
        space_waiters.register(job());
        tried(1);
        space_waiters.register(job());
        tried(2);
        space_waiters.leave(&job());
        assert_eq!(space_waiters.waiter_count(), 0);
        tried(2);
    }
}
