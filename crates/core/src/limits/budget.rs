//! Memory budgets, which bound the bytes that in-flight requests and responses hold.
//!
//! No call waits for a budget. When one is exhausted, producers are told to retry and consumers get
//! smaller responses.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// A pool of bytes that callers reserve and release.
#[derive(Debug)]
pub(crate) struct Budget {
    used: AtomicUsize,
    max: usize,
}

impl Budget {
    pub(crate) fn new(max: usize) -> Arc<Self> {
        Arc::new(Self { used: AtomicUsize::new(0), max })
    }

    /// The bytes that are currently reserved.
    pub(crate) fn used(&self) -> usize {
        self.used.load(Ordering::Relaxed)
    }

    fn take(&self, bytes: usize) -> bool {
        let fits = |used: usize| used.checked_add(bytes).filter(|sum| *sum <= self.max);
        self.used.fetch_update(Ordering::Relaxed, Ordering::Relaxed, fits).is_ok()
    }

    fn release(&self, bytes: usize) {
        let before = self.used.fetch_sub(bytes, Ordering::Relaxed);
        assert!(before >= bytes, "released more bytes than were reserved");
    }

    /// Reserves `wanted` bytes, or fewer if the budget is low. Up to `least` bytes are always
    /// granted so that every caller makes progress, which lets each caller exceed the budget by
    /// `least`.
    pub(crate) fn take_some(self: &Arc<Self>, wanted: usize, least: usize) -> Loan {
        let left = self.max.saturating_sub(self.used());
        // Take at most a quarter of the rest, so that one caller cannot starve the next.
        let bytes = wanted.min((left / 4).max(least));
        self.used.fetch_add(bytes, Ordering::Relaxed);
        Loan { budget: Arc::clone(self), bytes }
    }
}

/// A reservation that can grow and shrink. It is released when dropped.
#[derive(Debug)]
pub(crate) struct Lease {
    budget: Arc<Budget>,
    bytes: usize,
}

impl Lease {
    /// Creates an empty reservation.
    pub(crate) fn new(budget: Arc<Budget>) -> Self {
        Self { budget, bytes: 0 }
    }

    /// Reserves `bytes` more. Returns `false` and reserves nothing if the budget is too low.
    pub(crate) fn grow(&mut self, bytes: usize) -> bool {
        let taken = self.budget.take(bytes);
        if taken {
            self.bytes += bytes;
        }
        taken
    }

    /// Releases everything above `bytes`.
    pub(crate) fn shrink_to(&mut self, bytes: usize) {
        let back = self.bytes.saturating_sub(bytes);
        self.budget.release(back);
        self.bytes -= back;
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.budget.release(self.bytes);
    }
}

/// A reservation made by [`Budget::take_some`]. It is released when dropped.
#[derive(Debug)]
pub(crate) struct Loan {
    budget: Arc<Budget>,
    bytes: usize,
}

impl Loan {
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adjusts the reservation to the bytes that were actually used.
    pub(crate) fn settle(&mut self, bytes: usize) {
        self.budget.used.fetch_add(bytes, Ordering::Relaxed);
        self.budget.release(self.bytes);
        self.bytes = bytes;
    }
}

impl Drop for Loan {
    fn drop(&mut self) {
        self.budget.release(self.bytes);
    }
}

/// A reservation in both the broker's budget and one partition's share. It is released when
/// dropped.
#[derive(Debug)]
pub(crate) struct Permit {
    node: Arc<Budget>,
    share: Arc<Budget>,
    bytes: usize,
}

impl Permit {
    /// Reserves `bytes` in both budgets, or in neither.
    pub(crate) fn take(node: &Arc<Budget>, share: &Arc<Budget>, bytes: usize) -> Option<Self> {
        if !share.take(bytes) {
            return None;
        }
        if !node.take(bytes) {
            share.release(bytes);
            return None;
        }
        Some(Self { node: Arc::clone(node), share: Arc::clone(share), bytes })
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.node.release(self.bytes);
        self.share.release(self.bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn permit_reserves_both_budgets_or_neither() {
        let (node, blocked, other) = (Budget::new(100), Budget::new(60), Budget::new(60));
        let held = Permit::take(&node, &blocked, 60).unwrap();
        assert!(Permit::take(&node, &blocked, 1).is_none(), "its share is used up");
        let more = Permit::take(&node, &other, 40).unwrap();
        assert!(Permit::take(&node, &other, 1).is_none(), "the node's budget is used up");
        assert_eq!((node.used(), other.used()), (100, 40));
        drop((held, more));
        assert_eq!((node.used(), blocked.used(), other.used()), (0, 0, 0));
    }

    #[test]
    fn low_budget_still_grants_the_minimum() {
        let budget = Budget::new(1000);
        let mut first = budget.take_some(500, 10);
        assert_eq!(first.bytes(), 250);
        first.settle(990);
        assert_eq!(budget.take_some(500, 10).bytes(), 10);
        drop(first);
        assert_eq!(budget.used(), 0);
    }
}
