//! Spreads each partition over the racks, and each topic over the brokers.

use crate::balancer::MoveRecord;
use std::cmp::Reverse;
use std::collections::BTreeSet;

use super::layout::Layout;
use super::{Mark, Obstacle};
use crate::MoveReason;

/// The replicas that are evened out: those of one topic, or all.
type Scope = Option<usize>;

impl Layout<'_> {
    /// Spreads the partitions that would not survive the loss of a rack.
    pub(super) fn spread_essential_racks(&mut self) {
        for at in 0..self.placements.len() {
            let placement = &self.placements[at];
            let is_active = placement.replicas.iter().all(|host| self.hosts[*host].is_active);
            let is_crowded = |host: &usize| self.in_rack_of(at, *host, None) > 1;
            let brokers = placement.replicas.iter().map(|host| self.hosts[*host].id);
            if is_active
                && placement.replicas.iter().any(is_crowded)
                && self.machine.essential_rack(brokers).is_some()
            {
                self.spread(at, MoveReason::Racks, Mark::Move);
            }
        }
    }

    pub(super) fn spread_racks(&mut self) {
        for at in 0..self.placements.len() {
            if self.may_even(at) {
                let mark = if self.is_requested { Mark::Move } else { Mark::Low };
                self.spread(at, MoveReason::Evenness, mark);
            }
        }
    }

    /// Moves a partition's replicas from racks with several of them to racks with fewer.
    fn spread(&mut self, at: usize, reason: MoveReason, mark: Mark) {
        for from in self.placements[at].replicas.clone() {
            let beside = self.in_rack_of(at, from, Some(from));
            let improves = |to: &usize| self.in_rack_of(at, *to, Some(from)) < beside;
            let could = |to: usize| self.hosts[to].is_active && improves(&to) && self.lacks(at, to);
            if beside == 0 || !self.can_move(1) || !(0..self.hosts.len()).any(could) {
                continue;
            }
            match self.best_target(at, Some(from), mark).filter(improves) {
                Some(to) => self.relocate(at, from, to, reason),
                None => {
                    let bytes = self.placements[at].bytes;
                    return self.fall_short(MoveReason::Racks, from, Obstacle::Room, (1, bytes));
                }
            }
        }
    }

    /// Evens out the replicas of each topic, and then all replicas. Returns whether it has moved any.
    pub(super) fn even_replicas(&mut self) -> bool {
        let mut has_moved = false;
        loop {
            let mut cramped = BTreeSet::new();
            let scopes = (0..self.topics.len()).map(Some).chain([None]);
            let sweeps = scopes.map(|scope| self.sweep(scope, &mut cramped));
            if sweeps.filter(|has_moved| *has_moved).count() == 0 {
                for host in cramped {
                    self.fall_short(MoveReason::Evenness, host, Obstacle::Room, (0, 0));
                }
                return has_moved;
            }
            has_moved = true;
        }
    }

    fn count(&self, scope: Scope, host: usize) -> usize {
        let of_topic = |topic: usize| self.topics[topic].replicas.get(&host).copied().unwrap_or(0);
        scope.map_or(self.hosts[host].replicas.len(), of_topic)
    }

    /// Lets the broker with the most replicas give one to a broker that has at least two fewer, until none
    /// can. Adds the brokers that lack the room to `cramped`.
    fn sweep(&mut self, scope: Scope, cramped: &mut BTreeSet<usize>) -> bool {
        let mut givers = match scope {
            Some(topic) => Vec::from_iter(self.topics[topic].replicas.keys().copied()),
            None => Vec::from_iter(0..self.hosts.len()),
        };
        givers.retain(|host| self.hosts[*host].is_active && self.count(scope, *host) > 1);
        let mut has_moved = false;
        while self.can_move(1)
            && let Some(from) = givers.iter().copied().max_by_key(|host| self.load(scope, *host))
        {
            match self.next_gift(scope, from, cramped) {
                Some((at, to)) => {
                    self.relocate(at, from, to, MoveReason::Evenness);
                    has_moved = true;
                }
                None => givers.retain(|host| *host != from),
            }
        }
        has_moved
    }

    fn load(&self, scope: Scope, host: usize) -> (usize, usize, u64, Reverse<usize>) {
        let of_all = &self.hosts[host];
        (self.count(scope, host), of_all.replicas.len(), of_all.bytes, Reverse(host))
    }

    fn next_gift(
        &self,
        scope: Scope,
        from: usize,
        cramped: &mut BTreeSet<usize>,
    ) -> Option<(usize, usize)> {
        let count = self.count(scope, from);
        let is_behind =
            |to: &usize| self.hosts[*to].is_active && self.count(scope, *to) + 2 <= count;
        let mut takers = Vec::from_iter((0..self.hosts.len()).filter(is_behind));
        takers.sort_by_cached_key(|to| self.load(scope, *to));
        let range =
            scope.map_or(0..self.placements.len(), |topic| self.topics[topic].placements.clone());
        takers.into_iter().find_map(|to| {
            let replicas = self.hosts[from].replicas.range(range.clone()).copied();
            let mut movable = replicas
                .filter(|at| self.may_shift(*at, from, to) && self.keeps_topic(*at, from, to))
                .peekable();
            movable.peek()?;
            // Move the replica that leaves the two brokers with the most similar bytes.
            let gap = i128::from(self.hosts[from].bytes) - i128::from(self.hosts[to].bytes);
            let steps = (count - self.count(scope, to)) as i128 / 2;
            let miss =
                |at: &usize| (gap - 2 * steps * i128::from(self.placements[*at].bytes)).abs();
            let at =
                movable.filter(|at| self.fits(*at, Some(from), to, Mark::Low)).min_by_key(miss);
            cramped.extend(at.is_none().then_some(to));
            Some((at?, to))
        })
    }

    /// Whether a partition may change only to even out the load.
    pub(super) fn may_even(&self, at: usize) -> bool {
        let placement = &self.placements[at];
        let is_manual = placement.record.is_some_and(|record| record.reason == MoveReason::Manual);
        placement.has_quorum && (self.is_requested || placement.is_settled && !is_manual)
    }

    /// Whether a replica may move to even out the load, if it fits.
    pub(super) fn may_shift(&self, at: usize, from: usize, to: usize) -> bool {
        let was_on = |host: usize| {
            self.recent_move(at).map(|record| record.before.contains(&self.hosts[host].id))
        };
        !self.was_undone(at)
            && self.keeps_racks(at, from, to)
            && self.lacks(at, to)
            && self.may_even(at)
            && was_on(from) != Some(false)
            && was_on(to) != Some(true)
    }

    /// Whether a partition has had to move back. The same move would fail or fill the same disk again.
    pub(super) fn was_undone(&self, at: usize) -> bool {
        self.recent_move(at).is_some_and(|record| {
            matches!(record.reason, MoveReason::Revert | MoveReason::Relief)
                && self.placements[at]
                    .partition
                    .replicas
                    .iter()
                    .all(|id| record.before.contains(id))
        })
    }

    fn recent_move(&self, at: usize) -> Option<&MoveRecord> {
        self.placements[at]
            .record
            .filter(|record| !self.is_requested && record.is_recent(self.facts.now))
    }

    /// Whether a move leaves its topic at least as even.
    pub(super) fn keeps_topic(&self, at: usize, from: usize, to: usize) -> bool {
        self.of_topic_on(at, from) > self.of_topic_on(at, to)
    }
}
