//! The planning functions of earlier releases. They know nothing about disks.

use std::collections::{BTreeMap, BTreeSet};

use tidelog_types::{BrokerId, RaftGroupId, TopicId};

use super::layout::Layout;
use super::{Facts, Load, Proposal, plan_evacuation, plan_rebalance, plan_replication_factor};
use crate::metadata::{Machine, PartitionMove, Rejection, Topic};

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

impl PlanInputs<'_> {
    fn facts(self) -> Facts {
        let (live, takers) = (self.takers.clone(), self.takers.clone());
        Facts { live, takers, bytes: self.bytes.clone(), ..Facts::default() }
    }

    fn plan(self, machine: &Machine, goal: impl FnOnce(&mut Layout<'_>)) -> Plan {
        let facts = self.facts();
        let mut layout = Layout::new(machine, &facts);
        layout.moves_max = self.moves_max;
        goal(&mut layout);
        self.plan_of(layout.finish())
    }

    fn plan_of(self, proposal: Proposal) -> Plan {
        let mut moves = Vec::from_iter(proposal.moves.into_iter().map(|planned| planned.to));
        moves.sort_by_key(|one| one.group);
        let loads = proposal.loads.into_iter().filter(|(id, _)| self.takers.contains(id));
        Plan { moves, loads: loads.collect() }
    }
}

/// Plans moving all replicas off the brokers in `from`. Each replica goes to the least loaded
/// broker in the rack that has the fewest replicas of its partition.
///
/// Skips replicas that no broker can take, and partitions that have never had a leader.
#[must_use]
pub fn evacuate(machine: &Machine, from: &BTreeSet<BrokerId>, inputs: PlanInputs<'_>) -> Plan {
    let mut proposal =
        plan_evacuation(machine, &Facts { written_off: from.clone(), ..inputs.facts() });
    let leaves = |group| {
        machine.partition(group).is_some_and(|it| it.replicas.iter().any(|id| from.contains(id)))
    };
    proposal.moves.retain(|planned| leaves(planned.to.group));
    proposal.moves.truncate(inputs.moves_max);
    inputs.plan_of(proposal)
}

/// Plans adding replicas until each partition of `topic` has `replicas` of them.
///
/// Skips a partition if too few brokers are available to reach that count, or if it has a replica on a
/// broker outside `inputs.takers`.
#[must_use]
pub fn widen(machine: &Machine, topic: TopicId, replicas: usize, inputs: PlanInputs<'_>) -> Plan {
    inputs.plan(machine, |layout| layout.widen(topic, replicas))
}

/// Plans the moves that spread each partition across racks, and then even out the replicas, the bytes and
/// the preferred leaders.
#[must_use]
pub fn rebalance(machine: &Machine, inputs: PlanInputs<'_>) -> Plan {
    inputs.plan_of(plan_rebalance(machine, &inputs.facts(), inputs.moves_max))
}

/// Plans only the first goal of [`rebalance`], and only for the partitions that would not survive the
/// loss of a rack. Skips a partition with a replica on a broker outside `inputs.takers`.
#[must_use]
pub fn respread(machine: &Machine, inputs: PlanInputs<'_>) -> Plan {
    inputs.plan(machine, |layout| layout.spread_essential_racks())
}

/// Plans the moves that give every partition of `topic` exactly `factor` replicas, whatever
/// `inputs.moves_max` is. `live` lists the live brokers.
///
/// # Errors
/// If the factor is out of range, a partition hasn't elected its first leader, or too few brokers
/// can take a replica.
pub fn change_replication_factor(
    machine: &Machine,
    topic: &Topic,
    factor: u32,
    live: &BTreeSet<BrokerId>,
    inputs: PlanInputs<'_>,
) -> Result<Plan, Rejection> {
    let facts = Facts { live: live.clone(), ..inputs.facts() };
    plan_replication_factor(machine, &facts, topic, factor).map(|proposal| inputs.plan_of(proposal))
}
