//! Rates that bulk work keeps to, so that it leaves room on the disk for what somebody waits for.

use std::num::NonZeroU64;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

/// Bytes a second that are not to be passed. It only counts: whoever has it waits. Nothing is saved up while
/// nobody takes anything, so there are no bursts.
#[derive(Debug)]
pub struct Throttle {
    rate: NonZeroU64,
    free_at: Mutex<Instant>,
}

impl Throttle {
    /// `None` for a `rate` of 0, which stands for none.
    #[must_use]
    pub fn new(rate: u64) -> Option<Self> {
        Some(Self { rate: NonZeroU64::new(rate)?, free_at: Mutex::new(Instant::now()) })
    }

    /// When all that was taken has had its time.
    #[must_use]
    pub fn free_at(&self) -> Instant {
        *self.free_at.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Counts bytes whose time begins `at`, or behind that of those before them; gives when it is over.
    pub fn take(&self, bytes: usize, at: Instant) -> Instant {
        let takes = Duration::from_secs_f64(bytes as f64 / self.rate.get() as f64);
        let mut free_at = self.free_at.lock().unwrap_or_else(PoisonError::into_inner);
        *free_at = at.max(*free_at) + takes;
        *free_at
    }
}

/// Reads a second that a rate is spent in. Fewer: syncs wait behind longer reads. More: timers are too coarse.
const READS_A_SECOND: u64 = 100;

/// The share of one partition in the rate at which a node reads from files for consumers.
///
/// A read is paid for afterwards, by the next one of its partition: so what it costs is known, whoever waits holds
/// nothing, and whoever gives up has taken nothing.
#[derive(Debug)]
pub(crate) struct ReadShare {
    all: Arc<Throttle>,
    due: Mutex<Instant>,
}

impl ReadShare {
    pub(crate) fn of(all: Arc<Throttle>) -> Self {
        Self { all, due: Mutex::new(Instant::now()) }
    }

    /// When the next read may begin, unless it may now.
    pub(crate) fn due(&self) -> Option<Instant> {
        let due = *self.due.lock().unwrap_or_else(PoisonError::into_inner);
        (due > Instant::now()).then_some(due)
    }

    /// Bytes that one read should give at most.
    pub(crate) fn bytes_max(&self) -> usize {
        usize::try_from(self.all.rate.get() / READS_A_SECOND).unwrap_or(usize::MAX)
    }

    /// Counts a read that `began` then.
    pub(crate) fn count(&self, bytes: usize, began: Instant) {
        let mut due = self.due.lock().unwrap_or_else(PoisonError::into_inner);
        *due = self.all.take(bytes, began);
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    fn waits_ms(share: &ReadShare) -> Option<u128> {
        share.due().map(|due| due.duration_since(Instant::now()).as_millis())
    }

    #[tokio::test(start_paused = true)]
    async fn partitions_wait_for_their_own_reads_and_for_those_before_them() {
        let all = Arc::new(Throttle::new(1_000).unwrap());
        let [first, second, idle] = [(); 3].map(|()| ReadShare::of(Arc::clone(&all)));
        first.count(500, Instant::now());
        second.count(250, Instant::now());
        assert_eq!([&first, &second, &idle].map(waits_ms), [Some(500), Some(750), None]);
        advance(Duration::from_millis(500)).await;
        assert_eq!(waits_ms(&first), None);
        first.count(500, Instant::now());
        assert_eq!([&first, &second].map(waits_ms), [Some(750), Some(250)]);
    }

    #[tokio::test(start_paused = true)]
    async fn the_time_of_a_read_counts_and_a_pause_before_it_does_not() {
        let share = ReadShare::of(Arc::new(Throttle::new(1_000).unwrap()));
        advance(Duration::from_secs(60)).await;
        let began = Instant::now();
        advance(Duration::from_millis(100)).await;
        share.count(500, began);
        assert_eq!(waits_ms(&share), Some(400));
    }
}
