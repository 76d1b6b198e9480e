//! The text and JSON formats of records on stdin and stdout.

pub mod bounded;
pub mod conversion;
mod format;
mod input;
mod json;
mod lines;
mod splitter;

use bytes::Bytes;
use tidelog_types::{Offset, PartitionId, Timestamp, TopicName};

pub use format::Template;
pub use input::{parse, reason};
pub use json::{parse_consumed, write};
pub use lines::{LINE_BYTES_MAX, read_line};
pub use splitter::Splitter;

/// The key, value and headers of a record.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Content {
    /// `None` means no key, which differs from an empty key.
    pub key: Option<Bytes>,
    /// The value; `None` is a tombstone.
    pub value: Option<Bytes>,
    /// The headers in order. Names may repeat.
    pub headers: Vec<(String, Option<Bytes>)>,
}

/// A record to produce.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Input {
    /// The key, the value and the headers.
    pub content: Content,
    /// The partition, if the input specifies one.
    pub partition: Option<PartitionId>,
    /// The timestamp, if the input specifies one.
    pub timestamp: Option<Timestamp>,
}

/// A record that was read from a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Consumed {
    /// The record's topic.
    pub topic: TopicName,
    /// Its partition.
    pub partition: PartitionId,
    /// Its offset.
    pub offset: Offset,
    /// Its timestamp.
    pub timestamp: Timestamp,
    /// The key, the value and the headers.
    pub content: Content,
}
