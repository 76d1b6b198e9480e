//! The entries that a sequencer has proposed, and that have no result yet.

use std::future::poll_fn;
use std::task::Poll;

use futures_util::future::{BoxFuture, FutureExt};
use tidelog_state::partition::Settlement;

use crate::throttle::proposals::Slot;

/// A partition's few entries in flight, oldest first.
///
/// `FuturesUnordered` would wake its own task after each proposal, and Tokio then wakes another
/// worker thread.
#[derive(Default)]
pub(super) struct InFlight(Vec<Proposed>);

pub(super) struct Proposed {
    /// The entry's sequence number within the term.
    pub(super) ordinal: u64,
    /// The size of the entry's batches.
    pub(super) bytes: usize,
    pub(super) outcome: BoxFuture<'static, Settlement>,
    pub(super) _slot: Slot,
}

impl InFlight {
    pub(super) fn push(&mut self, entry: Proposed) {
        self.0.push(entry);
    }

    pub(super) const fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn bytes(&self) -> usize {
        self.0.iter().map(|entry| entry.bytes).sum()
    }

    /// Waits for the next result, and returns it with its entry's ordinal. Results can arrive in
    /// any order. Cancel safe.
    pub(super) fn next(&mut self) -> impl Future<Output = (u64, Settlement)> {
        poll_fn(|cx| {
            for index in 0..self.0.len() {
                if let Poll::Ready(settlement) = self.0[index].outcome.poll_unpin(cx) {
                    return Poll::Ready((self.0.remove(index).ordinal, settlement));
                }
            }
            Poll::Pending
        })
    }
}
