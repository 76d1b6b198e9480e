//! Messages between brokers that come once more, and late. Only in builds with `--cfg tidelog_faults`: nothing of this file
//! is in what ships.
//!
//! A connection repeats nothing. But what was on its way when it broke may come after what was sent again on the next one,
//! and a proxy may send it twice.

use std::sync::atomic::{AtomicU64, Ordering};

/// One in so many messages is repeated, while any are.
const ONE_IN: u64 = 4;

/// How often it was said that messages are repeated, less how often that it is over.
static ON: AtomicU64 = AtomicU64::new(0);
static SEEN: AtomicU64 = AtomicU64::new(0);
static REPEATED: AtomicU64 = AtomicU64::new(0);

/// Some messages come twice from now on, in all brokers of this process.
pub fn begin() {
    ON.fetch_add(1, Ordering::Relaxed);
}

/// They do no more, unless others have said so, too.
pub fn end() {
    ON.fetch_sub(1, Ordering::Relaxed);
}

/// How many were repeated.
pub fn repeated() -> u64 {
    REPEATED.load(Ordering::Relaxed)
}

/// The number of this message among those that are repeated, if it is one of them.
pub fn is_due() -> Option<u64> {
    if ON.load(Ordering::Relaxed) == 0 {
        return None;
    }
    let is_due = SEEN.fetch_add(1, Ordering::Relaxed).is_multiple_of(ONE_IN);
    is_due.then(|| REPEATED.fetch_add(1, Ordering::Relaxed))
}
