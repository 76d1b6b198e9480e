//! Plans partition moves that empty brokers, add replicas or balance the cluster.
//!
//! Planning changes nothing: the caller proposes the resulting moves. Besides the metadata, the
//! planner needs facts that are not replicated, such as which brokers are alive and how large the
//! partitions are.

mod replication_factor;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use tidelog_types::{BrokerId, GroupId, NodeId, TopicId};

pub use replication_factor::change_replication_factor;

use super::{Broker, Machine, PartitionMove};

/// The byte imbalance between two brokers that justifies swapping replicas, as a percentage of the
/// average bytes per broker. A swap must also reduce the imbalance by this much. A smaller value
/// moves more data for little gain, and moves it back as partitions grow.
const BYTES_APART_PERCENT: u64 = 10;

/// The planner's inputs besides the metadata.
#[derive(Clone, Copy, Debug)]
pub struct PlanInputs<'a> {
    /// The brokers that can receive replicas: those that are alive and not draining.
    pub takers: &'a BTreeSet<BrokerId>,
    /// The log size of each partition. A missing partition counts as empty.
    pub bytes: &'a BTreeMap<GroupId, u64>,
    /// The maximum number of partitions to move.
    pub moves_max: usize,
}

/// A list of moves, and their effect on the brokers that can receive replicas.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// The new target of each partition that changes.
    pub moves: Vec<PartitionMove>,
    /// Each broker's load before and after the moves.
    pub loads: BTreeMap<BrokerId, (Load, Load)>,
}

/// A broker's load according to the partitions' targets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Load {
    /// The number of replicas.
    pub replicas: u64,
    /// The total size of the replicas' logs, where known.
    pub bytes: u64,
    /// The number of partitions with this broker as preferred leader.
    pub leaders: u64,
}

/// Plans moving all replicas off the brokers in `from`. Each replica goes to the rack with the
/// fewest replicas of its partition, and there to the least loaded broker.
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
/// Skips a partition that cannot reach the full count, because two replicas are less available than
/// one: both are needed for a quorum. Also skips a partition that has a replica outside
/// `inputs.takers`.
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

/// Plans balancing the cluster. It spreads each partition across racks, and then evens out the
/// brokers' replica counts (as far as racks allow), bytes and preferred leaders, in that order.
#[must_use]
pub fn rebalance(machine: &Machine, inputs: PlanInputs<'_>) -> Plan {
    let mut planner = Planner::new(machine, inputs);
    planner.spread_over_racks();
    planner.even_counts();
    planner.even_bytes();
    planner.even_leaders();
    planner.plan()
}

/// A partition with its current and planned replicas.
#[derive(Debug)]
struct Placement {
    group: GroupId,
    before: Vec<BrokerId>,
    replicas: Vec<BrokerId>,
    bytes: u64,
    /// Brokers that cannot take a replica because they are still deleting their old one.
    deleting: Vec<BrokerId>,
}

/// A plan in progress: all movable partitions, and the broker loads that result.
#[derive(Debug)]
struct Planner<'a> {
    placements: Vec<Placement>,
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
            for (n, id) in placement.replicas.iter().enumerate() {
                if let Some(load) = planner.loads.get_mut(id) {
                    load.replicas += 1;
                    load.bytes += placement.bytes;
                    load.leaders += u64::from(n == 0);
                }
            }
        }
        planner.loads_before = planner.loads.clone();
        planner
    }

    /// Returns the plan, with a move for each partition whose replicas changed.
    fn plan(self) -> Plan {
        let moved =
            self.placements.into_iter().filter(|placement| placement.replicas != placement.before);
        let moves =
            moved.map(|Placement { group, replicas, .. }| PartitionMove { group, replicas });
        let both =
            self.loads_before.into_iter().map(|(id, before)| (id, (before, self.loads[&id])));
        Plan { moves: moves.collect(), loads: both.collect() }
    }

    /// Whether `more` further partitions can move without exceeding `moves_max`.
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

    /// Counts the partition's replicas in the rack of `broker`, ignoring the replica on `without`.
    fn in_rack_of(&self, at: usize, broker: BrokerId, without: Option<BrokerId>) -> usize {
        let others = self.placements[at].replicas.iter().filter(|id| Some(**id) != without);
        others.filter(|id| self.racks.get(id) == self.racks.get(&broker)).count()
    }

    fn can_host(&self, at: usize, broker: BrokerId) -> bool {
        let placement = &self.placements[at];
        !placement.replicas.contains(&broker) && !placement.deleting.contains(&broker)
    }

    /// Picks the best broker for a new replica, which replaces `old` if that is given.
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
        let (bytes, leads) = (placement.bytes, u64::from(n == 0));
        self.change(at, |replicas| replicas[n] = new);
        if let Some(load) = self.loads.get_mut(&old) {
            load.replicas -= 1;
            load.bytes -= bytes;
            load.leaders -= leads;
        }
        if let Some(load) = self.loads.get_mut(&new) {
            load.replicas += 1;
            load.bytes += bytes;
            load.leaders += leads;
        }
    }

    /// Moves replicas from racks with several replicas of a partition to racks with fewer.
    fn spread_over_racks(&mut self) {
        for at in 0..self.placements.len() {
            if !self.can_move(1) {
                return;
            }
            for old in self.placements[at].replicas.clone() {
                let in_rack = self.in_rack_of(at, old, Some(old));
                let Some(new) = self.best_for(at, Some(old)).filter(|_| in_rack > 0) else {
                    continue;
                };
                if self.in_rack_of(at, new, Some(old)) < in_rack {
                    self.relocate(at, old, new);
                }
            }
        }
    }

    /// The brokers that can receive replicas, sorted by `key` in ascending order.
    fn by_load(&self, key: impl Fn(&Load) -> u64) -> Vec<(BrokerId, u64)> {
        let mut all: Vec<_> = self.loads.iter().map(|(id, load)| (*id, key(load))).collect();
        all.sort_by_key(|(id, load)| (*load, *id));
        all
    }

    /// The (more loaded, less loaded) pairs of brokers whose `key` differs by at least `apart`,
    /// largest difference first.
    fn pairs(&self, key: impl Fn(&Load) -> u64, apart: u64) -> Vec<(BrokerId, BrokerId)> {
        let all = self.by_load(key);
        let mut pairs = Vec::new();
        for (high, more) in all.iter().rev() {
            let lower = all.iter().take_while(|(_, less)| more - more.min(less) >= apart);
            pairs.extend(lower.map(|(low, less)| (more - less, *high, *low)));
        }
        pairs.sort_by_key(|(by, high, low)| (std::cmp::Reverse(*by), *high, *low));
        pairs.into_iter().map(|(_, high, low)| (high, low)).collect()
    }

    /// The partitions whose replica can move from `from` to `to` without worsening their rack
    /// spread.
    fn movable(&self, from: BrokerId, to: BrokerId) -> impl Iterator<Item = usize> {
        (0..self.placements.len()).filter(move |at| {
            self.placements[*at].replicas.contains(&from)
                && self.can_host(*at, to)
                && self.in_rack_of(*at, to, Some(from)) <= self.in_rack_of(*at, from, Some(from))
        })
    }

    fn even_counts(&mut self) {
        // This terminates because each pass moves a replica to a broker with at least two fewer.
        while self.can_move(1) {
            let pairs = self.pairs(|load| load.replicas, 2);
            let step = pairs.into_iter().find_map(|(high, low)| {
                // Pick the partition that best evens out the two brokers' bytes.
                let gap = self.loads[&high].bytes as i128 - self.loads[&low].bytes as i128;
                let off = |at: &usize| (gap - 2 * i128::from(self.placements[*at].bytes)).abs();
                Some((self.movable(high, low).min_by_key(off)?, high, low))
            });
            let Some((at, high, low)) = step else { return };
            self.relocate(at, high, low);
        }
    }

    /// Swaps replicas of large partitions for those of small ones.
    fn even_bytes(&mut self) {
        let all: u64 = self.loads.values().map(|load| load.bytes).sum();
        let average = all / self.loads.len().max(1) as u64;
        let apart = (average / 100 * BYTES_APART_PERCENT).max(1);
        // Each pass narrows the gap between two brokers. The partition count bounds the work.
        for _ in 0..self.placements.len() {
            if !self.can_move(2) {
                return;
            }
            let pairs = self.pairs(|load| load.bytes, apart);
            let step = pairs
                .into_iter()
                .find_map(|(high, low)| Some((self.swap(high, low, apart)?, high, low)));
            let Some(((large, small), high, low)) = step else { return };
            self.relocate(large, high, low);
            self.relocate(small, low, high);
        }
    }

    /// Finds the two partitions whose swap best evens out two brokers' bytes. The swap must narrow
    /// the gap by `by_at_least` or more.
    fn swap(&self, high: BrokerId, low: BrokerId, by_at_least: u64) -> Option<(usize, usize)> {
        let gap = self.loads[&high].bytes - self.loads[&low].bytes;
        let mut back: Vec<_> = self.movable(low, high).collect();
        back.sort_by_key(|at| (self.placements[*at].bytes, *at));
        let best = self.movable(high, low).filter_map(|large| {
            // The ideal partner is smaller than the large partition by half of the gap.
            let bytes = self.placements[large].bytes;
            let ideal = bytes.saturating_sub(gap / 2);
            let n = back.partition_point(|at| self.placements[*at].bytes < ideal);
            let near = back[n.saturating_sub(1)..].iter().take(2);
            let moved = near.filter_map(|small| {
                let by = bytes.checked_sub(self.placements[*small].bytes)?;
                let left = gap.abs_diff(2 * by);
                (left + by_at_least <= gap).then_some((left, large, *small))
            });
            moved.min()
        });
        best.min().map(|(_, large, small)| (large, small))
    }

    /// Evens out the preferred leaders by reordering replica lists, which copies no data. Stops
    /// when no broker can pass a leadership, directly or through other brokers, to one with at
    /// least two fewer.
    fn even_leaders(&mut self) {
        loop {
            let by_leaders = self.by_load(|load| load.leaders);
            let path = by_leaders.iter().rev().find_map(|(id, leads)| self.path(*id, *leads));
            let Some(path) = path.filter(|path| self.can_move(path.len())) else { return };
            for (at, to) in path {
                let replicas = &self.placements[at].replicas;
                let n = replicas.iter().position(|id| *id == to).expect("it holds a replica");
                let from = replicas[0];
                self.change(at, |replicas| replicas.swap(0, n));
                self.loads.entry(from).and_modify(|load| load.leaders -= 1);
                self.loads.entry(to).and_modify(|load| load.leaders += 1);
            }
        }
    }

    /// Finds the shortest chain of leadership changes from `from` to a broker with at least two
    /// fewer preferred leaderships, by breadth-first search.
    fn path(&self, from: BrokerId, leads: u64) -> Option<Vec<(usize, BrokerId)>> {
        let mut led: BTreeMap<BrokerId, Vec<usize>> = BTreeMap::new();
        for (at, placement) in self.placements.iter().enumerate() {
            led.entry(placement.replicas[0]).or_default().push(at);
        }
        let mut predecessors: BTreeMap<BrokerId, (usize, BrokerId)> = BTreeMap::new();
        let mut queue = VecDeque::from([from]);
        while let Some(here) = queue.pop_front() {
            for at in led.get(&here).into_iter().flatten() {
                for next in &self.placements[*at].replicas[1..] {
                    let Some(load) = self.loads.get(next).filter(|_| *next != from) else {
                        continue;
                    };
                    if predecessors.contains_key(next) {
                        continue;
                    }
                    predecessors.insert(*next, (*at, here));
                    if load.leaders + 2 <= leads {
                        return Some(trace_path(&predecessors, from, *next));
                    }
                    queue.push_back(*next);
                }
            }
        }
        None
    }
}

/// Reconstructs the chain from `from` to `to` as (partition, new leader) steps, last step first.
fn trace_path(
    predecessors: &BTreeMap<BrokerId, (usize, BrokerId)>,
    from: BrokerId,
    to: BrokerId,
) -> Vec<(usize, BrokerId)> {
    let (mut steps, mut at) = (Vec::new(), to);
    while at != from {
        let (partition, before) = predecessors[&at];
        steps.push((partition, at));
        at = before;
    }
    steps
}
