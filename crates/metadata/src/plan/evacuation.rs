//! Takes replicas off the brokers that are lost or draining, and off those that a move cannot reach.

use std::cmp::Reverse;

use tidelog_types::RaftGroupId;

use super::layout::{Hosts, Layout, Placement};
use super::{Mark, Obstacle};
use crate::{Machine, MoveReason, Partition, PartitionMove, PlannedMove};

/// If the greedy choice leaves a replica without room, the planner searches all placements of up to this
/// many replicas, for this many steps.
const SEARCHED_REPLICAS_MAX: usize = 24;
const SEARCH_STEPS_MAX: u32 = 20_000;

/// A replica that must leave its broker.
#[derive(Clone, Copy, Debug)]
struct Departure {
    at: usize,
    from: usize,
    reason: MoveReason,
}

impl Layout<'_> {
    /// Redirects the necessary moves that cannot finish, and reverts the others. Manual moves stay.
    pub(super) fn unblock(&mut self) {
        for (group, id) in &self.facts.blocked {
            let (Some(at), Some(from)) = (self.placement(*group), self.host(*id)) else { continue };
            let placement = &self.placements[at];
            let reason = placement.record.map_or(MoveReason::Manual, |record| record.reason);
            if reason == MoveReason::Manual
                || !placement.has_quorum
                || !placement.replicas.contains(&from)
            {
                continue;
            }
            if let Some(hosts) = self.reverted(at).filter(|_| !reason.is_necessary()) {
                self.assign(at, hosts, MoveReason::Revert);
            } else if let Some(to) = self.best_target(at, Some(from), Mark::Restore) {
                self.relocate(at, from, to, reason);
            }
        }
    }

    /// Reverts the copies for racks and evenness, which take room and bandwidth from the rebuilds.
    pub(super) fn displace(&mut self) {
        for at in 0..self.placements.len() {
            let placement = &self.placements[at];
            let is_optional = matches!(
                placement.running_reason(),
                Some(MoveReason::Racks | MoveReason::Evenness)
            );
            if is_optional
                && placement.has_quorum
                && placement.replicas == placement.before
                && let Some(hosts) = self.reverted(at)
                && hosts.iter().all(|host| self.hosts[*host].is_active)
            {
                self.assign(at, hosts, MoveReason::Revert);
            }
        }
    }

    fn reverted(&self, at: usize) -> Option<Hosts> {
        let Placement { group, partition, .. } = &self.placements[at];
        let replicas = revert(self.machine, *group, partition)?.to.replicas;
        Some(replicas.into_iter().filter_map(|id| self.host(id)).collect())
    }

    pub(super) fn evacuate(&mut self) {
        let departures = self.departures();
        let mut placed = self.place_greedily(&departures);
        let lacks_room = departures
            .iter()
            .zip(&placed)
            .any(|(departure, to)| to.is_none() && self.obstacle(departure.at) == Obstacle::Room);
        if lacks_room && departures.len() <= SEARCHED_REPLICAS_MAX {
            for (&Departure { at, from, reason }, to) in departures.iter().zip(&placed).rev() {
                to.iter().for_each(|to| self.relocate(at, *to, from, reason));
            }
            if self.search(&departures, &mut { SEARCH_STEPS_MAX }) {
                return;
            }
            placed = self.place_greedily(&departures);
        }
        for (&Departure { at, from, reason }, _) in
            departures.iter().zip(placed).filter(|(_, to)| to.is_none())
        {
            self.fall_short(reason, from, self.obstacle(at), (1, self.placements[at].bytes));
        }
    }

    /// The partitions with the fewest live copies come first, and then the largest, which are the hardest
    /// to fit.
    fn departures(&mut self) -> Vec<Departure> {
        let mut departures = Vec::new();
        for (from, host) in self.hosts.iter().enumerate() {
            let Some(reason) = host.departure else { continue };
            departures.extend(host.replicas.iter().map(|at| Departure { at: *at, from, reason }));
        }
        for (group, id) in &self.facts.broken {
            let (Some(at), Some(from)) = (self.placement(*group), self.host(*id)) else { continue };
            if self.hosts[from].departure.is_none() && self.hosts[from].replicas.contains(&at) {
                departures.push(Departure { at, from, reason: MoveReason::Rebuild });
            }
        }
        departures.retain(|&Departure { at, from, reason }| {
            let may_leave = self.may_leave(at);
            if !may_leave {
                self.fall_short(reason, from, Obstacle::Quorum, (1, self.placements[at].bytes));
            }
            may_leave
        });
        departures.sort_by_cached_key(|&Departure { at, reason, .. }| {
            let placement = &self.placements[at];
            let voters = placement.partition.voters.iter();
            let copies = voters.filter(|node| self.facts.live.contains(&node.broker)).count();
            (reason, copies, Reverse(placement.bytes), at)
        });
        departures
    }

    /// A partition without a quorum cannot move, and its brokers may return with their data. So it is
    /// reassigned only if an operator has given up one of them.
    fn may_leave(&self, at: usize) -> bool {
        let placement = &self.placements[at];
        let is_given_up = |id| {
            self.facts.written_off.contains(id)
                || self.machine.broker(*id).is_some_and(|broker| broker.is_draining)
        };
        placement.has_quorum || placement.partition.replicas.iter().any(is_given_up)
    }

    fn place_greedily(&mut self, departures: &[Departure]) -> Vec<Option<usize>> {
        let place = |&Departure { at, from, reason }: &Departure| {
            let to = self.best_target(at, Some(from), Mark::Restore)?;
            self.relocate(at, from, to, reason);
            Some(to)
        };
        departures.iter().map(place).collect()
    }

    /// Places all of `departures`, or changes nothing and returns false.
    fn search(&mut self, departures: &[Departure], steps: &mut u32) -> bool {
        let Some((&Departure { at, from, reason }, rest)) = departures.split_first() else {
            return true;
        };
        for to in self.targets(at, Some(from), Mark::Restore) {
            let Some(left) = steps.checked_sub(1) else { break };
            *steps = left;
            self.relocate(at, from, to, reason);
            if self.search(rest, steps) {
                return true;
            }
            self.relocate(at, to, from, reason);
        }
        false
    }

    /// Why no broker takes a new replica of a partition.
    pub(super) fn obstacle(&self, at: usize) -> Obstacle {
        let others = || (0..self.hosts.len()).filter(|host| self.lacks(at, *host));
        let has_failed = |host: usize| {
            self.facts.failed.contains(&self.hosts[host].id) || self.has_failed_on(at, host)
        };
        if others().any(|host| self.hosts[host].is_active && !has_failed(host)) {
            Obstacle::Room
        } else if others().any(has_failed) {
            Obstacle::Storage
        } else {
            Obstacle::Brokers
        }
    }
}

/// The moves that cancel those in progress, other than the manual and the necessary ones. The moves of a
/// drain are necessary until the drain is cancelled.
#[must_use]
pub fn reverts(machine: &Machine) -> Vec<PlannedMove> {
    let is_optional = |reason: MoveReason| {
        reason == MoveReason::Drain || reason != MoveReason::Manual && !reason.is_necessary()
    };
    let optional = machine
        .live_partitions()
        .filter(|(group, _)| machine.move_reason(*group).is_some_and(is_optional));
    optional.filter_map(|(group, partition)| revert(machine, group, partition)).collect()
}

/// The move back to the voters, unless one of them must leave. Each takes the position of a new replica.
fn revert(machine: &Machine, group: RaftGroupId, partition: &Partition) -> Option<PlannedMove> {
    let voters = Vec::from_iter(partition.voters.iter().map(|node| node.broker));
    let mut returning = voters.iter().filter(|id| !partition.replicas.contains(id));
    let stays = |id| machine.broker(id).is_some_and(|broker| !broker.is_draining);
    let replace = |id| if voters.contains(id) { Some(id) } else { returning.next() };
    let replicas: Vec<_> =
        partition.replicas.iter().map(replace).map(|id| id.copied()).collect::<Option<_>>()?;
    let is_possible = replicas != partition.replicas && replicas.iter().copied().all(stays);
    let to = PartitionMove { group, replicas };
    is_possible.then_some(PlannedMove {
        to,
        revision: partition.revision,
        reason: MoveReason::Revert,
    })
}
