//! The results of the calls that change or verify a mirror.

use std::ops::Range;

use tidelog_proto::v1;
use tidelog_types::{Offset, TopicName};

use super::{MirrorTopic, topic_name, unless_empty};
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
}

impl MirrorPreview {
    pub(super) fn from_proto(wire: v1::CreateMirrorResponse) -> Self {
        Self {
            source_cluster_id: wire.source_cluster_id,
            topics: wire.topics,
            partitions: wire.partitions,
            groups: wire.groups,
            subjects: wire.subjects,
            acls: wire.acls,
            users_to_create: wire.users_to_create,
            notes: wire.notes,
        }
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
}

impl Comparison {
    pub(super) fn from_proto(wire: v1::VerifyMirrorResponse) -> Self {
        Self {
            next: Offset::from_wire(wire.next_offset).unwrap_or_default(),
            equal: wire.equal,
            one_sided: wire.one_sided,
            difference: unless_empty(wire.difference),
        }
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
    /// For each partition in order, the offsets whose records the promoted cluster never got.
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
