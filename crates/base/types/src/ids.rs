//! Ids of brokers, Raft nodes, topics, Raft groups and producers.

use std::fmt;
use std::str::FromStr;

/// A broker's id, unique in the cluster. The operator or the cluster assigns it.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, derive_more::Display,
)]
pub struct BrokerId(pub u32);

/// A counter that the metadata Raft group increments each time a broker rejoins with an empty disk.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, derive_more::Display,
)]
pub struct Incarnation(pub u32);

/// A Raft node: a broker id, plus a counter (the incarnation) that increases each time that broker
/// rejoins with an empty disk.
///
/// Raft is unsafe if a voter forgets its vote, so a broker that lost its disk rejoins as a
/// different node.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, derive_more::Display,
)]
#[display("{broker}.{incarnation}")]
pub struct NodeId {
    /// The broker.
    pub broker: BrokerId,
    /// The broker's incarnation, which increases each time it rejoins with an empty disk.
    pub incarnation: Incarnation,
}

impl NodeId {
    /// Creates a node id from a broker id and that broker's incarnation.
    #[must_use]
    pub const fn new(broker: u32, incarnation: u32) -> Self {
        Self { broker: BrokerId(broker), incarnation: Incarnation(incarnation) }
    }

    /// The encoding on disk and on the wire: the broker id in the high 32 bits, the incarnation in
    /// the low 32.
    #[must_use]
    pub const fn to_u64(self) -> u64 {
        (self.broker.0 as u64) << 32 | self.incarnation.0 as u64
    }

    /// The inverse of [`NodeId::to_u64`].
    #[must_use]
    pub const fn from_u64(packed: u64) -> Self {
        Self::new((packed >> 32) as u32, packed as u32)
    }
}

/// The number of a partition in its topic, from zero.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, derive_more::Display,
)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize), serde(transparent))]
pub struct PartitionId(pub u32);

/// A topic's UUID. A topic that is deleted and recreated under the same name gets a new id.
#[derive(
    Clone,
    Copy,
    Default,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    derive_more::Debug,
    derive_more::Display,
)]
#[debug("{self}")]
#[display("{}", uuid::Uuid::from_u128(*_0).hyphenated())]
pub struct TopicId(pub u128);

impl TopicId {
    /// The internal topic whose partitions are the coordinators of consumer groups.
    pub const CONSUMER_GROUPS: Self = Self(1);

    /// Whether this is an internal topic, whose log holds commands instead of records.
    #[must_use]
    pub const fn is_internal(self) -> bool {
        self.0 < 256
    }
}

impl FromStr for TopicId {
    type Err = InvalidId;

    fn from_str(text: &str) -> Result<Self, InvalidId> {
        // Unlike `Uuid::try_parse`, accept the four hyphens at any position. Some topic ids are
        // chosen by clients, so a stricter parser could break clients that work today.
        let hex = text.replace('-', "");
        if hex.len() != 32 || text.len() != 36 {
            return Err(InvalidId);
        }
        u128::from_str_radix(&hex, 16).map(Self).map_err(|_| InvalidId)
    }
}

/// The error for a string that cannot be parsed as a topic id or Raft group id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("malformed topic id or Raft group id")]
pub struct InvalidId;

/// The id of a Raft group: a topic partition, the metadata log, or a consumer group coordinator.
///
/// The last two are internal Raft groups. They use reserved topic ids, which cannot collide with
/// the random (version 4) UUID of an ordinary topic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RaftGroupId {
    /// The topic, or a reserved id.
    pub topic: TopicId,
    /// The partition, or the number of the internal Raft group.
    pub partition: PartitionId,
}

impl RaftGroupId {
    /// The Raft group that replicates the cluster metadata.
    pub const METADATA: Self = Self { topic: TopicId(0), partition: PartitionId(0) };

    /// The Raft group of a topic partition.
    #[must_use]
    pub const fn new(topic: TopicId, partition: PartitionId) -> Self {
        Self { topic, partition }
    }

    /// The 20 bytes of this id on disk and on the wire: topic, then partition, both big endian.
    #[must_use]
    pub fn to_bytes(self) -> [u8; 20] {
        let mut bytes = [0; 20];
        bytes[..16].copy_from_slice(&self.topic.0.to_be_bytes());
        bytes[16..].copy_from_slice(&self.partition.0.to_be_bytes());
        bytes
    }

    /// The inverse of [`RaftGroupId::to_bytes`].
    #[must_use]
    pub fn from_bytes(bytes: [u8; 20]) -> Self {
        let mut topic = [0; 16];
        topic.copy_from_slice(&bytes[..16]);
        let mut partition = [0; 4];
        partition.copy_from_slice(&bytes[16..]);
        Self {
            topic: TopicId(u128::from_be_bytes(topic)),
            partition: PartitionId(u32::from_be_bytes(partition)),
        }
    }
}

impl fmt::Display for RaftGroupId {
    /// Writes `metadata` or `<topic id>-<partition>`. This is also the name of the log's directory.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if *self == Self::METADATA {
            return f.write_str("metadata");
        }
        write!(f, "{}-{}", self.topic, self.partition)
    }
}

impl FromStr for RaftGroupId {
    type Err = InvalidId;

    fn from_str(text: &str) -> Result<Self, InvalidId> {
        if text == "metadata" {
            return Ok(Self::METADATA);
        }
        let (topic, partition) = text.rsplit_once('-').ok_or(InvalidId)?;
        let partition = partition.parse().map_err(|_| InvalidId)?;
        Ok(Self::new(topic.parse()?, PartitionId(partition)))
    }
}

/// An idempotent producer's id. The metadata Raft group allocates it and never reuses it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, derive_more::Display)]
pub struct ProducerId(pub i64);

impl ProducerId {
    /// No producer id: the batch is not deduplicated.
    pub const NONE: Self = Self(-1);
}

/// An idempotent producer's epoch: a higher one fences the lower ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, derive_more::Display)]
pub struct ProducerEpoch(pub i16);

impl ProducerEpoch {
    /// The epoch of a batch whose producer id is [`ProducerId::NONE`].
    pub const NONE: Self = Self(-1);
}

impl From<u64> for NodeId {
    /// The same as [`NodeId::from_u64`].
    fn from(packed: u64) -> Self {
        Self::from_u64(packed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_topic_id_is_written_as_a_lowercase_hyphenated_uuid() {
        let id = TopicId(0x0123_4567_89ab_cdef_0011_2233_4455_66ff);
        let text = "01234567-89ab-cdef-0011-2233445566ff";
        assert_eq!(id.to_string(), text);
        assert_eq!(text.to_uppercase().parse(), Ok(id));
        assert_eq!(text.replace('-', "").parse::<TopicId>(), Err(InvalidId));
    }
}
