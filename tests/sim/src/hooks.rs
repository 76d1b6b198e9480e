//! The faults that act inside all brokers of a run, and the brokers' reports on recovery.

use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{LazyLock, OnceLock};
use std::time::Duration;

use tidelog_raft::{RecoveryEvent, SimulationHooks};

/// While duplication is on, one in this many requests is duplicated.
const ONE_IN: u64 = 4;

/// Successive duplicates cycle through these delays.
const DELAYS_MS: [u64; 7] = [1, 400, 5, 3_000, 30, 1_000, 100];

/// A process runs one seed, so it has one set of hooks.
pub(crate) static HOOKS: LazyLock<Hooks> = LazyLock::new(Hooks::default);

#[derive(Default)]
pub(crate) struct Hooks {
    pub(crate) repeats: Switch,
    pub(crate) cpu_shortage: Switch,
    requests: AtomicU64,
    repeated: AtomicU64,
    listener: OnceLock<Box<dyn Fn(RecoveryEvent) + Send + Sync>>,
}

impl Hooks {
    /// The number of requests duplicated so far.
    pub(crate) fn repeated(&self) -> u64 {
        self.repeated.load(Ordering::Relaxed)
    }

    /// Passes the events of all brokers to `listener`.
    pub(crate) fn listen(&self, listener: impl Fn(RecoveryEvent) + Send + Sync + 'static) {
        assert!(self.listener.set(Box::new(listener)).is_ok(), "a run has only one listener");
    }
}

impl SimulationHooks for Hooks {
    fn duplicate_after(&self) -> Option<Duration> {
        let is_due = self.repeats.is_on()
            && self.requests.fetch_add(1, Ordering::Relaxed).is_multiple_of(ONE_IN);
        let number = is_due.then(|| self.repeated.fetch_add(1, Ordering::Relaxed))?;
        Some(Duration::from_millis(DELAYS_MS[number as usize % DELAYS_MS.len()]))
    }

    fn is_short_of_cpu(&self) -> bool {
        self.cpu_shortage.is_on()
    }

    fn record(&self, event: RecoveryEvent) {
        if let Some(listener) = self.listener.get() {
            listener(event);
        }
    }
}

impl fmt::Debug for Hooks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Hooks").finish_non_exhaustive()
    }
}

/// A fault that can overlap with itself. It is on until every `begin` has had its `end`.
#[derive(Default)]
pub(crate) struct Switch(AtomicU64);

impl Switch {
    pub(crate) fn begin(&self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn end(&self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }

    fn is_on(&self) -> bool {
        self.0.load(Ordering::Relaxed) > 0
    }
}
