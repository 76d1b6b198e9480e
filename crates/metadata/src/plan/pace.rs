//! Limits how many moves run at once.

use std::collections::BTreeSet;

use super::Proposal;
use super::layout::{Layout, Placement};
use crate::MoveReason;

/// The most partitions that are copied at once, including manual moves. A higher value drains faster. A
/// lower one disturbs clients less, and leaves fewer moves unfinished when a drain is cancelled.
const MOVING_MAX: usize = 16;

/// The most copies of at least `LARGE_BYTES` that one broker receives at once.
const RECEIVED_MAX: usize = 4;
const LARGE_BYTES: u64 = 1 << 20;

/// The most preferred leaders that change at once.
const LEADERS_MAX: usize = 500;

/// The copies that count against the limits: all, and the large ones by receiver.
#[derive(Clone, Debug)]
struct Turns {
    moving: usize,
    received: Vec<usize>,
}

impl Layout<'_> {
    /// Whether the balancer has no move in progress or planned.
    pub(super) fn is_quiet(&self) -> bool {
        let is_manual = |placement: &Placement<'_>| {
            placement.record.is_none_or(|record| record.reason == MoveReason::Manual)
        };
        !self.has_moves() && self.placements.iter().all(|it| it.is_settled || is_manual(it))
    }

    /// Plans the next moves towards the first measure of evenness that can improve.
    pub(super) fn plan_wave(&mut self) {
        self.moves_max = MOVING_MAX;
        self.spread_racks();
        if self.has_moves() || self.even_replicas() {
            return;
        }
        // No receiver's limit can cut this wave short, so no swap is left half done.
        self.moves_max = RECEIVED_MAX;
        if !self.even_bytes() {
            self.moves_max = LEADERS_MAX;
            self.even_leaders();
        }
    }

    /// Like [`Self::finish`], with only the moves that may start now.
    pub(super) fn finish_paced(self) -> Proposal {
        let is_optional = |reason| {
            matches!(reason, MoveReason::Relief | MoveReason::Racks | MoveReason::Evenness)
        };
        let mut all = self.turns(|_| true);
        // A necessary move does not wait for optional ones.
        let mut urgent = self.turns(|reason| !is_optional(reason));
        let (mut moves, mut relieving) = (Vec::new(), BTreeSet::new());
        for at in self.moved() {
            let (placement, planned) = (&self.placements[at], self.planned_move(at));
            let new =
                || placement.replicas.iter().copied().filter(|host| !self.has_data(at, *host));
            let is_large = placement.bytes >= LARGE_BYTES;
            let Turns { moving, received } =
                if planned.reason.is_necessary() { &urgent } else { &all };
            let is_busy = *moving >= MOVING_MAX
                || is_large && new().any(|host| received[host] >= RECEIVED_MAX);
            // A partition that is moving already keeps its turn.
            let needs_turn = new().next().is_some() && !self.is_copying(placement);
            if needs_turn && is_busy {
                // Each step of a wave builds on the earlier ones.
                if planned.reason == MoveReason::Evenness {
                    break;
                }
                if planned.reason == MoveReason::Relief {
                    let left =
                        placement.before.iter().filter(|it| !placement.replicas.contains(it));
                    relieving.extend(left.map(|host| self.hosts[*host].id));
                }
                continue;
            }
            for turns in
                [&mut all].into_iter().chain((!is_optional(planned.reason)).then_some(&mut urgent))
            {
                turns.moving += usize::from(needs_turn);
                new().for_each(|host| turns.received[host] += usize::from(is_large));
            }
            moves.push(planned);
        }
        Proposal { moves, relieving, ..self.finish() }
    }

    /// The turns that the running moves with certain reasons hold.
    fn turns(&self, counts: impl Fn(MoveReason) -> bool) -> Turns {
        let mut turns = Turns { moving: 0, received: vec![0; self.hosts.len()] };
        for placement in &self.placements {
            if self.is_copying(placement) && placement.running_reason().is_some_and(&counts) {
                turns.moving += 1;
                let hosts =
                    self.machine.arriving(placement.partition).filter_map(|id| self.host(id));
                hosts.for_each(|host| {
                    turns.received[host] += usize::from(placement.bytes >= LARGE_BYTES)
                });
            }
        }
        turns
    }

    /// Whether a partition has a move that counts against the limits. One that is blocked or lacks a
    /// majority does not, and neither does one to a broker that must be emptied.
    fn is_copying(&self, placement: &Placement<'_>) -> bool {
        let hosts = || placement.before.iter().map(|host| &self.hosts[*host]);
        !placement.is_settled
            && placement.has_quorum
            && hosts().filter(|host| host.is_active).count() * 2 > placement.before.len()
            && hosts().all(|host| {
                host.departure.is_none()
                    && !self.facts.blocked.contains(&(placement.group, host.id))
            })
    }
}
