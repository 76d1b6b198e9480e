//! Evens out how full the disks are, by swapping a large replica for a small one. A swap keeps the
//! numbers of replicas even.

use tidelog_types::Tree;

use super::Mark;
use super::layout::Layout;
use crate::MoveReason;

/// How far a swap must narrow the gap between two brokers: this share of the average broker's fill, and
/// without an operator's request also this share of a disk. With less, the replicas would move back and
/// forth as they grow.
const NARROWING_MIN: f64 = 0.1;

/// A broker tries this many of the emptiest brokers, and as many in its own rack.
const PARTNERS_MAX: usize = 4;

impl Layout<'_> {
    /// Returns whether it has swapped any replicas.
    pub(super) fn even_bytes(&mut self) -> bool {
        let active =
            Vec::from_iter((0..self.hosts.len()).filter(|host| self.hosts[*host].is_active));
        let sizes = self.disk_sizes(&active);
        if sizes.is_none() && !self.is_requested {
            return false;
        }
        let sizes = sizes.unwrap_or_else(|| vec![1.0; self.hosts.len()]);
        let bytes: f64 = active.iter().map(|host| self.hosts[*host].bytes as f64).sum();
        let average = bytes / active.iter().map(|host| sizes[*host]).sum::<f64>();
        let narrowing = NARROWING_MIN * if self.is_requested { average } else { 1.0 };
        let (mut givers, mut has_swapped) = (active.clone(), false);
        let fill = |layout: &Self, host: &usize| layout.hosts[*host].bytes as f64 / sizes[*host];
        while self.can_move(2)
            && narrowing > 0.0
            && let Some(high) =
                givers.iter().copied().max_by(|a, b| fill(self, a).total_cmp(&fill(self, b)))
        {
            let mut lows = active.clone();
            lows.retain(|low| fill(self, &high) - fill(self, low) >= narrowing);
            lows.sort_by(|a, b| fill(self, a).total_cmp(&fill(self, b)));
            let in_rack = lows.iter().filter(|low| self.hosts[**low].rack == self.hosts[high].rack);
            let mut partners = lows.iter().take(PARTNERS_MAX).chain(in_rack.take(PARTNERS_MAX));
            let swap = partners.find_map(|&low| {
                let per_byte = 1.0 / sizes[high] + 1.0 / sizes[low];
                let gap = fill(self, &high) - fill(self, &low);
                Some((low, self.best_swap(high, low, gap / per_byte, narrowing / per_byte)?))
            });
            match swap {
                Some((low, (large, small))) => {
                    self.relocate(large, high, low, MoveReason::Evenness);
                    self.relocate(small, low, high, MoveReason::Evenness);
                    has_swapped = true;
                }
                None => givers.retain(|host| *host != high),
            }
        }
        has_swapped
    }

    /// The size of each broker's disk, if the `active` ones have known disks of their own.
    fn disk_sizes(&self, active: &[usize]) -> Option<Vec<f64>> {
        let disks = active.iter().filter_map(|host| self.hosts[*host].disk);
        let size = |host| self.room(host).map_or(1, |room| room.usage.total.max(1)) as f64;
        (std::collections::BTreeSet::from_items(disks).len() == active.len())
            .then(|| (0..self.hosts.len()).map(size).collect())
    }

    /// Finds the swap that shifts closest to `ideal` bytes from `high` to `low`. It must get at least
    /// `gain` bytes closer to that than no swap.
    fn best_swap(&self, high: usize, low: usize, ideal: f64, gain: f64) -> Option<(usize, usize)> {
        let movable = |from: usize, to: usize| {
            let replicas = self.hosts[from].replicas.iter().copied();
            replicas.filter(move |at| {
                self.may_shift(*at, from, to) && self.fits(*at, Some(from), to, Mark::Low)
            })
        };
        let (bytes, topic) =
            (|at: usize| self.placements[at].bytes as f64, |at: usize| self.placements[at].topic);
        // A swap keeps the topics even if it is within one, or if both of its moves do.
        let mut by_topic = Vec::from_iter(movable(low, high));
        by_topic.sort_by_key(|at| (topic(*at), self.placements[*at].bytes));
        let mut spare = by_topic.clone();
        spare.retain(|at| self.keeps_topic(*at, low, high));
        spare.sort_by_key(|at| self.placements[*at].bytes);
        let swaps = movable(high, low).flat_map(|large| {
            let [start, end] =
                [0, 1].map(|by| by_topic.partition_point(|at| topic(*at) < topic(large) + by));
            let others = if self.keeps_topic(large, high, low) { &spare[..] } else { &[] };
            [&by_topic[start..end], others].into_iter().flat_map(move |sorted| {
                let next = sorted.partition_point(|small| bytes(*small) < bytes(large) - ideal);
                let nearest = sorted[next.saturating_sub(1)..].iter().take(2);
                nearest
                    .map(move |small| ((ideal - bytes(large) + bytes(*small)).abs(), large, *small))
            })
        });
        let (miss, large, small) = swaps.min_by(|a, b| a.0.total_cmp(&b.0))?;
        (miss + gain <= ideal).then_some((large, small))
    }
}
