//! What the task that feeds a partition's log is asked for, and what it answers.

use std::fmt;

use bytes::Bytes;
use tidelog_state::partition::Command;
use tidelog_types::batch::Info;
use tidelog_types::{ErrorCode, NodeId, Offset, ProducerEpoch, Timestamp};
use tokio::sync::oneshot;

/// Where an appended batch lies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Appended {
    /// The offset of its first record.
    pub base_offset: Offset,
    /// The leader's clock when it was appended.
    pub append_time: Timestamp,
    /// It had been appended before; this is a resend.
    pub duplicate: bool,
}

/// Why a batch or command was not taken, or what is not known of it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ProposeError {
    /// Another node leads; nothing was written.
    #[error("not the leader")]
    NotLeader {
        /// Who does, when known.
        hint: Option<NodeId>,
    },
    /// The batch breaks a rule; nothing was written.
    #[error("{0}")]
    Rejected(ErrorCode),
    /// Nothing was written; the same may succeed in a moment.
    #[error("the leader cannot write now")]
    Retry,
    /// It may have been written; a resend tells.
    #[error("the outcome is unknown")]
    Unknown,
    /// The partition's queue is full, or too much waits for the leader's disk; nothing was written.
    #[error("the partition's queue is full")]
    Overloaded,
    /// The disk of the leader is nearly full; nothing was written.
    #[error("the leader's disk is nearly full")]
    StorageFull,
    /// The disk of the leader does not answer; nothing was written.
    #[error("the leader's disk does not answer")]
    DiskHangs,
    /// The batch does not follow the last one of a known producer; this attempt wrote nothing.
    #[error("{code}: expected epoch {} and sequence {next_sequence}", epoch.0)]
    Sequence {
        /// Whether the batch is out of order, an old duplicate, or of a fenced epoch.
        code: ErrorCode,
        /// The producer's newest epoch.
        epoch: ProducerEpoch,
        /// The next sequence in that epoch.
        next_sequence: i32,
    },
}

/// Whoever waits for the outcome of a batch.
#[derive(Debug)]
pub(crate) struct Reply {
    outcome: oneshot::Sender<Result<Appended, ProposeError>>,
    /// The room that the batch takes.
    room: Box<dyn fmt::Debug + Send>,
}

impl Reply {
    pub(crate) fn new(
        outcome: oneshot::Sender<Result<Appended, ProposeError>>,
        room: impl fmt::Debug + Send + 'static,
    ) -> Self {
        Self { outcome, room: Box::new(room) }
    }

    pub(super) fn send(self, outcome: Result<Appended, ProposeError>) {
        drop(self.room);
        // Nobody may wait any more.
        let _ = self.outcome.send(outcome);
    }
}

/// A batch that was checked, to be appended.
#[derive(Debug)]
pub(crate) struct Append {
    /// The whole batch.
    pub(crate) batch: Bytes,
    /// Its head.
    pub(crate) info: Info,
    /// Where the outcome goes.
    pub(crate) reply: Reply,
}

/// A request that is no batch, and overtakes those.
#[derive(Debug)]
pub(crate) enum Errand {
    /// Have all replicas do something.
    Command {
        /// What.
        command: Command,
        /// Where the outcome goes.
        reply: oneshot::Sender<Result<(), ProposeError>>,
    },
    /// Ask whether retention may trigger at the present time.
    Retain {
        /// What has passed by any clock that is right.
        earlier: Timestamp,
        /// The time to trim by; `None` when this replica may not.
        reply: oneshot::Sender<Option<Timestamp>>,
    },
}

impl Errand {
    pub(super) fn refuse(self, refusal: ProposeError) {
        // The asker may have given up.
        match self {
            Self::Command { reply, .. } => drop(reply.send(Err(refusal))),
            Self::Retain { reply, .. } => drop(reply.send(None)),
        }
    }
}
