//! The options of restores, and what they bring back.

use tidelog_proto::v1;
use tidelog_types::{Timestamp, TopicName};

use crate::Error;
use crate::mirrors::topic_name;

/// The options for restoring a cluster.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct ClusterRestore {
    /// If set, it must be the brokers' `remote.url`.
    pub url: Option<String>,
    /// The id of the lost cluster. It is needed only if the store has several.
    pub cluster_id: Option<String>,
    /// Whether this cluster may delete the lost cluster's objects.
    pub take_over: bool,
    /// How many offsets each partition skips. The default is 1,000,000,000.
    pub offset_gap: Option<u64>,
    /// Only describe the backup.
    pub dry_run: bool,
}

/// The options for restoring a deleted topic.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct TopicRestore {
    /// Another name for the topic.
    pub new_name: Option<TopicName>,
    /// How many offsets each partition skips. The default is 1,000,000,000.
    pub offset_gap: Option<u64>,
    /// Only describe the backup.
    pub dry_run: bool,
}

/// What the store has of a cluster. Once its restore has started, only the id is set.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ClusterBackup {
    /// The id of the lost cluster.
    pub cluster_id: String,
    /// When its metadata was uploaded.
    pub metadata_time: Option<Timestamp>,
    /// The topics, sorted by name.
    pub topics: Vec<TopicBackup>,
    /// The numbers of consumer groups, queues, schemas, users and ACLs, as a phrase.
    pub summary: String,
    /// What will differ from the lost cluster.
    pub notes: Vec<String>,
}

/// What the store has of a topic.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TopicBackup {
    /// The topic.
    pub name: TopicName,
    /// The number of partitions.
    pub partitions: u32,
    /// False if the topic never used the store, and comes back empty.
    pub is_tiered: bool,
    /// The size of its records.
    pub bytes: u64,
    /// When the last of them was appended.
    pub last_append: Option<Timestamp>,
}

impl ClusterRestore {
    pub(super) fn to_proto(&self) -> v1::RestoreClusterRequest {
        v1::RestoreClusterRequest {
            url: self.url.clone().unwrap_or_default(),
            cluster_id: self.cluster_id.clone().unwrap_or_default(),
            take_over: self.take_over,
            offset_gap: self.offset_gap,
            validate_only: self.dry_run,
        }
    }
}

impl TopicRestore {
    pub(super) fn to_proto(&self, topic: &TopicName) -> v1::RestoreTopicRequest {
        v1::RestoreTopicRequest {
            topic: topic.to_string(),
            new_name: self.new_name.as_ref().map(TopicName::to_string).unwrap_or_default(),
            offset_gap: self.offset_gap,
            validate_only: self.dry_run,
        }
    }
}

impl ClusterBackup {
    pub(super) fn from_proto(wire: v1::RestoreClusterResponse) -> Result<Self, Error> {
        Ok(Self {
            cluster_id: wire.cluster_id,
            metadata_time: wire.metadata_time_ms.map(Timestamp),
            topics: wire
                .topics
                .into_iter()
                .map(TopicBackup::from_proto)
                .collect::<Result<_, _>>()?,
            summary: wire.summary,
            notes: wire.notes,
        })
    }
}

impl TopicBackup {
    pub(super) fn from_proto(wire: v1::RestoredTopic) -> Result<Self, Error> {
        Ok(Self {
            name: topic_name(&wire.name)?,
            partitions: wire.partitions,
            is_tiered: wire.is_tiered,
            bytes: wire.bytes,
            last_append: wire.last_append_time_ms.map(Timestamp),
        })
    }
}
