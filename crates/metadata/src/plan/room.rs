//! Decides whether a replica fits on a disk.
//!
//! A disk counts as holding the uncopied bytes of its incoming replicas. An outgoing replica counts
//! until it is deleted, except when the planner decides how much more the disk should shed.

use tidelog_state::Rejection;
use tidelog_types::{BrokerId, DiskUsage, ErrorCode, canary};

use super::Facts;
use super::layout::{Hosts, Layout};
use crate::plan::disk::{Mark, Room};
use crate::{Machine, MoveReason, PartitionMove};

/// A replica also needs its size divided by this, for indexes and partly filled blocks.
const OVERHEAD_SHARE: u64 = 32;

/// A log also preallocates its own size again, up to this.
const PREALLOCATED_MAX: u64 = 256 << 10;

fn with_overhead(bytes: u64) -> u64 {
    bytes.saturating_add(bytes / OVERHEAD_SHARE + bytes.min(PREALLOCATED_MAX))
}

impl Layout<'_> {
    pub(super) fn add_disk(&mut self, id: BrokerId, usage: DiskUsage) -> usize {
        let shared = self.disks.iter().position(|room| room.usage.is_shared_with(&usage));
        let disk = shared.unwrap_or_else(|| {
            self.disks.push(Room { usage, incoming: 0, outgoing: 0, journals: 0 });
            self.disks.len() - 1
        });
        self.disks[disk].journals += self.facts.journals.get(&id).copied().unwrap_or_default();
        let known = &mut self.disks[disk].usage;
        (known.free, known.reserve) =
            (known.free.min(usage.free), known.reserve.max(usage.reserve));
        disk
    }

    pub(super) fn room(&self, host: usize) -> Option<&Room> {
        self.hosts[host].disk.map(|disk| &self.disks[disk])
    }

    fn room_mut(&mut self, host: usize) -> Option<&mut Room> {
        self.hosts[host].disk.map(|disk| &mut self.disks[disk])
    }

    pub(super) fn shares_disk(&self, one: usize, other: usize) -> bool {
        self.hosts[one].disk.is_some() && self.hosts[one].disk == self.hosts[other].disk
    }

    /// Whether `to` can take a replica, in place of the one on `from`, without passing `mark`.
    pub(super) fn fits(&self, at: usize, from: Option<usize>, to: usize, mark: Mark) -> bool {
        let placement = &self.placements[at];
        let Some(room) = self.room(to).filter(|_| !canary!(MovesWithoutRoom)) else {
            return self.hosts[to].takes;
        };
        let limit = match from {
            // The copy is temporary, and the percentage is the same afterwards.
            Some(from) if self.shares_disk(from, to) => Mark::Move.by_reserve(&room.usage),
            _ => mark.on(&room.usage, self.machine),
        };
        let has_room = room.peak().saturating_add(with_overhead(placement.bytes)) <= limit;
        // The reserve is kept for the coordinators, which are small. An optional move must not use it, or
        // the disk would be relieved of the same replica.
        let is_owed =
            placement.group.topic.is_internal() && matches!(mark, Mark::Restore | Mark::Reserve);
        self.hosts[to].takes && (has_room || is_owed)
    }

    pub(super) fn charge_move_in_progress(&mut self, at: usize) {
        let placement = &self.placements[at];
        let (group, partition, bytes) = (placement.group, placement.partition, placement.bytes);
        for id in self.machine.arriving(partition) {
            let copied = self.facts.copied.get(&(group, id)).copied().unwrap_or_default();
            if let Some(room) = self.host(id).and_then(|host| self.room_mut(host)) {
                room.incoming += with_overhead(bytes.saturating_sub(copied));
            }
        }
        for leaving in partition.leaving.iter().filter(|it| !self.machine.has_removed(it.node)) {
            if let Some(room) = self.host(leaving.node.broker).and_then(|host| self.room_mut(host))
            {
                room.outgoing += bytes;
            }
        }
    }

    pub(super) fn charge_arrival(&mut self, at: usize, host: usize) {
        let (had_it, bytes) = (self.has_data(at, host), self.placements[at].bytes);
        match self.room_mut(host) {
            Some(room) if had_it => room.outgoing = room.outgoing.saturating_sub(bytes),
            Some(room) => room.incoming += with_overhead(bytes),
            None => {}
        }
    }

    pub(super) fn charge_departure(&mut self, at: usize, host: usize) {
        let (had_it, bytes) = (self.has_data(at, host), self.placements[at].bytes);
        match self.room_mut(host) {
            Some(room) if had_it => room.outgoing += bytes,
            Some(room) => room.incoming -= with_overhead(bytes),
            None => {}
        }
    }

    /// Whether `host` has the replica in the metadata, as opposed to the plan.
    pub(super) fn has_data(&self, at: usize, host: usize) -> bool {
        let placement = &self.placements[at];
        let node = || self.machine.broker(self.hosts[host].id).map(|broker| broker.node());
        placement.before.contains(&host)
            || !placement.is_settled
                && node().is_some_and(|node| placement.partition.may_need(node))
    }
}

/// Checks that an operator's moves take no broker below its reserve.
///
/// # Errors
/// Names the first broker that lacks room.
pub fn check_room(
    machine: &Machine,
    facts: &Facts,
    moves: &[PartitionMove],
) -> Result<(), Rejection> {
    let mut layout = Layout::new(machine, facts);
    for PartitionMove { group, replicas } in moves {
        // The state machine rejects unknown partitions and brokers, with a better message.
        let Some(at) = layout.placement(*group) else { continue };
        let mut hosts: Hosts = replicas.iter().filter_map(|id| layout.host(*id)).collect();
        hosts.sort_unstable();
        hosts.dedup();
        let new = Vec::from_iter(hosts.iter().copied().filter(|host| !layout.has_data(at, *host)));
        layout.assign(at, hosts, MoveReason::Manual);
        for host in new {
            let Some(room) = layout.room(host) else { continue };
            let missing = room.peak().saturating_sub(Mark::Reserve.by_reserve(&room.usage));
            if missing > 0 {
                let (name, id) = (machine.partition_name(*group), layout.hosts[host].id);
                let message = format!(
                    "cannot move {name} to broker {id}: it would lack {missing} bytes above \
                     storage.free_min; free some space, or choose another broker"
                );
                return Err(Rejection::new(ErrorCode::InvalidReplicaAssignment, message));
            }
        }
    }
    Ok(())
}
