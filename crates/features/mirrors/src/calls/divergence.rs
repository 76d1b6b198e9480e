//! Decides whether a former source's topic can follow its promoted copy. `existing` describes any other
//! topic of a source as such a copy.
//!
//! It can if both agree up to the end of the copy, and it ends at or before the first offset that the promoted
//! cluster has given to its own producers. Records inside the failover gap then exist only here.

use futures_util::FutureExt;
use tidelog_core::Error;
use tidelog_core::features::Internals;
use tidelog_kafka_wire::messages::describe_configs::DescribeConfigsResourceResult as SourceConfig;
use tidelog_metadata::Machine;
use tidelog_proto::v1::{
    MirrorPartition, MirrorTopic, OffsetRange, RejoinedTopic, VerifyMirrorRequest,
    VerifyMirrorResponse,
};
use tidelog_types::TopicId;

use super::verify;
use crate::link::Link;

/// A local topic, and its promoted copy with that one's configs.
#[derive(Clone, Copy)]
pub(super) struct Pair<'a> {
    pub(super) id: TopicId,
    pub(super) local: &'a MirrorTopic,
    pub(super) copy: &'a MirrorTopic,
    pub(super) configs: &'a [SourceConfig],
}

/// Whether a topic can follow.
#[derive(Debug)]
pub(super) struct Verdict {
    pub(super) topic: RejoinedTopic,
    /// Whether its records up to the end of the copy match the source's.
    pub(super) shares_history: bool,
}

/// Refuses a topic that may share no record with the source's.
pub(super) fn unrelated(local: &MirrorTopic, refusal: String) -> Verdict {
    let uncopied = local.partitions.iter().map(|partition| records_from(partition, 0)).collect();
    let topic = RejoinedTopic { name: local.name.clone(), refusal, uncopied };
    Verdict { topic, shares_history: false }
}

impl Pair<'_> {
    pub(super) async fn judge(self, link: &Link) -> Result<Verdict, Error> {
        if link.copies(self.id) {
            return Ok(self.verdict(None));
        }
        for partition in &self.local.partitions {
            let end = self.handover(partition).map_or(0, |handover| handover.start);
            let proof =
                compare(link, self.local, partition, &self.copy.topic_id, end, false).await?;
            if !proof.difference.is_empty() {
                return Ok(another_history(self.local, partition, &proof.difference));
            }
        }
        Ok(self.judge_shared(link))
    }

    /// Judges a topic whose records up to the end of the copy are known to match.
    pub(super) fn judge_shared(self, link: &Link) -> Verdict {
        self.verdict(
            self.offset_conflict().or_else(|| self.state_conflict(&link.cluster.machine())),
        )
    }

    /// For each partition, the end of the records that both topics have.
    pub(super) fn shared_ends(self) -> Vec<i64> {
        let end = |partition: &MirrorPartition| {
            let copied = self.handover(partition).map_or(0, |handover| handover.start);
            copied.min(partition.log.unwrap_or_default().end)
        };
        self.local.partitions.iter().map(end).collect()
    }

    /// How long ago the two topics were last equal.
    pub(super) fn apart_ms(self) -> Option<u64> {
        self.copy.partitions.iter().filter_map(|partition| partition.lag_ms).max()
    }

    fn verdict(self, refusal: Option<String>) -> Verdict {
        let name = self.local.name.clone();
        let mut uncopied =
            Vec::from_iter(self.local.partitions.iter().map(|partition| self.uncopied(partition)));
        for (range, partition) in uncopied.iter_mut().zip(&self.local.partitions) {
            // A new copy would lack the older records too.
            if refusal.is_some() && self.history_end(partition) > 0 {
                *range = records_from(partition, 0);
            }
        }
        let topic = RejoinedTopic { name, refusal: refusal.unwrap_or_default(), uncopied };
        Verdict { topic, shares_history: true }
    }

    /// For each partition, the end of the records that only this cluster has, if any partition has some.
    pub(super) fn own_records(self) -> Option<Vec<i64>> {
        let end = |partition| {
            Some(self.uncopied(partition))
                .filter(|range| range.start < range.end)
                .map_or_else(|| self.history_end(partition), |range| range.end)
        };
        Some(Vec::from_iter(self.local.partitions.iter().map(end)))
            .filter(|ends| ends.iter().any(|end| *end > 0))
    }

    /// Whether the copy has old records that this cluster has deleted.
    pub(super) fn lacks_history(self) -> bool {
        let start = |partition: &MirrorPartition| partition.log.unwrap_or_default().start;
        self.local.partitions.iter().zip(&self.copy.partitions).any(|(local, copy)| {
            start(copy) < start(local).min(copy.handover.unwrap_or_default().start)
        })
    }

    /// The offsets of the records that the copy never got.
    fn uncopied(self, partition: &MirrorPartition) -> OffsetRange {
        records_from(partition, self.handover(partition).map_or(0, |handover| handover.start))
    }

    /// The end of the records below the copy's log start, or 0.
    fn history_end(self, partition: &MirrorPartition) -> i64 {
        let theirs =
            self.copy.partitions.get(partition.partition as usize).and_then(|theirs| theirs.log);
        let records = records_from(partition, 0);
        Some(records.end.min(theirs.unwrap_or_default().start))
            .filter(|end| records.start < *end)
            .unwrap_or(0)
    }

    fn handover(self, partition: &MirrorPartition) -> Option<OffsetRange> {
        self.copy.partitions.get(partition.partition as usize)?.handover
    }

    fn offset_conflict(self) -> Option<String> {
        self.local.partitions.iter().find_map(|partition| {
            let number = partition.partition;
            let end = partition.log.unwrap_or_default().end;
            let uncopied = self.uncopied(partition);
            match self.handover(partition) {
                None => Some(format!("the source's topic has no partition {number}")),
                Some(OffsetRange { end: first, .. }) if end > first => Some(format!("partition {number} ends at offset {end}, but the source's topic has its own records from offset {first} on")),
                Some(_) => (uncopied.start < self.history_end(partition)).then(|| "the source's log start has passed records that were never copied".to_owned()),
            }
        })
    }

    /// Why the clusters would disagree about state that they derive from records: keys, or the ids of messages.
    fn state_conflict(self, machine: &Machine) -> Option<String> {
        let theirs = |name: &str| {
            self.configs
                .iter()
                .find(|config| config.name == name)
                .and_then(|config| config.value.as_deref())
                .unwrap_or_default()
        };
        let own_retention = machine
            .topic_config(self.id)?
            .compaction
            .map(|policy| policy.delete_retention.as_millis());
        let their_retention = theirs("delete.retention.ms")
            .parse()
            .ok()
            .filter(|_| theirs("cleanup.policy").contains("compact"));
        let tombstone_retention = own_retention.into_iter().chain(their_retention).min();
        let is_indexed =
            machine.topic(self.id)?.configs.key_config().is_some() || theirs("key.index") == "true";
        if self
            .local
            .partitions
            .iter()
            .map(|partition| self.uncopied(partition))
            .any(|range| range.start < range.end)
        {
            if tombstone_retention.is_some() || is_indexed {
                return Some(
                    "it is compacted or has a key index, and has records that were never copied"
                        .to_owned(),
                );
            } else if let Some(queue) = machine
                .queues()
                .on_topic(self.id)
                .find(|queue| queue.settings.dedup_window_ms.is_some())
            {
                return Some(format!(
                    "it has records that were never copied, and queue {} would drop them as duplicates if they are sent again",
                    queue.name
                ));
            }
        }
        (u128::from(self.apart_ms()?) > tombstone_retention?).then(|| "the clusters were apart for longer than delete.retention.ms, so it may miss a tombstone".to_owned())
    }
}

/// Compares the last records of a partition below `end` with those of the source's topic `source_id`. The
/// local log may come from older disks or a backup, and have taken other records since.
pub(super) async fn compare(
    link: &Link,
    local: &MirrorTopic,
    partition: &MirrorPartition,
    source_id: &str,
    end: i64,
    proves_copies: bool,
) -> Result<VerifyMirrorResponse, Error> {
    if end <= 0 {
        return Ok(VerifyMirrorResponse::default());
    }
    let request = VerifyMirrorRequest {
        name: link.name.clone(),
        topic: local.name.clone(),
        partition: partition.partition,
        offsets: Some(OffsetRange { start: 0, end }),
        promoted_topic_id: source_id.to_owned(),
        proves_copies,
        ..Default::default()
    };
    verify(&link.core.own_session(), request).boxed().await
}

pub(super) fn another_history(
    local: &MirrorTopic,
    partition: &MirrorPartition,
    how: &str,
) -> Verdict {
    unrelated(local, format!("partition {} has another history: {how}", partition.partition))
}

fn records_from(partition: &MirrorPartition, start: i64) -> OffsetRange {
    let start = start.max(partition.log.unwrap_or_default().start);
    OffsetRange { start, end: partition.records_end.max(start) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::samples::{partition, promoted, topic};

    fn pair<'a>(local: &'a MirrorTopic, copy: &'a MirrorTopic) -> Pair<'a> {
        Pair { id: TopicId(1), local, copy, configs: &[] }
    }

    #[test]
    fn a_former_source_follows_only_a_copy_whose_offsets_do_not_collide_with_its_own() {
        for (why, local, copy, conflict) in [
            ("everything was copied", 0..100, vec![promoted(0, 100..100)], None),
            ("its last records are in the gap", 0..150, vec![promoted(0, 100..1_100)], None),
            ("it ends with the gap", 0..1_100, vec![promoted(0, 100..1_100)], None),
            (
                "it has outgrown the gap",
                0..1_101,
                vec![promoted(0, 100..1_100)],
                Some("ends at offset 1101"),
            ),
            (
                "a write after a promotion",
                0..101,
                vec![promoted(0, 100..100)],
                Some("from offset 100 on"),
            ),
            ("a partition was added", 0..0, vec![], Some("has no partition 0")),
            (
                "the copy has trimmed the gap",
                0..150,
                vec![promoted(1_100, 100..1_100)],
                Some("log start has passed"),
            ),
        ] {
            let (local, copy) = (topic([partition(local)]), topic(copy));
            match (pair(&local, &copy).offset_conflict(), conflict) {
                (Some(found), Some(expected)) => {
                    assert!(found.contains(expected), "{why}: {found}")
                }
                (found, expected) => assert_eq!(found.as_deref(), expected, "{why}"),
            }
        }
    }

    #[test]
    fn records_that_only_one_cluster_has_are_found() {
        for (why, local, copy, own_records, lacks_history) in [
            ("equal logs", 0..100, promoted(0, 100..100), None, false),
            ("uncopied records", 0..150, promoted(0, 100..1_100), Some(vec![150]), false),
            ("the copy has deleted more", 0..100, promoted(40, 100..100), Some(vec![40]), false),
            ("this cluster has deleted more", 40..100, promoted(0, 100..100), None, true),
            ("both are empty", 100..100, promoted(100, 100..100), None, false),
        ] {
            let (local, copy) = (topic([partition(local)]), topic([copy]));
            let pair = pair(&local, &copy);
            assert_eq!(
                (pair.own_records(), pair.lacks_history()),
                (own_records, lacks_history),
                "{why}"
            );
        }
    }
}
