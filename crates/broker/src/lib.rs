//! The Tidelog broker: serves clients, hosts partition replicas and takes part in the cluster.
//!
//! Every partition is a Raft group. One more Raft group replicates the cluster metadata to all
//! brokers, and its leader is the controller, as in Kafka's KRaft mode (KIP-500).
//!
//! `services::produce` validates a batch, reserves memory for it and queues it on a
//! [`tidelog_raft::Partition`]. `services::produce_lanes` returns the responses in order for each
//! partition. `services::fetch` streams committed batches as far as the consumer's credit allows.
//!
//! Modules:
//! - [`config`], [`limits`]: settings and fixed limits. Each generates its page in `docs`.
//! - [`Environment`]: the network, disk, clock, randomness and key-value store, which tests
//!   replace.
//! - `identity`, `formation`, `introducer`, `registry`: bootstrap, handshake and registration.
//! - `cluster`: looks up brokers and leaders, and proposes metadata changes.
//! - `reconcile`, `leaders`, `hosted`: open and delete local replicas, and manage their leadership.
//! - `view`: the copy of the metadata that describe and list calls read.
//! - `services`, `server`, `guard`, `http`: the three listeners.
//! - `counters`, `metrics`: monitoring.
//!
//! Invariants:
//! - Only Raft decides what is committed, and the broker never reads above the high watermark.
//! - A batch's bytes are not copied between the socket and the log.
//! - Only a committed metadata command deletes a replica.
//! - No call waits for a memory budget. Producers are told to retry, and consumers get smaller
//!   responses.

pub mod access;
mod broker;
mod budget;
mod closable;
mod cluster;
pub mod config;
mod connectivity;
mod controller;
mod core;
mod counters;
#[cfg(test)]
mod docs_test;
mod drainer;
mod environment;
#[cfg(tidelog_faults)]
pub mod faults;
mod formation;
mod formats;
mod groups;
mod grpc_health;
mod guard;
mod hosted;
mod http;
mod identity;
mod intake;
mod introducer;
mod join;
mod leaders;
mod lifecycle;
pub mod limits;
mod log_names;
pub mod logging;
mod metrics;
mod missed;
mod mover;
mod others;
mod producer_ids;
mod reconcile;
mod registry;
mod repair;
mod server;
mod services;
mod view;
mod voters;

pub use broker::{Broker, ListenerAddress, RunError, StartError};
pub use config::Config;
pub use environment::{
    BoundNetwork, Environment, Listener, ListenerName, LogFilter, Network, TcpNetwork, software,
};
pub use formation::FormationError;
pub use formats::{Format, formats};
pub use identity::{Identity, IdentityError};
pub use tidelog_state::metadata::Software;
pub use view::{Map, MemoryMap, MemoryMaps, OpenMap, Pair, Put, SledMaps};
