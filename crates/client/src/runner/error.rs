//! The errors that stop a runner.

use thiserror::Error as ThisError;
use tidelog_types::{Kind, Offset, PartitionId, TopicName};

use crate::{CommitError, ConsumeError, Error, ProduceError, TransactionError};

/// The error that stopped a runner. Before it stops, the runner tries to commit the offsets of the
/// handled records.
#[derive(Clone, Debug, ThisError)]
#[non_exhaustive]
pub enum RunError {
    /// The runner could not start, or could not create a dead-letter topic.
    #[error(transparent)]
    Client(#[from] Error),
    /// The consumer failed.
    #[error(transparent)]
    Consume(#[from] ConsumeError),
    /// The final commit failed, so some handled records will be redelivered.
    #[error(transparent)]
    Commit(#[from] CommitError),
    /// The handler failed permanently on a record, and dead-lettering is disabled.
    #[error("cannot handle {topic}/{partition} at offset {offset}: {reason}")]
    Dead {
        /// The record's topic.
        topic: TopicName,
        /// The record's partition.
        partition: PartitionId,
        /// The record's offset.
        offset: Offset,
        /// The handler's error.
        reason: String,
    },
    /// A record could not be written to its dead-letter topic.
    #[error("cannot write to dead-letter topic {topic}")]
    DeadLetter {
        /// The dead-letter topic.
        topic: TopicName,
        /// The cause.
        #[source]
        source: ProduceError,
    },
    /// The runner's task panicked or was cancelled, or its consumer ended unexpectedly.
    #[error("the task that runs the record handler stopped unexpectedly")]
    Lost,
    /// In exactly-once mode, the output cannot be written, or another runner has taken over the
    /// transactional id.
    #[error(transparent)]
    Transaction(#[from] TransactionError),
}

impl RunError {
    /// Returns the error's category, which tells the caller how to react.
    #[must_use]
    pub fn kind(&self) -> Kind {
        match self {
            Self::Client(error) => error.kind(),
            Self::Consume(error) => error.kind(),
            Self::Commit(error) => error.kind(),
            Self::Dead { .. } => Kind::Invalid,
            Self::DeadLetter { source, .. } => source.kind(),
            Self::Lost | Self::Transaction(TransactionError::Stopped { .. }) => Kind::Fatal,
            Self::Transaction(_) => Kind::Invalid,
        }
    }

    /// Returns whether a new runner may succeed later.
    #[must_use]
    pub fn is_retriable(&self) -> bool {
        matches!(self.kind(), Kind::Retry | Kind::Redirect)
    }

    /// See [`Error::is_access_denied`].
    #[must_use]
    pub fn is_access_denied(&self) -> bool {
        match self {
            Self::Client(error) => error.is_access_denied(),
            Self::Consume(error) => error.is_access_denied(),
            Self::Commit(CommitError::Refused { source, .. } | CommitError::Leave(source)) => {
                source.is_access_denied()
            }
            Self::DeadLetter { source, .. } => source.is_access_denied(),
            Self::Transaction(error) => error.is_access_denied(),
            _ => false,
        }
    }

    /// Always returns `true`, because the runner has stopped.
    #[must_use]
    pub fn is_fatal(&self) -> bool {
        true
    }

    /// Returns whether the write to the dead-letter topic or the offset commit may have succeeded
    /// despite the error.
    #[must_use]
    pub fn maybe_written(&self) -> bool {
        match self {
            Self::Commit(error) => error.maybe_written(),
            Self::DeadLetter { source, .. } => source.maybe_written(),
            Self::Transaction(error) => error.maybe_committed(),
            _ => false,
        }
    }
}
