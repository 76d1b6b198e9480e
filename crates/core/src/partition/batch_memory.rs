//! The memory of a batch in flight, which follows its size when the leader gives it another codec.
//!
//! Such a batch can grow when the budgets are full, and its producer's later batches then wait behind it
//! with their memory. So the first batch of a stream may exceed a budget. The excess is at most one batch.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use tidelog_proto::v1::Error;
use tidelog_types::sync::MutexExt;

use crate::cluster::hosted::Replica;
use crate::{Account, Core, Limit, Pool, Reservation};

#[derive(Debug)]
pub(crate) struct BatchMemory {
    /// In the partition's in-flight budget, and in the broker's.
    reservations: Mutex<[Reservation; 2]>,
    is_first: AtomicBool,
}

impl BatchMemory {
    pub(super) fn reserve(
        core: &Core,
        account: &Arc<Account>,
        replica: &Replica,
        bytes: usize,
    ) -> Result<Self, Error> {
        let reserve = |pool: &Pool, limit| {
            pool.reserve(account, bytes).ok_or_else(|| {
                core.counters.produce_throttled.add(1);
                core.limits.refuse(limit)
            })
        };
        // The partition's share comes first, so that one stalled partition cannot take the whole budget.
        Ok(Self::new([
            reserve(&replica.share, Limit::PartitionBytes)?,
            reserve(&core.in_flight, Limit::InFlightBytes)?,
        ]))
    }

    const fn new(reservations: [Reservation; 2]) -> Self {
        Self { reservations: Mutex::new(reservations), is_first: AtomicBool::new(true) }
    }

    /// Says whether the batch can be queued without waiting for an earlier one.
    pub(crate) fn set_first(&self, is_first: bool) {
        self.is_first.store(is_first, Ordering::Relaxed);
    }

    /// Grows to at least `bytes`, or changes nothing and returns false.
    pub(super) fn fit(&self, bytes: usize) -> bool {
        let mut reservations = self.reservations.locked();
        let before = reservations[0].bytes();
        let more @ 1.. = bytes.saturating_sub(before) else { return true };
        let grow = if self.is_first.load(Ordering::Relaxed) {
            Reservation::overdraw
        } else {
            Reservation::grow
        };
        let fits = reservations.iter_mut().all(|reservation| grow(reservation, more));
        if !fits {
            reservations[0].shrink_to(before);
        }
        fits
    }

    /// The reservations for a validated batch of `bytes`.
    pub(super) fn finish(self, bytes: usize) -> [Reservation; 2] {
        let mut reservations =
            self.reservations.into_inner().expect("no holder of the lock panics");
        reservations.iter_mut().for_each(|reservation| reservation.shrink_to(bytes));
        reservations
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Budget;

    #[test]
    fn only_one_first_batch_exceeds_a_budget() {
        let (partition, broker) = (Budget::new(1_000), Budget::new(100));
        let [one, two, later] = [true, true, false].map(|is_first| {
            let memory = BatchMemory::new([partition.empty(), broker.empty()]);
            memory.set_first(is_first);
            assert!(memory.fit(30));
            memory
        });
        assert!(!later.fit(41) && later.fit(40));
        assert!(one.fit(500) && !two.fit(31));
        assert_eq!((partition.used(), broker.used()), (570, 570));
        drop(one);
        assert!(two.fit(500));
    }
}
