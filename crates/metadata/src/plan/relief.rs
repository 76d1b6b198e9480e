//! Takes replicas off the disks that are too full.

use super::layout::Layout;
use super::{Mark, Obstacle};
use crate::MoveReason;

impl Layout<'_> {
    pub(super) fn relieve(&mut self) {
        let is_due = |host: &usize| {
            let has_begun = self.facts.relieving.contains(&self.hosts[*host].id);
            let mark = if has_begun { Mark::Low } else { Mark::High };
            self.hosts[*host].is_active && self.excess(*host, mark) > 0
        };
        let due = Vec::from_iter((0..self.hosts.len()).filter(is_due));
        // The disks take turns, so that each gets some of the room and of the first moves.
        let mut waiting = Vec::from_iter(due.iter().map(|host| (*host, self.by_size(*host))));
        while !waiting.is_empty() {
            waiting.retain_mut(|(host, replicas)| self.shed(*host, replicas, &due));
        }
        for host in due {
            let has_other_disk =
                |other: usize| self.hosts[other].is_active && !self.shares_disk(host, other);
            let is_high = self.excess(host, Mark::High) > 0 && self.hosts[host].bytes > 0;
            if is_high && self.can_move(1) && (0..self.hosts.len()).any(has_other_disk) {
                let bytes = self.excess(host, Mark::Low).min(self.hosts[host].bytes);
                self.fall_short(MoveReason::Relief, host, Obstacle::Room, (0, bytes));
            }
        }
    }

    fn excess(&self, host: usize, mark: Mark) -> u64 {
        let excess = |room: &crate::plan::disk::Room| {
            room.eventual().saturating_sub(mark.on(&room.usage, self.machine))
        };
        self.room(host).map_or(0, excess)
    }

    /// The replicas that could free space, smallest first.
    fn by_size(&self, host: usize) -> Vec<usize> {
        // A replica that frees less than this is not worth a move.
        let bytes_min = (self.excess(host, Mark::Low) / 10_000).max(64 << 10);
        let frees = |at: &usize| {
            let placement = &self.placements[*at];
            placement.bytes >= bytes_min && placement.is_settled && placement.has_quorum
        };
        let mut replicas = Vec::from_iter(self.hosts[host].replicas.iter().copied().filter(frees));
        replicas.sort_by_key(|at| self.placements[*at].bytes);
        replicas
    }

    /// Moves the smallest of `replicas` that is enough, or else the largest. So no replica that has left
    /// would fit below the low mark again. Returns whether it has moved one.
    fn shed(&mut self, from: usize, replicas: &mut Vec<usize>, due: &[usize]) -> bool {
        let excess = self.excess(from, Mark::Low);
        while excess > 0 && !replicas.is_empty() && self.can_move(1) {
            let enough = replicas.partition_point(|at| self.placements[*at].bytes < excess);
            let at = replicas.remove(enough.min(replicas.len() - 1));
            let helps = |to: &usize| {
                !due.contains(to) && !self.shares_disk(from, *to) && self.keeps_racks(at, from, *to)
            };
            if let Some(to) = self.targets(at, Some(from), Mark::Move).into_iter().find(helps) {
                self.relocate(at, from, to, MoveReason::Relief);
                return true;
            }
        }
        false
    }
}
