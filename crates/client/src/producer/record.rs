//! The records that a producer writes, and their metadata once they are acknowledged.

use bytes::Bytes;
use tidelog_types::batch::{Header, HeaderName};
use tidelog_types::{InvalidTopicName, Offset, PartitionId, Timestamp, TopicName};

/// A record to write.
///
/// The key and value are reference-counted, and are not copied until the record is added to a
/// batch.
#[derive(Clone, Debug)]
pub struct Record {
    pub(super) topic: Result<TopicName, InvalidTopicName>,
    pub(super) partition: Option<PartitionId>,
    pub(crate) key: Option<Bytes>,
    pub(crate) value: Option<Bytes>,
    pub(crate) headers: Vec<Header>,
    pub(super) timestamp: Option<Timestamp>,
}

impl Record {
    /// Creates an empty record for `topic`. An invalid topic name is reported when the record is
    /// sent. Reuse a [`TopicName`] to avoid copying and validating the name for each record.
    pub fn to(topic: impl IntoTopicName) -> Self {
        Self {
            topic: topic.into_topic_name(),
            partition: None,
            key: None,
            value: None,
            headers: Vec::new(),
            timestamp: None,
        }
    }

    /// Sets the key. Records with the same key go to the same partition and stay in order.
    #[must_use]
    pub fn key(mut self, key: impl Into<Bytes>) -> Self {
        self.key = Some(key.into());
        self
    }

    /// Sets the value. Without one the record is a tombstone.
    #[must_use]
    pub fn value(mut self, value: impl Into<Bytes>) -> Self {
        self.value = Some(value.into());
        self
    }

    /// Removes the value, which makes the record a tombstone.
    #[must_use]
    pub fn tombstone(mut self) -> Self {
        self.value = None;
        self
    }

    /// Adds a header. Names may repeat.
    #[must_use]
    pub fn header(mut self, name: impl Into<HeaderName>, value: impl Into<Bytes>) -> Self {
        self.headers.push(Header { name: name.into(), value: Some(value.into()) });
        self
    }

    /// Adds a header whose value is null.
    #[must_use]
    pub fn null_header(mut self, name: impl Into<HeaderName>) -> Self {
        self.headers.push(Header { name: name.into(), value: None });
        self
    }

    /// Returns the topic, if its name is valid.
    #[cfg(feature = "otel")]
    pub(crate) fn topic(&self) -> Option<&TopicName> {
        self.topic.as_ref().ok()
    }

    /// Returns whether the record has a header with this name.
    #[cfg(feature = "otel")]
    pub(crate) fn has(&self, header: &str) -> bool {
        self.headers.iter().any(|one| one.name.as_str() == header)
    }

    /// Removes all headers with this name.
    pub(crate) fn without(mut self, header: &str) -> Self {
        self.headers.retain(|one| one.name.as_str() != header);
        self
    }

    /// Sets the partition explicitly, bypassing the partitioner.
    #[must_use]
    pub fn partition(mut self, partition: PartitionId) -> Self {
        self.partition = Some(partition);
        self
    }

    /// Sets the timestamp. The default is the time when the record is enqueued.
    #[must_use]
    pub fn timestamp(mut self, timestamp: Timestamp) -> Self {
        self.timestamp = Some(timestamp);
        self
    }

    /// Returns the buffer space that the record needs: its size plus the worst-case encoding
    /// overhead.
    pub(crate) fn buffer_bytes(&self) -> usize {
        const RECORD_OVERHEAD: usize = 32;
        const HEADER_OVERHEAD: usize = 10;
        let length = |bytes: &Option<Bytes>| bytes.as_ref().map_or(0, Bytes::len);
        let headers = self
            .headers
            .iter()
            .map(|header| header.name.as_str().len() + length(&header.value) + HEADER_OVERHEAD);
        length(&self.key) + length(&self.value) + headers.sum::<usize>() + RECORD_OVERHEAD
    }
}

/// A value that can be converted to a topic name.
pub trait IntoTopicName {
    /// Validates and returns the topic name.
    ///
    /// # Errors
    /// If the name is invalid.
    fn into_topic_name(self) -> Result<TopicName, InvalidTopicName>;
}

impl IntoTopicName for TopicName {
    fn into_topic_name(self) -> Result<TopicName, InvalidTopicName> {
        Ok(self)
    }
}

impl IntoTopicName for &TopicName {
    fn into_topic_name(self) -> Result<TopicName, InvalidTopicName> {
        Ok(self.clone())
    }
}

impl IntoTopicName for &str {
    fn into_topic_name(self) -> Result<TopicName, InvalidTopicName> {
        TopicName::new(self)
    }
}

impl IntoTopicName for &String {
    fn into_topic_name(self) -> Result<TopicName, InvalidTopicName> {
        TopicName::new(self)
    }
}

impl IntoTopicName for String {
    fn into_topic_name(self) -> Result<TopicName, InvalidTopicName> {
        TopicName::new(&self)
    }
}

/// The position of an acknowledged record.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RecordMetadata {
    /// The topic.
    pub topic: TopicName,
    /// The partition number.
    pub partition: PartitionId,
    /// The record's offset.
    pub offset: Offset,
    /// When the leader appended the record.
    pub append_time: Timestamp,
}
