//! The status of a mirror.

use std::ops::Range;
use std::time::Duration;

use tidelog_proto::v1;
use tidelog_types::{Offset, PartitionId, TopicName};

use super::{MoveReport, topic_name, unless_empty};
use crate::Error;

/// A mirror.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct MirrorStatus {
    /// The name.
    pub name: String,
    /// The id of the source cluster.
    pub source_cluster_id: String,
    /// The regular expression for topics.
    pub topic_pattern: String,
    /// The regular expression for the topics that it leaves out, or an empty string.
    pub excluded_topic_pattern: String,
    /// The regular expression for consumer groups.
    pub group_pattern: String,
    /// `running`, `paused`, or `finished` once all its topics are promoted.
    pub state: String,
    /// The topics, sorted by name.
    pub topics: Vec<MirrorTopic>,
    /// Why topics, offsets, schemas, users or queues cannot be copied now.
    pub problems: Vec<String>,
    /// What is left out on purpose.
    pub notes: Vec<String>,
    /// How long ago all committed offsets were last copied, while the mirror runs.
    pub offsets_age: Option<Duration>,
    /// What the last passes did not copy. `problems` and `notes` include it.
    pub left_out: Vec<Omission>,
    /// The reports of its promotions and failovers, oldest first.
    pub reports: Vec<MoveReport>,
}

/// Something that a mirror does not copy.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Omission {
    /// The name of its [kind of state](tidelog_types::inventory::Kind).
    pub kind: String,
    /// What it is, and why.
    pub description: String,
    /// The topic that it concerns, unless it concerns the whole mirror.
    pub topic: Option<String>,
    /// The item that an operator must still accept before a promotion or a failover.
    pub consent: Option<String>,
    /// Whether it makes `mirror verify` fail. Otherwise it follows from the mirror's settings or limits.
    pub is_difference: bool,
}

impl Omission {
    pub(super) fn from_proto(wire: v1::MirrorOmission) -> Self {
        Self {
            kind: wire.kind,
            description: wire.description,
            topic: unless_empty(wire.topic),
            consent: unless_empty(wire.consent),
            is_difference: wire.is_difference,
        }
    }
}

impl MirrorStatus {
    pub(super) fn from_proto(wire: v1::Mirror) -> Result<Self, Error> {
        let settings = wire.settings.unwrap_or_default();
        Ok(Self {
            name: wire.name,
            source_cluster_id: wire.source_cluster_id,
            topic_pattern: settings.topics,
            excluded_topic_pattern: settings.excluded_topics,
            group_pattern: settings.groups,
            reports: wire.reports.into_iter().map(MoveReport::from_proto).collect(),
            state: wire.state,
            topics: wire
                .topics
                .into_iter()
                .map(MirrorTopic::from_proto)
                .collect::<Result<_, _>>()?,
            problems: wire.problems,
            notes: wire.notes,
            left_out: wire.left_out.into_iter().map(Omission::from_proto).collect(),
            offsets_age: wire.offsets_age_ms.map(Duration::from_millis),
        })
    }
}

/// A topic that a mirror copies or has copied.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct MirrorTopic {
    /// The topic.
    pub name: TopicName,
    /// `copying`, `waiting`, `stopped`, `paused`, `promoting`, `promoted` or `read-only`.
    pub state: String,
    /// The partitions, in order.
    pub partitions: Vec<MirrorPartition>,
    /// The sum of their lags.
    pub lag_records: u64,
    /// The longest of their lags, if all are known.
    pub lag: Option<Duration>,
    /// The most serious problem of a partition.
    pub problem: Option<String>,
}

impl MirrorTopic {
    pub(super) fn from_proto(wire: v1::MirrorTopic) -> Result<Self, Error> {
        Ok(Self {
            name: topic_name(&wire.name)?,
            state: wire.state,
            partitions: wire.partitions.into_iter().map(MirrorPartition::from_proto).collect(),
            lag_records: wire.lag_records,
            lag: wire.lag_ms.map(Duration::from_millis),
            problem: unless_empty(wire.problem),
        })
    }
}

/// A partition of such a topic.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct MirrorPartition {
    /// The partition.
    pub partition: PartitionId,
    /// From the log start to the high watermark, unless the partition has no leader.
    pub log: Option<Range<Offset>>,
    /// The source's high watermark at the last contact.
    pub source_end: Option<Offset>,
    /// The offsets below it that are not copied. After a failover, those that never will be.
    pub lag_records: u64,
    /// How long ago the copy was last complete, or else began.
    pub lag: Option<Duration>,
    /// What holds the copy back.
    pub problem: Option<String>,
    /// Whether the copy has stopped.
    pub is_stopped: bool,
    /// Whether the problem is that the source has deleted the topic. That needs no operator.
    pub is_deleted: bool,
    /// The last offsets that the source deleted before they were copied.
    pub lost: Option<Range<Offset>>,
    /// After a promotion: from the end of the copy to the first offset for this cluster's producers.
    pub handover: Option<Range<Offset>>,
}

impl MirrorPartition {
    pub(super) fn from_proto(wire: v1::MirrorPartition) -> Self {
        Self {
            partition: PartitionId(wire.partition),
            log: wire.log.map(Range::from),
            source_end: wire.source_end.and_then(Offset::from_wire),
            lag_records: wire.lag_records,
            lag: wire.lag_ms.filter(|_| wire.handover.is_none()).map(Duration::from_millis),
            problem: unless_empty(wire.problem),
            is_stopped: wire.is_stopped,
            is_deleted: wire.is_deleted,
            lost: wire.lost.map(Range::from),
            handover: wire.handover.map(Range::from),
        }
    }
}
