//! The options of restores, and what they bring back.

use tidelog_proto::v1;
use tidelog_types::{Timestamp, TopicId, TopicName};

use super::MoveReport;
use crate::Error;
use crate::mirrors::topic_name;

/// The options for restoring a cluster.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ClusterRestore {
    /// If set, it must be the brokers' `remote.rehearsal_url` or, without one, their `remote.url`.
    pub url: Option<String>,
    /// The id of the lost cluster. It is needed only if the store has several.
    pub cluster_id: Option<String>,
    /// Whether this cluster may delete the lost cluster's objects.
    pub take_over: bool,
    /// Give the groups the offsets that they had at [`ClusterBackup::complete_to`], which is the default.
    /// Otherwise they skip any input whose output was lost.
    pub rewind_groups: bool,
    /// How many offsets each partition skips. The default is 1,000,000,000.
    pub offset_gap: Option<u64>,
    /// Only describe the backup.
    pub dry_run: bool,
    /// Proceed although the backup has losses. Missing and damaged records become gaps.
    pub accept_loss: bool,
    /// Make a topic read-only if retention would delete some of its records at once.
    pub keep_expired: bool,
}

/// The options for restoring a deleted topic.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct TopicRestore {
    /// Another name for the topic.
    pub new_name: Option<TopicName>,
    /// Which of several deleted topics with the name. The default is the last one.
    pub id: Option<TopicId>,
    /// How many offsets each partition skips. The default is 1,000,000,000.
    pub offset_gap: Option<u64>,
    /// Only describe the backup.
    pub dry_run: bool,
    /// Proceed although the backup has losses. Missing and damaged records become gaps.
    pub accept_loss: bool,
    /// Make a topic read-only if retention would delete some of its records at once.
    pub keep_expired: bool,
}

/// What the store has of a cluster. Once its restore has started, only the id, the losses and the report
/// are set.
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
    /// What was uploaded, but would not be restored.
    pub losses: Vec<String>,
    /// The time up to which all topics with enabled uploads are complete.
    pub complete_to: Option<Timestamp>,
    /// What the restored cluster lacks. [`RemoteStatus::reports`](super::RemoteStatus::reports) also has the
    /// damage that the restore meets later.
    pub report: Option<MoveReport>,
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
    /// No partition lacks a record that was acknowledged before this time.
    pub complete_to: Option<Timestamp>,
    /// The size of the records that retention would delete at once.
    pub expiring_bytes: u64,
    /// For a deleted topic: what will differ from it.
    pub notes: Vec<String>,
    /// For a deleted topic: what was uploaded, but would not be restored.
    pub losses: Vec<String>,
    /// For a deleted topic: what the restored one lacks.
    pub report: Option<MoveReport>,
}

impl Default for ClusterRestore {
    fn default() -> Self {
        Self {
            url: None,
            cluster_id: None,
            take_over: false,
            rewind_groups: true,
            offset_gap: None,
            dry_run: false,
            accept_loss: false,
            keep_expired: false,
        }
    }
}

impl ClusterRestore {
    pub(super) fn to_proto(&self) -> v1::RestoreClusterRequest {
        v1::RestoreClusterRequest {
            url: self.url.clone().unwrap_or_default(),
            cluster_id: self.cluster_id.clone().unwrap_or_default(),
            take_over: self.take_over,
            rewind_groups: Some(self.rewind_groups),
            offset_gap: self.offset_gap,
            validate_only: self.dry_run,
            accept_loss: self.accept_loss,
            keep_expired: self.keep_expired,
        }
    }
}

impl TopicRestore {
    pub(super) fn to_proto(&self, topic: &TopicName) -> v1::RestoreTopicRequest {
        v1::RestoreTopicRequest {
            topic: topic.to_string(),
            topic_id: self.id.as_ref().map(TopicId::to_string).unwrap_or_default(),
            new_name: self.new_name.as_ref().map(TopicName::to_string).unwrap_or_default(),
            offset_gap: self.offset_gap,
            validate_only: self.dry_run,
            accept_loss: self.accept_loss,
            keep_expired: self.keep_expired,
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
            losses: wire.losses,
            report: wire.report.map(MoveReport::from_proto),
            complete_to: wire.complete_time_ms.map(Timestamp),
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
            complete_to: wire.complete_time_ms.map(Timestamp),
            expiring_bytes: wire.expiring_bytes,
            notes: Vec::new(),
            losses: Vec::new(),
            report: None,
            last_append: wire.last_append_time_ms.map(Timestamp),
        })
    }
}
