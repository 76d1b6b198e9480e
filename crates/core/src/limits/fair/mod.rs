//! Keeps one client from starving the others (P23).
//!
//! Every shared budget or count is a [`Pool`], which grants nothing without an [`Account`]. Each
//! connection has an account. A *client* is all connections of one user, or without a login, all
//! connections with the same address and client id.
//!
//! Taking and releasing only updates counters, and one client may fill a pool. A request that does not
//! fit notes the *lack* in its account and wakes `clients::arbiter`, which compares the clients:
//!
//! 1. It *restrains* those that hold more than twice as much as a client with a lack. They may not take
//!    the last part of the pool, so the others find room as soon as anything is released.
//! 2. If the lack persists, it closes the largest holder's *stalled* connections: those that have
//!    released less than a quarter of their holdings in two seconds.
//!
//! [`Sharing`] says which of those steps apply to a limit.

mod account;
mod counts;
mod name;
mod pool;

pub use self::account::Account;
pub(crate) use self::account::bit;
pub(crate) use self::counts::Counts;
pub(crate) use self::name::ClientName;
pub use self::pool::Pool;

/// How the clients share a limit. Every [`Limit`](super::Limit) must say so.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sharing {
    /// Connections or calls, which last as long as the client likes.
    Count,
    /// Memory that is released only when the client sends, reads or disconnects.
    Bytes,
    /// Memory that the broker releases or does without. Closing a connection would not help.
    Passing,
    /// Responses that may exceed their budget, at the cost of `limits.client_bytes`. What stalled
    /// connections and a dominant client hold does not shrink the others' reads.
    ReadAhead,
    /// Not charged to connections, for this reason.
    Exempt(&'static str),
}

impl Sharing {
    /// The part of a pool of `max` that a restrained client leaves to the others.
    const fn headroom(self, max: usize) -> usize {
        match self {
            Self::Count => max.div_ceil(32),
            Self::Bytes | Self::Passing => max / 4,
            Self::ReadAhead | Self::Exempt(_) => 0,
        }
    }
}
