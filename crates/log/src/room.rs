//! A full disk: the one failure of a write that is no end.
//!
//! A write that finds no room has changed nothing that was safe, and what it was to write is still in
//! memory. So its owner keeps it, gives back the room of what got in, and waits here until it is told to
//! try again. That holds for writes, for the making of names, and for a file that is made anew as a whole.
//! What a failed sync has left of a file that is written on is unknown, whatever the reason it gives.

use std::fmt;
use std::io;
use std::sync::{Mutex, MutexGuard, Weak};

use crate::flusher::{FlushJob, Flusher};

/// Why bytes are not where they were to be.
#[derive(Debug)]
pub(crate) enum Failure {
    /// There was no room. All is as it was before, and can be tried again.
    Full(io::Error),
    /// Nobody knows what is on the disk.
    Final(io::Error),
}

impl Failure {
    /// What the failure of a write, or of making a name, comes to.
    pub(crate) fn of_write(err: io::Error) -> Self {
        if is_full(&err) { Self::Full(err) } else { Self::Final(err) }
    }

    /// The same failure, for one more of those whom it concerns.
    pub(crate) fn duplicate(&self) -> Self {
        let copy = |err: &io::Error| io::Error::new(err.kind(), err.to_string());
        match self {
            Self::Full(err) => Self::Full(copy(err)),
            Self::Final(err) => Self::Final(copy(err)),
        }
    }
}

/// Whether an error says that the disk is full. A quota is a disk of one's own.
#[must_use]
pub fn is_full(err: &io::Error) -> bool {
    matches!(err.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

impl From<io::Error> for Failure {
    fn from(err: io::Error) -> Self {
        Self::Final(err)
    }
}

impl From<Failure> for io::Error {
    fn from(failure: Failure) -> Self {
        let (Failure::Full(err) | Failure::Final(err)) = failure;
        err
    }
}

/// The logs of a node, and its votes, that wait for room on the disk.
#[derive(Default)]
pub struct Room {
    waiting: Mutex<Vec<Waiting>>,
}

/// A log that found no room.
struct Waiting {
    job: Weak<dyn FlushJob>,
    /// Whether it is about to try again: another try would only take a thread from other files.
    tries: bool,
}

impl fmt::Debug for Room {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Room").field("waiting", &self.waiting().len()).finish()
    }
}

impl Room {
    /// How many logs, the votes counted as one, found no room when they last tried.
    #[must_use]
    pub fn awaited_by(&self) -> usize {
        self.waiting().iter().filter(|waiting| waiting.job.strong_count() > 0).count()
    }

    /// Has everything that waits try again. It waits until it has found room.
    pub fn try_again(&self, flusher: &dyn Flusher) {
        let mut waiting = self.waiting();
        let rest = waiting.iter_mut().filter(|waiting| !waiting.tries);
        let jobs = rest.filter_map(|waiting| {
            let job = waiting.job.upgrade()?;
            waiting.tries = true;
            Some(job)
        });
        let jobs: Vec<_> = jobs.collect();
        // They come back here, some at once.
        drop(waiting);
        jobs.into_iter().for_each(|job| flusher.submit(job));
    }

    /// Notes who waits, having tried in vain; once, however often it is said.
    pub(crate) fn await_by(&self, job: Weak<dyn FlushJob>) {
        let mut waiting = self.waiting();
        match waiting.iter_mut().find(|other| other.job.ptr_eq(&job)) {
            Some(known) => known.tries = false,
            None => waiting.push(Waiting { job, tries: false }),
        }
    }

    /// Notes who waits no more.
    pub(crate) fn leave(&self, job: &Weak<dyn FlushJob>) {
        let is_other = |other: &Waiting| !other.job.ptr_eq(job) && other.job.strong_count() > 0;
        self.waiting().retain(is_other);
    }

    fn waiting(&self) -> MutexGuard<'_, Vec<Waiting>> {
        self.waiting.lock().expect("nothing panics under the lock of those that wait")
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

    /// Keeps what it is given.
    #[derive(Default)]
    struct Busy(Mutex<usize>);

    impl fmt::Debug for Busy {
        fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("Busy")
        }
    }

    impl Flusher for Busy {
        fn submit(&self, _job: Arc<dyn FlushJob>) {
            *self.0.lock().unwrap() += 1;
        }
    }

    #[test]
    fn who_is_about_to_try_again_is_not_told_to_once_more() {
        let (room, busy, slow) = (Room::default(), Busy::default(), Arc::new(Slow));
        let job = || Arc::downgrade(&slow) as Weak<dyn FlushJob>;
        let tried = |times: usize| {
            room.try_again(&busy);
            room.try_again(&busy);
            assert_eq!(*busy.0.lock().unwrap(), times);
        };
        tried(0);
        room.await_by(job());
        tried(1);
        room.await_by(job());
        tried(2);
        room.leave(&job());
        assert_eq!(room.awaited_by(), 0);
        tried(2);
    }
}
