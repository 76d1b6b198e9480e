//! The records that a producer writes, and their metadata once they are acknowledged.

use bytes::Bytes;
use tidelog_types::batch::{Header, HeaderName};
use tidelog_types::{InvalidTopicName, Offset, PartitionId, Timestamp, TopicName};

/// A record to write.
///
/// The key and value are reference-counted, and are not copied until the record is added to a
/// batch.
///
/// ```
/// use tidelog_client::Record;
///
/// let customer = String::from("c42");
/// let record = Record::to("orders").key_from(&customer).value("tea").header("version", "1");
/// assert_eq!(record.get_key().unwrap(), "c42");
/// assert_eq!(record.get_header("version").unwrap(), "1");
/// ```
#[derive(Clone, Debug)]
pub struct Record {
    pub(crate) topic: Result<TopicName, InvalidTopicName>,
    pub(crate) partition: Option<PartitionId>,
    pub(crate) key: Option<Bytes>,
    pub(crate) value: Option<Bytes>,
    pub(crate) headers: Vec<Header>,
    pub(crate) timestamp: Option<Timestamp>,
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

    /// Like [`Record::key`], but copies a borrowed key.
    #[must_use]
    pub fn key_from(self, key: impl AsRef<[u8]>) -> Self {
        self.key(Bytes::copy_from_slice(key.as_ref()))
    }

    /// Like [`Record::value`], but copies a borrowed value.
    #[must_use]
    pub fn value_from(self, value: impl AsRef<[u8]>) -> Self {
        self.value(Bytes::copy_from_slice(value.as_ref()))
    }

    /// Sets or removes the key.
    #[must_use]
    pub fn set_key(self, key: Option<Bytes>) -> Self {
        Self { key, ..self }
    }

    /// Sets or removes the value.
    #[must_use]
    pub fn set_value(self, value: Option<Bytes>) -> Self {
        Self { value, ..self }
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
    #[must_use]
    pub fn get_topic(&self) -> Option<&TopicName> {
        self.topic.as_ref().ok()
    }

    /// Returns the partition, if it was set explicitly.
    #[must_use]
    pub const fn get_partition(&self) -> Option<PartitionId> {
        self.partition
    }

    /// Returns the key.
    #[must_use]
    pub const fn get_key(&self) -> Option<&Bytes> {
        self.key.as_ref()
    }

    /// Returns the value.
    #[must_use]
    pub const fn get_value(&self) -> Option<&Bytes> {
        self.value.as_ref()
    }

    /// Returns the headers, in the order in which they were added.
    #[must_use]
    pub fn get_headers(&self) -> &[Header] {
        &self.headers
    }

    /// Returns the value of the last header with this name, unless it is null.
    #[must_use]
    pub fn get_header(&self, name: &str) -> Option<&Bytes> {
        self.headers.iter().rfind(|header| header.name == name)?.value.as_ref()
    }

    /// Returns the timestamp, if it was set explicitly.
    #[must_use]
    pub const fn get_timestamp(&self) -> Option<Timestamp> {
        self.timestamp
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
