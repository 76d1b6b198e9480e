//! A budget that clients share.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use super::{Account, Sharing};
use crate::{Budget, Limit, Reservation};

/// A read that gets less than it wants, and less than this part of the pool, has a lack.
const SHRUNK_DIVISOR: usize = 16;

/// A [`Budget`] whose reservations are charged to accounts.
#[derive(Clone, Debug)]
pub struct Pool {
    budget: Arc<Budget>,
    limit: Limit,
}

impl Pool {
    /// A pool of `max` bytes, connections or calls.
    ///
    /// # Panics
    /// If `limit` is not charged to connections.
    #[must_use]
    pub fn new(limit: Limit, max: usize) -> Self {
        assert!(!matches!(limit.sharing(), Sharing::Exempt(_)), "{limit:?} has no pool");
        Self { budget: Budget::new(max), limit }
    }

    /// The size of the pool.
    #[must_use]
    pub fn max(&self) -> usize {
        self.budget.limit()
    }

    /// How much is reserved.
    #[must_use]
    pub fn used(&self) -> usize {
        self.budget.used()
    }

    /// A reservation of nothing, which [`Reservation::grow`] enlarges.
    #[must_use]
    pub fn empty(&self, account: &Arc<Account>) -> Reservation {
        self.budget.empty().charged_to(account, self.limit)
    }

    /// Reserves exactly `amount`, if it fits.
    #[must_use]
    pub fn reserve(&self, account: &Arc<Account>, amount: usize) -> Option<Reservation> {
        let mut reservation = self.empty(account);
        reservation.grow(amount).then_some(reservation)
    }

    /// Reserves `amount` even beyond the limit.
    pub fn reserve_anyway(&self, account: &Arc<Account>, amount: usize) -> Reservation {
        let mut reservation = self.empty(account);
        reservation.resize(amount);
        reservation
    }

    /// Reserves `wanted` bytes, or fewer if the pool is low. Up to `least` bytes are granted even if it is
    /// exhausted, so that every caller makes progress. Each caller can therefore exceed the pool by `least`.
    pub fn reserve_up_to(
        &self,
        account: &Arc<Account>,
        wanted: usize,
        least: usize,
    ) -> Reservation {
        self.reserve_anyway(account, self.share(account, wanted, least))
    }

    /// The size that [`Self::reserve_up_to`] would grant: a quarter of the free bytes, so that one read
    /// cannot starve the next.
    pub fn share(&self, account: &Account, wanted: usize, least: usize) -> usize {
        let (max, free) = (self.budget.limit(), self.free(account));
        let granted = wanted.min((free / 4).max(least));
        let enough = wanted.min(max / SHRUNK_DIVISOR);
        if granted < enough {
            account.lacks(self.limit, (self.used() + 4 * enough).saturating_sub(max));
        }
        granted
    }

    /// Whether nothing is left for `account`.
    pub fn is_exhausted_for(&self, account: &Account) -> bool {
        self.free(account) == 0
    }

    /// The budget, for its totals and for the released functions that know no account.
    pub const fn budget(&self) -> &Arc<Budget> {
        &self.budget
    }

    fn free(&self, account: &Account) -> usize {
        let disregards =
            self.limit.sharing() == Sharing::ReadAhead && !account.is_restrained(self.limit);
        let disregarded =
            if disregards { account.pressure.disregarded_bytes.load(Relaxed) } else { 0 };
        let ceiling = account.ceiling(self.limit, self.budget.limit());
        ceiling.saturating_sub(self.used().saturating_sub(disregarded))
    }
}
