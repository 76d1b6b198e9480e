//! Follows each new replica from one review to the next, to find the moves that are stuck.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tidelog_metadata::Machine;
use tidelog_metadata::plan::Facts;
use tidelog_types::{BrokerId, CollectTree, RaftGroupId};
use tokio::time::Instant;

/// A copy is not gaining if its remaining bytes have reached no new minimum for this long.
const GAINS_WITHIN: Duration = Duration::from_secs(60);

/// The shortest interval from which a rate is computed.
const RATE_INTERVAL: Duration = Duration::from_secs(2);

/// A partition, and the broker that receives a replica of it.
type Target = (RaftGroupId, BrokerId);

#[derive(Debug, Default)]
pub(super) struct Progress(BTreeMap<Target, Transfer>);

/// The copying of one new replica.
#[derive(Clone, Copy, Debug)]
pub(super) struct Transfer {
    pub(super) bytes: u64,
    pub(super) copied: u64,
    pub(super) bytes_per_second: u64,
    /// What holds it up, and since when.
    pub(super) hindrance: Option<(Hindrance, Instant)>,
    /// The copied bytes from which the next rate is computed.
    sample: (u64, Instant),
    least_remaining: (u64, Instant),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Hindrance {
    Down,
    NoSpace,
    NoQuorum,
    NotGaining,
}

impl Progress {
    pub(super) fn update(&mut self, machine: &Machine, facts: &Facts, waiting: &BTreeSet<Target>) {
        let before = std::mem::take(&mut self.0);
        for (group, partition) in machine.live_partitions().filter(|(_, it)| !it.is_creating()) {
            for id in machine.arriving(partition) {
                let has_quorum = partition.has_majority(|node| facts.live.contains(&node.broker));
                let is_full = facts.disks.get(&id).is_some_and(|disk| disk.free < disk.reserve);
                let hindrances = [
                    (!facts.live.contains(&id), Hindrance::Down),
                    (!has_quorum, Hindrance::NoQuorum),
                    (is_full || waiting.contains(&(group, id)), Hindrance::NoSpace),
                ];
                let hindrance = hindrances.into_iter().find_map(|(holds, it)| holds.then_some(it));
                let bytes = facts.bytes.get(&group).copied().unwrap_or_default();
                let copied = facts.copied.get(&(group, id)).copied();
                let mut transfer =
                    before.get(&(group, id)).copied().unwrap_or_else(|| Transfer::new(copied));
                transfer.advance(bytes, copied, hindrance);
                self.0.insert((group, id), transfer);
            }
        }
    }

    pub(super) fn transfers(&self) -> impl Iterator<Item = (Target, &Transfer)> {
        self.0.iter().map(|(target, transfer)| (*target, transfer))
    }

    /// The new replicas that the planner should give up.
    pub(super) fn blocked(&self, machine: &Machine) -> BTreeSet<Target> {
        let is_blocked = |((group, _), transfer): &(Target, &Transfer)| {
            transfer.is_blocked(machine.move_reason(*group).is_some_and(|it| it.is_necessary()))
        };
        self.transfers().filter(is_blocked).map(|(target, _)| target).collect_tree()
    }
}

impl Transfer {
    fn new(copied: Option<u64>) -> Self {
        let (copied, now) = (copied.unwrap_or_default(), Instant::now());
        let (sample, least_remaining) = ((copied, now), (u64::MAX, now));
        Self { bytes: 0, copied, bytes_per_second: 0, hindrance: None, sample, least_remaining }
    }

    fn advance(&mut self, bytes: u64, copied: Option<u64>, hindrance: Option<Hindrance>) {
        let now = Instant::now();
        (self.bytes, self.copied) = (bytes, copied.unwrap_or(self.copied));
        let (sampled, elapsed) = (self.sample.0, now - self.sample.1);
        if elapsed >= RATE_INTERVAL {
            let gained = self.copied.saturating_sub(sampled);
            self.bytes_per_second = (gained as f64 / elapsed.as_secs_f64()) as u64;
            self.sample = (self.copied, now);
        }
        let remaining = bytes.saturating_sub(self.copied);
        if remaining < self.least_remaining.0 || hindrance.is_some() {
            self.least_remaining = (remaining, now);
        }
        let is_behind = now - self.least_remaining.1 >= GAINS_WITHIN;
        let hindrance = hindrance.or(is_behind.then_some(Hindrance::NotGaining));
        if hindrance != self.hindrance.map(|(known, _)| known) {
            self.hindrance = hindrance.map(|hindrance| (hindrance, now));
        }
    }

    /// Another broker would not gain faster, so a necessary move that is not gaining continues.
    fn is_blocked(&self, is_necessary: bool) -> bool {
        let Some((hindrance, since)) = self.hindrance else { return false };
        let patience = match hindrance {
            // Longer than a restart.
            Hindrance::Down => 60,
            Hindrance::NoSpace => 10,
            Hindrance::NotGaining if !is_necessary => 600,
            Hindrance::NotGaining | Hindrance::NoQuorum => return false,
        };
        since.elapsed() >= Duration::from_secs(patience)
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_copy_that_is_slower_than_the_producers_is_not_gaining() {
        let mut transfer = Transfer::new(None);
        for second in 0..=700 {
            transfer.advance(1_000 + second * 20, Some(second * 10), None);
            assert_eq!(transfer.hindrance.is_some(), second >= 60, "{second}");
            assert_eq!(
                (transfer.is_blocked(false), transfer.is_blocked(true)),
                (second >= 660, false)
            );
            advance(Duration::from_secs(1)).await;
        }
        assert_eq!(transfer.bytes_per_second, 10);
        transfer.advance(15_000, Some(14_500), None);
        assert!(transfer.hindrance.is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn a_restart_of_the_receiver_does_not_block_a_copy() {
        let mut transfer = Transfer::new(Some(5));
        for (hindrance, seconds, is_blocked) in [
            (Some(Hindrance::Down), 59, false),
            (None, 1, false),
            (Some(Hindrance::Down), 59, false),
            (Some(Hindrance::Down), 1, true),
            (Some(Hindrance::NoSpace), 10, true),
            (Some(Hindrance::NoQuorum), 1_000, false),
        ] {
            transfer.advance(10, None, hindrance);
            advance(Duration::from_secs(seconds)).await;
            assert_eq!(
                (transfer.is_blocked(true), transfer.copied),
                (is_blocked, 5),
                "{hindrance:?}"
            );
        }
    }
}
