//! The headers of the CloudEvents Kafka binding, and those that link an event to its cause.

use std::str::FromStr;

use crate::{Offset, PartitionId, TopicName};

/// In binary mode, each attribute is a header with this prefix, except for [`CONTENT_TYPE`].
pub const ATTRIBUTE_PREFIX: &str = "ce_";

/// The header for the attribute `datacontenttype`. It also selects structured mode.
pub const CONTENT_TYPE: &str = "content-type";

/// The attributes that every event has.
pub const REQUIRED_ATTRIBUTES: [&str; 4] = ["specversion", "id", "source", "type"];

/// The attribute that all events of one flow share.
pub const CORRELATION_ID: &str = "correlationid";

/// The attribute that has the id of the event's direct cause.
pub const CAUSATION_ID: &str = "causationid";

/// The header that has the [`RecordPosition`] of the event's direct cause.
pub const CAUSE: &str = "tidelog-cause";

/// The header that has the `message_id` of an AMQP message.
pub const AMQP_MESSAGE_ID: &str = "amqp.message_id";

/// The header that has the `correlation_id` of an AMQP message.
pub const AMQP_CORRELATION_ID: &str = "amqp.correlation_id";

/// Names a record. As text, it is `TOPIC/PARTITION@OFFSET`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, derive_more::Display)]
#[non_exhaustive]
#[display("{topic}/{partition}@{offset}")]
pub struct RecordPosition {
    /// The topic.
    pub topic: TopicName,
    /// The partition.
    pub partition: PartitionId,
    /// The offset.
    pub offset: Offset,
}

impl RecordPosition {
    /// Names a record.
    #[must_use]
    pub const fn new(topic: TopicName, partition: PartitionId, offset: Offset) -> Self {
        Self { topic, partition, offset }
    }
}

impl FromStr for RecordPosition {
    type Err = InvalidPosition;

    fn from_str(text: &str) -> Result<Self, InvalidPosition> {
        let parse = || {
            let (topic, rest) = text.split_once('/')?;
            let (partition, offset) = rest.split_once('@')?;
            let offset = Offset::from_wire(offset.parse().ok()?)?;
            Some(Self::new(topic.parse().ok()?, PartitionId(partition.parse().ok()?), offset))
        };
        parse().ok_or(InvalidPosition)
    }
}

/// A text that is not a [`RecordPosition`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected TOPIC/PARTITION@OFFSET")]
#[non_exhaustive]
pub struct InvalidPosition;

#[cfg(feature = "json")]
pub use self::envelope::Envelope;

#[cfg(feature = "json")]
mod envelope;
