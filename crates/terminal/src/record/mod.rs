//! The text and JSON formats of records on stdin and stdout.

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
    pub(crate) key: Option<Bytes>,
    /// The value; `None` is a tombstone.
    pub(crate) value: Option<Bytes>,
    /// The headers in order. Names may repeat.
    pub(crate) headers: Vec<(String, Option<Bytes>)>,
}

/// A record to produce.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Input {
    pub(crate) content: Content,
    /// The partition, if the input specifies one.
    pub(crate) partition: Option<PartitionId>,
    /// The timestamp, if the input specifies one.
    pub(crate) timestamp: Option<Timestamp>,
}

/// A record that was read from a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Consumed {
    pub(crate) topic: TopicName,
    pub(crate) partition: PartitionId,
    pub(crate) offset: Offset,
    pub(crate) timestamp: Timestamp,
    pub(crate) content: Content,
}
