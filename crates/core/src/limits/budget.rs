//! Memory budgets, which bound the bytes that in-flight requests and responses hold.
//!
//! When a budget is exhausted, gRPC producers are told to retry and consumers get smaller
//! responses. Kafka's protocol has no error that means "slow down", so the Kafka front end stops
//! reading the connection until it can reserve the memory.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// A pool of bytes that callers reserve and release.
#[derive(Debug)]
pub struct Budget {
    used: AtomicUsize,
    max: usize,
}

impl Budget {
    /// A budget of `max` bytes.
    #[must_use]
    pub fn new(max: usize) -> Arc<Self> {
        Arc::new(Self { used: AtomicUsize::new(0), max })
    }

    /// The bytes that are currently reserved.
    pub fn used(&self) -> usize {
        self.used.load(Ordering::Relaxed)
    }

    pub(crate) const fn limit(&self) -> usize {
        self.max
    }

    /// The most that one caller should take: a quarter of the free bytes, so that it cannot starve
    /// the next.
    pub(crate) fn share(&self) -> usize {
        self.max.saturating_sub(self.used()) / 4
    }

    /// The bytes that are reserved beyond the limit.
    pub(crate) fn excess(&self) -> usize {
        self.used().saturating_sub(self.max)
    }

    /// Whether nothing is left.
    pub(crate) fn is_exhausted(&self) -> bool {
        self.used() >= self.max
    }

    fn take(&self, bytes: usize) -> bool {
        let fits = |used: usize| used.checked_add(bytes).filter(|sum| *sum <= self.max);
        self.used.fetch_update(Ordering::Relaxed, Ordering::Relaxed, fits).is_ok()
    }

    fn release(&self, bytes: usize) {
        let before = self.used.fetch_sub(bytes, Ordering::Relaxed);
        assert!(before >= bytes, "released more bytes than were reserved");
    }

    /// Reserves exactly `bytes`, or nothing if the budget is too low.
    pub(crate) fn reserve(self: &Arc<Self>, bytes: usize) -> Option<Reservation> {
        self.take(bytes).then(|| Reservation { budget: Arc::clone(self), bytes })
    }

    /// Creates a reservation of zero bytes, which the caller can enlarge with
    /// [`Reservation::grow`].
    pub fn empty(self: &Arc<Self>) -> Reservation {
        Reservation { budget: Arc::clone(self), bytes: 0 }
    }

    /// Reserves `wanted` bytes, or fewer if the budget is low. Up to `least` bytes are granted even
    /// if the budget is exhausted, so that every caller makes progress. Each caller can therefore
    /// exceed the budget by `least`.
    pub(crate) fn reserve_up_to(self: &Arc<Self>, wanted: usize, least: usize) -> Reservation {
        let bytes = wanted.min(self.share().max(least));
        self.used.fetch_add(bytes, Ordering::Relaxed);
        Reservation { budget: Arc::clone(self), bytes }
    }
}

/// Bytes that are reserved from a memory budget until this is dropped.
#[derive(Debug)]
pub struct Reservation {
    budget: Arc<Budget>,
    bytes: usize,
}

impl Reservation {
    /// Reserves `bytes` more. Returns `false` and reserves nothing if the budget is too low.
    pub fn grow(&mut self, bytes: usize) -> bool {
        let taken = self.budget.take(bytes);
        if taken {
            self.bytes += bytes;
        }
        taken
    }

    /// Releases everything above `bytes`.
    pub fn shrink_to(&mut self, bytes: usize) {
        let excess = self.bytes.saturating_sub(bytes);
        self.budget.release(excess);
        self.bytes -= excess;
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adjusts the reservation to the bytes that were actually used, even beyond the budget.
    pub(crate) fn resize(&mut self, bytes: usize) {
        self.budget.used.fetch_add(bytes, Ordering::Relaxed);
        self.budget.release(self.bytes);
        self.bytes = bytes;
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.budget.release(self.bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reservation_is_all_or_nothing_and_released_on_drop() {
        let budget = Budget::new(100);
        let (mut first, second) = (budget.reserve(60).unwrap(), budget.reserve(30).unwrap());
        assert!(budget.reserve(11).is_none() && !first.grow(11));
        assert!(first.grow(10));
        first.shrink_to(5);
        assert_eq!(budget.used(), 35);
        drop((first, second));
        assert_eq!(budget.used(), 0);
    }

    #[test]
    fn low_budget_still_grants_the_minimum() {
        let budget = Budget::new(1000);
        let mut first = budget.reserve_up_to(500, 10);
        assert_eq!(first.bytes(), 250);
        first.resize(990);
        assert_eq!(budget.reserve_up_to(500, 10).bytes(), 10);
        drop(first);
        assert_eq!(budget.used(), 0);
    }
}
