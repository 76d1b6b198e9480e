//! Plans the moves that change a topic's replication factor.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use tidelog_types::{BrokerId, ErrorCode};

use super::{Plan, PlanInputs, Planner};
use crate::metadata::{Machine, Partition, REPLICATION_FACTOR_MAX, Rejection, Topic};

/// Plans the moves that give every partition of `topic` exactly `factor` replicas.
///
/// A partition either gains or loses replicas, never both, so no more data is copied than
/// necessary. A new replica goes to the least loaded broker in the rack that has the fewest
/// replicas of the partition. The replica to remove is chosen by these criteria, in order:
///
/// 1. Its broker is not in `live`.
/// 2. It is still catching up.
/// 3. Its broker takes no new replicas, because it is draining or low on disk space.
/// 4. Its rack has the most replicas of the partition.
/// 5. It is not the preferred leader.
/// 6. Its broker is the most loaded.
///
/// The plan covers the whole topic, whatever `inputs.moves_max` is.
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
    check_request(topic, factor)?;
    let factor = factor as usize;
    let mut planner = Planner::new(machine, inputs);
    for at in 0..planner.placements.len() {
        let group = planner.placements[at].group;
        let Some(partition) = machine.partition(group).filter(|_| group.topic == topic.id) else {
            continue;
        };
        while planner.placements[at].replicas.len() > factor {
            let position = planner.least_useful(at, partition, live);
            planner.remove(at, position);
        }
        while planner.placements[at].replicas.len() < factor {
            let new = planner.best_for(at, None);
            planner.add(at, new.ok_or_else(|| planner.too_few_brokers(at, factor, machine))?);
        }
    }
    Ok(planner.plan())
}

fn check_request(topic: &Topic, factor: u32) -> Result<(), Rejection> {
    if !(1..=REPLICATION_FACTOR_MAX).contains(&factor) {
        let message =
            format!("the replication factor must be 1 to {REPLICATION_FACTOR_MAX}, not {factor}");
        return Err(Rejection::new(ErrorCode::InvalidReplicationFactor, message));
    }
    if let Some(partition) = topic.partitions.iter().position(Partition::is_creating) {
        let message = format!("{}/{partition} has not elected its first leader yet", topic.name);
        return Err(Rejection::new(ErrorCode::LeaderNotAvailable, message));
    }
    Ok(())
}

impl Planner<'_> {
    /// Picks the replica to remove when lowering the replication factor, and returns its position
    /// in the replica list. Replicas on dead brokers go first, then those that are not voters.
    fn least_useful(&self, at: usize, partition: &Partition, live: &BTreeSet<BrokerId>) -> usize {
        let usefulness = |(position, id): &(usize, &BrokerId)| {
            let is_voter = partition.voters.iter().any(|node| node.broker == **id);
            let load = self.loads.get(id).map(|load| (load.replicas, load.bytes));
            let in_rack = self.in_rack_of(at, **id, None);
            let is_preferred_leader = self.placements[at].replicas[*position] == self.leader(at);
            let (is_live, takes_replicas) = (live.contains(id), load.is_some());
            (
                is_live,
                is_voter,
                takes_replicas,
                Reverse(in_rack),
                is_preferred_leader,
                Reverse(load),
            )
        };
        let replicas = self.placements[at].replicas.iter().enumerate();
        replicas.min_by_key(usefulness).expect("a partition has a replica").0
    }

    /// Removes a replica. If it was the preferred leader, the next replica takes that role.
    fn remove(&mut self, at: usize, position: usize) {
        let (old, bytes) = (self.placements[at].replicas[position], self.placements[at].bytes);
        self.change(at, |replicas| replicas.retain(|id| *id != old));

        if let Some(load) = self.loads.get_mut(&old) {
            load.replicas -= 1;
            load.bytes -= bytes;
        }
    }

    /// Explains why a partition that already uses every eligible broker cannot reach `factor`.
    fn too_few_brokers(&self, at: usize, factor: usize, machine: &Machine) -> Rejection {
        let placement = &self.placements[at];
        let name = machine.partition_name(placement.group);
        let deleting = placement.deleting.iter().filter(|id| self.loads.contains_key(id)).count();
        let possible = placement.replicas.len() + deleting;
        if possible >= factor {
            let message =
                format!("a broker is still deleting its old replica of {name}: try again");
            return Rejection::new(ErrorCode::ReassignmentInProgress, message);
        }
        let message = format!(
            "cannot raise the replication factor to {factor}: {name} can have at most {possible} \
             replicas, because a new replica needs a live broker that is not draining and has free \
             disk space"
        );
        Rejection::new(ErrorCode::InvalidReplicationFactor, message)
    }
}
