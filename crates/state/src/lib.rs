//! Tidelog's replicated state machines: partitions and consumer groups, and the [`codec`] that the
//! cluster's metadata shares with them.
//!
//! Raft gives every replica of a Raft group the same log. If each replica applies that log to the
//! same deterministic state machine, they all reach the same state (section 2 of the Raft paper).
//! This crate holds those state machines and knows nothing about Raft itself: `tidelog-raft`
//! replicates the entries, and calls `apply` for each one after it is committed.
//!
//! # The three state machines
//!
//! | Where | Raft groups | State | Kafka's equivalent |
//! |---|---|---|---|
//! | [`partition`] | one per partition | offsets, leader epochs, idempotent producers | producer state and leader epoch cache |
//! | `tidelog-metadata` | one per cluster | brokers, topics, configs, feature level | the KRaft controller |
//! | [`group`] | one per coordinator | consumer groups and committed offsets | the group coordinator |
//!
//! The state machine of a coordinator also holds its [`transaction`]s, and that of a partition
//! holds the progress of its [`queue`]s.
//!
//! # The life of a command
//!
//! 1. A broker, called the proposer, builds a command. It looks up everything that the state
//!    machine cannot compute, such as random ids or which brokers are reachable, and puts that into
//!    the command.
//! 2. The Raft leader stamps the encoded command with its wall clock (the append time) and
//!    replicates it.
//! 3. Once the entry is committed, every replica decodes and applies it. Validation is part of
//!    applying, so every replica accepts or rejects the command in the same way. A rejected command
//!    stays in the log and changes nothing.
//! 4. The leader returns its result to the proposer. If that response is lost, the proposer sends
//!    the command again, so each command is designed to be safe to retry.
//!
//! Each state machine also encodes itself as a snapshot. Snapshots let Raft discard the start of
//! the log, and let a replica that is far behind catch up (section 7 of the Raft paper).
//!
//! # Invariants
//!
//! - `apply` depends only on the state machine and the entry. This crate does no I/O, reads no
//!   clock, draws no random numbers and never iterates over a hash table. `clippy.toml` enforces
//!   that.
//! - Entries are applied exactly once, in index order.
//! - Equal state machines encode to identical snapshots, byte for byte.
//! - Malformed bytes produce a [`DecodeError`], never a panic.
//!
//! # Changing this crate
//!
//! Brokers replay old logs, and two versions apply the same log during a rolling upgrade. Changing
//! the effect of an existing command would therefore make replicas diverge. Put new commands and
//! new behaviour behind a feature level (see `tidelog-metadata`), and make each new field a tagged field
//! (see `codec`). `CONTRIBUTING.md` has the steps. The files in `tests/integration/state/golden/bytes`
//! pin the encodings. The text of a rejection is not part of the state and can change freely.

#[macro_use]
pub mod codec;
#[macro_use]
mod inventory;

pub mod archive;
mod cluster;
pub mod group;
pub mod partition;
pub mod queue;
mod rejection;
pub mod transaction;

pub use cluster::{ClusterId, PARTITIONS_MAX, TOPICS_MAX};
pub use codec::{DecodeError, TaggedLayout};
pub use rejection::Rejection;
