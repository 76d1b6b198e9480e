//! Raft traffic between brokers.
//!
//! A node opens two HTTP/2 connections to each peer, and all Raft groups share them. Each carries one
//! multiplexed gRPC stream. One is for appends, and also has the calls for snapshots and repairs. The
//! other is for heartbeats, votes and probes, which so never wait in a socket buffer behind entries.
//!
//! - Sending: openraft calls [`network`], which pipelines entries through [`appends`] onto a
//!   [`session`]. Each [`peer`] maintains its connection and detects failures.
//!   A busy leader sends less often to the [`stragglers`], which its commits don't need. The [`window`]
//!   paces followers that catch up.
//! - Receiving: [`server`] checks the caller's identity, and [`demux`] routes each request to its
//!   Raft group. [`beats`] handles the heartbeats that cover many Raft groups.
//! - [`wire`] converts between openraft's messages and protobuf.
//! - [`handshake`] identifies a broker before Raft runs, and [`fence`] keeps out brokers that were
//!   declared lost.

mod appends;
mod backoff;
mod batches;
mod beats;
mod channel;
pub(crate) mod contact;
pub mod decoders;
mod demux;
pub(crate) mod fence;
pub(crate) mod handshake;
pub(crate) mod heartbeat_tracker;
pub(crate) mod network;
pub(crate) mod peer;
pub(crate) mod peers;
pub(crate) mod reachability;
pub(crate) mod read_log;
pub(crate) mod read_records;
pub(crate) mod rejections;
mod round_trips;
pub(crate) mod server;
pub(crate) mod session;
pub(crate) mod stragglers;
pub(crate) mod traffic;
pub(crate) mod waits;
pub(crate) mod window;
pub(crate) mod wire;

use std::time::Duration;

/// How long connecting to a peer may take, from the TCP and TLS handshakes to the first response.
/// That is several round trips, so the failure timeout for one probe is too short.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// The maximum size of a gRPC message between brokers. It must fit the largest log entry plus the
/// request's other fields.
pub(crate) const MESSAGE_BYTES_MAX: usize = 32 * 1024 * 1024;

/// The maximum number of Raft requests, or responses, that are batched into one gRPC message.
const REQUESTS_PER_MESSAGE: usize = 256;

/// The payload size, in bytes, at which the sender stops adding Raft requests to a gRPC message and
/// sends the message.
const MESSAGE_BYTES_TARGET: usize = 1024 * 1024;

/// The maximum number of outstanding requests on one append stream.
pub(crate) const STREAM_WINDOW: usize = 32;

/// The maximum payload bytes that may be queued on one stream to a peer before they are handed to
/// HTTP/2.
const LINK_BYTES_MAX: usize = 16 * 1024 * 1024;

/// HTTP/2 flow-control window of one stream in bytes.
pub(crate) const STREAM_WINDOW_BYTES: u32 = 8 * 1024 * 1024;

/// HTTP/2 flow-control window of one connection in bytes.
pub(crate) const CONNECTION_WINDOW_BYTES: u32 = 32 * 1024 * 1024;
