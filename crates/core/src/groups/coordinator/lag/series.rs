//! Chooses the groups and topics whose lag is measured. Abandoned groups never displace running ones.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use tidelog_state::group::Group;
use tidelog_state::metadata::Machine;
use tidelog_types::{GroupName, Offset, PartitionId, RaftGroupId, TopicId};
use tokio::task::consume_budget;

use crate::Limit;
use crate::cluster::Cluster;
use crate::groups::describe::members;
use crate::limits::LAG_SERIES_MAX;

/// One group's positions in one topic.
pub(super) struct Series {
    pub(super) group: GroupName,
    pub(super) topic: String,
    pub(super) positions: Vec<Position>,
}

/// A partition that a group is assigned or has an offset for.
#[derive(Clone, Copy)]
pub(super) struct Position {
    pub(super) partition: RaftGroupId,
    pub(super) committed: Option<Offset>,
}

/// Returns the series of the groups that this broker coordinates, and the number of positions left
/// out. Groups with members come first, and then those that committed most recently.
pub(super) async fn select(cluster: &Arc<Cluster>) -> (Vec<Series>, usize) {
    let machine = cluster.machine();
    let mut groups =
        Vec::from_iter(cluster.led_coordinators().iter().flat_map(|led| led.coordinator.groups()));
    groups.sort_by_cached_key(|(_, group)| {
        Reverse((
            group.member_count() > 0,
            group.offsets().map(|(_, committed)| committed.time).max(),
        ))
    });
    let mut series = Vec::new();
    let mut left_out = 0;
    for (name, group) in groups {
        if series.len() < LAG_SERIES_MAX {
            series.extend(series_of(&machine, &name, &group));
        } else {
            left_out += group.offsets().len();
        }
        // Heartbeats run on the same thread.
        consume_budget().await;
    }
    if left_out > 0 {
        cluster.limits.report(Limit::LagSeries, None);
    }
    (series, left_out)
}

fn series_of(machine: &Machine, name: &GroupName, group: &Group) -> Vec<Series> {
    let mut partitions = BTreeMap::from_iter(
        assigned(machine, group).into_iter().map(|partition| (partition, None)),
    );
    partitions
        .extend(group.offsets().map(|(partition, committed)| (*partition, Some(committed.offset))));
    let position = |((topic, number), committed)| Position {
        partition: RaftGroupId::new(topic, number),
        committed,
    };
    let positions = Vec::from_iter(partitions.into_iter().map(position));
    let series = |positions: &[Position]| {
        // Skip deleted topics. Their offsets will be removed from the group soon.
        let topic = machine.topic(positions[0].partition.topic)?.name.to_string();
        Some(Series { group: name.clone(), topic, positions: positions.to_vec() })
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
