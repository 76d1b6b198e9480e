//! The Tidelog broker: starts and stops, accepts connections, and speaks the client protocols.
//!
//! [`Broker::start`] takes a [`Config`] and an [`Environment`], which supplies the network, disk,
//! clock and randomness. The simulator replaces all four.
//!
//! This crate decides nothing about topics, partitions or consumer groups. It assembles the crates
//! that do:
//!
//! 1. `broker` locks the data directory, binds the listeners and creates the core.
//! 2. `features` creates the state of each feature, and connects it with the core.
//! 3. Each listener's crate gets its socket. `http` serves `/metrics`, `/healthz` and `/readyz` itself.
//! 4. The core finds its cluster, and then starts its own tasks and those of the features.
//!
//! | Listener | Crate | Callers |
//! |---|---|---|
//! | `client` | `tidelog-grpc` | producers, consumers and operators |
//! | `internal` | `tidelog-grpc` | other brokers: Raft, metadata commands and forwarded calls |
//! | `kafka` | `tidelog-kafka` | Kafka clients and tools; off by default |
//! | `amqp` | `tidelog-amqp` | RabbitMQ clients; off by default |
//! | `sqs` | `tidelog-sqs` | Amazon SQS clients; off by default |
//! | `console` | `tidelog-console` | Browsers, and clients of the JSON API; off by default |
//! | `registry` | `tidelog-registry-rest` | clients of Confluent's schema registry; off by default |
//!
//! A graceful [`Broker::stop`] resembles Kafka's controlled shutdown: the broker first transfers
//! its leaderships, then ends the streams so that clients are redirected, and closes the
//! connections last.
//!
//! # Invariants
//!
//! - Only the internal listener gets the services between brokers, and the session that is trusted.
//! - A start that fails a local check takes no broker id from the cluster.

pub mod access;
mod broker;
mod features;
mod http;
pub mod logging;

pub use broker::{Broker, Builder, ListenerAddress};
#[cfg(tidelog_faults)]
pub use tidelog_core::faults;
pub use tidelog_core::{
    BoundNetwork, BoxedIo, Config, Endpoint, Environment, Format, FormationError, Identity,
    IdentityError, Listener, ListenerId, LogFilter, Map, MemoryMap, MemoryMaps, Network, OpenMap,
    Pair, Put, RunError, SledMaps, Software, StartError, TcpNetwork, TlsListener, config, formats,
    limits, software,
};

pub use tidelog_tiering::probe_remote;
