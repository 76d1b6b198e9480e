//! The simulated environment of brokers and clients.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

use tidelog_types::Timestamp;

use crate::cluster::Machine;
use crate::dice::{GAMMA, mix};
use crate::hooks::HOOKS;
use crate::network::HostNetwork;

/// The start of simulated time: 2026-01-01T00:00:00Z. The exact date does not matter.
const EPOCH_MS: i64 = 1_767_225_600_000;

/// The wall clock of one host, which may be wrong.
#[derive(Clone, Debug, Default)]
pub(crate) struct SimClock {
    wrong_by_ms: Arc<AtomicI64>,
}

/// The time that all clocks have skipped. A process runs one seed.
static SKIPPED_MS: AtomicI64 = AtomicI64::new(0);

impl SimClock {
    /// Shifts the clock by `ms` milliseconds.
    pub(crate) fn jump(&self, ms: i64) {
        self.wrong_by_ms.fetch_add(ms, Ordering::Relaxed);
    }

    /// Moves all clocks of the run forward, as if `ms` milliseconds had passed.
    pub(crate) fn skip(ms: i64) {
        SKIPPED_MS.fetch_add(ms, Ordering::Relaxed);
    }

    /// Sets the clock right.
    pub(crate) fn correct(&self) {
        self.wrong_by_ms.store(0, Ordering::Relaxed);
    }

    fn time(&self) -> Timestamp {
        let since = turmoil::sim_elapsed().unwrap_or_default().as_millis() as i64;
        let since = since + SKIPPED_MS.load(Ordering::Relaxed);
        Timestamp(EPOCH_MS + since + self.wrong_by_ms.load(Ordering::Relaxed))
    }
}

impl tidelog_raft::Clock for SimClock {
    fn now(&self) -> Timestamp {
        self.time()
    }
}

impl tidelog_client::Clock for SimClock {
    fn now(&self) -> Timestamp {
        self.time()
    }
}

/// Returns a deterministic random number generator for `seed`.
fn numbers(seed: u64) -> impl Fn() -> u64 + Send + Sync + 'static {
    let state = AtomicU64::new(mix(seed));
    move || mix(state.fetch_add(GAMMA, Ordering::Relaxed).wrapping_add(GAMMA))
}

/// The environment of one broker process. Cold reads run inline, because simulated reads take no
/// time.
pub(crate) fn of_broker(seed: u64, machine: &Machine) -> tidelog_broker::Environment {
    tidelog_broker::Environment {
        node: tidelog_raft::Environment {
            disk: Arc::new(machine.disk.clone()),
            flusher: Arc::clone(&machine.flusher) as _,
            executor: Arc::new(tidelog_raft::InlineExecutor),
            hooks: Some(&*HOOKS),
            clock: Arc::new(machine.clock.clone()),
            entropy: Arc::new(numbers(seed)),
            connector: Arc::new(machine.network.clone()),
            boot: machine.disk.boots().to_string(),
        },
        network: Arc::new(machine.network.clone()),
        maps: Arc::new(machine.index.clone()),
        log_filter: None,
        lock_data_dir: false,
        software: tidelog_broker::software(""),
        syncs: Arc::default(),
    }
}

/// The environment of a client.
pub(crate) fn of_client(seed: u64, network: HostNetwork) -> tidelog_client::Environment {
    tidelog_client::Environment {
        connector: Arc::new(network),
        clock: Arc::new(SimClock::default()),
        entropy: Arc::new(numbers(seed)),
    }
}
