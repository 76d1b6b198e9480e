//! The consumer group calls of Kafka clients, with plain types in place of the wire messages.
//!
//! Unlike native calls, these are never forwarded. The client asks any broker for the leader of its
//! group's coordinator (`find`), and gets `NOT_COORDINATOR` from every other broker.
//!
//! | Module | Calls |
//! |---|---|
//! | `join`, `classic` | the classic protocol: JoinGroup, SyncGroup, Heartbeat and LeaveGroup |
//! | `consumer` | the heartbeat of KIP-848 |
//! | `migration` | both protocols in one group, while it changes from one to the other |
//! | `offsets` | committing, fetching and deleting offsets |
//! | `resets` | auditing the commits that reset offsets |
//! | `describe` | listing, describing and deleting groups |
//!
//! # Invariants
//!
//! - A call that can fail because of a timeout or a change of leader fails with a retriable error.
//! - A client is told that its membership has ended only after a quorum confirmed the leader. A
//!   deposed leader would otherwise cause a rebalance that the group does not need.

mod classic;
mod consumer;
mod describe;
mod find;
mod join;
mod local;
mod migration;
mod offsets;
mod resets;

use futures_util::future::BoxFuture;

pub use classic::{ClassicAssignment, ClassicSync, MemberRef};
pub use consumer::{ConsumerAssignment, ConsumerHeartbeat};
pub use describe::{
    GroupDescription, GroupKind, GroupState, GroupSummary, MemberDescription, TopicPartitions,
};
pub use find::{CoordinatorAddress, CoordinatorKind};
pub use join::{ClassicJoin, Generation, GenerationMember, JoinOutcome};
pub use offsets::{ByTopic, KafkaOffset};

use crate::Error;

/// The result of a Kafka group call. The future is boxed so that its code is compiled once in this
/// crate, and not again in the Kafka front end.
type Response<'a, T> = BoxFuture<'a, Result<T, Error>>;

/// How a client describes itself. The group stores it for display.
#[derive(Clone, Copy, Debug)]
pub struct Client<'a> {
    /// The client's name.
    pub id: &'a str,
    /// The client's address.
    pub host: &'a str,
}

/// The longest prefix of `text` that has at most `bytes` bytes.
fn truncate(text: &str, bytes: usize) -> &str {
    let end = (0..=bytes.min(text.len())).rev().find(|end| text.is_char_boundary(*end));
    &text[..end.unwrap_or(0)]
}
