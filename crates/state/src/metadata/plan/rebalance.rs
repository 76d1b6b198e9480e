//! Plans the moves that balance replicas, bytes and preferred leaders across the brokers.

use std::collections::{BTreeMap, VecDeque};

use tidelog_types::BrokerId;

use super::{Load, Machine, Plan, PlanInputs, Planner};

/// How much two brokers' disk usage must differ before the planner swaps replicas between them, as
/// a percentage of the average usage per broker. The swap must also reduce the difference by this
/// much. A smaller value would move more data for little gain, and move it back as partitions grow.
const BYTES_APART_PERCENT: u64 = 10;

/// Plans the moves that balance the cluster. The plan has these goals, in this order:
///
/// 1. Spread each partition across racks.
/// 2. Even out the number of replicas per broker, as far as the racks allow.
/// 3. Even out the brokers' disk usage.
/// 4. Even out the number of partitions for which each broker is the preferred leader.
#[must_use]
pub fn rebalance(machine: &Machine, inputs: PlanInputs<'_>) -> Plan {
    let mut planner = Planner::new(machine, inputs);
    planner.spread_over_racks();
    planner.even_counts();
    planner.even_bytes();
    planner.even_leaders();
    planner.plan()
}

/// Plans only the first goal of [`rebalance`], and only for the partitions that would not survive the
/// loss of a rack. Skips a partition with a replica on a broker outside `inputs.takers`.
#[must_use]
pub fn respread(machine: &Machine, inputs: PlanInputs<'_>) -> Plan {
    let mut planner = Planner::new(machine, inputs);
    for at in 0..planner.placements.len() {
        let replicas = &planner.placements[at].replicas;
        if planner.can_move(1)
            && replicas.iter().all(|id| inputs.takers.contains(id))
            && machine.essential_rack(replicas.iter().copied()).is_some()
        {
            planner.spread(at);
        }
    }
    planner.plan()
}

impl Planner<'_> {
    fn spread_over_racks(&mut self) {
        for at in 0..self.placements.len() {
            if self.can_move(1) {
                self.spread(at);
            }
        }
    }

    /// Moves a partition's replicas from racks with several of them to racks with fewer.
    fn spread(&mut self, at: usize) {
        for old in self.placements[at].replicas.clone() {
            let in_rack = self.in_rack_of(at, old, Some(old));
            let Some(new) = self.best_for(at, Some(old)).filter(|_| in_rack > 0) else { continue };
            if self.in_rack_of(at, new, Some(old)) < in_rack {
                self.relocate(at, old, new);
            }
        }
    }

    /// The brokers that can receive replicas, sorted by `key` in ascending order.
    fn by_load(&self, key: impl Fn(&Load) -> u64) -> Vec<(BrokerId, u64)> {
        let mut all: Vec<_> = self.loads.iter().map(|(id, load)| (*id, key(load))).collect();
        all.sort_by_key(|(id, load)| (*load, *id));
        all
    }

    /// The pairs of brokers whose loads, as measured by `key`, differ by at least `apart`. Each
    /// pair has the more loaded broker first, and the pairs are sorted by descending difference.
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

    /// The partitions whose replica can move from broker `from` to broker `to` without leaving the
    /// partition less evenly spread across racks.
    fn movable(&self, from: BrokerId, to: BrokerId) -> impl Iterator<Item = usize> {
        (0..self.placements.len()).filter(move |at| {
            self.placements[*at].replicas.contains(&from)
                && self.can_host(*at, to)
                && self.in_rack_of(*at, to, Some(from)) <= self.in_rack_of(*at, from, Some(from))
        })
    }

    fn even_counts(&mut self) {
        // This loop ends because each pass moves a replica to a broker that has at least two fewer
        // replicas than the source.
        while self.can_move(1) {
            let pairs = self.pairs(|load| load.replicas, 2);
            let step = pairs.into_iter().find_map(|(high, low)| {
                // Move the partition that leaves the two brokers with the most similar disk usage.
                let gap = self.loads[&high].bytes as i128 - self.loads[&low].bytes as i128;
                let off = |at: &usize| (gap - 2 * i128::from(self.placements[*at].bytes)).abs();
                Some((self.movable(high, low).min_by_key(off)?, high, low))
            });
            let Some((at, high, low)) = step else { return };
            self.relocate(at, high, low);
        }
    }

    /// Balances disk usage: swaps a large replica on a fuller broker with a small replica on an
    /// emptier one.
    fn even_bytes(&mut self) {
        let all: u64 = self.loads.values().map(|load| load.bytes).sum();
        let average = all / self.loads.len().max(1) as u64;
        let apart = (average / 100 * BYTES_APART_PERCENT).max(1);
        // Each swap narrows the size difference between two brokers. To bound the work, make at
        // most as many swaps as there are partitions.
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

    /// Finds a partition on broker `high` and one on broker `low` whose swap best evens out the two
    /// brokers' disk usage. The swap must reduce the difference by at least `by_at_least` bytes.
    fn swap(&self, high: BrokerId, low: BrokerId, by_at_least: u64) -> Option<(usize, usize)> {
        let gap = self.loads[&high].bytes - self.loads[&low].bytes;
        let mut back: Vec<_> = self.movable(low, high).collect();
        back.sort_by_key(|at| (self.placements[*at].bytes, *at));
        let best = self.movable(high, low).filter_map(|large| {
            // A swap shifts the size difference of the two partitions from `high` to `low`. The
            // brokers end up equal if that difference is half of `gap`, so look for a partition on
            // `low` that is that much smaller than `large`.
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

    /// Evens out the number of partitions for which each broker is the preferred leader. This only
    /// reorders replica lists, so no data is copied. A broker passes a leadership to a broker that
    /// has at least two fewer, either directly or along a chain of brokers. This repeats until no
    /// such transfer is possible.
    fn even_leaders(&mut self) {
        self.count_leaders();
        loop {
            let by_leaders = self.by_load(|load| load.leaders);
            let path = by_leaders.iter().rev().find_map(|(id, leads)| self.path(*id, *leads));
            let Some(path) = path.filter(|path| self.can_move(path.len())) else { return };
            for (at, to) in path {
                let replicas = &self.placements[at].replicas;
                let n = replicas.iter().position(|id| *id == to).expect("it holds a replica");
                let from = self.leader(at);
                self.change(at, |replicas| replicas.swap(0, n));
                self.loads.entry(from).and_modify(|load| load.leaders -= 1);
                self.loads.entry(to).and_modify(|load| load.leaders += 1);
            }
        }
    }

    /// Finds the shortest chain of brokers along which `from` can shed a preferred leadership, by
    /// breadth-first search. Each broker passes one partition's leadership to the next. The last
    /// broker must have at least two fewer preferred leaderships than `from`, which has `leads`.
    fn path(&self, from: BrokerId, leads: u64) -> Option<Vec<(usize, BrokerId)>> {
        let mut led: BTreeMap<BrokerId, Vec<usize>> = BTreeMap::new();
        for at in 0..self.placements.len() {
            led.entry(self.leader(at)).or_default().push(at);
        }
        let mut predecessors: BTreeMap<BrokerId, (usize, BrokerId)> = BTreeMap::new();
        let mut queue = VecDeque::from([from]);
        while let Some(here) = queue.pop_front() {
            for at in led.get(&here).into_iter().flatten() {
                for next in self.leader_candidates(*at).skip(1) {
                    let Some(load) = self.loads.get(&next).filter(|_| next != from) else {
                        continue;
                    };
                    if predecessors.contains_key(&next) {
                        continue;
                    }
                    predecessors.insert(next, (*at, here));
                    if load.leaders + 2 <= leads {
                        return Some(trace_path(&predecessors, from, next));
                    }
                    queue.push_back(next);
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
