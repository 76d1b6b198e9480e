//! Tiered storage: uploads, eviction, garbage collection, and the backup and restore of the cluster.
//!
//! Producers never wait for any of it. Reads are in the partition layer, the formats in
//! `tidelog_state::archive`, and the reasons in `docs/adr/0055-tiered-storage.md`.
//!
//! | Module | Runs on | Job |
//! |---|---|---|
//! | `supervisor` | every broker | starts the tasks below |
//! | `schedule` | every broker | runs a task when an operator asks |
//! | `custody` | every broker | proves that the store is this cluster's alone |
//! | `worker` | every tiered replica | its task, and the state that others can see |
//! | `worker::eviction` | every tiered replica | deletes the local segments that the store has |
//! | `worker::integrity` | every tiered replica | verifies objects, and tells the leader about damage |
//! | `worker::copies`, `peers` | every tiered replica | supply the records for a repair, and serve the other replicas |
//! | `worker::leader` | a partition's leader | every change to its archive |
//! | `worker::upload_order` | a partition's leader | uploads dead letters before the progress of their queue |
//! | `snapshots` | the controller and the coordinators | upload the metadata and the offsets |
//! | `points` | the controller | uploads how far each partition was uploaded |
//! | `verification` | the controller | checks that the backup can be restored |
//! | `deleted` | the controller | deletes the objects of deleted topics |
//! | `restore` | the controller and the leaders | brings a cluster or a topic back |
//! | `calls`, `status`, `health` | any broker | what operators ask and see |
//!
//! # Invariants
//!
//! - Only committed records below the last stable offset are uploaded.
//! - A replica evicts a segment only after this broker has seen its objects in the store, and a download
//!   has just verified their checksums. It evicts no offset whose object is known to be damaged.
//! - An object is deleted only after the newest manifest in the store has not named it for
//!   `remote.delete_after`.
//! - A broker uploads, deletes, evicts and adopts only while it has `custody` of the store.
//! - A topic serves no client while it is being restored.

// Proving that a future is `Send` walks through openraft's types, which exceeds the default of 128.
#![recursion_limit = "256"]

pub(crate) mod calls;
mod custody;
mod dead_letters;
mod deleted;
pub mod health;
mod intent;
mod listing;
pub mod metrics;
pub mod peer;
pub(crate) mod peers;
mod points;
mod problems;
pub(crate) mod restore;
pub(crate) mod schedule;
mod service;
mod snapshots;
pub(crate) mod status;
mod store;
mod supervisor;
mod verification;
mod worker;

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex};

use futures_util::future::BoxFuture;
use tidelog_core::Core;
use tidelog_core::cluster::Cluster;
use tidelog_core::config::RemoteConfig;
use tidelog_remote::Error as StoreError;
use tidelog_types::RaftGroupId;
use tokio::sync::Semaphore;
use tokio::time::Instant;

pub use self::service::TieringCalls;
pub use self::store::{open_bucket, probe_remote};
use crate::problems::Problems;
pub use crate::worker::upload_order::upload_redriven;

/// The most verifications that a broker's followers ask of their leaders at once.
const LEADER_CALLS_MAX: usize = 16;

/// What a broker's tasks for tiered storage share.
#[derive(Debug)]
pub struct TieringRuntime {
    /// One permit for each data object that is in memory.
    objects: Semaphore,
    /// Limits the verifications before evictions to half of `objects`, so that uploads don't queue behind them.
    verifications: Semaphore,
    leader_calls: Semaphore,
    workers: Mutex<BTreeMap<RaftGroupId, Arc<worker::Shared>>>,
    /// The problems that belong to no partition.
    problems: Problems,
    guard: custody::Guard,
    schedule: schedule::Schedule,
    /// The number of the last snapshot of the metadata that this broker has uploaded.
    metadata_number: AtomicU64,
    /// When the current problems began, and the free disk space then.
    outage: Mutex<Option<(Instant, u64)>>,
}

impl TieringRuntime {
    /// Creates the state of a broker that has started no task yet.
    pub fn new(config: &RemoteConfig) -> Self {
        Self {
            objects: Semaphore::new(config.uploads as usize),
            verifications: Semaphore::new(config.uploads.div_ceil(2) as usize),
            leader_calls: Semaphore::new(LEADER_CALLS_MAX),
            workers: Mutex::default(),
            problems: Problems::default(),
            guard: custody::Guard::default(),
            schedule: schedule::Schedule::default(),
            metadata_number: AtomicU64::new(0),
            outage: Mutex::default(),
        }
    }
}

/// The background tasks of one broker.
#[must_use]
pub fn tasks(core: &Arc<Core>, cluster: &Arc<Cluster>) -> Vec<BoxFuture<'static, ()>> {
    vec![Box::pin(supervisor::supervise(Arc::clone(core), Arc::clone(cluster)))]
}

/// The error for a step that cannot be done now, for another reason than a damaged object.
fn failed(reason: impl Display) -> StoreError {
    StoreError::Unavailable(reason.to_string())
}

/// Like [`failed`], for a call within the cluster.
fn call_failed(error: tidelog_core::Error) -> StoreError {
    StoreError::Unavailable(error.message)
}
