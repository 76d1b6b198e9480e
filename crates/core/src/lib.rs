//! Everything that a Tidelog broker decides, independent of the protocol that a client speaks.
//!
//! Programs that embed a broker use `tidelog-broker`. This crate is for its protocol front ends.
//!
//! # Actors
//!
//! Each broker has one [`Core`]. It hosts replicas of three kinds of Raft group:
//!
//! - One **metadata** Raft group holds the brokers, topics and replica assignments. Its leader is
//!   the controller, as in Kafka's KRaft mode (KIP-500). Unlike in KRaft, every broker can be a
//!   voter.
//! - Each **partition** is a Raft group, whose log is the record log. A write needs a majority, so
//!   there is no in-sync replica set to manage.
//! - Each **group coordinator** is a Raft group that holds consumer groups and their offsets. The
//!   coordinator computes assignments, as in KIP-848. It also coordinates transactions.
//!
//! # Requests
//!
//! A front end gets a [`Session`] for its caller from an [`Authenticator`]. The session is the only
//! way to reach any of these. It checks the ACLs, applies the limits and quotas, and finds the
//! responsible Raft group.
//!
//! - **Writes** go through an [`Appender`]. It reserves memory, validates the batch and queues it
//!   on the partition's leader. The ack follows when a majority has the batch on disk.
//! - **Reads** go through a [`Reader`]. Opening one confirms the leadership with a quorum
//!   (ReadIndex, section 6.4 of the Raft thesis), so a deposed leader cannot hide acknowledged
//!   records.
//! - **Other calls** are accepted by any broker, which forwards them once if it is not responsible.
//!   Kafka would send the client to the right broker instead.
//!
//! Every failure is an [`Error`], with one of Kafka's error codes. It is the same type in the core,
//! between brokers and on the wire, so a code from a newer broker reaches the client unchanged.
//!
//! # Modules
//!
//! | Module | Holds |
//! |---|---|
//! | `session`, [`auth`] | the entry point, and authorization |
//! | `security` | authentication, ACLs, quotas and the audit log |
//! | `api` | the calls of a session |
//! | [`queues`] | leases records to workers, and relays them to any broker |
//! | `partition` | the one writer for records that the broker encodes, and the partition of a key |
//! | `tls` | the certificates of the listeners, and of connections to other brokers |
//! | `peer` | calls between brokers; the only module that uses gRPC |
//! | `cluster` | this broker's copy of the metadata, and proposals to the controller |
//! | `bootstrap` | identity, forming or joining a cluster, starting the background tasks |
//! | `replicas`, `controller`, `coordinator` | the background tasks of each role |
//! | [`config`], [`limits`], `metrics` | these also generate their pages in `docs/` |
//!
//! # Invariants
//!
//! - Only Raft decides what is committed, and no read goes beyond the high watermark.
//! - A call is authorized on the broker where it enters, and is forwarded at most once.
//! - Only a committed metadata command deletes a replica.
//! - Memory is reserved before it is used. Without it, producers are told to retry or are slowed
//!   down, and consumers get smaller responses.
//! - All I/O, time and randomness come from the [`Environment`], so a simulation is repeatable.

pub mod activity;
pub mod admin;
mod audit_writer;
pub mod auth;
mod bootstrap;
mod calls;
mod causes;
mod cluster;
pub mod config;
mod controller;
mod coordinator;
mod core;
mod counters;
#[cfg(test)]
mod docs_test;
mod endpoint;
mod environment;
#[cfg(tidelog_faults)]
pub mod faults;
mod fetch;
mod formats;
mod gate;
mod groups;
mod identity;
mod index;
mod keys;
pub mod limits;
mod maps;
mod metrics;
mod network;
mod operations;
mod partition;
mod peer;
mod produce;
pub mod queues;
mod replicas;
mod request;
pub mod schemas;
mod security;
mod session;
mod startup_error;
mod tasks;
mod tls;
mod topics;
mod transactions;

pub use bootstrap::DataDir;
pub use cluster::log_names::WithTopicNames;
pub use config::{Config, Settings};
pub use counters::GaugeGuard;
pub use endpoint::{Endpoint, ListenerName};
pub use environment::{Environment, LogFilter, software};
pub use fetch::lookup::{Found, Lookup};
pub use fetch::reader::{Fetched, READ_BYTES_MIN, Reader, Start};
pub use formats::{Format, formats};
pub use groups::kafka as kafka_groups;
pub use identity::{Identity, IdentityError};
pub use limits::budget::{Budget, Reservation};
pub use maps::{Map, MemoryMap, MemoryMaps, OpenMap, Pair, Put, SledMaps};
pub use metrics::CONTENT_TYPE as METRICS_CONTENT_TYPE;
pub use metrics::kafka::KafkaCounters;
pub use network::{BoundNetwork, Listener, Network, TcpNetwork};
pub use partition::Ack;
pub use produce::{Appender, InTransaction};
pub use request::{PartitionRef, exhausted, invalid, isolation, size, time};
pub use security::calls::PasswordChange;
pub use security::{Authenticator, ScramExchange, Transport};
pub use session::Session;
pub use startup_error::FormationError;
pub use startup_error::{RunError, StartError};
pub use tidelog_proto::v1::Error;
pub use tidelog_raft::BoxedIo;
pub use tidelog_state::metadata::Software;
pub use tls::{Negotiated, PeerCertificate, Tls, TlsListener};
pub use topics::metadata::layout::{
    BrokerAddress, Brokers, PartitionLayout, TopicLayout, TopicRef,
};
pub use transactions::coordinator::Enlistment;
pub use transactions::kafka::TransactionRef;

pub use self::core::Core;
