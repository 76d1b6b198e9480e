//! Disk write counters.

use std::sync::atomic::{AtomicU64, Ordering};

/// A broker's disk write counters, shared by its votes file and all its logs.
#[derive(Debug, Default)]
pub struct Stats {
    syncs: AtomicU64,
    synced_bytes: AtomicU64,
}

impl Stats {
    /// How many times a file was synced.
    #[must_use]
    pub fn syncs(&self) -> u64 {
        self.syncs.load(Ordering::Relaxed)
    }

    /// The total number of bytes written.
    #[must_use]
    pub fn synced_bytes(&self) -> u64 {
        self.synced_bytes.load(Ordering::Relaxed)
    }

    /// Counts one write of `bytes` and one sync.
    pub(crate) fn count(&self, bytes: u64) {
        self.wrote(bytes);
        self.synced();
    }

    pub(crate) fn wrote(&self, bytes: u64) {
        self.synced_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    pub(crate) fn synced(&self) {
        self.syncs.fetch_add(1, Ordering::Relaxed);
    }
}
