//! Mirrors: read-only copies of another cluster's topics, with the same offsets.
//!
//! The leader of each mirror partition reads the source as a read-committed Kafka consumer, from its
//! own log end. That is the only progress marker, so a retry or a failover can neither repeat nor
//! skip a record. The controller copies everything else. See `docs/adr/0054-mirrors.md`.
//!
//! | Module | Job |
//! |---|---|
//! | `source` | reads a source's file, and talks to its brokers and its registry |
//! | `records` | copies the partitions that this broker leads |
//! | `sync` | the controller's job: topics, configs, schemas, users, ACLs, offsets and queues |
//! | `ledger`, `omissions` | remember what that job has copied and left out |
//! | `seeds` | lets a new copy start from the matching records of a diverged topic |
//! | `modes` | commits the metadata's write modes to the partitions' logs |
//! | `supervisor` | starts and stops the tasks of those three |
//! | `status`, `health` | collect what the leaders and the controller know |
//! | `alarms` | decides what is an alarm |
//! | `calls` | the operator's calls |
//!
//! # Invariants
//!
//! - A record is written at its source offset or not at all.
//! - No producer id, transaction or leader epoch of the source enters this cluster.
//! - State that the inventory marks as carried is copied, or listed as an omission.
//! - A copy allows nothing that its source denies, unless an operator has accepted that.
//! - Everything that a source sends is untrusted, and bounded in size and time.

// Proving that a future is `Send` walks through openraft's types, which exceeds the default of 128.
#![recursion_limit = "256"]

pub(crate) mod alarms;
pub(crate) mod calls;
pub mod health;
mod ledger;
mod link;
pub mod metrics;
mod modes;
pub mod move_reports;
mod omissions;
pub mod peer;
mod records;
#[cfg(test)]
mod samples;
mod seeds;
mod service;
mod source;
pub mod status;
mod supervisor;
mod sync;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use futures_util::future::BoxFuture;
use tidelog_core::cluster::Cluster;
use tidelog_core::config::MirrorConfig;
use tidelog_core::counters::Counter;
use tidelog_core::{Core, limits};
use tidelog_raft::Throttle;
use tidelog_types::RaftGroupId;
use tokio::sync::Semaphore;

use self::records::Observation;
pub use self::seeds::copy as copy_batches;
pub use self::service::MirrorCalls;
use self::source::Source;
use self::sync::Job;
pub use self::sync::rewinds::{SafeOffsets, rewind as rewind_groups};

/// What the mirror tasks of a broker share.
#[derive(Debug)]
pub struct MirrorRuntime {
    /// The sources of the running mirrors, with their idle connections.
    sources: Mutex<BTreeMap<String, Arc<Source>>>,
    /// What this broker has seen of the source partitions while it led their copies.
    observations: Mutex<BTreeMap<RaftGroupId, Observation>>,
    /// On the controller: the state of each running mirror's job.
    jobs: Mutex<BTreeMap<String, Arc<Job>>>,
    /// Has one permit for each byte of the sources' responses that may be in memory.
    memory: Arc<Semaphore>,
    throttle: Option<Throttle>,
    pub(crate) fetched_bytes: Counter,
}

impl MirrorRuntime {
    /// Creates the state of a broker that runs no mirror yet.
    pub fn new(config: &MirrorConfig) -> Self {
        Self {
            sources: Mutex::default(),
            observations: Mutex::default(),
            jobs: Mutex::default(),
            memory: Arc::new(Semaphore::new(limits::MIRROR_BYTES_MAX)),
            throttle: Throttle::new(config.rate_max.0),
            fetched_bytes: Counter::default(),
        }
    }
}

/// The background tasks of one broker.
#[must_use]
pub fn tasks(core: &Arc<Core>, cluster: &Arc<Cluster>) -> Vec<BoxFuture<'static, ()>> {
    vec![Box::pin(supervisor::supervise(Arc::clone(core), Arc::clone(cluster)))]
}
