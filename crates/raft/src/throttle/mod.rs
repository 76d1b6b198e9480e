//! Limits the rate of background work, so that it leaves disk and network capacity for
//! latency-sensitive requests.
//!
//! [`Throttle`] is the only rate limiter. The submodules decide what is charged to it and who
//! waits: [`learners`] for replication to new replicas, [`reads`] for consumers that read from
//! disk, and [`background`] for work that competes with small writes. [`proposals`] limits
//! the small writes themselves when the node is short of CPU time.

pub(crate) mod background;
pub(crate) mod learners;
pub(crate) mod proposals;
pub(crate) mod reads;

use std::num::NonZeroU64;
use std::sync::Mutex;
use std::time::Duration;

use tidelog_types::sync::MutexExt;
use tokio::time::{Instant, sleep_until};

/// A token bucket that limits a rate in bytes per second. It only does the accounting: the caller
/// waits until the returned time. Idle time earns no tokens, so there are no bursts.
#[derive(Debug)]
pub struct Throttle {
    rate: NonZeroU64,
    free_at: Mutex<Instant>,
}

impl Throttle {
    /// Creates a limit of `rate` bytes per second. Returns `None` for 0, which means unlimited.
    #[must_use]
    pub fn new(rate: u64) -> Option<Self> {
        Some(Self { rate: NonZeroU64::new(rate)?, free_at: Mutex::new(Instant::now()) })
    }

    /// Returns the earliest time at which more work may start without exceeding the rate.
    #[must_use]
    pub fn free_at(&self) -> Instant {
        *self.free_at.locked()
    }

    /// Counts `bytes` against the rate limit, and returns the time until which the caller must wait
    /// to stay within the rate. The wait for these bytes starts at `at`, or when the wait for all
    /// earlier bytes ends, whichever is later.
    pub fn take(&self, bytes: usize, at: Instant) -> Instant {
        self.charge(bytes as f64, at, None)
    }

    /// Charges `bytes` that were just processed, and sleeps long enough to stay within the rate.
    pub(crate) async fn pay(&self, bytes: u64) {
        sleep_until(self.charge(bytes as f64, Instant::now(), None)).await;
    }

    /// Like [`Self::take`], but caps the wait at the time `latest`. The part of the wait that is
    /// cut off is not passed on to later callers.
    fn charge(&self, tokens: f64, at: Instant, latest: Option<Instant>) -> Instant {
        let cost = Duration::from_secs_f64(tokens / self.rate.get() as f64);
        let mut free_at = self.free_at.locked();
        let paid = at.max(*free_at) + cost;
        *free_at = latest.map_or(paid, |latest| paid.min(latest));
        *free_at
    }
}
