//! The Rust client for Tidelog, a partitioned and replicated log.
//!
//! A [`Client`] holds the connections to a cluster and a cache of its metadata. It is cheap to
//! clone, and it builds the other components:
//!
//! - [`Producer`] batches records and writes them idempotently and in order.
//! - [`TransactionalProducer`] writes records and commits a consumer's offsets atomically.
//! - [`Consumer`] reads as a member of a consumer group, and commits offsets.
//! - [`Runner`] wraps a consumer. It calls your handler for each record, retries failures, and
//!   sends records that keep failing to a dead-letter topic.
//! - [`Queue`](queue::Queue) shares a topic's records among workers, with an ack per record.
//! - [`Reader`] reads partitions from a given position without a group, like Kafka's `assign()`.
//! - [`Keys`](keys::Keys) appends on a condition, and reads a key's latest value or its history. The
//!   `events` module builds aggregates, projections and sagas on that.
//! - [`typed`] sends and receives your own types as JSON, Protobuf or Avro.
//! - [`monitor`] has the health, lag, counters and events of each component.
//! - [`Schemas`](schemas::Schemas) manages the schema registry.
//! - [`Admin`] manages topics, groups and brokers, like Kafka's `AdminClient`.
//! - [`Security`] manages users, API tokens, ACLs and quotas.
//!
//! ```no_run
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! use tidelog_client::{Client, Position, Record};
//!
//! let client = Client::builder(["127.0.0.1:7071"]).connect().await?;
//! let producer = client.producer().build().await?;
//! let written = producer.send(Record::to("orders").key("c42").value("…")).await?;
//! println!("{}/{} at {}", written.topic, written.partition, written.offset);
//!
//! let mut reader = client.reader().topic("orders", Position::Earliest).build().await?;
//! while let Some(record) = reader.recv().await? {
//!     println!("{:?}", record.value);
//! }
//! # Ok(())
//! # }
//! ```
//!
//! Builders have typed setters. The client, producer and consumer builders also have a `set` method
//! that accepts Kafka's config names. An invalid setting is reported by `connect` or `build`.
//!
//! # Connections and metadata
//!
//! The client uses Tidelog's gRPC API. It connects to a bootstrap address, discovers the other
//! brokers, and caches the leader of each partition. A partition is a Raft group, and its leader
//! epoch is the Raft term. When the cache is stale, the client follows the redirect in the broker's
//! error or refreshes the metadata, and then retries. It never replaces a cached leader with one
//! from an older epoch. Records travel on their own connections, so metadata requests don't queue
//! behind them. Every call carries the cluster's id, so a wrong address never leads to another cluster.
//!
//! # Producing
//!
//! [`Producer::enqueue`] copies a record into its partition's open batch and returns a
//! [`Delivery`], which resolves when the leader acknowledges the batch. By default, that means a
//! quorum of replicas has the batch on disk. There is no equivalent of `acks=0` or `acks=1`. The
//! buffer is bounded, so `enqueue` applies backpressure when the brokers fall behind.
//!
//! The producer is always idempotent, as in KIP-98: each batch carries a producer id, an epoch and
//! a sequence number, and the leader discards duplicates. Retries therefore neither duplicate nor
//! reorder records, even across a failover. If a batch fails permanently, the producer bumps its
//! epoch and continues (KIP-360). One delivery timeout covers all retries (KIP-91).
//!
//! Records with a key are partitioned with murmur2, like in Kafka's Java client. Records without a
//! key use sticky partitioning (KIP-480).
//!
//! # Consuming
//!
//! Groups rebalance incrementally, as in KIP-848: the coordinator computes the assignment and
//! delivers it in heartbeat responses, and a partition moves only after its previous owner has
//! released it. Unlike in Kafka, heartbeats are long polls, so a member learns of a change
//! immediately. Static membership follows KIP-345.
//!
//! Delivery is at least once, or exactly once with a [`Transaction`] or
//! [`Client::run_exactly_once`]. The consumer differs from Kafka's in these ways:
//!
//! - It reads only committed transactions by default, see [`Isolation`].
//! - It commits only records that you have marked as processed with [`Consumer::mark`], not
//!   everything that it has returned. You can mark records in any order.
//! - A [`StartPolicy`] (`auto.offset.reset`) is required. It applies only when the group has no
//!   committed offset. An offset that is out of range is an error, unless [`OutOfRange`] allows a skip.
//! - Commits never move an offset backwards. Use [`Admin::seek_group`] to rewind a group, which
//!   works while the group is running.
//! - Background tasks fetch and send heartbeats, so there is no poll loop to keep alive.
//!   `max.poll.interval.ms` is off by default.
//!
//! Consumers and readers keep one fetch stream open per partition. The leader pushes committed
//! batches, up to a number of bytes that the client allows. The client verifies checksums and
//! checks that offsets are contiguous. It also sends the leader epoch of the last record that it
//! read, so that the leader can detect log truncation (KIP-320).
//!
//! # Errors
//!
//! The client retries transient failures until a timeout expires. The errors that it returns have a
//! `kind` method that says how to react, see [`Kind`]. A write that times out may still have
//! succeeded: check `maybe_written` before you send it again. A failure that no call can return becomes
//! a [`monitor::Event`] and a warning.
//!
//! # Authentication and quotas
//!
//! The client sends its [`Credentials`] with every call. A producer needs Write on its topics, a
//! reader needs Read on its topics, and a consumer also needs Read on its group. The client never
//! retries a missing permission, see [`Error::is_access_denied`]. It retries `UNAUTHENTICATED` only while
//! it waits for a renewed token, see [`ClientBuilder::token_renewal_timeout`].
//!
//! When a token expires or is revoked, the broker ends the open streams, and the client reopens
//! them with its current token. The client also waits when a broker enforces a quota. Neither loses
//! or duplicates records, but the wait counts towards the timeouts.
//!
//! # Tracing and simulation
//!
//! With the `otel` feature, OpenTelemetry traces propagate from producers to runners in record
//! headers, see [`TraceContext`].
//!
//! Timers use `tokio::time`. Sockets, the wall clock and randomness come from an [`Environment`],
//! so the client can run in a simulated network.

pub mod admin;
mod callback;
mod client;
mod cluster;
mod connect_failure;
mod consumer;
mod credentials;
mod environment;
mod error;
#[cfg(feature = "events")]
pub mod events;
mod fetch;
mod group;
pub mod keys;
pub mod mirrors;
pub mod monitor;
mod move_report;
pub mod preview;
mod producer;
pub mod queue;
mod reader;
pub mod remote;
mod runner;
pub mod schemas;
pub mod security;
mod settings;
#[cfg(feature = "signal")]
mod signal;
#[cfg(feature = "tls")]
mod tls;
mod trace;
pub mod typed;

pub use admin::Admin;
pub use client::{Client, ClientBuilder};
pub use cluster::ConnectionStats;
pub use connect_failure::ConnectFailure;
pub use consumer::{
    AssignmentListener, CommitError, ConsumeError, Consumer, ConsumerBuilder, ConsumerHandle,
    ConsumerRecord, PartitionLag, PartitionStream, PartitionStreams, StartPolicy,
};
pub use credentials::{Credentials, Token};
pub use environment::{
    BoxedIo, Clock, Connector, Dial, Entropy, Environment, Io, SystemClock, TcpConnector,
};
pub use error::{Attempt, BrokerError, Error};
pub use group::{CommittedOffset, OffsetCommit};
pub use producer::{
    AbortCause, Compression, Delivery, IntoTopicName, Murmur2, Partitioner, ProduceError,
    ProduceFailure, Producer, ProducerBuilder, ProducerSink, Record, RecordMetadata, Recovery,
    Transaction, TransactionError, TransactionalProducer, TryEnqueueError, murmur2,
};
pub use reader::{
    OutOfRange, Position, ReadError, ReadPosition, ReadRecord, Reader, ReaderBuilder, Until,
};
pub use runner::{
    BatchHandler, DEAD_LETTER_ATTEMPTS, DEAD_LETTER_ERROR, DEAD_LETTER_FIRST_FAILURE,
    DEAD_LETTER_OFFSET, DEAD_LETTER_PARTITION, DEAD_LETTER_TOPIC, DeadLetters, Handler,
    HandlerError, HandlerErrorKind, Retry, RunError, Runner, RunnerBuilder, RunnerHandle,
    RunnerStats, Transform, handler_fn,
};
pub use security::Security;

#[cfg(feature = "signal")]
pub use signal::shutdown_signal;
#[cfg(feature = "tls")]
pub use tls::Tls;
pub use trace::{InvalidTraceContext, TRACEPARENT, TRACESTATE, TraceContext};
#[cfg(feature = "otlp")]
pub use trace::{OtlpError, OtlpExport};

pub use bytes::Bytes;
/// The version of `rustls` that [`Tls::from_config`] takes.
#[cfg(feature = "tls")]
pub use tidelog_tls::rustls;
pub use tidelog_types::batch::{Header, HeaderName};
pub use tidelog_types::transaction::{Isolation, ProducerIdentity};
pub use tidelog_types::{
    BrokerId, ErrorCode, GroupName, InvalidTopicName, Kind, Offset, PartitionId, ProducerEpoch,
    ProducerId, Timestamp, TopicId, TopicName, TopicPartition, acl, user,
};

/// An error from the application's code.
pub type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// Compiles the examples of the guide.
#[cfg(all(doctest, feature = "avro", feature = "json", feature = "signal"))]
#[doc = include_str!("../../../docs/client.md")]
struct Guide;

/// Compiles the examples of the reference.
#[cfg(all(doctest, feature = "avro", feature = "json", feature = "signal"))]
#[doc = include_str!("../../../docs/client-reference.md")]
struct Reference;
