//! Decides when a batch that is not full is sent.

use std::sync::Mutex;
use std::time::Duration;

use tidelog_types::sync::MutexExt;
use tokio::time::Instant;

/// The linger timer that all partitions of a producer share.
///
/// A batch that is opened while the timer is not running starts it. Batches that are opened before
/// it expires get the same deadline, so they share the network writes to their brokers.
#[derive(Debug)]
pub(super) struct Linger {
    duration: Duration,
    deadline: Mutex<Option<Instant>>,
}

impl Linger {
    pub(super) const fn new(duration: Duration) -> Self {
        Self { duration, deadline: Mutex::new(None) }
    }

    /// Returns when to send a batch that was opened at `opened`.
    pub(super) fn deadline(&self, opened: Instant) -> Instant {
        let mut deadline = self.deadline.locked();
        let running = deadline.filter(|deadline| *deadline > opened);
        *deadline.insert(running.unwrap_or(opened + self.duration))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batches_share_a_deadline_and_none_waits_longer_than_the_linger_time() {
        let (linger, start) = (Linger::new(Duration::from_millis(5)), Instant::now());
        let deadline =
            |ms| (linger.deadline(start + Duration::from_millis(ms)) - start).as_millis();
        assert_eq!([0, 1, 4, 5, 9, 100].map(deadline), [5, 5, 5, 10, 10, 105]);
    }
}
