//! The errors of reading a partition.

use thiserror::Error;
use tidelog_types::batch::BatchError;
use tidelog_types::{ErrorCode, Kind, Offset, TopicPartition};

use crate::Error;

/// An error that stops the reading of one partition.
#[derive(Clone, Debug, Error)]
#[non_exhaustive]
pub enum ReadError {
    /// The next offset is below the log start, for example because of retention, or past the log
    /// end.
    #[error("{partition} cannot be read from {}: {message}", at(.offset))]
    OffsetOutOfRange {
        /// The partition.
        partition: TopicPartition,
        /// The requested offset, if known.
        offset: Option<Offset>,
        /// The broker's error message.
        message: String,
    },
    /// The broker sent offsets that are not contiguous.
    #[error("offset gap in {partition}: expected offset {expected}, got {found}")]
    Gap {
        /// The partition.
        partition: TopicPartition,
        /// The expected offset.
        expected: Offset,
        /// The received offset.
        found: Offset,
    },
    /// A batch has a wrong checksum or cannot be decoded.
    #[error("corrupt batch in {partition} at offset {offset} (broker {address})")]
    Corrupt {
        /// The partition.
        partition: TopicPartition,
        /// The offset that was being read.
        offset: Offset,
        /// The broker that sent the batch.
        address: String,
        /// Why the batch is invalid.
        #[source]
        source: BatchError,
    },
    /// The partition had no reachable leader, or its leader was at a limit, for longer than the
    /// configured `unavailable_timeout`.
    #[error("{partition} has been unavailable for {} s", .after.as_secs())]
    Unavailable {
        /// The partition.
        partition: TopicPartition,
        /// The unavailable timeout.
        after: std::time::Duration,
        /// The last error.
        #[source]
        source: Box<Error>,
    },
    /// The broker rejected the fetch, or the topic was deleted.
    #[error("{partition} cannot be read")]
    Client {
        /// The partition.
        partition: TopicPartition,
        /// The cause.
        #[source]
        source: Box<Error>,
    },
}

impl ReadError {
    /// Returns the partition that failed.
    #[must_use]
    pub fn partition(&self) -> &TopicPartition {
        match self {
            Self::OffsetOutOfRange { partition, .. }
            | Self::Gap { partition, .. }
            | Self::Corrupt { partition, .. }
            | Self::Unavailable { partition, .. }
            | Self::Client { partition, .. } => partition,
        }
    }

    /// Returns the error's category, which tells the caller how to react.
    #[must_use]
    pub fn kind(&self) -> Kind {
        match self {
            Self::OffsetOutOfRange { .. } => Kind::Invalid,
            Self::Gap { .. } | Self::Corrupt { .. } => Kind::Corrupt,
            Self::Unavailable { .. } => Kind::Retry,
            Self::Client { source, .. } => source.kind(),
        }
    }

    /// Returns whether a new reader at the same position may succeed later.
    #[must_use]
    pub fn is_retriable(&self) -> bool {
        matches!(self.kind(), Kind::Retry | Kind::Redirect)
    }

    /// Returns whether the error is permanent, such as corruption.
    #[must_use]
    pub fn is_fatal(&self) -> bool {
        matches!(self.kind(), Kind::Fatal | Kind::Corrupt)
    }

    /// See [`Error::is_access_denied`].
    #[must_use]
    pub fn is_access_denied(&self) -> bool {
        matches!(self, Self::Client { source, .. } if source.is_access_denied())
    }

    /// Returns the broker's error code, if a broker rejected the fetch.
    #[must_use]
    pub fn code(&self) -> Option<ErrorCode> {
        match self {
            Self::OffsetOutOfRange { .. } => Some(ErrorCode::OffsetOutOfRange),
            Self::Unavailable { source, .. } | Self::Client { source, .. } => source.code(),
            Self::Gap { .. } | Self::Corrupt { .. } => None,
        }
    }
}

fn at(offset: &Option<Offset>) -> String {
    offset.map_or_else(|| "its start".to_owned(), |offset| format!("offset {offset}"))
}
