//! Conversions between protocol messages and Tidelog's offsets, producer ids and partitions.

use std::ops::Range;

use tidelog_types::{
    Gaps, InvalidTopicName, Offset, PartitionId, ProducerEpoch, ProducerId, Timestamp, TopicName,
};

use crate::v1::offset_spec::Spec;
use crate::v1::{
    ListedOffset, OffsetBound, OffsetRange, OffsetSpec, ProducerIdentity, TopicPartition,
};

impl From<Spec> for OffsetSpec {
    fn from(spec: Spec) -> Self {
        Self { spec: Some(spec) }
    }
}

impl From<OffsetBound> for OffsetSpec {
    fn from(bound: OffsetBound) -> Self {
        Spec::Bound(bound.into()).into()
    }
}

impl From<Offset> for OffsetSpec {
    fn from(offset: Offset) -> Self {
        Spec::Offset(offset.to_wire()).into()
    }
}

impl From<Timestamp> for OffsetSpec {
    fn from(time: Timestamp) -> Self {
        Spec::TimeMs(time.0).into()
    }
}

impl From<(ProducerId, ProducerEpoch)> for ProducerIdentity {
    fn from((id, epoch): (ProducerId, ProducerEpoch)) -> Self {
        Self { producer_id: id.0, producer_epoch: epoch.0.into() }
    }
}

impl ProducerIdentity {
    /// The producer id and epoch, or `None` if either is out of range.
    #[must_use]
    pub fn parts(&self) -> Option<(ProducerId, ProducerEpoch)> {
        let epoch = i16::try_from(self.producer_epoch).ok().filter(|epoch| *epoch >= 0)?;
        (self.producer_id >= 0).then_some((ProducerId(self.producer_id), ProducerEpoch(epoch)))
    }
}

impl From<&tidelog_types::TopicPartition> for TopicPartition {
    fn from(partition: &tidelog_types::TopicPartition) -> Self {
        Self { topic: partition.topic.to_string(), partition: partition.partition.0 }
    }
}

impl TryFrom<&TopicPartition> for tidelog_types::TopicPartition {
    type Error = InvalidTopicName;

    fn try_from(partition: &TopicPartition) -> Result<Self, InvalidTopicName> {
        let topic = TopicName::new(&partition.topic)?;
        Ok(Self { topic, partition: PartitionId(partition.partition) })
    }
}

impl From<Range<Offset>> for OffsetRange {
    fn from(range: Range<Offset>) -> Self {
        Self { start: range.start.to_wire(), end: range.end.to_wire() }
    }
}

/// A negative offset becomes 0.
impl From<OffsetRange> for Range<Offset> {
    fn from(range: OffsetRange) -> Self {
        let offset = |wire| Offset::from_wire(wire).unwrap_or_default();
        offset(range.start)..offset(range.end)
    }
}

impl ListedOffset {
    /// For the latest offset: the ranges without records.
    #[must_use]
    pub fn to_gaps(&self) -> Gaps {
        self.gaps.iter().copied().map(Range::from).collect()
    }

    /// For the latest offset: the most records that a consumer at offset `next` has yet to read.
    #[must_use]
    pub fn records_from(&self, next: i64) -> u64 {
        let unread = OffsetRange { start: next, end: self.records_end.unwrap_or(self.offset) };
        self.to_gaps().records_in(unread.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn producers_out_of_bounds_are_none() {
        let cases = [(0, 0, true), (7, 32_767, true), (-1, 0, false), (7, -1, false)];
        let cases = cases.into_iter().chain([(7, 32_768, false)]);
        for (producer_id, producer_epoch, known) in cases {
            let identity = ProducerIdentity { producer_id, producer_epoch };
            assert_eq!(identity.parts().is_some(), known, "{identity:?}");
            if let Some(parts) = identity.parts() {
                assert_eq!(ProducerIdentity::from(parts), identity);
            }
        }
    }
}
