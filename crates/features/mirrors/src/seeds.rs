//! Lets a new copy start from the records that a diverged topic shares with the source.
//!
//! The comparison of the two topics records the shared offsets in the ledger. Once the operator has deleted
//! the topic, its replicas stay open, and the new copy is placed beside them. Its leaders read the shared
//! records from there, and then check the last one against the source.
//!
//! A seed only saves traffic. Whenever it cannot be read, as after a restart, the leader fetches instead.

use std::ops::Range;

use serde::{Deserialize, Serialize};
use tidelog_core::partition::{LogReader, decode, is_visible, wait_until_readable};
use tidelog_core::{Core, limits};
use tidelog_metadata::{Ledger, Machine, Section, TopicState};
use tidelog_proto::v1::MirrorTopic;
use tidelog_raft::Partition;
use tidelog_state::partition::WriteMode;
use tidelog_types::batch::{self, Batch, BatchError, SharedBatch};
use tidelog_types::sync::MutexExt;
use tidelog_types::transaction::Isolation;
use tidelog_types::{Offset, RaftGroupId, Timestamp, TopicId};

use crate::link::Link;

const READ_BYTES: usize = 4 << 20;

/// The ledger's entry for a seed.
#[derive(Debug, Deserialize, Serialize)]
pub(crate) struct Seed {
    /// The id of the topic at the source.
    pub(crate) source_id: String,
    /// For each partition, the end of the shared records.
    pub(crate) ends: Vec<i64>,
    /// When the two topics were last equal, in milliseconds since the epoch.
    pub(crate) since: Option<i64>,
}

/// This broker's replica of one partition of a seed.
#[derive(Debug)]
pub(crate) struct LocalSeed {
    partition: Partition,
    /// The offsets that it shares with the source.
    pub(crate) offsets: Range<Offset>,
    pub(crate) since: Option<Timestamp>,
}

impl Seed {
    fn of(ledger: &Ledger, topic: TopicId) -> Option<Self> {
        serde_json::from_str(ledger.get(Section::Seeds, &topic.to_string())?).ok()
    }

    /// Whether the seed `id` can still save traffic. `copies` are the mirror's topics, and `is_planned` says
    /// whether it is about to create one.
    pub(crate) fn is_needed(
        link: &Link,
        id: TopicId,
        copies: &[MirrorTopic],
        is_planned: impl Fn(&str) -> bool,
    ) -> bool {
        let machine = link.cluster.machine();
        let Some((topic, seed)) = machine.topic(id).zip(Self::of(&link.ledger(), id)) else {
            return false;
        };
        if topic.state == TopicState::Live {
            return machine.mirrors().mode(id).is_some_and(|mode| mode.mode == WriteMode::ReadOnly);
        }
        let Some(copy) = copies.iter().find(|copy| copy.name == topic.name.as_str()) else {
            // The topic may have been deleted since the plan was made.
            return is_planned(topic.name.as_str());
        };
        let mut partitions = copy.partitions.iter().zip(&seed.ends);
        partitions.any(|(copy, end)| !copy.is_stopped && copy.log.unwrap_or_default().end < *end)
    }
}

impl LocalSeed {
    /// Finds the seed of the copy `group`.
    pub(crate) fn find(link: &Link, group: RaftGroupId) -> Option<Self> {
        let machine = link.cluster.machine();
        let old = machine.seed(&link.name, machine.topic(group.topic)?.name.as_str())?.id;
        let seed = Seed::of(&machine.ledger(&link.name), old)?;
        let since = seed.since.map(Timestamp);
        let source_id = TopicId(machine.mirrors().mode(group.topic)?.source_id);
        if seed.source_id != source_id.to_string()
            || may_lack_tombstones(&machine, group.topic, since, link.core.now())
        {
            return None;
        }
        let old = RaftGroupId::new(old, group.partition);
        let kept = || link.cluster.seeds.locked().get(&old).cloned();
        let partition = link.cluster.hosted.find(old).or_else(kept)?.partition()?.clone();
        let end = Offset::from_wire(*seed.ends.get(group.partition.0 as usize)?)?;
        let offsets = partition.watermarks().progress.log_start..end;
        Some(Self { partition, offsets, since })
    }

    /// Returns the next committed records as a mirror writes them, and the offset after them.
    pub(crate) async fn read(&self, core: &Core, from: Offset) -> Option<(Vec<Batch>, Offset)> {
        wait_until_readable(&self.partition, self.offsets.end).await.ok()?;
        let mut reader = LogReader::new(self.partition.clone(), Isolation::ReadCommitted);
        let mut read = reader.read(core, from, READ_BYTES).await.ok()?;
        read.batches.retain(|batch| batch.next_offset() <= self.offsets.end);
        let next = read.batches.last()?.next_offset();
        // Compaction may have dropped a shared record in favor of one that the source lacks.
        let compacted = self.partition.watermarks().progress.compaction.to;
        if self.partition.write_state().gaps.records_in(self.offsets.end..compacted) > 0 {
            return None;
        }
        read.batches.retain(|batch| batch.has_records() && is_visible(batch, &read.aborted));
        let copies = decode(core, read.batches, move |batches| copy(batches, from)).await;
        Some((copies.ok()?.ok()?, next))
    }
}

/// Whether the source of a compacted topic may have dropped tombstones `since` the seed was complete.
fn may_lack_tombstones(
    machine: &Machine,
    copy: TopicId,
    since: Option<Timestamp>,
    now: Timestamp,
) -> bool {
    let policy = machine.topic_config(copy).and_then(|config| config.compaction);
    policy.is_some_and(|policy| since < Some(now.saturating_sub(policy.delete_retention / 2)))
}

/// Turns this cluster's committed batches into those that a mirror would write from offset `from` on.
pub fn copy(batches: Vec<SharedBatch>, from: Offset) -> Result<Vec<Batch>, BatchError> {
    let copy = |batch: SharedBatch| {
        let (bytes, origin) = (batch.into_bytes(), batch::Origin::Tidelog);
        let mirrored = batch::mirror(&bytes, from, origin, limits::DECOMPRESSED_BYTES_MAX);
        mirrored.map(|copy| copy.batch).transpose()
    };
    batches.into_iter().filter_map(copy).collect()
}
