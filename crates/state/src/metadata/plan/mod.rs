//! Plans partition moves that empty brokers, add replicas or balance the cluster.
//!
//! Planning changes nothing: the caller proposes the resulting moves. Besides the metadata, the
//! planner needs facts that are not replicated, such as which brokers are alive and how large the
//! partitions are.

mod forecast;
mod rebalance;
mod replication_factor;

use std::collections::{BTreeMap, BTreeSet};

use tidelog_types::{BrokerId, NodeId, RaftGroupId, TopicId};

pub use forecast::{RebuildForecast, forecast_rebuild};
pub use rebalance::{rebalance, respread};
pub use replication_factor::change_replication_factor;

use super::leaders::LeaderRacks;
use super::{Broker, Machine, PartitionMove};

/// The planner's inputs besides the metadata.
#[derive(Clone, Copy, Debug)]
pub struct PlanInputs<'a> {
    /// The brokers that can receive replicas: those that are alive and not draining.
    pub takers: &'a BTreeSet<BrokerId>,
    /// The log size of each partition. A missing partition counts as empty.
    pub bytes: &'a BTreeMap<RaftGroupId, u64>,
    /// The maximum number of partitions to move.
    pub moves_max: usize,
}

/// A list of moves, and their effect on the brokers that can receive replicas.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// The new replica assignment of each partition that changes.
    pub moves: Vec<PartitionMove>,
    /// Each broker's load before and after the moves.
    pub loads: BTreeMap<BrokerId, (Load, Load)>,
}

/// A broker's load according to the replica assignments, as if all moves had finished.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Load {
    /// The number of replicas.
    pub replicas: u64,
    /// The total size of the replicas' logs, where known.
    pub bytes: u64,
    /// The number of partitions with this broker as preferred leader.
    pub leaders: u64,
}

/// Plans moving all replicas off the brokers in `from`. Each replica goes to the least loaded
/// broker in the rack that has the fewest replicas of its partition.
///
/// Skips replicas that no broker can take, and partitions that have never had a leader.
#[must_use]
pub fn evacuate(machine: &Machine, from: &BTreeSet<BrokerId>, inputs: PlanInputs<'_>) -> Plan {
    let mut planner = Planner::new(machine, inputs);
    for at in 0..planner.placements.len() {
        if !planner.can_move(1) {
            break;
        }
        let leaving: Vec<_> = planner.placements[at]
            .replicas
            .iter()
            .copied()
            .filter(|id| from.contains(id))
            .collect();
        for old in leaving {
            if let Some(new) = planner.best_for(at, Some(old)) {
                planner.relocate(at, old, new);
            }
        }
    }
    planner.plan()
}

/// Plans adding replicas until each partition of `topic` has `replicas` of them.
///
/// Skips a partition if too few brokers are available to reach that count. Adding only some
/// replicas can lower availability: with two replicas instead of one, a quorum needs both. Also
/// skips a partition that has a replica on a dead or draining broker, or on any other broker
/// outside `inputs.takers`.
#[must_use]
pub fn widen(machine: &Machine, topic: TopicId, replicas: usize, inputs: PlanInputs<'_>) -> Plan {
    let mut planner = Planner::new(machine, inputs);
    for at in 0..planner.placements.len() {
        let placement = &planner.placements[at];
        let stays = placement.replicas.iter().all(|id| inputs.takers.contains(id));
        let free = inputs.takers.iter().filter(|id| planner.can_host(at, **id)).count();
        let is_enough = placement.replicas.len() + free >= replicas;
        if placement.group.topic != topic || !stays || !is_enough || !planner.can_move(1) {
            continue;
        }
        while planner.placements[at].replicas.len() < replicas
            && let Some(new) = planner.best_for(at, None)
        {
            planner.add(at, new);
        }
    }
    planner.plan()
}

/// A partition with its current and planned replicas.
#[derive(Debug)]
struct Placement<'a> {
    leader_racks: LeaderRacks<'a>,
    group: RaftGroupId,
    before: Vec<BrokerId>,
    replicas: Vec<BrokerId>,
    bytes: u64,
    /// Brokers that cannot take a replica because they are still deleting their old one.
    deleting: Vec<BrokerId>,
}

/// A plan in progress: all movable partitions, and the broker loads that result.
#[derive(Debug)]
struct Planner<'a> {
    placements: Vec<Placement<'a>>,
    loads: BTreeMap<BrokerId, Load>,
    loads_before: BTreeMap<BrokerId, Load>,
    /// Each broker's rack. A broker without a rack counts as its own rack.
    racks: BTreeMap<BrokerId, (Option<&'a str>, Option<BrokerId>)>,
    moves_max: usize,
    /// The number of partitions that the plan moves so far.
    moved: usize,
}

impl<'a> Planner<'a> {
    fn new(machine: &'a Machine, inputs: PlanInputs<'_>) -> Self {
        let rack = |broker: &'a Broker| {
            let rack = broker.rack.as_deref();
            (broker.id, (rack, rack.is_none().then_some(broker.id)))
        };
        let deletes = |node: NodeId| machine.broker(node.broker).map(Broker::node) == Some(node);
        let placements =
            machine.live_partitions().filter(|(_, partition)| !partition.is_creating());
        let placements = placements.map(|(group, partition)| Placement {
            leader_racks: machine.leader_racks(group.topic),
            group,
            before: partition.replicas.clone(),
            replicas: partition.replicas.clone(),
            bytes: inputs.bytes.get(&group).copied().unwrap_or_default(),
            deleting: partition
                .leaving
                .iter()
                .filter(|leaving| leaving.released && deletes(leaving.node))
                .map(|leaving| leaving.node.broker)
                .collect(),
        });
        let mut planner = Self {
            placements: placements.collect(),
            loads: inputs.takers.iter().map(|id| (*id, Load::default())).collect(),
            loads_before: BTreeMap::new(),
            racks: machine.brokers().map(rack).collect(),
            moves_max: inputs.moves_max,
            moved: 0,
        };
        for placement in &planner.placements {
            for id in &placement.replicas {
                if let Some(load) = planner.loads.get_mut(id) {
                    load.replicas += 1;
                    load.bytes += placement.bytes;
                }
            }
        }
        planner.count_leaders();
        planner.loads_before = planner.loads.clone();
        planner
    }

    /// Returns the plan, with a move for each partition whose replicas changed.
    fn plan(mut self) -> Plan {
        self.count_leaders();
        let moved =
            self.placements.into_iter().filter(|placement| placement.replicas != placement.before);
        let moves =
            moved.map(|Placement { group, replicas, .. }| PartitionMove { group, replicas });
        let both =
            self.loads_before.into_iter().map(|(id, before)| (id, (before, self.loads[&id])));
        Plan { moves: moves.collect(), loads: both.collect() }
    }

    /// The replicas of a partition in the earliest rack of `leader.racks` that has one, or else all.
    /// The first is the preferred leader.
    fn leader_candidates(&self, at: usize) -> impl Iterator<Item = BrokerId> {
        let Placement { replicas, leader_racks, .. } = &self.placements[at];
        let rank = move |id: &BrokerId| leader_racks.rank(self.racks.get(id)?.0);
        let best = replicas.iter().filter_map(rank).min();
        replicas.iter().copied().filter(move |id| rank(id) == best)
    }

    fn leader(&self, at: usize) -> BrokerId {
        self.leader_candidates(at).next().expect("a partition has a replica")
    }

    /// Counts each broker's preferred leaderships again, after replicas have moved.
    fn count_leaders(&mut self) {
        self.loads.values_mut().for_each(|load| load.leaders = 0);
        for at in 0..self.placements.len() {
            let leader = self.leader(at);
            self.loads.entry(leader).and_modify(|load| load.leaders += 1);
        }
    }

    /// Whether the plan can move `more` additional partitions without exceeding its limit,
    /// `moves_max`.
    fn can_move(&self, more: usize) -> bool {
        self.moved + more <= self.moves_max
    }

    /// Changes a partition's planned replicas, and updates the count of moved partitions.
    fn change(&mut self, at: usize, change: impl FnOnce(&mut Vec<BrokerId>)) {
        let placement = &mut self.placements[at];
        let moved = placement.replicas != placement.before;
        change(&mut placement.replicas);
        self.moved += usize::from(placement.replicas != placement.before);
        self.moved -= usize::from(moved);
    }

    /// Counts the replicas of the partition at index `at` that are in the same rack as `broker`.
    /// The replica on the broker `without` is not counted.
    fn in_rack_of(&self, at: usize, broker: BrokerId, without: Option<BrokerId>) -> usize {
        let others = self.placements[at].replicas.iter().filter(|id| Some(**id) != without);
        others.filter(|id| self.racks.get(id) == self.racks.get(&broker)).count()
    }

    fn can_host(&self, at: usize, broker: BrokerId) -> bool {
        let placement = &self.placements[at];
        !placement.replicas.contains(&broker) && !placement.deleting.contains(&broker)
    }

    /// Picks the best broker for a new replica of the partition at index `at`. `old` is the broker
    /// whose replica it replaces, if any.
    fn best_for(&self, at: usize, old: Option<BrokerId>) -> Option<BrokerId> {
        let free = self.loads.iter().filter(|(id, _)| self.can_host(at, **id));
        let key = |(id, load): &(&BrokerId, &Load)| {
            (self.in_rack_of(at, **id, old), load.replicas, load.bytes, **id)
        };
        free.min_by_key(key).map(|(id, _)| *id)
    }

    /// Adds a replica at the end of the partition's list.
    fn add(&mut self, at: usize, new: BrokerId) {
        self.change(at, |replicas| replicas.push(new));
        let bytes = self.placements[at].bytes;
        if let Some(load) = self.loads.get_mut(&new) {
            load.replicas += 1;
            load.bytes += bytes;
        }
    }

    /// Moves a replica from `old` to `new`, keeping its position in the list.
    fn relocate(&mut self, at: usize, old: BrokerId, new: BrokerId) {
        let placement = &self.placements[at];
        let n = placement.replicas.iter().position(|id| *id == old).expect("it holds a replica");
        let bytes = placement.bytes;
        self.change(at, |replicas| replicas[n] = new);
        if let Some(load) = self.loads.get_mut(&old) {
            load.replicas -= 1;
            load.bytes -= bytes;
        }
        if let Some(load) = self.loads.get_mut(&new) {
            load.replicas += 1;
            load.bytes += bytes;
        }
    }
}
