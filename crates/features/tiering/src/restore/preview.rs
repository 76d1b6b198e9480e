//! Finds out what a restore would bring back, and what it would lack although it was uploaded.

use std::ops::Range;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tidelog_metadata::{Machine, TierMode, Topic};
use tidelog_proto::v1::RestoredTopic;
use tidelog_state::archive::RecoveryPoints;
use tidelog_state::partition::{CLOCK_STEP_MS_MAX, WriteMode};
use tidelog_state::{ClusterId, group};
use tidelog_types::{FeatureLevel, Offset, PartitionId, RaftGroupId, Timestamp, TopicId};

use super::archived::{Archived, shortfall};
use super::backup;
use crate::StoreError;
use crate::store::{Context, concurrently};

/// The most losses that are listed.
const LOSSES_MAX: usize = 50;

/// The backup of a cluster.
#[derive(Debug)]
pub(crate) struct ClusterPreview {
    pub(crate) metadata: Machine,
    pub(crate) metadata_time: Timestamp,
    /// When the cluster was last known to run.
    pub(crate) last_upload: Timestamp,
    pub(crate) coordinators: Vec<group::Machine>,
    pub(crate) topics: Vec<TopicPreview>,
    losses: Vec<String>,
}

/// The backup of a topic.
#[derive(Debug)]
pub(crate) struct TopicPreview {
    pub(crate) id: TopicId,
    pub(crate) summary: RestoredTopic,
    partitions: Vec<PartitionPreview>,
}

#[derive(Debug)]
struct PartitionPreview {
    start: Offset,
    end: Option<Offset>,
    queues_revision: u64,
    bytes: u64,
    expiring_bytes: u64,
    last_append: Option<Timestamp>,
    complete_to: Timestamp,
    loss: Option<String>,
}

impl ClusterPreview {
    pub(crate) fn read(
        cx: &Context,
        cluster: ClusterId,
    ) -> BoxFuture<'_, Result<Self, StoreError>> {
        async move {
            // Read the points first: the rest can only be newer, even while the cluster runs.
            let points = backup::points(cx, cluster).await?;
            let (number, metadata_time, metadata) = backup::metadata(cx, cluster).await?;
            let lacks_points =
                points.is_none() && metadata.feature_level() >= FeatureLevel::BACKUPS;
            let (last_upload, points) =
                points.unwrap_or((metadata_time, RecoveryPoints::default()));
            let coordinators = backup::coordinators(cx, cluster, None).await?;
            let topics = metadata.live_topics().filter(|topic| !topic.id.is_internal());
            let topics =
                concurrently(topics.map(|topic| TopicPreview::read(cx, &metadata, topic, &points)));
            let topics = topics.await?;
            let mut losses = Vec::from_iter(
                slow_clock(cx, last_upload).filter(|_| cluster != cx.bucket.cluster()),
            );
            if lacks_points {
                losses.push(
                    "the store lacks the recovery points, so whole partitions may be missing too"
                        .to_owned(),
                );
            } else if number < points.metadata {
                losses.push("the store lacks the newest snapshot of the metadata".to_owned());
            }
            losses.extend(missing_offsets(
                coordinators.len(),
                tidelog_core::coordinator::coordinators(&metadata),
            ));
            Ok(Self { metadata, metadata_time, last_upload, coordinators, topics, losses })
        }
        .boxed()
    }

    /// The time up to which all topics with enabled uploads are complete.
    pub(crate) fn complete_to(&self) -> Option<Timestamp> {
        let backed_up =
            self.topics.iter().filter(|topic| self.metadata.tier_policy(topic.id).is_backed_up());
        backed_up.filter_map(|topic| topic.summary.complete_time_ms).min().map(Timestamp)
    }

    pub(crate) fn losses(&self) -> Vec<String> {
        shorten(
            self.losses
                .iter()
                .cloned()
                .chain(self.topics.iter().flat_map(TopicPreview::losses))
                .collect(),
        )
    }

    /// A checksum that changes with the definitions, the records, and the progress of groups and queues.
    pub(crate) fn fingerprint(&self) -> u32 {
        let partitions = self.topics.iter().flat_map(|topic| &topic.partitions);
        let uploads = partitions
            .flat_map(|partition| [partition.end.unwrap_or_default().0, partition.queues_revision]);
        let groups = self.coordinators.iter().flat_map(group::Machine::groups);
        let offsets =
            groups.flat_map(|(_, group)| group.offsets()).map(|(_, committed)| committed.offset.0);
        uploads.chain(offsets).fold(self.metadata_time.0 as u32, |crc, number| {
            crc32c::crc32c_append(crc, &number.to_be_bytes())
        })
    }
}

impl TopicPreview {
    /// `machine` has the topic as it will be restored.
    pub(crate) async fn read(
        cx: &Context,
        machine: &Machine,
        topic: &Topic,
        points: &RecoveryPoints,
    ) -> Result<Self, StoreError> {
        let count = topic.partitions.len() as u32;
        let partitions = concurrently((0..count).map(|number| {
            PartitionPreview::read(
                cx,
                machine,
                RaftGroupId::new(topic.id, PartitionId(number)),
                points,
            )
        }))
        .await?;
        let is_tiered = !machine.origins(topic.id).is_empty();
        let complete_to =
            partitions.iter().map(|partition| partition.complete_to).min().unwrap_or_default();
        // No record is older than its topic, unless the topic was restored.
        let created = machine.tiering().ancestors(topic.id).is_empty().then_some(topic.created);
        let summary = RestoredTopic {
            name: topic.name.to_string(),
            partitions: count,
            is_tiered,
            bytes: partitions.iter().map(|partition| partition.bytes).sum(),
            expiring_bytes: partitions.iter().map(|partition| partition.expiring_bytes).sum(),
            last_append_time_ms: partitions
                .iter()
                .filter_map(|partition| Some(partition.last_append?.0))
                .max(),
            complete_time_ms: (is_tiered || machine.tier_policy(topic.id).is_paused)
                .then(|| complete_to.max(created.unwrap_or_default()).0),
        };
        Ok(Self { id: topic.id, summary, partitions })
    }

    pub(super) fn starts(&self) -> impl Iterator<Item = Offset> {
        self.partitions.iter().map(|partition| partition.start)
    }

    /// The offsets of a partition's restored records.
    pub(super) fn offsets(&self, partition: PartitionId) -> Option<Range<Offset>> {
        let partition = self.partitions.get(partition.0 as usize)?;
        Some(partition.start..partition.end?)
    }

    pub(crate) fn ends(&self) -> Vec<Option<Offset>> {
        self.partitions.iter().map(|partition| partition.end).collect()
    }

    pub(crate) fn losses(&self) -> Vec<String> {
        let line = |(number, partition): (usize, &PartitionPreview)| {
            Some(format!("{}/{number}: {}", self.summary.name, partition.loss.as_ref()?))
        };
        shorten(self.partitions.iter().enumerate().filter_map(line).collect())
    }
}

impl PartitionPreview {
    async fn read(
        cx: &Context,
        machine: &Machine,
        group: RaftGroupId,
        points: &RecoveryPoints,
    ) -> Result<Self, StoreError> {
        let origin = machine.origins(group.topic).first().copied();
        let mut found = Archived::read(cx, origin, group.partition).await?;
        let (rows, errors) = found.verify(cx, group.partition).await?;
        let point = origin.and_then(|origin| {
            points.partitions.get(&RaftGroupId::new(origin.topic, group.partition))
        });
        let damage = errors.first().map(|(_, first)| match errors.len() - 1 {
            0 => first.to_string(),
            more => format!("{first}, and {more} more are damaged"),
        });
        // Without a manifest, the log start and the progress of the queues are lost.
        let expected = point.map(|point| point.end).max(found.end());
        let loss = shortfall(found.end().filter(|_| found.has_manifest), expected).or(damage);
        let loss = loss.filter(|_| machine.tier_policy(group.topic).mode != TierMode::Deleting);
        let oldest = retention(machine, group.topic).map(|age| cx.core.now().saturating_sub(age));
        let retained = found
            .backup
            .queues
            .retained_from()
            .filter(|_| machine.protected_queues(group.topic).next().is_some());
        let expiring = rows.iter().take_while(|row| {
            Some(row.extent.last_append) < oldest
                && retained.is_none_or(|retained| row.extent.start < retained)
        });
        let extent = found.manifest.extent();
        let confirmed =
            point.filter(|point| Some(point.end) <= found.end()).map(|point| point.complete_to);
        Ok(Self {
            start: extent.start,
            end: found.end(),
            queues_revision: found.backup.queues.revision(),
            bytes: extent.bytes,
            expiring_bytes: expiring.map(|row| row.extent.bytes).sum(),
            last_append: (!extent.is_empty()).then_some(extent.last_append),
            complete_to: found.complete_to().max(confirmed.unwrap_or_default()),
            loss,
        })
    }
}

/// Says so if fewer coordinators have a backup than there should be.
pub(super) fn missing_offsets(found: usize, expected: usize) -> Option<String> {
    (found < expected).then(|| {
        format!("the store has the committed offsets of {found} of {expected} coordinators")
    })
}

/// Says so if the clock is far before a `past` time. Correcting it would expire what is restored meanwhile.
pub(crate) fn slow_clock(cx: &Context, past: Timestamp) -> Option<String> {
    let behind_ms = past.0.saturating_sub(cx.core.now().0);
    (behind_ms > CLOCK_STEP_MS_MAX).then(|| format!("this cluster's clock is at least {} h behind the backup, so restored records and messages would expire early: correct it first", behind_ms / 3_600_000))
}

/// The age at which a restored topic deletes the records of its backup.
fn retention(machine: &Machine, topic: TopicId) -> Option<Duration> {
    let is_writable =
        machine.mirrors().mode(topic).is_none_or(|mode| mode.mode == WriteMode::Writable);
    let applies =
        machine.mirrors().copying(topic).map_or(is_writable, |_| !machine.follows_log_start(topic));
    machine.topic_config(topic).filter(|config| applies && config.compaction.is_none())?.retention
}

fn shorten(mut lines: Vec<String>) -> Vec<String> {
    if lines.len() > LOSSES_MAX {
        lines.truncate(LOSSES_MAX);
        lines.push("further losses are not listed".to_owned());
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    fn topic(losses: &[Option<&str>]) -> TopicPreview {
        let partition = |loss: &Option<&str>| PartitionPreview {
            start: Offset(0),
            end: Some(Offset(10)),
            queues_revision: 1,
            bytes: 100,
            expiring_bytes: 0,
            last_append: None,
            complete_to: Timestamp(5),
            loss: loss.map(str::to_owned),
        };
        let summary = RestoredTopic { name: "orders".into(), ..Default::default() };
        TopicPreview { id: TopicId(1), summary, partitions: losses.iter().map(partition).collect() }
    }

    fn cluster(topic: TopicPreview) -> ClusterPreview {
        ClusterPreview {
            metadata: Machine::new(),
            metadata_time: Timestamp(5),
            last_upload: Timestamp(5),
            coordinators: Vec::new(),
            topics: vec![topic],
            losses: Vec::from_iter(missing_offsets(0, 1)),
        }
    }

    #[test]
    fn losses_name_their_partitions_and_say_when_the_list_is_cut() {
        let offsets = "the store has the committed offsets of 0 of 1 coordinators";
        assert_eq!(cluster(topic(&[None, Some("a hole")])).losses(), [offsets, "orders/1: a hole"]);
        let many = cluster(topic(&[Some("a hole"); 2 * LOSSES_MAX])).losses();
        assert_eq!(
            (&*many[0], &many[LOSSES_MAX..]),
            (offsets, &["further losses are not listed".to_owned()][..])
        );
    }

    #[test]
    fn the_fingerprint_changes_with_each_upload_but_not_with_the_time() {
        let changed = |change: fn(&mut ClusterPreview)| {
            let mut preview = cluster(topic(&[None]));
            let before = preview.fingerprint();
            change(&mut preview);
            preview.fingerprint() != before
        };
        assert!(changed(|preview| preview.metadata_time.0 += 1));
        assert!(changed(|preview| preview.topics[0].partitions[0].end = Some(Offset(11))));
        assert!(changed(|preview| preview.topics[0].partitions[0].queues_revision += 1));
        assert!(!changed(|preview| preview.topics[0].partitions[0].complete_to.0 += 1));
    }
}
