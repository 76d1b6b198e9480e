//! Memory budgets, which bound the bytes that in-flight requests and responses hold.
//!
//! When a budget is exhausted, gRPC producers are told to retry and consumers get smaller
//! responses. Kafka's protocol has no error that means "slow down", so the Kafka front end stops
//! reading the connection until it can reserve the memory.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::{Account, Limit};

/// Room that is made for a client includes this part of the budget, for its next requests.
const SLACK_DIVISOR: usize = 64;

/// Bytes that callers reserve and release. One that several clients share belongs in a
/// [`Pool`](crate::Pool).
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

    /// The bytes that are reserved beyond the limit.
    pub(crate) fn excess(&self) -> usize {
        self.used().saturating_sub(self.max)
    }

    /// Whether nothing is left.
    pub fn is_exhausted(&self) -> bool {
        self.used() >= self.max
    }

    /// Creates a reservation of zero bytes, which the caller can enlarge with
    /// [`Reservation::grow`].
    pub fn empty(self: &Arc<Self>) -> Reservation {
        Reservation { budget: Arc::clone(self), bytes: 0, owner: None }
    }
}

/// Bytes that are reserved from a memory budget until this is dropped.
#[derive(Debug)]
pub struct Reservation {
    budget: Arc<Budget>,
    bytes: usize,
    /// Set if the budget is that of a [`Pool`](crate::Pool).
    owner: Option<(Arc<Account>, Limit)>,
}

impl Reservation {
    /// Reserves `bytes` more. Returns `false` and reserves nothing if the budget is too low.
    pub fn grow(&mut self, bytes: usize) -> bool {
        let max = self.budget.max;
        let ceiling =
            self.owner.as_ref().map_or(max, |(account, limit)| account.ceiling(*limit, max));
        bytes == 0 || self.grow_to(bytes, ceiling)
    }

    /// Like [`Self::grow`], if at most `ceiling` bytes are in use afterwards.
    pub(crate) fn grow_to(&mut self, bytes: usize, ceiling: usize) -> bool {
        let max = self.budget.max;
        // A restraint must not refuse a request for ever that needs most of the budget.
        let fits = |used: usize| {
            used.checked_add(bytes).filter(|sum| *sum <= ceiling || used == 0 && *sum <= max)
        };
        let taken = self.budget.used.try_update(Ordering::Relaxed, Ordering::Relaxed, fits);
        match (taken, &self.owner) {
            (Ok(_), _) => self.count(bytes),
            (Err(used), Some((account, limit))) => {
                let lack = used.saturating_add(bytes).saturating_sub(max);
                account.lacks(*limit, lack.saturating_add(max / SLACK_DIVISOR));
            }
            (Err(_), None) => {}
        }
        taken.is_ok()
    }

    /// Like [`Self::grow`], but fails only if the budget is exceeded already.
    pub(crate) fn overdraw(&mut self, bytes: usize) -> bool {
        self.grow_to(bytes, self.budget.max.saturating_add(bytes))
    }

    /// Releases everything above `bytes`.
    pub fn shrink_to(&mut self, bytes: usize) {
        let excess @ 1.. = self.bytes.saturating_sub(bytes) else { return };
        let before = self.budget.used.fetch_sub(excess, Ordering::Relaxed);
        assert!(before >= excess, "released more bytes than were reserved");
        self.bytes -= excess;
        if let Some((account, limit)) = &self.owner {
            account.release(*limit, excess);
        }
    }

    /// An empty reservation in the same budget, for the same connection.
    #[must_use]
    pub fn sibling(&self) -> Self {
        Self { budget: Arc::clone(&self.budget), bytes: 0, owner: self.owner.clone() }
    }

    /// The reserved bytes.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adjusts the reservation to the bytes that were actually used, even beyond the budget.
    pub fn resize(&mut self, bytes: usize) {
        self.shrink_to(bytes);
        self.budget.used.fetch_add(bytes - self.bytes, Ordering::Relaxed);
        self.count(bytes - self.bytes);
    }

    pub(crate) fn charged_to(mut self, account: &Arc<Account>, limit: Limit) -> Self {
        assert_eq!(self.bytes, 0, "an account releases only what it has taken");
        self.owner = Some((Arc::clone(account), limit));
        self
    }

    fn count(&mut self, bytes: usize) {
        self.bytes += bytes;
        if let Some((account, limit)) = &self.owner {
            account.take(*limit, bytes);
        }
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.shrink_to(0);
    }
}

#[cfg(test)]
mod tests {
    use crate::{Account, Limit, Pool};

    #[test]
    fn reservation_is_all_or_nothing_and_released_on_drop() {
        let (pool, account) = (Pool::new(Limit::ReceiveBytes, 100), Account::of_broker());
        let reserve = |bytes| pool.reserve(&account, bytes);
        let (mut first, second) = (reserve(60).unwrap(), reserve(30).unwrap());
        assert!(reserve(11).is_none() && !first.grow(11));
        assert!(first.grow(10));
        first.shrink_to(5);
        assert_eq!((pool.used(), account.held_bytes()), (35, 35));
        drop((first, second));
        assert_eq!((pool.used(), account.held_bytes()), (0, 0));
    }

    #[test]
    fn low_budget_still_grants_the_minimum() {
        let (pool, account) = (Pool::new(Limit::FetchBytes, 1000), Account::of_broker());
        let mut first = pool.reserve_up_to(&account, 500, 10);
        assert_eq!(first.bytes(), 250);
        first.resize(990);
        assert_eq!(pool.reserve_up_to(&account, 500, 10).bytes(), 10);
        drop(first);
        assert_eq!(pool.used(), 0);
    }
}
