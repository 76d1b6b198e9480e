//! Tidelog's gRPC protocol: the code generated from the `.proto` files in `/proto`, and the
//! conversions between its messages and Tidelog's types.
//!
//! The `.proto` files are the contract, and their comments say how to write a safe client. Start
//! with `common.proto`. This crate adds three things to the generated messages in [`v1`]:
//!
//! - **Errors.** [`v1::Error`] carries one of Kafka's error codes, whether to retry, and a leader
//!   hint. The failure of one item is reported inside the response. The failure of a whole call is
//!   a gRPC status with the `Error` in its details; see [`v1::Error::from_status`].
//! - **Conversions** for offsets, partitions and producer ids. Those from the wire validate their
//!   input and can fail.
//! - **[`framing`]**, which sends and receives the streams of record batches with fewer copies than
//!   tonic. The bytes on the wire are standard gRPC.
//!
//! Records travel as batches in Kafka's format (version 2, from KIP-98) inside `bytes` fields.
//! Protobuf never looks into them, and brokers store and replicate them without re-encoding.
//!
//! # Features
//!
//! `client` and `server` enable the stubs of the public services, and `reflection` their
//! descriptors. The protocol between brokers is behind `raft`, so that clients don't link it.
//!
//! A release may add RPCs to a service. Each method of a server's trait has a default body that
//! returns `UNIMPLEMENTED`, so your implementation keeps compiling.
//!
//! # Regenerating the code
//!
//! The generated code is committed, so that building needs no protobuf compiler. A test fails if it
//! is out of date. After changing a `.proto` file, run:
//!
//! ```text
//! UPDATE=1 cargo test --workspace --test proto
//! ```

mod error;
pub mod framing;
mod position;
#[doc(hidden)]
pub mod rpc;
mod security;
mod status;
mod transaction;
#[doc(hidden)]
pub mod unary;

/// The generated code for the package `tidelog.v1`.
#[allow(
    missing_docs,
    unreachable_pub,
    unused_qualifications,
    clippy::all,
    clippy::pedantic,
    clippy::unwrap_used,
    clippy::incompatible_msrv,
    reason = "generated"
)]
#[rustfmt::skip]
pub mod v1 {
    include!("gen/tidelog.v1.rs");
    #[cfg(feature = "raft")]
    include!("gen/tidelog.v1.raft.rs");
}

pub use error::UnknownCode;

/// The protocol version, as in the package name `tidelog.v1`.
pub const PROTOCOL: u32 = 1;

/// A broker that is not ready adds this header to responses that describe the cluster. Such a
/// response may be out of date, so a client should prefer another broker's response.
pub const NOT_READY_HEADER: &str = "tidelog-not-ready";

/// A client puts the id of its cluster in this header. A broker of another cluster refuses the call
/// with `INCONSISTENT_CLUSTER_ID`, before it checks the credentials. Only that refusal repeats the
/// header in its response.
#[doc(hidden)]
pub const CLUSTER_ID_HEADER: &str = "tidelog-cluster-id";

/// The descriptors of the public services: an encoded `google.protobuf.FileDescriptorSet`.
#[cfg(feature = "reflection")]
pub const FILE_DESCRIPTOR_SET: &[u8] = include_bytes!("gen/tidelog.v1.bin");
