//! The errors of consuming and committing.

use std::time::Duration;

use thiserror::Error as ThisError;
use tidelog_types::{ErrorCode, GroupName, Kind, TopicPartition};

use crate::{Error, ReadError};

/// An error from [`Consumer::recv`](super::Consumer::recv).
///
/// If [`ConsumeError::is_retriable`], the consumer recovers automatically. If
/// [`ConsumeError::is_fatal`], the consumer is unusable. Any other error stops one partition until
/// you seek it to another position.
#[derive(Clone, Debug, ThisError)]
#[non_exhaustive]
pub enum ConsumeError {
    /// A partition cannot be read.
    #[error(transparent)]
    Partition(#[from] ReadError),
    /// The group has no committed offset for a partition, and the consumer is configured with
    /// `StartPolicy::Error` (like Kafka's `auto.offset.reset=none`).
    #[error("group {group} has no committed offset for {partition}")]
    NoOffset {
        /// The group.
        group: GroupName,
        /// The partition.
        partition: TopicPartition,
    },
    /// The initial position in a partition could not be looked up or committed.
    #[error("cannot determine the start offset of {partition}")]
    Start {
        /// The partition.
        partition: TopicPartition,
        /// The cause.
        #[source]
        source: Box<Error>,
    },
    /// The group's coordinator is unreachable, or has rejected the consumer.
    #[error(
        "group {group} {}",
        if .source.is_access_denied() { "cannot be accessed" } else { "is not available" }
    )]
    Group {
        /// The group.
        group: GroupName,
        /// The cause.
        #[source]
        source: Box<Error>,
    },
    /// The consumer left the group because the application marked no record as processed within the
    /// processing deadline. It rejoins when the application polls again.
    #[error(
        "the consumer left its group because no record was marked as processed for {} ms",
        .after.as_millis()
    )]
    ProcessingDeadline {
        /// The processing deadline.
        after: Duration,
    },
    /// A callback of the [`AssignmentListener`](super::AssignmentListener) has failed or panicked. The
    /// consumer has left its group.
    #[error("the rebalance callback `{callback}` failed: {reason}")]
    #[non_exhaustive]
    Callback {
        /// The name of the callback.
        callback: &'static str,
        /// Its error, or the message of its panic.
        reason: String,
    },
}

impl ConsumeError {
    /// Returns the error's category, which tells the caller how to react.
    #[must_use]
    pub fn kind(&self) -> Kind {
        match self {
            Self::Partition(error) => error.kind(),
            Self::NoOffset { .. } => Kind::Invalid,
            Self::Start { source, .. } => source.kind(),
            Self::Group { source, .. } if source.is_retriable() => Kind::Retry,
            Self::Group { .. } | Self::Callback { .. } => Kind::Fatal,
            Self::ProcessingDeadline { .. } => Kind::Retry,
        }
    }

    /// Returns whether the consumer recovers automatically.
    #[must_use]
    pub fn is_retriable(&self) -> bool {
        matches!(self.kind(), Kind::Retry | Kind::Redirect)
    }

    /// Returns whether the consumer is now unusable.
    #[must_use]
    pub fn is_fatal(&self) -> bool {
        matches!(self, Self::Group { .. } | Self::Callback { .. }) && !self.is_retriable()
    }

    /// Always returns `false`, because receiving records writes nothing.
    #[must_use]
    pub fn maybe_written(&self) -> bool {
        false
    }

    /// Returns the affected partition, if the error concerns only one.
    #[must_use]
    pub fn partition(&self) -> Option<&TopicPartition> {
        match self {
            Self::Partition(error) => Some(error.partition()),
            Self::NoOffset { partition, .. } | Self::Start { partition, .. } => Some(partition),
            _ => None,
        }
    }

    /// Returns the broker's error code, if a broker caused the error.
    #[must_use]
    pub fn code(&self) -> Option<ErrorCode> {
        match self {
            Self::Start { source, .. } | Self::Group { source, .. } => source.code(),
            Self::Partition(error) => error.code(),
            _ => None,
        }
    }

    /// See [`Error::is_access_denied`].
    #[must_use]
    pub fn is_access_denied(&self) -> bool {
        match self {
            Self::Start { source, .. } | Self::Group { source, .. } => source.is_access_denied(),
            Self::Partition(error) => error.is_access_denied(),
            _ => false,
        }
    }
}

/// A commit that failed, or whose outcome is unknown. If several partitions fail, this is the first
/// error. The other partitions were still attempted.
#[derive(Clone, Debug, ThisError)]
#[non_exhaustive]
pub enum CommitError {
    /// The consumer does not own the partition, or the partition was reassigned or had its offset
    /// reset since the records were read. The partition's current owner will receive those records
    /// again.
    #[error("cannot commit {partition}: this consumer no longer owns it")]
    NotHeld {
        /// The partition.
        partition: TopicPartition,
        /// Whether an earlier attempt may have committed the offset although its response was lost.
        maybe_written: bool,
    },
    /// The coordinator rejected the commit.
    #[error("the coordinator rejected the offset commit for {partition}")]
    Refused {
        /// The partition.
        partition: TopicPartition,
        /// Whether an earlier attempt may have committed the offset although its response was lost.
        maybe_written: bool,
        /// The cause.
        #[source]
        source: Box<Error>,
    },
    /// The commit timed out. The offset may or may not be committed.
    #[error("the offset commit for {partition} timed out after {} ms", .after.as_millis())]
    TimedOut {
        /// The partition.
        partition: TopicPartition,
        /// The timeout.
        after: Duration,
        /// The last error.
        #[source]
        source: Option<Box<Error>>,
    },
    /// The consumer could not leave the group. The coordinator removes it after the session
    /// timeout.
    #[error("cannot leave the consumer group")]
    Leave(#[source] Box<Error>),
    /// The consumer has stopped because of this error.
    #[error("the consumer has failed")]
    Failed(#[source] Box<ConsumeError>),
    /// The handle's consumer was closed or dropped.
    #[error("the consumer is closed")]
    Closed,
}

impl CommitError {
    /// Returns the error's category, which tells the caller how to react.
    #[must_use]
    pub fn kind(&self) -> Kind {
        match self {
            Self::NotHeld { .. } => Kind::Invalid,
            Self::Refused { source, .. } => source.kind(),
            Self::TimedOut { .. } | Self::Leave(_) => Kind::Retry,
            Self::Failed(_) | Self::Closed => Kind::Fatal,
        }
    }

    /// Returns whether a retry may succeed.
    #[must_use]
    pub fn is_retriable(&self) -> bool {
        matches!(self.kind(), Kind::Retry | Kind::Redirect)
    }

    /// Returns whether the commit failed with a fatal error. The consumer itself may still be
    /// usable: the result of its next `recv` call tells you.
    #[must_use]
    pub fn is_fatal(&self) -> bool {
        self.kind() == Kind::Fatal
    }

    /// Returns whether the offset may have been committed despite the error.
    #[must_use]
    pub fn maybe_written(&self) -> bool {
        match self {
            Self::NotHeld { maybe_written, .. } | Self::Refused { maybe_written, .. } => {
                *maybe_written
            }
            Self::TimedOut { .. } => true,
            Self::Leave(_) | Self::Failed(_) | Self::Closed => false,
        }
    }

    /// Returns the broker's error code, if a broker caused the error.
    #[must_use]
    pub fn code(&self) -> Option<ErrorCode> {
        match self {
            Self::Refused { source, .. } | Self::Leave(source) => source.code(),
            Self::TimedOut { source, .. } => source.as_ref()?.code(),
            Self::Failed(source) => source.code(),
            Self::NotHeld { .. } | Self::Closed => None,
        }
    }
}
