//! The Tidelog broker: starts and stops, accepts connections, and speaks the client protocols.
//!
//! [`Broker::start`] takes a [`Config`] and an [`Environment`], which supplies the network, disk,
//! clock and randomness. The simulator replaces all four.
//!
//! This crate decides nothing about topics, partitions or consumer groups. A protocol front end
//! decodes a request, exchanges the client's credentials for a `Session` of `tidelog-core`, calls
//! one of its methods and writes the response. The crate does not depend on Raft, the log or the state machines, so a front end
//! cannot bypass authorization, limits or metrics.
//!
//! | Listener | Front end | Callers |
//! |---|---|---|
//! | `client` | `grpc` | producers, consumers and operators |
//! | `kafka` | `kafka` | Kafka clients and tools; off by default |
//! | `amqp` | `amqp` | RabbitMQ clients; off by default |
//! | `sqs` | `sqs` | Amazon SQS clients; off by default |
//! | `console` | `console` | Browsers, and clients of the JSON API; off by default |
//! | `registry` | `registry` | clients of Confluent's schema registry; off by default |
//! | `internal` | `grpc` | other brokers: Raft, metadata commands and forwarded calls |
//! | `http` | `http` | monitoring: `/metrics`, `/healthz` and `/readyz` |
//!
//! `listener` accepts the connections of all of them, and runs their TLS handshakes.
//!
//! A graceful [`Broker::stop`] resembles Kafka's controlled shutdown: the broker first transfers
//! its leaderships, then ends the streams so that clients are redirected, and closes the
//! connections last.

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
