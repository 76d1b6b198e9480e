//! The requests to a partition's sequencer, the task that turns batches into Raft entries, and
//! their results.

use std::fmt;

use bytes::Bytes;
use tidelog_state::partition::FirstSequence;
use tidelog_types::batch::Info;
use tidelog_types::transaction::{Marker, TransactionNumber};
use tidelog_types::{ErrorCode, NodeId, Offset, ProducerEpoch, Timestamp};
use tokio::sync::oneshot;

/// The result of a successful append.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Appended {
    /// The offset of the batch's first record.
    pub base_offset: Offset,
    /// The leader's wall clock when the batch was appended.
    pub append_time: Timestamp,
    /// Whether the batch was a retry of one that had already been appended.
    pub duplicate: bool,
}

/// Why a batch or command failed, or why its outcome is unknown.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// This node is not the leader. Nothing was written.
    #[error("this broker is not the partition's leader")]
    NotLeader {
        /// The current leader, if known.
        hint: Option<NodeId>,
    },
    /// The leader's checks rejected the batch. Nothing was written.
    #[error("{0}")]
    Rejected(ErrorCode),
    /// Nothing was written. A retry may succeed shortly.
    #[error("the leader is temporarily unable to write; retry")]
    Retry,
    /// The write may have been committed. An idempotent retry reveals whether it was.
    #[error("the write may or may not have been committed")]
    Unknown,
    /// The partition's queue is full, or too much data is waiting for the leader's disk. Nothing
    /// was written.
    #[error("the partition's queue is full")]
    Overloaded,
    /// The leader's disk is nearly full. Nothing was written.
    #[error("the leader's disk is nearly full")]
    StorageFull,
    /// Too few voters have free disk space for a commit. Nothing was written.
    #[error("too few replicas have free disk space")]
    QuorumFull {
        /// The followers whose disks are nearly full.
        nodes: Vec<NodeId>,
    },
    /// The leader's disk is not responding. Nothing was written.
    #[error("the leader's disk is not responding")]
    DiskHangs,
    /// The batch does not follow the producer's previous batch. This attempt wrote nothing.
    #[error("{code}: expected epoch {} and sequence {next_sequence}", epoch.0)]
    Sequence {
        /// Why the batch was rejected: it is out of order, it is an old duplicate, or its producer
        /// epoch is fenced.
        code: ErrorCode,
        /// The producer's newest epoch.
        epoch: ProducerEpoch,
        /// The sequence number that the leader expects of the producer's next batch.
        next_sequence: i32,
    },
}

/// The channel that returns a batch's result to its caller.
#[derive(Debug)]
pub(crate) struct Reply {
    pub(crate) outcome: oneshot::Sender<Result<Appended, ProposeError>>,
    /// The batch's memory reservation, which is released when the result is sent.
    pub(crate) reservation: Box<dyn fmt::Debug + Send>,
}

impl Reply {
    pub(super) fn send(self, outcome: Result<Appended, ProposeError>) {
        drop(self.reservation);
        // Ignore a failure to send the result: the caller may have stopped waiting.
        let _ = self.outcome.send(outcome);
    }
}

/// A request to append a validated batch.
#[derive(Debug)]
pub(crate) struct Append {
    /// The encoded batch.
    pub(crate) batch: Bytes,
    /// The batch's header.
    pub(crate) info: Info,
    pub(crate) kind: AppendKind,
    /// Receives the result.
    pub(crate) reply: Reply,
}

/// Which checks a queued batch gets.
#[derive(Clone, Copy, Debug)]
pub(crate) enum AppendKind {
    Plain(FirstSequence),
    /// Records that must start at this offset.
    At(Offset),
    /// Records of a transaction, with its number if the coordinator was asked for it.
    Transactional(Option<TransactionNumber>, FirstSequence),
    Marker(Marker),
    /// A mirror's batch, which must start at this offset, under this revision of the write mode.
    Mirrored {
        base_offset: Offset,
        revision: u64,
    },
}

/// A request other than an append, such as a command to replicate. It has priority over queued
/// batches.
#[derive(Debug)]
pub(crate) enum ControlRequest {
    /// Replicates a command.
    Command {
        /// The encoded command.
        command: Bytes,
        /// Receives the result.
        reply: oneshot::Sender<Result<(), ProposeError>>,
    },
    /// Asks for the current time to use for retention, provided that the leader's clock has not
    /// jumped ahead.
    Retain {
        /// A reference time, derived from the log's timestamps. If a new leader's clock is far
        /// ahead of this time, the leader assumes that its clock has jumped.
        earlier: Timestamp,
        /// Receives the time to use for retention, or `None` if time-based retention must wait.
        reply: oneshot::Sender<Option<Timestamp>>,
    },
}

impl ControlRequest {
    pub(super) fn reject(self, rejection: ProposeError) {
        // Ignore a failure to send the reply: the caller may have stopped waiting.
        match self {
            Self::Command { reply, .. } => drop(reply.send(Err(rejection))),
            Self::Retain { reply, .. } => drop(reply.send(None)),
        }
    }
}
