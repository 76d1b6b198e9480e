//! A record that was read from a partition.

use bytes::Bytes;
use tidelog_types::batch::Header;
use tidelog_types::{InvalidTopicName, Offset, PartitionId, Timestamp, TopicName, TopicPartition};

use crate::{Compression, IntoTopicName, Record};

/// A record read from a partition.
///
/// The key, value and headers point into the batch's buffer, so keeping one of them keeps the whole
/// batch in memory.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ReadRecord {
    /// The topic.
    pub topic: TopicName,
    /// The partition number.
    pub partition: PartitionId,
    /// The record's offset.
    pub offset: Offset,
    /// The record's timestamp.
    pub timestamp: Timestamp,
    /// The key, if any.
    pub key: Option<Bytes>,
    /// The value, or `None` for a tombstone.
    pub value: Option<Bytes>,
    /// The headers, in the order in which the producer added them.
    pub headers: Vec<Header>,
    /// The codec of the batch that the record arrived in. It is `None` for queues and reads by key,
    /// whose records the broker decodes.
    pub compression: Compression,
}

impl ReadRecord {
    /// Returns `record` as a consumer would receive it at `offset`, for the unit test of a handler. The
    /// partition and the timestamp are 0 unless the record sets them.
    ///
    /// ```
    /// use tidelog_client::{Offset, ReadRecord, Record};
    ///
    /// let record = ReadRecord::from_record(Record::to("orders").value("tea"), Offset(7))?;
    /// assert_eq!(record.topic_partition().to_string(), "orders/0");
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// If the record's topic name is invalid.
    pub fn from_record(record: Record, offset: Offset) -> Result<Self, InvalidTopicName> {
        let Record { topic, partition, key, value, headers, timestamp } = record;
        let (partition, timestamp) = (partition.unwrap_or_default(), timestamp.unwrap_or_default());
        let compression = Compression::None;
        Ok(Self { topic: topic?, partition, offset, timestamp, key, value, headers, compression })
    }

    /// Returns the record's topic and partition.
    #[must_use]
    pub fn topic_partition(&self) -> TopicPartition {
        TopicPartition::new(self.topic.clone(), self.partition)
    }

    /// Returns a record for `topic` with the same key, value, headers and timestamp.
    ///
    /// ```no_run
    /// # async fn example(producer: tidelog_client::Producer, order: tidelog_client::ReadRecord)
    /// # -> Result<(), tidelog_client::ProduceError> {
    /// producer.send(order.forward_to("orders.archive")).await?;
    /// # Ok(()) }
    /// ```
    #[must_use]
    pub fn forward_to(&self, topic: impl IntoTopicName) -> Record {
        let Self { timestamp, key, value, headers, .. } = self.clone();
        Record { key, value, headers, timestamp: Some(timestamp), ..Record::to(topic) }
    }

    /// Returns the value of the last header with this name, unless it is null.
    #[must_use]
    pub fn header(&self, name: &str) -> Option<&Bytes> {
        self.headers.iter().rfind(|header| header.name.as_str() == name)?.value.as_ref()
    }

    /// Converts a record that a broker has decoded.
    pub(crate) fn from_wire(
        topic: &TopicName,
        partition: u32,
        offset: i64,
        record: tidelog_proto::v1::Record,
    ) -> Result<Self, crate::Error> {
        let headers =
            record.headers.into_iter().map(|it| Header { name: it.name.into(), value: it.value });
        Ok(Self {
            topic: topic.clone(),
            partition: PartitionId(partition),
            offset: crate::admin::decode::offset(crate::cluster::ANY_BROKER, offset)?,
            timestamp: Timestamp(record.time_ms.unwrap_or_default()),
            key: record.key,
            value: record.value,
            headers: headers.collect(),
            compression: Compression::None,
        })
    }
}
