//! Rates that bulk work keeps to, so that it leaves room on the disk for what somebody waits for.

use std::num::NonZeroU64;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tokio::time::{Instant, sleep_until};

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

/// The reads of consumers that go to files, at a rate: one after the other, in the order of their coming.
#[derive(Debug)]
pub(crate) struct ReadThrottle(Option<tokio::sync::Mutex<Throttle>>);

impl ReadThrottle {
    /// With a `rate` of 0 reads are left alone.
    pub(crate) fn new(rate: u64) -> Self {
        Self(Throttle::new(rate).map(tokio::sync::Mutex::new))
    }

    /// Does `read` in its turn, which is told how many bytes it may give, `bytes_max` at most. What it has given, by
    /// `bytes_of`, holds up the next one; who gives up before that costs nothing.
    pub(crate) async fn read<T, F: Future<Output = T>>(
        &self,
        bytes_max: usize,
        read: impl FnOnce(usize) -> F,
        bytes_of: impl FnOnce(&T) -> usize,
    ) -> T {
        let Some(throttle) = &self.0 else { return read(bytes_max).await };
        let throttle = throttle.lock().await;
        sleep_until(throttle.free_at()).await;
        let share = usize::try_from(throttle.rate.get() / READS_A_SECOND).unwrap_or(usize::MAX);
        let began = Instant::now();
        let found = read(bytes_max.min(share)).await;
        throttle.take(bytes_of(&found), began);
        found
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;
    use tokio::time::{sleep, timeout};

    use super::*;

    /// Reads `bytes` within `takes_ms`; gives when it began, in milliseconds from `start`, and how much it was allowed.
    async fn read(
        throttle: &ReadThrottle,
        start: Instant,
        bytes: usize,
        takes_ms: u64,
    ) -> (u128, usize) {
        let read = async |allowed| {
            let began = start.elapsed().as_millis();
            sleep(Duration::from_millis(takes_ms)).await;
            (began, allowed)
        };
        throttle.read(5_000, read, |_| bytes).await
    }

    #[tokio::test(start_paused = true)]
    async fn readers_share_the_rate_in_small_reads_whose_own_time_counts() {
        let (throttle, start) = (ReadThrottle::new(100_000), Instant::now());
        let reads = [(1_000, 4), (50_000, 0), (1_000, 30), (1_000, 0)];
        let reads = reads.map(|(bytes, takes_ms)| read(&throttle, start, bytes, takes_ms));
        assert_eq!(join_all(reads).await, [(0, 1_000), (10, 1_000), (510, 1_000), (540, 1_000)]);
    }

    #[tokio::test(start_paused = true)]
    async fn neither_a_pause_nor_who_gives_up_changes_what_is_left() {
        let throttle = ReadThrottle::new(1_000);
        sleep(Duration::from_secs(60)).await;
        let start = Instant::now();
        assert_eq!(read(&throttle, start, 1_000, 0).await.0, 0);
        let impatient = timeout(Duration::from_millis(100), read(&throttle, start, 1_000, 0));
        assert!(impatient.await.is_err());
        assert_eq!(read(&throttle, start, 1_000, 0).await.0, 1_000);
    }

    #[tokio::test(start_paused = true)]
    async fn without_a_rate_reads_go_side_by_side_and_whole() {
        let (throttle, start) = (ReadThrottle::new(0), Instant::now());
        let reads = [(); 2].map(|()| read(&throttle, start, 5_000, 30));
        assert_eq!(join_all(reads).await, [(0, 5_000); 2]);
    }
}
