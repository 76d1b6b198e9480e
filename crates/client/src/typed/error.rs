//! The errors of encoding and decoding.

use thiserror::Error as ThisError;
use tidelog_types::schema::SchemaId;
use tidelog_types::{Offset, TopicPartition};

use crate::{BoxError, Error, HandlerError};

/// Why a value cannot be encoded or decoded.
#[derive(Debug, ThisError)]
#[non_exhaustive]
pub enum CodecError {
    /// The bytes or the value don't fit the format, the schema or the type.
    #[error(transparent)]
    Invalid(BoxError),
    /// The record has no value. [`Nullable`](super::Nullable) accepts that.
    #[error("the record is a tombstone")]
    Tombstone,
    /// The record names a schema that the registry does not have.
    #[error("the registry has no schema with the id {0}")]
    UnknownSchema(SchemaId),
    /// The registry has refused a request or has not responded. The value itself may be fine.
    #[error("the schema registry failed")]
    Registry(#[source] Error),
}

impl CodecError {
    /// Creates a [`CodecError::Invalid`].
    pub fn invalid(source: impl Into<BoxError>) -> Self {
        Self::Invalid(source.into())
    }

    /// Returns whether the value itself is at fault, so that no retry can succeed.
    #[must_use]
    pub const fn is_permanent(&self) -> bool {
        !matches!(self, Self::Registry(_))
    }
}

/// A record that cannot be decoded.
#[derive(Debug, ThisError)]
#[error("cannot decode {partition} at offset {offset}")]
#[non_exhaustive]
pub struct DecodeError {
    /// The record's partition.
    pub partition: TopicPartition,
    /// The record's offset.
    pub offset: Offset,
    /// The cause.
    #[source]
    pub source: CodecError,
}

impl DecodeError {
    /// A bad record is dead-lettered. An outage of the registry must not dead-letter good ones.
    pub(super) fn for_handler(self) -> HandlerError {
        if self.source.is_permanent() {
            HandlerError::poison(self)
        } else {
            HandlerError::unavailable(self)
        }
    }
}
