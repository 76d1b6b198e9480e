//! The positions of a group, by topic.

use super::lookups::Logs;
use std::collections::BTreeMap;

use tidelog_metadata::Machine;
use tidelog_state::group::Group;
use tidelog_types::{GroupName, Offset, PartitionId, RaftGroupId, TopicId, Tree};

use crate::groups::describe::members;

/// One group's positions in one topic.
pub(super) struct Series {
    pub(super) topic: String,
    pub(super) positions: Vec<Position>,
}

/// A partition that a group is assigned or has an offset for.
#[derive(Clone, Copy)]
pub(super) struct Position {
    pub(super) partition: RaftGroupId,
    pub(super) committed: Option<Offset>,
    /// Without a commit, where the log ended when the partition was first seen to be assigned.
    pub(super) joined: Option<Offset>,
}

/// For each assigned partition without a commit, the log end offset when it was first measured.
/// Its lag counts from that offset.
#[derive(Default)]
pub(super) struct Joins(BTreeMap<(GroupName, RaftGroupId), Offset>);

impl Joins {
    /// Completes the positions of `group`, and keeps their values for the next round.
    pub(super) fn carry_over(
        &mut self,
        before: &Self,
        group: &GroupName,
        series: &mut [Series],
        logs: &Logs,
    ) {
        let positions = series.iter_mut().flat_map(|series| &mut series.positions);
        for position in positions.filter(|position| position.committed.is_none()) {
            let key = (group.clone(), position.partition);
            let end = logs.get(&position.partition).map(|log| log.retained.end);
            position.joined = before.0.get(&key).copied().or(end);
            self.0.extend(position.joined.map(|joined| (key, joined)));
        }
    }
}

pub(super) fn series_of(machine: &Machine, group: &Group) -> Vec<Series> {
    let mut partitions = BTreeMap::from_items(
        assigned(machine, group).into_iter().map(|partition| (partition, None)),
    );
    partitions
        .extend(group.offsets().map(|(partition, committed)| (*partition, Some(committed.offset))));
    let position = |((topic, number), committed)| Position {
        partition: RaftGroupId::new(topic, number),
        committed,
        joined: None,
    };
    let positions = Vec::from_iter(partitions.into_iter().map(position));
    let series = |positions: &[Position]| {
        // Skip deleted topics. Their offsets will be removed from the group soon.
        let topic = machine.topic(positions[0].partition.topic)?.name.to_string();
        Some(Series { topic, positions: positions.to_vec() })
    };
    positions
        .chunk_by(|left, right| left.partition.topic == right.partition.topic)
        .filter_map(series)
        .collect()
}

/// The partitions that a group's members own.
fn assigned(machine: &Machine, group: &Group) -> Vec<(TopicId, PartitionId)> {
    let holdings = members(group).into_iter().flat_map(|member| member.holdings);
    holdings
        .filter_map(|holding| {
            let topic = machine.topic_by_name(&holding.topic)?;
            ((holding.partition as usize) < topic.partitions.len())
                .then_some((topic.id, PartitionId(holding.partition)))
        })
        .collect()
}
