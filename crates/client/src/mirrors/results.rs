//! The results of the calls that change or verify a mirror.

use std::ops::Range;

use tidelog_proto::v1;
use tidelog_types::{Offset, TopicName};

use super::{MirrorTopic, MoveReport, Omission, topic_name, unless_empty};
use crate::Error;

/// What a new mirror copies.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct MirrorPreview {
    /// The id of the source cluster.
    pub source_cluster_id: String,
    /// The topics.
    pub topics: Vec<String>,
    /// Their total number of partitions.
    pub partitions: u32,
    /// The consumer groups.
    pub groups: Vec<String>,
    /// The number of subjects.
    pub subjects: u32,
    /// The number of ACLs.
    pub acls: u32,
    /// The users that those ACLs name, and that this cluster will lack.
    pub users_to_create: Vec<String>,
    /// What is not copied, and why.
    pub notes: Vec<String>,
    /// The read-only topics of this cluster that have a namesake at the source. Those without a refusal
    /// continue as its copies.
    pub existing: Vec<RejoinedTopic>,
}

impl MirrorPreview {
    pub(super) fn from_proto(wire: v1::CreateMirrorResponse) -> Result<Self, Error> {
        let existing = wire.existing.into_iter().map(RejoinedTopic::from_proto);
        Ok(Self {
            existing: existing.collect::<Result<_, _>>()?,
            source_cluster_id: wire.source_cluster_id,
            topics: wire.topics,
            partitions: wire.partitions,
            groups: wire.groups,
            subjects: wire.subjects,
            acls: wire.acls,
            users_to_create: wire.users_to_create,
            notes: wire.notes,
        })
    }
}

/// The result of comparing the records below `next`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Comparison {
    /// Where to continue.
    pub next: Offset,
    /// The number of records that are the same in both clusters.
    pub equal: u64,
    /// The number of records that one cluster lacks because of compaction or a failover.
    pub one_sided: u64,
    /// The first difference.
    pub difference: Option<String>,
    /// The number of offsets that one cluster has deleted by retention or a trim.
    pub uncompared: u64,
    pub(super) unexplained: Vec<v1::OneSidedKey>,
}

impl Comparison {
    pub(super) fn from_proto(wire: v1::VerifyMirrorResponse) -> Self {
        Self {
            next: Offset::from_wire(wire.next_offset).unwrap_or_default(),
            equal: wire.equal,
            one_sided: wire.one_sided,
            difference: unless_empty(wire.difference),
            uncompared: wire.uncompared,
            unexplained: wire.unexplained,
        }
    }
}

/// The result of comparing everything but the records.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct StateComparison {
    /// The kinds of state that the mirror copies. Empty for a finished mirror, which compares none.
    pub compared: Vec<String>,
    /// What differs, and what is left out on purpose.
    pub left_out: Vec<Omission>,
    /// The topics, sorted by name. Their lags are from the source's current ends.
    pub topics: Vec<MirrorTopic>,
}

impl StateComparison {
    pub(super) fn from_proto(mut wire: v1::PromoteMirrorResponse) -> Result<Self, Error> {
        let compared = std::mem::take(&mut wire.compared);
        let Promotion { left_out, topics, .. } = Promotion::from_proto(wire)?;
        Ok(Self { compared, left_out, topics })
    }
}

/// How far a promotion or a failover is.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Promotion {
    /// What must happen first.
    pub waiting_for: Option<String>,
    /// The topics, sorted by name.
    pub topics: Vec<MirrorTopic>,
    /// What the operator should know, such as groups that still run at the source.
    pub warnings: Vec<String>,
    /// What is not copied. `warnings` includes it.
    pub left_out: Vec<Omission>,
    /// What the topics lack, unless the promotion still waits or the brokers are older.
    pub report: Option<MoveReport>,
}

impl Promotion {
    pub(super) fn from_proto(wire: v1::PromoteMirrorResponse) -> Result<Self, Error> {
        Ok(Self {
            waiting_for: unless_empty(wire.waiting_for),
            topics: wire
                .topics
                .into_iter()
                .map(MirrorTopic::from_proto)
                .collect::<Result<_, _>>()?,
            warnings: wire.warnings,
            left_out: wire.left_out.into_iter().map(Omission::from_proto).collect(),
            report: wire.report.map(MoveReport::from_proto),
        })
    }
}

/// How far a rejoin is.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Rejoin {
    /// What must happen first.
    pub waiting_for: Option<String>,
    /// The topics, sorted by name.
    pub topics: Vec<RejoinedTopic>,
    /// What stays behind or keeps its own settings.
    pub warnings: Vec<String>,
}

impl Rejoin {
    pub(super) fn from_proto(wire: v1::RejoinMirrorResponse) -> Result<Self, Error> {
        Ok(Self {
            waiting_for: unless_empty(wire.waiting_for),
            topics: wire
                .topics
                .into_iter()
                .map(RejoinedTopic::from_proto)
                .collect::<Result<_, _>>()?,
            warnings: wire.warnings,
        })
    }
}

/// The result of a rejoin for one topic.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RejoinedTopic {
    /// The topic.
    pub name: TopicName,
    /// Why the topic cannot follow its copy. It then stays read-only.
    pub refusal: Option<String>,
    /// For each partition in order, the offsets whose records the promoted cluster never got. In a refused
    /// topic, those that it may lack.
    pub uncopied: Vec<Range<Offset>>,
}

impl RejoinedTopic {
    pub(super) fn from_proto(wire: v1::RejoinedTopic) -> Result<Self, Error> {
        Ok(Self {
            name: topic_name(&wire.name)?,
            refusal: unless_empty(wire.refusal),
            uncopied: wire.uncopied.into_iter().map(Range::from).collect(),
        })
    }
}
