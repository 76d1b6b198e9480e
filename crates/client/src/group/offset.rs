//! Offsets to commit, and offsets that a group has committed.

use tidelog_proto::v1;
use tidelog_types::{Offset, Timestamp, TopicPartition};

use crate::Error;
use crate::cluster::ANY_BROKER;
use crate::fetch::FetchPosition;

/// An offset to commit, like Kafka's `OffsetAndMetadata`.
///
/// ```
/// use tidelog_client::{Offset, OffsetCommit};
///
/// let commit = OffsetCommit::new(Offset(42)).metadata("nightly run");
/// assert_eq!(commit.offset, Offset(42));
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct OffsetCommit {
    /// The offset of the next record to process.
    pub offset: Offset,
    /// The leader epoch of the preceding record, if known.
    pub leader_epoch: Option<i32>,
    /// Application data to store with the offset, up to 4,096 bytes.
    pub metadata: String,
}

impl OffsetCommit {
    /// Creates a commit that declares all records before `offset` processed.
    #[must_use]
    pub fn new(offset: Offset) -> Self {
        Self { offset, leader_epoch: None, metadata: String::new() }
    }

    /// Sets the application data to store with the offset.
    #[must_use]
    pub fn metadata(mut self, metadata: impl Into<String>) -> Self {
        self.metadata = metadata.into();
        self
    }

    /// Sets the leader epoch of the record before the offset, which lets brokers detect log
    /// truncation.
    #[must_use]
    pub fn leader_epoch(mut self, epoch: i32) -> Self {
        self.leader_epoch = Some(epoch);
        self
    }

    pub(crate) fn to_proto(&self, partition: &TopicPartition, topic_id: &str) -> v1::OffsetCommit {
        v1::OffsetCommit {
            topic: partition.topic.to_string(),
            partition: partition.partition.0,
            offset: self.offset.to_wire(),
            leader_epoch: self.leader_epoch,
            metadata: self.metadata.clone(),
            topic_id: topic_id.to_owned(),
        }
    }
}

impl From<FetchPosition> for OffsetCommit {
    fn from(FetchPosition { offset, epoch }: FetchPosition) -> Self {
        Self { leader_epoch: epoch, ..Self::new(offset) }
    }
}

impl From<Offset> for OffsetCommit {
    fn from(offset: Offset) -> Self {
        Self::new(offset)
    }
}

/// A group's committed offset for one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct CommittedOffset {
    /// The offset of the next record to process.
    pub offset: Offset,
    /// The leader epoch of the preceding record, if the commit included it.
    pub leader_epoch: Option<i32>,
    /// The application data stored with the offset.
    pub metadata: String,
    /// When the offset was committed, by the coordinator's clock.
    pub committed: Timestamp,
}

impl CommittedOffset {
    pub(crate) fn position(&self) -> FetchPosition {
        FetchPosition { offset: self.offset, epoch: self.leader_epoch }
    }

    pub(crate) fn from_proto(committed: v1::CommittedOffset) -> Result<Self, Error> {
        let v1::CommittedOffset { offset, leader_epoch, metadata, commit_time_ms } = committed;
        let reason = || Error::protocol(ANY_BROKER, format!("invalid committed offset {offset}"));
        Ok(Self {
            offset: Offset::from_wire(offset).ok_or_else(reason)?,
            leader_epoch: (leader_epoch >= 0).then_some(leader_epoch),
            metadata,
            committed: Timestamp(commit_time_ms),
        })
    }
}
