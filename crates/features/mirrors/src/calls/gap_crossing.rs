//! Moves the groups that have read a whole copy across the failover's gap. They would read the same records
//! without this, but Kafka's tools would count the gap as lag.

use std::collections::BTreeMap;
use std::sync::Arc;

use tidelog_core::features::Internals;
use tidelog_core::{Core, Error, limits};
use tidelog_proto::v1::commit_offsets_result::Result as Committed;
use tidelog_proto::v1::{self, MirrorPartition, MirrorTopic, OffsetCommit};
use tidelog_types::Tree;

pub(super) async fn move_groups(core: &Arc<Core>, topics: &[MirrorTopic]) -> Result<(), Error> {
    let topics = BTreeMap::from_items(topics.iter().map(|topic| (&topic.name, topic)));
    let session = core.own_session();
    let groups = session.list_groups(v1::ListGroupsRequest {}).await?.groups;
    for v1::GroupListing { group_id, .. } in groups.into_iter().filter(|group| group.members == 0) {
        let request =
            v1::FetchOffsetsRequest { group_id: group_id.clone(), partitions: Vec::new() };
        let mut by_topic = BTreeMap::<_, Vec<_>>::new();
        for offset in session.fetch_offsets(request).await?.offsets {
            by_topic.entry(offset.topic.clone()).or_default().push(offset);
        }
        let commits = by_topic.iter().filter_map(|(name, own)| Some(plan(topics.get(name)?, own)));
        for offsets in Vec::from_iter(commits.flatten()).chunks(limits::GROUP_OFFSETS_MAX) {
            let request = v1::CommitOffsetsRequest {
                group_id: group_id.clone(),
                offsets: offsets.to_vec(),
                ..Default::default()
            };
            for result in session.commit_offsets(request).await?.results {
                if let Some(Committed::Error(error)) = result.result {
                    return Err(error);
                }
            }
        }
    }
    Ok(())
}

/// The commits for one group's `offsets` in `topic`.
fn plan(topic: &MirrorTopic, offsets: &[v1::GroupOffset]) -> Vec<OffsetCommit> {
    let commit = |partition: &MirrorPartition, offset, metadata| OffsetCommit {
        topic: topic.name.clone(),
        partition: partition.partition,
        offset,
        metadata,
        ..Default::default()
    };
    let moved = Vec::from_iter(offsets.iter().filter_map(|offset| {
        let partition = topic.partitions.get(offset.partition as usize)?;
        let committed = offset.committed.as_ref()?;
        let end = beyond_gap(partition, committed.offset)?;
        assert!(end > committed.offset, "crossing a gap never moves a group back");
        Some(commit(partition, end, committed.metadata.clone()))
    }));
    if moved.is_empty() {
        return moved;
    }
    // After these commits, the coordinator could no longer tell that the higher partitions may be newer
    // than the group. So their starts go first.
    let highest = offsets.iter().map(|offset| offset.partition).max();
    let added = topic.partitions.iter().filter(|partition| Some(partition.partition) > highest);
    let starts = added.filter_map(|partition| {
        let start = partition.log?.start;
        Some(commit(partition, beyond_gap(partition, start).unwrap_or(start), String::new()))
    });
    starts.chain(moved).collect()
}

/// The end of the gap, if no record lies between `offset` and it.
fn beyond_gap(partition: &MirrorPartition, offset: i64) -> Option<i64> {
    let gap = partition.handover.filter(|gap| gap.start < gap.end && partition.revision > 0)?;
    (gap.start.min(partition.records_end)..gap.end).contains(&offset).then_some(gap.end)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::samples::{partition, promoted, topic};

    #[test]
    fn a_group_crosses_the_gap_only_if_it_has_read_every_record_before_it() {
        let failed_over = promoted(0, 100..1_100);
        let ends_with_marker = MirrorPartition { records_end: 99, ..failed_over.clone() };
        for (why, partition, offset, expected) in [
            ("one record is unread", &failed_over, 99, None),
            ("at the start of the gap", &failed_over, 100, Some(1_100)),
            ("inside the gap", &failed_over, 1_099, Some(1_100)),
            ("already across", &failed_over, 1_100, None),
            ("only a marker is unread", &ends_with_marker, 99, Some(1_100)),
            ("a planned promotion has no gap", &promoted(0, 100..100), 100, None),
            ("still a copy", &partition(0..100), 100, None),
        ] {
            assert_eq!(beyond_gap(partition, offset), expected, "{why}");
        }
    }

    #[test]
    fn partitions_that_a_group_has_not_seen_get_their_starts_before_it_crosses() {
        let topic = topic([promoted(0, 100..1_100), promoted(7, 50..1_050), promoted(9, 9..1_009)]);
        for (offset, expected) in
            [(99, vec![]), (100, vec![(1, 7, ""), (2, 1_009, ""), (0, 1_100, "kept")])]
        {
            let committed =
                v1::CommittedOffset { offset, metadata: "kept".into(), ..Default::default() };
            let offsets = [v1::GroupOffset { committed: Some(committed), ..Default::default() }];
            let commits = plan(&topic, &offsets);
            let commits =
                commits.iter().map(|commit| (commit.partition, commit.offset, &*commit.metadata));
            assert_eq!(Vec::from_iter(commits), expected, "from offset {offset}");
        }
    }
}
