//! Predicts where the replicas of dead brokers would be rebuilt, for health reports.
//!
//! The prediction uses the same planner as the real rebuild, and changes nothing.

use std::collections::BTreeMap;

use tidelog_types::{BrokerId, CollectTree};

use super::layout::Layout;
use super::{Facts, Machine, Mark, Obstacle, plan_evacuation};

/// A prediction of where one broker's replicas would go if they were moved to other brokers.
///
/// Invariant: `replicas` is the sum of `onto`, `without_place` and `without_quorum`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RebuildForecast {
    /// The number of partitions assigned to the broker.
    pub replicas: u32,
    /// The number of partitions that are moving off the broker but still have it as a Raft member.
    pub moving: u32,
    /// The number of replicas that each other broker would receive.
    pub onto: BTreeMap<BrokerId, u32>,
    /// The number of replicas that no other broker can take.
    pub without_place: u32,
    /// The number of replicas that cannot move, because their partition has lost its quorum or has
    /// never had a leader.
    pub without_quorum: u32,
}

/// Predicts the result of rebuilding the replicas of the lost brokers.
#[must_use]
pub fn forecast(machine: &Machine, facts: &Facts) -> BTreeMap<BrokerId, RebuildForecast> {
    let (from, live) = (&facts.lost, &facts.live);
    let plan = plan_evacuation(machine, facts).moves.into_iter();
    let planned: BTreeMap<_, _> = plan.map(|one| (one.to.group, one.to.replicas)).collect_tree();
    let mut all: BTreeMap<_, _> =
        from.iter().map(|id| (*id, RebuildForecast::default())).collect_tree();
    for (group, partition) in machine.live_partitions() {
        let after = planned.get(&group).unwrap_or(&partition.replicas);
        let has_majority = partition.has_majority(|node| live.contains(&node.broker));
        let can_move = !partition.is_creating() && has_majority;
        // The planner puts each new replica at the position of the one that it replaces, so the old
        // and new replica lists can be compared position by position.
        for (old, new) in partition.replicas.iter().zip(after) {
            let Some(forecast) = all.get_mut(old) else { continue };
            forecast.replicas += 1;
            match (can_move, old == new) {
                (false, _) => forecast.without_quorum += 1,
                (true, true) => forecast.without_place += 1,
                (true, false) => *forecast.onto.entry(*new).or_default() += 1,
            }
        }
        for id in partition.brokers().difference(&partition.replicas.iter().copied().collect_tree())
        {
            if let Some(forecast) = all.get_mut(id) {
                forecast.moving += u32::from(can_move);
                forecast.replicas += u32::from(!can_move);
                forecast.without_quorum += u32::from(!can_move);
            }
        }
    }
    all
}

/// How many brokers' losses are planned in full, if the sums of bytes and of room show no problem.
const LOSSES_PLANNED_MAX: usize = 3;

/// A broker whose loss would leave replicas without room, and about how many bytes are missing.
#[must_use]
pub fn worst_loss(machine: &Machine, facts: &Facts) -> Option<(BrokerId, u64)> {
    let layout = Layout::new(machine, facts);
    let active = || (0..layout.hosts.len()).filter(|host| layout.hosts[*host].is_active);
    let brokers = active().count();
    let excess = |lost: usize| {
        let placements = layout.hosts[lost].replicas.iter().map(|at| &layout.placements[*at]);
        // A partition with one replica is gone, and one that is on every broker has nowhere to go.
        let rebuilt = placements.filter(|it| (2..brokers).contains(&it.replicas.len()));
        let needed: u64 = rebuilt.map(|placement| placement.bytes).sum();
        let mut rooms = BTreeMap::new();
        for host in active().filter(|host| *host != lost) {
            let room = layout.room(host).filter(|_| !layout.shares_disk(host, lost))?;
            let free = Mark::Restore.on(&room.usage, machine).saturating_sub(room.eventual());
            rooms.insert(layout.hosts[host].disk, free);
        }
        let excess = i128::from(needed) - i128::from(rooms.values().sum::<u64>());
        rooms.values().any(|free| *free < needed).then_some((excess, layout.hosts[lost].id))
    };
    let mut losses = Vec::from_iter(active().filter_map(excess));
    losses.sort_unstable();
    losses.into_iter().rev().take(LOSSES_PLANNED_MAX).find_map(|(excess, broker)| {
        let missing = u64::try_from(excess).ok().filter(|bytes| *bytes > 0);
        Some((broker, missing.or_else(|| without_room(machine, facts, broker))?))
    })
}

/// The room may be on brokers that have the partitions already, or in pieces that are too small.
fn without_room(machine: &Machine, facts: &Facts, broker: BrokerId) -> Option<u64> {
    let mut facts = facts.clone();
    facts.live.remove(&broker);
    facts.lost.insert(broker);
    let mut shortfalls = plan_evacuation(machine, &facts).shortfalls.into_iter();
    shortfalls.find(|it| (it.broker, it.obstacle) == (broker, Obstacle::Room)).map(|it| it.bytes)
}
