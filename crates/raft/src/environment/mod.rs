//! A node's external dependencies: the clock, threads, network and disk.
//!
//! Each is behind a trait, so that a simulation can run a whole cluster deterministically on one
//! thread.

pub(crate) mod clock;
pub(crate) mod connector;
pub(crate) mod executor;
pub(crate) mod hooks;
pub(crate) mod ticker;

use std::sync::Arc;

use tidelog_log as log;

use self::clock::Clock;
use self::connector::Connector;
use self::executor::Executor;

/// Everything that a node needs from the outside world. A simulation replaces all of it.
#[derive(Clone, derive_more::Debug)]
#[debug("Environment {{ .. }}")]
pub struct Environment {
    /// The file system.
    pub disk: Arc<dyn log::disk::Disk>,
    /// Writes and syncs logs.
    pub flusher: Arc<dyn log::flusher::Flusher>,
    /// Runs blocking work, such as reads of data that is not cached.
    pub executor: Arc<dyn Executor>,
    /// The wall clock.
    pub clock: Arc<dyn Clock>,
    /// The source of random numbers.
    pub entropy: Arc<dyn Fn() -> u64 + Send + Sync>,
    /// Connects to other brokers.
    pub connector: Arc<dyn Connector>,
    /// The faults and observations of a simulation, and `None` outside one.
    pub hooks: Option<&'static dyn hooks::SimulationHooks>,
    /// Identifies the page cache of the data directory: this boot of the machine, and this mount of
    /// the file system. After a change, unsynced writes may be gone.
    pub boot: String,
}
