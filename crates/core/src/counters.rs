//! The broker's counters and gauges, which `metrics` exports.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use tidelog_log::Histogram;
use tidelog_types::ErrorCode;

use crate::Reservation;

/// A number that only goes up.
#[derive(Debug, Default)]
pub struct Counter(AtomicU64);

impl Counter {
    /// Increases the count.
    pub fn add(&self, count: u64) {
        self.0.fetch_add(count, Ordering::Relaxed);
    }

    /// The current count.
    pub fn value(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// A counter for each error code.
#[derive(Debug)]
pub(crate) struct ByCode(Vec<Counter>);

impl Default for ByCode {
    fn default() -> Self {
        Self(ErrorCode::ALL.iter().map(|_| Counter::default()).collect())
    }
}

impl ByCode {
    /// Counts an error by its numeric code. An unknown code counts as `UNKNOWN_SERVER_ERROR`.
    pub(crate) fn count(&self, number: i32) {
        let code = ErrorCode::from_number(number).unwrap_or(ErrorCode::UnknownServerError);
        let index = ErrorCode::ALL.iter().position(|one| *one == code);
        self.0[index.expect("all codes are listed")].add(1);
    }

    /// The codes with a nonzero count.
    pub(crate) fn counted(&self) -> impl Iterator<Item = (ErrorCode, u64)> {
        let all = ErrorCode::ALL.iter().zip(&self.0);
        all.map(|(code, counter)| (*code, counter.value())).filter(|(_, count)| *count > 0)
    }
}

/// The traffic of one replica.
#[derive(Debug, Default)]
pub struct Traffic {
    /// Bytes of batches that were acked.
    pub produced_bytes: Counter,
    /// Bytes of batches that were sent to consumers.
    pub fetched_bytes: Counter,
}

/// A number that goes up and down.
#[derive(Debug, Default)]
pub(crate) struct Gauge(AtomicU64);

impl Gauge {
    /// Counts one more, without a limit, until the guard is dropped.
    pub(crate) fn count(self: &Arc<Self>) -> GaugeGuard {
        self.admit(usize::MAX).expect("the gauge has no limit")
    }

    /// Increments the gauge until the guard is dropped. Returns `None` at `max`.
    pub(crate) fn admit(self: &Arc<Self>, max: usize) -> Option<GaugeGuard> {
        let increment = |value: u64| (value < max as u64).then_some(value + 1);
        let admitted = self.0.try_update(Ordering::Relaxed, Ordering::Relaxed, increment);
        admitted.ok().map(|_| GaugeGuard { gauge: Some(Arc::clone(self)), _counted: None })
    }

    pub(crate) fn value(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// Counts one call or stream as open until it is dropped.
#[derive(Debug)]
pub struct GaugeGuard {
    gauge: Option<Arc<Gauge>>,
    _counted: Option<Reservation>,
}

impl GaugeGuard {
    pub(crate) const fn of_pool(counted: Reservation) -> Self {
        Self { gauge: None, _counted: Some(counted) }
    }
}

impl Drop for GaugeGuard {
    fn drop(&mut self) {
        if let Some(gauge) = &self.gauge {
            gauge.0.fetch_sub(1, Ordering::Relaxed);
        }
    }
}

/// The counters of one broker, since it started.
#[derive(Debug, Default)]
pub struct Counters {
    /// Batches that were acked.
    pub(crate) produce_batches: Counter,
    /// Records in acked batches.
    pub produce_records: Counter,
    /// Bytes of acked batches.
    pub produce_bytes: Counter,
    /// The latency from accepting a batch to its ack.
    pub produce_times: Histogram,
    /// Batches that failed with an error.
    pub(crate) produce_errors: ByCode,
    /// Batches rejected by a memory budget or a rate limit.
    pub(crate) produce_throttled: Counter,
    /// Transactions that this broker has committed as their coordinator.
    pub(crate) transactions_committed: Counter,
    /// Transactions that this broker has aborted as their coordinator.
    pub(crate) transactions_aborted: Counter,
    /// Those of the aborted transactions that exceeded their timeout.
    pub(crate) transactions_expired: Counter,
    /// Batches sent to consumers.
    pub(crate) fetch_batches: Counter,
    /// Records sent to consumers.
    pub(crate) fetch_records: Counter,
    /// Bytes of batches sent to consumers.
    pub fetch_bytes: Counter,
    /// The part of those that followers have served.
    pub(crate) follower_fetch_bytes: Counter,
    /// How long reads of a partition's log took.
    pub(crate) fetch_read_times: Histogram,
    /// Fetches that failed.
    pub(crate) fetch_errors: ByCode,
    /// Leadership transfers to a preferred replica, or away from this broker while it is unfit to
    /// lead.
    pub(crate) leadership_transfers: Counter,
    /// How often a local replica became leader.
    pub(crate) elections_won: Counter,
    /// How often a local replica learned of a new leader or leader epoch.
    pub(crate) leader_changes: Counter,
}
