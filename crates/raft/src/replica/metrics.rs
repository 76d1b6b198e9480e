//! Reads openraft's metrics without keeping them borrowed. Borrowing the metrics takes a lock that
//! openraft needs to update them, so the Raft group stalls for as long as the borrow lasts.

use openraft::async_runtime::watch::{Watch, WatchReceiver};
use openraft::{OptionalSend, OptionalSync};

/// Calls `take` on the current value and releases the borrow immediately.
pub(crate) fn latest<W: Watch, T: OptionalSend + OptionalSync, R>(
    receiver: &impl WatchReceiver<W, T>,
    take: impl FnOnce(&T) -> R,
) -> R {
    #[expect(clippy::disallowed_methods, reason = "the borrow is released immediately")]
    take(&receiver.borrow_watched())
}
