//! Fault injection that makes brokers act as if they were short of CPU time. This module exists only
//! in builds with `--cfg tidelog_faults`.
//!
//! A broker detects a shortage by its timers firing late, which never happens in simulated time.

use std::sync::atomic::{AtomicU64, Ordering};

/// The number of [`begin`] calls without a matching [`end`].
static ON: AtomicU64 = AtomicU64::new(0);

/// Starts a shortage, for all brokers in this process.
pub fn begin() {
    ON.fetch_add(1, Ordering::Relaxed);
}

/// Undoes one [`begin`]. The shortage ends when all of them are undone.
pub fn end() {
    ON.fetch_sub(1, Ordering::Relaxed);
}

/// Whether a shortage is being injected.
pub fn is_on() -> bool {
    ON.load(Ordering::Relaxed) > 0
}
