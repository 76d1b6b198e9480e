//! Runs queues: workers lease single records, and ack, retry or reject each one.
//!
//! `tidelog_state::queue` has the rules and the replicated state. This module does the I/O, in two
//! roles:
//!
//! - The **leader** of a partition runs a dispatcher. It reads records, leases them to the waiting
//!   workers, applies their settlements and writes dead letters. Each round is one Raft entry.
//! - The **relay** runs on the broker that has the client's connection. It finds the leaders,
//!   retries through failovers, batches sends, and renews the leases of connected consumers.
//!
//! Every protocol uses the relay through [`Queues`] (`calls`), which authorizes the caller.
//!
//! # Invariants
//!
//! - A worker gets a record, or the result of a settlement, only after that is committed.
//! - A dead letter is written only after its record is committed as dying, and the record is
//!   finished only after the dead letter is acked.
//! - An accepted record is waiting, leased, acked, dead-lettered, or counted as dropped.
//! - A route moves a record only while its user has the `rights` to. A publish that a suspended route
//!   would have taken fails, and such a dead letter waits.
//! - A topic that has other readers (`queue_readers`) outlives its queue.
//! - Every operation between brokers is safe to retry.
//! - A record has at most one lease.
//! - Replicas apply a change only to the revision that the leader computed it from.
//! - Every write that the broker makes for a client has a permit for the topic that it reaches.

// Proving that a future is `Send` walks through openraft's types, which exceeds the default of 128.
#![recursion_limit = "256"]

pub mod calls;
mod headers;
pub mod health;
pub(crate) mod leader;
pub mod metrics;
mod missed;
mod names;
mod owners;
pub mod peer;
pub mod reach;
mod redrive_sources;
pub(crate) mod relay;
pub mod rights;
mod service;

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use futures_util::future::BoxFuture;
use tidelog_core::cluster::Cluster;
use tidelog_core::counters::Counter;
pub use tidelog_core::partition::headers::{ROUTING_KEY, header, set_header, text_header};
use tidelog_core::tasks::Mailboxes;
use tidelog_core::{Core, Error};
pub use tidelog_metadata::{Binding, Destination, Exchange, ExchangeKind, HeaderMatch};
pub use tidelog_state::queue::{
    Action, DeadLetterTarget, Overflow, QualifiedName, Queue, QueueId, QueueSettings,
    SettleOutcome, Start,
};
use tidelog_types::queue::DropReason;
use tidelog_types::{ErrorCode, RaftGroupId, TopicId};

pub use self::calls::{
    Access, Consumer, ConsumerEvent, ConsumerOptions, NewQueue, PendingSend, QueueAccess,
    QueueHandle, Queues, RedriveLimit, Redriven, Routes, share_groups,
};
pub use self::headers::{CC, Death, EXCHANGE, deaths, is_made_up};
pub(crate) use self::headers::{digest, made_up_id, without_dead_letter_headers};
pub(crate) use self::names::exchange_resource;
pub use self::names::{group_name, topic_name};
pub(crate) use self::owners::OwnerGuard;
pub use self::redrive_sources::RedriveSources;
pub use self::relay::credit::Credit;
pub use self::relay::holder::{Held, Holder};
pub use self::relay::receive::ReceiveOptions;
pub use self::service::QueueCalls;

/// Runs when a redrive has written records to a queue's topic, before it acks their dead letters.
#[derive(Debug)]
pub struct AfterRedrive(
    pub for<'a> fn(&'a Arc<Core>, &'a Arc<Cluster>, TopicId) -> BoxFuture<'a, ()>,
);

/// The queue state of one broker.
#[derive(Debug, Default)]
pub struct QueueRuntime {
    dispatchers: Mailboxes<RaftGroupId, leader::Job>,
    /// Wakes the dispatchers of a topic when its metadata changes.
    pub topic_changes: tidelog_raft::Signals<TopicId>,
    publishers: Mailboxes<(QueueId, RaftGroupId), relay::publisher::Outgoing>,
    /// The connections that may own exclusive queues.
    owners: Mutex<BTreeSet<u64>>,
    /// The progress of the queues whose partitions this broker leads.
    pub progress: leader::ProgressBoard,
    pub(crate) share_members: share_groups::Members,
    pub(crate) delivered: Counter,
    pub(crate) acked: Counter,
    pub(crate) dead_lettered: Counter,
    /// The dropped records, in the order of [`DropReason::ALL`].
    dropped: [Counter; DropReason::ALL.len()],
    /// Published messages that no queue was bound to receive.
    pub(crate) unroutable: Counter,
    pub(crate) missed: missed::Missed,
}

impl QueueRuntime {
    /// The records that the queues on this broker have dropped for `reason`.
    pub(crate) const fn dropped(&self, reason: DropReason) -> &Counter {
        &self.dropped[reason as usize]
    }
}

/// The background tasks of one broker.
#[must_use]
pub fn tasks(core: &Arc<Core>, cluster: &Arc<Cluster>) -> Vec<BoxFuture<'static, ()>> {
    vec![
        Box::pin(leader::supervise(Arc::clone(core), Arc::clone(cluster))),
        Box::pin(owners::delete_orphans(Arc::clone(core), Arc::clone(cluster))),
    ]
}

/// The error for an operation on a queue that existed when the caller looked it up.
fn deleted() -> Error {
    Error::new(ErrorCode::ResourceNotFound, "the queue was deleted")
}

/// The error for an operation whose task has ended, usually because leadership has moved.
fn interrupted() -> Error {
    Error::new(ErrorCode::LeaderNotAvailable, "the queue's partition is changing its leader")
        .with_maybe_written(true)
}
