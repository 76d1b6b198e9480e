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
pub struct Grounds<'a> {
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
pub fn evacuate(machine: &Machine, from: &BTreeSet<BrokerId>, grounds: Grounds<'_>) -> Plan {
    let mut board = Board::new(machine, grounds);
    for at in 0..board.places.len() {
        if !board.has_room(1) {
            break;
        }
        let leaving: Vec<_> =
            board.places[at].replicas.iter().copied().filter(|id| from.contains(id)).collect();
        for old in leaving {
            if let Some(new) = board.best_for(at, Some(old)) {
                board.put(at, old, new);
            }
        }
    }
    board.plan()
}

/// Plans adding replicas until each partition of `topic` has `replicas` of them.
///
/// Skips a partition that cannot reach the full count, because two replicas are less available than
/// one: both are needed for a quorum. Also skips a partition that has a replica outside
/// `grounds.takers`.
#[must_use]
pub fn widen(machine: &Machine, topic: TopicId, replicas: usize, grounds: Grounds<'_>) -> Plan {
    let mut board = Board::new(machine, grounds);
    for at in 0..board.places.len() {
        let place = &board.places[at];
        let stays = place.replicas.iter().all(|id| grounds.takers.contains(id));
        let free = grounds.takers.iter().filter(|id| board.may_take(at, **id)).count();
        let is_enough = place.replicas.len() + free >= replicas;
        if place.group.topic != topic || !stays || !is_enough || !board.has_room(1) {
            continue;
        }
        while board.places[at].replicas.len() < replicas
            && let Some(new) = board.best_for(at, None)
        {
            board.add(at, new);
        }
    }
    board.plan()
}

/// Plans balancing the cluster. It spreads each partition across racks, and then evens out the
/// brokers' replica counts (as far as racks allow), bytes and preferred leaders, in that order.
#[must_use]
pub fn rebalance(machine: &Machine, grounds: Grounds<'_>) -> Plan {
    let mut board = Board::new(machine, grounds);
    board.spread_over_racks();
    board.even_counts();
    board.even_bytes();
    board.even_leaders();
    board.plan()
}

/// A partition with its current and planned replicas.
#[derive(Debug)]
struct Place {
    group: GroupId,
    before: Vec<BrokerId>,
    replicas: Vec<BrokerId>,
    bytes: u64,
    /// Brokers that cannot take a replica because they are still deleting their old one.
    barred: Vec<BrokerId>,
}

/// A plan in progress: all movable partitions, and the broker loads that result.
#[derive(Debug)]
struct Board<'a> {
    places: Vec<Place>,
    loads: BTreeMap<BrokerId, Load>,
    loads_before: BTreeMap<BrokerId, Load>,
    /// Each broker's rack. A broker without a rack counts as its own rack.
    racks: BTreeMap<BrokerId, (Option<&'a str>, Option<BrokerId>)>,
    moves_max: usize,
    /// The number of partitions that the plan moves so far.
    moved: usize,
}

impl<'a> Board<'a> {
    fn new(machine: &'a Machine, grounds: Grounds<'_>) -> Self {
        let rack = |broker: &'a Broker| {
            let rack = broker.rack.as_deref();
            (broker.id, (rack, rack.is_none().then_some(broker.id)))
        };
        let deletes = |node: NodeId| machine.broker(node.broker).map(Broker::node) == Some(node);
        let places = machine.live_partitions().filter(|(_, partition)| !partition.is_creating());
        let places = places.map(|(group, partition)| Place {
            group,
            before: partition.replicas.clone(),
            replicas: partition.replicas.clone(),
            bytes: grounds.bytes.get(&group).copied().unwrap_or_default(),
            barred: partition
                .leaving
                .iter()
                .filter(|leaving| leaving.released && deletes(leaving.node))
                .map(|leaving| leaving.node.broker)
                .collect(),
        });
        let mut board = Self {
            places: places.collect(),
            loads: grounds.takers.iter().map(|id| (*id, Load::default())).collect(),
            loads_before: BTreeMap::new(),
            racks: machine.brokers().map(rack).collect(),
            moves_max: grounds.moves_max,
            moved: 0,
        };
        for place in &board.places {
            for (n, id) in place.replicas.iter().enumerate() {
                if let Some(load) = board.loads.get_mut(id) {
                    load.replicas += 1;
                    load.bytes += place.bytes;
                    load.leaders += u64::from(n == 0);
                }
            }
        }
        board.loads_before = board.loads.clone();
        board
    }

    /// Returns the plan, with a move for each partition whose replicas changed.
    fn plan(self) -> Plan {
        let moved = self.places.into_iter().filter(|place| place.replicas != place.before);
        let moves = moved.map(|Place { group, replicas, .. }| PartitionMove { group, replicas });
        let both =
            self.loads_before.into_iter().map(|(id, before)| (id, (before, self.loads[&id])));
        Plan { moves: moves.collect(), loads: both.collect() }
    }

    /// Whether `more` further partitions can move without exceeding `moves_max`.
    fn has_room(&self, more: usize) -> bool {
        self.moved + more <= self.moves_max
    }

    /// Changes a partition's planned replicas, and updates the count of moved partitions.
    fn change(&mut self, at: usize, change: impl FnOnce(&mut Vec<BrokerId>)) {
        let place = &mut self.places[at];
        let moved = place.replicas != place.before;
        change(&mut place.replicas);
        self.moved += usize::from(place.replicas != place.before);
        self.moved -= usize::from(moved);
    }

    /// Counts the partition's replicas in the rack of `broker`, ignoring the replica on `without`.
    fn in_rack_of(&self, at: usize, broker: BrokerId, without: Option<BrokerId>) -> usize {
        let others = self.places[at].replicas.iter().filter(|id| Some(**id) != without);
        others.filter(|id| self.racks.get(id) == self.racks.get(&broker)).count()
    }

    fn may_take(&self, at: usize, broker: BrokerId) -> bool {
        let place = &self.places[at];
        !place.replicas.contains(&broker) && !place.barred.contains(&broker)
    }

    /// Picks the best broker for a new replica, which replaces `old` if that is given.
    fn best_for(&self, at: usize, old: Option<BrokerId>) -> Option<BrokerId> {
        let free = self.loads.iter().filter(|(id, _)| self.may_take(at, **id));
        let key = |(id, load): &(&BrokerId, &Load)| {
            (self.in_rack_of(at, **id, old), load.replicas, load.bytes, **id)
        };
        free.min_by_key(key).map(|(id, _)| *id)
    }

    /// Adds a replica at the end of the partition's list.
    fn add(&mut self, at: usize, new: BrokerId) {
        self.change(at, |replicas| replicas.push(new));
        let bytes = self.places[at].bytes;
        if let Some(load) = self.loads.get_mut(&new) {
            load.replicas += 1;
            load.bytes += bytes;
        }
    }

    /// Moves a replica from `old` to `new`, keeping its position in the list.
    fn put(&mut self, at: usize, old: BrokerId, new: BrokerId) {
        let place = &self.places[at];
        let n = place.replicas.iter().position(|id| *id == old).expect("it holds a replica");
        let (bytes, leads) = (place.bytes, u64::from(n == 0));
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
        for at in 0..self.places.len() {
            if !self.has_room(1) {
                return;
            }
            for old in self.places[at].replicas.clone() {
                let crowd = self.in_rack_of(at, old, Some(old));
                let Some(new) = self.best_for(at, Some(old)).filter(|_| crowd > 0) else {
                    continue;
                };
                if self.in_rack_of(at, new, Some(old)) < crowd {
                    self.put(at, old, new);
                }
            }
        }
    }

    /// The brokers that can receive replicas, sorted by `key` in ascending order.
    fn by_load(&self, key: impl Fn(&Load) -> u64) -> Vec<(BrokerId, u64)> {
        let mut all: Vec<_> = self.loads.iter().map(|(id, load)| (*id, key(load))).collect();
        all.sort_by_key(|(id, carried)| (*carried, *id));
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
        (0..self.places.len()).filter(move |at| {
            self.places[*at].replicas.contains(&from)
                && self.may_take(*at, to)
                && self.in_rack_of(*at, to, Some(from)) <= self.in_rack_of(*at, from, Some(from))
        })
    }

    fn even_counts(&mut self) {
        // This terminates because each pass moves a replica to a broker with at least two fewer.
        while self.has_room(1) {
            let pairs = self.pairs(|load| load.replicas, 2);
            let step = pairs.into_iter().find_map(|(high, low)| {
                // Pick the partition that best evens out the two brokers' bytes.
                let gap = self.loads[&high].bytes as i128 - self.loads[&low].bytes as i128;
                let off = |at: &usize| (gap - 2 * i128::from(self.places[*at].bytes)).abs();
                Some((self.movable(high, low).min_by_key(off)?, high, low))
            });
            let Some((at, high, low)) = step else { return };
            self.put(at, high, low);
        }
    }

    /// Swaps replicas of large partitions for those of small ones.
    fn even_bytes(&mut self) {
        let all: u64 = self.loads.values().map(|load| load.bytes).sum();
        let average = all / self.loads.len().max(1) as u64;
        let apart = (average / 100 * BYTES_APART_PERCENT).max(1);
        // Each pass narrows the gap between two brokers. The partition count bounds the work.
        for _ in 0..self.places.len() {
            if !self.has_room(2) {
                return;
            }
            let pairs = self.pairs(|load| load.bytes, apart);
            let step = pairs
                .into_iter()
                .find_map(|(high, low)| Some((self.swap(high, low, apart)?, high, low)));
            let Some(((large, small), high, low)) = step else { return };
            self.put(large, high, low);
            self.put(small, low, high);
        }
    }

    /// Finds the two partitions whose swap best evens out two brokers' bytes. The swap must narrow
    /// the gap by `by_at_least` or more.
    fn swap(&self, high: BrokerId, low: BrokerId, by_at_least: u64) -> Option<(usize, usize)> {
        let gap = self.loads[&high].bytes - self.loads[&low].bytes;
        let mut back: Vec<_> = self.movable(low, high).collect();
        back.sort_by_key(|at| (self.places[*at].bytes, *at));
        let best = self.movable(high, low).filter_map(|large| {
            // The ideal partner is smaller than the large partition by half of the gap.
            let bytes = self.places[large].bytes;
            let ideal = bytes.saturating_sub(gap / 2);
            let n = back.partition_point(|at| self.places[*at].bytes < ideal);
            let near = back[n.saturating_sub(1)..].iter().take(2);
            let moved = near.filter_map(|small| {
                let by = bytes.checked_sub(self.places[*small].bytes)?;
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
            let Some(path) = path.filter(|path| self.has_room(path.len())) else { return };
            for (at, to) in path {
                let replicas = &self.places[at].replicas;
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
        for (at, place) in self.places.iter().enumerate() {
            led.entry(place.replicas[0]).or_default().push(at);
        }
        let mut came_by: BTreeMap<BrokerId, (usize, BrokerId)> = BTreeMap::new();
        let mut queue = VecDeque::from([from]);
        while let Some(here) = queue.pop_front() {
            for at in led.get(&here).into_iter().flatten() {
                for next in &self.places[*at].replicas[1..] {
                    let Some(load) = self.loads.get(next).filter(|_| *next != from) else {
                        continue;
                    };
                    if came_by.contains_key(next) {
                        continue;
                    }
                    came_by.insert(*next, (*at, here));
                    if load.leaders + 2 <= leads {
                        return Some(way_back(&came_by, from, *next));
                    }
                    queue.push_back(*next);
                }
            }
        }
        None
    }
}

/// Reconstructs the chain from `from` to `to` as (partition, new leader) steps, last step first.
fn way_back(
    came_by: &BTreeMap<BrokerId, (usize, BrokerId)>,
    from: BrokerId,
    to: BrokerId,
) -> Vec<(usize, BrokerId)> {
    let (mut steps, mut at) = (Vec::new(), to);
    while at != from {
        let (partition, before) = came_by[&at];
        steps.push((partition, at));
        at = before;
    }
    steps
}
