//! The checks on a group's offsets that all protocols share.
//!
//! The protocols differ in one rule. A native offset must be within its partition's log, and only a
//! seek lowers it. A Kafka commit stores any offset, because Kafka's tools reset offsets that way.

use std::collections::BTreeSet;

use tidelog_state::group::{Group, OFFSET_METADATA_BYTES_MAX, OffsetChange, consumer_protocol};
use tidelog_types::{ErrorCode, GroupName, Offset, PartitionId, TopicId, TopicName};

use crate::Error;
use crate::cluster::{Cluster, unknown_topic};

/// A partition that exists.
#[derive(Clone, Debug)]
pub(super) struct Found {
    pub(super) topic: TopicId,
    pub(super) name: TopicName,
    pub(super) partition: PartitionId,
}

impl Found {
    /// Looks up a partition in the local metadata. An empty `topic_id` matches any id.
    pub(super) fn find(
        cluster: &Cluster,
        topic: &str,
        partition: u32,
        topic_id: &str,
    ) -> Result<Self, Error> {
        let group = cluster.find(topic, partition, topic_id)?;
        let name = TopicName::new(topic).map_err(|_| unknown_topic(topic))?;
        Ok(Self { topic: group.topic, name, partition: group.partition })
    }

    /// The change that stores `offset` for this partition. A negative leader epoch means none.
    pub(super) fn change(
        self,
        offset: Offset,
        leader_epoch: Option<i32>,
        metadata: &str,
    ) -> Result<OffsetChange, Error> {
        let bytes = metadata.len();
        if bytes > OFFSET_METADATA_BYTES_MAX {
            let message = format!(
                "offset metadata has {bytes} bytes, at most {OFFSET_METADATA_BYTES_MAX} are allowed"
            );
            return Err(Error::new(ErrorCode::InvalidCommitOffsetSize, message));
        }
        let Self { topic, name, partition } = self;
        let leader_epoch = leader_epoch.filter(|epoch| *epoch >= 0);
        Ok(OffsetChange {
            topic,
            name,
            partition,
            offset,
            leader_epoch,
            metadata: metadata.to_owned(),
        })
    }
}

/// Runs `find`, and again after refreshing the metadata if a result `is_unknown`. The topic may be
/// new. A consumer that is told that it has no committed offset would reset its position.
pub(super) async fn find_all<T>(
    cluster: &Cluster,
    find: impl Fn() -> Vec<T>,
    is_unknown: impl Fn(&T) -> bool,
) -> Result<Vec<T>, Error> {
    let found = find();
    if !found.iter().any(is_unknown) {
        return Ok(found);
    }
    cluster.refresh().await?;
    Ok(find())
}

/// Collects the partitions whose offsets a request may delete.
pub(super) struct Deletion<'a> {
    name: &'a GroupName,
    group: &'a Group,
    /// The topics that the group's classic members subscribe to.
    classic: BTreeSet<&'a str>,
    pub(super) partitions: BTreeSet<(TopicId, PartitionId)>,
}

impl<'a> Deletion<'a> {
    /// Fails if the subscriptions cannot be known, for example because the members are Connect workers.
    pub(super) fn new(name: &'a GroupName, group: &'a Group) -> Result<Self, Error> {
        let mut topics = BTreeSet::new();
        if let Some(classic) = group.classic() {
            for (_, member) in classic.members() {
                topics
                    .extend(consumer_protocol::subscription(classic, member).ok_or_else(|| {
                    let message =
                        "cannot delete offsets while the group has members that are not consumers";
                    Error::new(ErrorCode::NonEmptyGroup, message)
                })?);
            }
        }
        Ok(Self { name, group, classic: topics, partitions: BTreeSet::new() })
    }

    /// Adds a partition, unless a member subscribes to its topic.
    pub(super) fn add(&mut self, Found { topic, name, partition }: Found) -> Result<(), Error> {
        if self.classic.contains(name.as_str()) || self.group.subscribes(&name) {
            let group = self.name;
            let message = format!(
                "cannot delete the offsets while a member of group {group} subscribes to topic {name}"
            );
            return Err(Error::new(ErrorCode::GroupSubscribedToTopic, message));
        }
        self.partitions.insert((topic, partition));
        Ok(())
    }
}
