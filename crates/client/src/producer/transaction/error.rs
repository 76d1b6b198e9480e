//! The errors of a transaction, and how to recover from them.

use thiserror::Error as ThisError;
use tidelog_types::{ErrorCode, Offset, TopicPartition};

use crate::{CommitError, Error, ProduceError};

/// What to do after a [`TransactionError`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Recovery {
    /// The coordinator did not respond. Call
    /// [`TransactionalProducer::resolve`](super::TransactionalProducer::resolve) to learn the
    /// outcome, or just begin the next transaction, which does that first.
    Retry,
    /// The transaction will never commit. Drop it, and do its work again in a new one.
    Abort,
    /// The producer cannot be used any more.
    Stop,
}

/// A transaction that failed, or whose outcome is unknown.
#[derive(Clone, Debug, ThisError)]
#[non_exhaustive]
pub enum TransactionError {
    /// The transaction will never commit.
    #[error("the transaction was aborted")]
    Aborted(#[source] AbortCause),
    /// The coordinator did not respond to the commit, so the transaction may or may not commit.
    #[error("the outcome of the transaction is not known yet")]
    InDoubt(#[source] Error),
    /// The coordinator did not respond to the abort. The transaction will never commit.
    #[error("cannot tell the coordinator to abort the transaction")]
    Unavailable(#[source] Error),
    /// The coordinator rejected the producer, usually because another one has taken over its
    /// transactional id.
    #[error("the transactional producer must stop")]
    #[non_exhaustive]
    Stopped {
        /// Whether an earlier attempt may have committed the last transaction.
        maybe_committed: bool,
        /// The cause.
        #[source]
        source: Error,
    },
}

/// Why a transaction cannot commit.
#[derive(Clone, Debug, ThisError)]
#[non_exhaustive]
pub enum AbortCause {
    /// One of its records failed.
    #[error(transparent)]
    Record(#[from] ProduceError),
    /// Its offsets were not stored, for example because the consumer has lost a partition.
    #[error(transparent)]
    Offsets(#[from] CommitError),
    /// It has marked a record, but not an earlier one of the same partition. Committing would either
    /// skip the earlier record or repeat the later one.
    #[error("offset {offset} of {partition} is not marked as processed, but a later record is")]
    #[non_exhaustive]
    Unmarked {
        /// The partition.
        partition: TopicPartition,
        /// The first unmarked record.
        offset: Offset,
    },
    /// The coordinator aborted it, for example because it exceeded its timeout.
    #[error(transparent)]
    Coordinator(Error),
}

impl TransactionError {
    /// Returns how to react to this error.
    #[must_use]
    pub fn recovery(&self) -> Recovery {
        match self {
            Self::Aborted(_) => Recovery::Abort,
            Self::InDoubt(_) | Self::Unavailable(_) => Recovery::Retry,
            Self::Stopped { .. } => Recovery::Stop,
        }
    }

    /// Returns whether the same work may succeed later. It cannot if, for example, a record is too
    /// large or its topic does not exist.
    #[must_use]
    pub fn is_retriable(&self) -> bool {
        let has_ended = matches!(
            self.code(),
            Some(
                ErrorCode::TransactionAbortable
                    | ErrorCode::InvalidProducerEpoch
                    | ErrorCode::InvalidProducerIdMapping
                    | ErrorCode::InvalidTxnState
            )
        );
        match self {
            Self::Aborted(AbortCause::Record(error)) => has_ended || error.is_retriable(),
            Self::Aborted(AbortCause::Offsets(error)) => {
                has_ended || error.is_retriable() || matches!(error, CommitError::NotHeld { .. })
            }
            Self::Aborted(AbortCause::Coordinator(_)) | Self::InDoubt(_) | Self::Unavailable(_) => {
                true
            }
            Self::Aborted(AbortCause::Unmarked { .. }) | Self::Stopped { .. } => false,
        }
    }

    /// Returns whether the transaction may have committed despite the error, or may still commit.
    #[must_use]
    pub fn maybe_committed(&self) -> bool {
        matches!(self, Self::InDoubt(_) | Self::Stopped { maybe_committed: true, .. })
    }

    /// Returns the broker's error code, if a broker caused the error.
    #[must_use]
    pub fn code(&self) -> Option<ErrorCode> {
        match self {
            Self::Aborted(AbortCause::Record(error)) => error.code(),
            Self::Aborted(AbortCause::Offsets(error)) => error.code(),
            Self::Aborted(AbortCause::Unmarked { .. }) => None,
            Self::Aborted(AbortCause::Coordinator(source))
            | Self::InDoubt(source)
            | Self::Unavailable(source)
            | Self::Stopped { source, .. } => source.code(),
        }
    }

    /// See [`Error::is_access_denied`].
    #[must_use]
    pub fn is_access_denied(&self) -> bool {
        match self {
            Self::Aborted(AbortCause::Record(error)) => error.is_access_denied(),
            Self::Aborted(AbortCause::Offsets(CommitError::Refused { source, .. })) => {
                source.is_access_denied()
            }
            Self::Stopped { source, .. } => source.is_access_denied(),
            _ => false,
        }
    }
}
