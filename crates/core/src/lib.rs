//! The partitioned log: topics, producing and fetching, consumer groups, transactions and the cluster
//! that replicates them, independent of the protocol that a client speaks.
//!
//! Programs that embed a broker use `tidelog-broker`. This crate is for its features and listeners.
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
//! A protocol front end gets a [`Session`] for its caller from an [`Authenticator`]. The session is
//! the only way to reach any of these. It checks the ACLs, and applies the limits and quotas.
//!
//! # Layers
//!
//! A module imports only the modules below it, apart from [`Core`], which holds the state of all.
//! Queues, mirrors and the other features are crates above this one, which [`features`] connects.
//!
//! 1. The **assembly** starts the broker (`bootstrap`), and lists what clients and other brokers can
//!    call ([`mod@calls`], [`peer`]).
//! 2. Each **subject** has one folder for its calls and its tasks: `produce`, `fetch`, `groups`,
//!    `transactions`, `topics`, `operations` and [`kafka_admin`]. `replicas` and `controller` run in the
//!    background.
//! 3. The **caller** is a `session`, which `security` authenticates, authorizes and audits.
//! 4. The **partition layer** is the features' only way to records. `cluster` finds a leader and
//!    retries, `partition` reads and appends, `index` finds keys and ids, and `gate` serializes the
//!    appends that depend on them.
//! 5. The **base** has the [`config`], the [`limits`] and the [`Environment`].
//!
//! # Writes
//!
//! 1. A producer's batch arrives at its partition's leader, in an [`Appender`]. If the broker has
//!    built the batch, as for a queue, `partition` first takes it to the leader.
//! 2. `partition` reserves memory, and checks the batch against the topic's rules.
//! 3. `produce` checks its schemas. If the batch opens a transaction, the coordinator must agree
//!    first (KIP-890).
//! 4. `partition` queues the batch for Raft, in the order of arrival. The ack follows when a majority
//!    has it on disk.
//!
//! A conditional or deduplicated append takes a turn at the partition's gate instead, where it sees
//! every earlier append before it is decided.
//!
//! # Reads
//!
//! 1. `partition` decides whether this broker's replica may serve the read. That is the leader,
//!    unless the caller has a token that a follower has reached.
//! 2. A quorum confirms the leadership (ReadIndex, section 6.4 of the Raft thesis), so a deposed
//!    leader cannot hide acknowledged records. A [`Reader`] does this once, when it opens.
//! 3. `partition` reads whole batches. A read-committed read stops at the last stable offset, and
//!    finds the aborted transactions (KIP-98).
//!
//! # Forwarding and retries
//!
//! Kafka sends a client to the responsible broker. Tidelog does that only for streams of batches and
//! for Kafka's own APIs. Any broker accepts the other calls, forwards them once, and retries through
//! a failover. Each call says whether it may be repeated after a lost response. If not, the client
//! gets the error, with `maybe_written` set.
//!
//! Every failure is an [`Error`], with one of Kafka's error codes. It is the same type in the core,
//! between brokers and on the wire, so a code from a newer broker reaches the client unchanged.
//!
//! # Invariants
//!
//! - Only Raft decides what is committed, and no read goes beyond the high watermark.
//! - A call is authorized on the broker where it enters, and is forwarded at most once.
//! - A broker's own retry never writes a record twice.
//! - Only a committed metadata command deletes a replica.
//! - Memory is reserved before it is used. Without it, producers are told to retry or are slowed
//!   down, and consumers get smaller responses.
//! - All I/O, time and randomness come from the [`Environment`], so a simulation is repeatable.

// Proving that a future is `Send` walks through openraft's types, which exceeds the default of 128.
#![recursion_limit = "256"]

mod audit_writer;
pub mod auth;
mod bootstrap;
pub mod calls;
pub mod clients;
pub mod cluster;
pub mod config;
mod controller;
pub mod coordinator;
mod core;
pub mod counters;
mod environment;
#[cfg(tidelog_faults)]
pub mod faults;
pub mod features;
pub mod fetch;
mod formats;
pub mod gate;
pub mod groups;
mod identity;
pub mod index;
pub mod kafka_admin;
pub mod key_placement;
pub mod limits;
mod maps;
pub mod metrics;
mod network;
mod operations;
pub mod outbound;
pub mod partition;
pub mod peer;
pub mod produce;
mod queue_readers;
mod replicas;
pub mod request;
pub mod security;
mod session;
mod startup_error;
pub mod tasks;
mod tls;
pub mod topics;
mod transactions;

pub use tidelog_metadata::Software;
pub use tidelog_proto::v1::Error;
pub use tidelog_raft::{BoxedIo, REPLICA_CLOSED};
pub use tidelog_state::partition::FirstSequence;
pub use tidelog_text::{Endpoint, ListenerId};

pub use self::core::Core;
pub use bootstrap::DataDir;
pub use cluster::log_names::WithTopicNames;
pub use config::Config;
pub use counters::GaugeGuard;
pub use environment::{Environment, LogFilter, software};
pub use fetch::lookup::{Found, Lookup};
pub use fetch::reader::{Fetched, READ_BYTES_MIN, Reader, Start};
pub use fetch::sessions::FetchSessions;
pub use formats::{Format, formats};
pub use groups::kafka as kafka_groups;
pub use identity::{Identity, IdentityError};
pub use limits::budget::{Budget, Reservation};
pub use limits::client_memory::{ClientMemory, FrameMemory};
pub use limits::fair::{Account, Pool};
pub use limits::{Limit, LimitLog};
pub use maps::{Map, MemoryMap, MemoryMaps, OpenMap, Pair, Put, SledMaps};
pub use metrics::kafka::KafkaCounters;
pub use metrics::requests::RequestCounters;
pub use network::{BoundNetwork, Listener, Network, TcpNetwork};
pub use partition::{Ack, AppendError, RecordError};
pub use produce::{Appender, InTransaction};
pub use request::{PartitionRef, invalid, isolation, size, time};
pub use security::calls::PasswordChange;
pub use security::{Authenticator, Probation, ScramExchange, Transport};
pub use session::Session;
pub use startup_error::{FormationError, RunError, StartError};
pub use tasks::report_panics;
pub use tls::{Negotiated, PeerCertificate, Tls, TlsListener};
pub use topics::metadata::layout::{
    BrokerAddress, Brokers, PartitionLayout, TopicLayout, TopicRef,
};
pub use transactions::coordinator::Enlistment;
pub use transactions::kafka::TransactionRef;
