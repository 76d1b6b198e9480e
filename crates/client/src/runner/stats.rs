//! A runner's counters.

use std::sync::atomic::{AtomicU64, Ordering};

/// A snapshot of a runner's counters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct RunnerStats {
    /// The number of records that the handler processed successfully.
    pub handled: u64,
    /// The number of records that were dead-lettered.
    pub dead_lettered: u64,
    /// The total number of handler calls, including those counted in `probes`.
    pub calls: u64,
    /// The number of handler calls made while a service that the handler depends on was down, to
    /// find out whether it was back.
    pub probes: u64,
}

/// The live counters behind [`RunnerStats`].
#[derive(Debug, Default)]
pub(super) struct Counters {
    handled: AtomicU64,
    dead_lettered: AtomicU64,
    calls: AtomicU64,
    probes: AtomicU64,
}

impl Counters {
    pub(super) fn handled(&self, records: usize) {
        self.handled.fetch_add(records as u64, Ordering::Relaxed);
    }

    pub(super) fn dead_lettered(&self) {
        self.dead_lettered.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn call(&self, probe: bool) {
        self.calls.fetch_add(1, Ordering::Relaxed);
        self.probes.fetch_add(u64::from(probe), Ordering::Relaxed);
    }

    pub(super) fn stats(&self) -> RunnerStats {
        let of = |count: &AtomicU64| count.load(Ordering::Relaxed);
        RunnerStats {
            handled: of(&self.handled),
            dead_lettered: of(&self.dead_lettered),
            calls: of(&self.calls),
            probes: of(&self.probes),
        }
    }
}
