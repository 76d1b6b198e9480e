//! Fault injection that duplicates and delays messages between brokers. This module exists only in
//! builds with `--cfg tidelog_faults`.
//!
//! One TCP connection never duplicates a message. But a message in flight when a connection breaks
//! can arrive after its retry on the next connection, and a proxy can deliver it twice.

use std::sync::atomic::{AtomicU64, Ordering};

/// While duplication is on, one in this many messages is duplicated.
const ONE_IN: u64 = 4;

/// The number of [`begin`] calls without a matching [`end`].
static ON: AtomicU64 = AtomicU64::new(0);
static SEEN: AtomicU64 = AtomicU64::new(0);
static REPEATED: AtomicU64 = AtomicU64::new(0);

/// Starts duplicating messages, for all brokers in this process.
pub fn begin() {
    ON.fetch_add(1, Ordering::Relaxed);
}

/// Undoes one [`begin`]. Duplication stops when all of them are undone.
pub fn end() {
    ON.fetch_sub(1, Ordering::Relaxed);
}

/// The number of messages duplicated so far.
pub fn repeated() -> u64 {
    REPEATED.load(Ordering::Relaxed)
}

/// Decides whether to duplicate the message that the caller is about to send. Returns `None` if
/// not. Otherwise returns the number of messages that this process has duplicated so far.
pub fn is_due() -> Option<u64> {
    if ON.load(Ordering::Relaxed) == 0 {
        return None;
    }
    let is_due = SEEN.fetch_add(1, Ordering::Relaxed).is_multiple_of(ONE_IN);
    is_due.then(|| REPEATED.fetch_add(1, Ordering::Relaxed))
}
