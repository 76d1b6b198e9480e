//! The special epochs of fetch sessions (KIP-227) and share sessions (KIP-932).

/// The epoch of a request that opens a session.
pub(crate) const OPEN: i32 = 0;

/// The epoch of a request that closes a session.
pub(crate) const CLOSE: i32 = -1;
