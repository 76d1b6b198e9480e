//! Follows each new replica from one review to the next, to find the moves that are stuck.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tidelog_metadata::{Machine, Partition};
use tidelog_raft::StorageFault;
use tidelog_types::{BrokerId, CollectTree, RaftGroupId, canary};
use tokio::time::Instant;

use crate::cluster::capacity::Survey;

/// A copy is stalled if it has received nothing for this long, plus the time that the rate limit needs
/// to send `CHUNK_BYTES` of every copy.
const STALLED_AFTER: Duration = Duration::from_secs(30);
const CHUNK_BYTES: u64 = 2 << 20;

/// That time doubles whenever a partition's copy is abandoned, because the cause may be at the sender.
const DOUBLINGS_MAX: u32 = 6;

/// A copy is not gaining if its remaining bytes have reached no new minimum for this long.
const GAINS_WITHIN: Duration = Duration::from_secs(60);

/// The shortest interval from which a rate is computed.
const RATE_INTERVAL: Duration = Duration::from_secs(2);

/// A partition, and the broker that receives a replica of it.
type Target = (RaftGroupId, BrokerId);

#[derive(Debug, Default)]
pub(super) struct Progress {
    transfers: BTreeMap<Target, Transfer>,
    /// How often each copy has been given up, until its partition has settled.
    pub(super) abandoned: BTreeMap<Target, u32>,
}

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
    received_at: Instant,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Hindrance {
    Down,
    NoSpace,
    Storage(StorageFault),
    OutOfService,
    NoQuorum,
    Stalled,
    NotGaining,
}

impl Progress {
    pub(super) fn update(&mut self, machine: &Machine, survey: &Survey, rate_max: u64) {
        let mut before = std::mem::take(&mut self.transfers);
        let throttled = Duration::from_secs(
            (before.len() as u64 * CHUNK_BYTES).checked_div(rate_max).unwrap_or(0),
        );
        for (group, partition) in machine.live_partitions().filter(|(_, it)| !it.is_creating()) {
            for id in machine.arriving(partition) {
                let bytes = survey.facts.bytes.get(&group).copied().unwrap_or_default();
                let copied = survey.facts.copied.get(&(group, id)).copied();
                let mut transfer =
                    before.remove(&(group, id)).unwrap_or_else(|| Transfer::new(copied));
                let of_group =
                    self.abandoned.range((group, BrokerId(0))..=(group, BrokerId(u32::MAX)));
                let doublings = of_group.map(|(_, count)| count).sum::<u32>().min(DOUBLINGS_MAX);
                let stalled_after = STALLED_AFTER * (1 << doublings) + throttled;
                transfer.advance(
                    bytes,
                    copied,
                    hindrance(survey, partition, (group, id)),
                    stalled_after,
                );
                self.transfers.insert((group, id), transfer);
            }
        }
        for (target, _) in before.into_iter().filter(|(_, transfer)| transfer.is_blocked(true)) {
            *self.abandoned.entry(target).or_default() += 1;
        }
        self.abandoned.retain(|(group, _), _| {
            machine.partition(*group).is_some_and(|it| !machine.is_settled(it))
        });
    }

    pub(super) fn transfers(&self) -> impl Iterator<Item = (Target, &Transfer)> {
        self.transfers.iter().map(|(target, transfer)| (*target, transfer))
    }

    /// The new replicas that the planner should give up.
    pub(super) fn blocked(&self, machine: &Machine) -> BTreeSet<Target> {
        let is_blocked = |((group, _), transfer): &(Target, &Transfer)| {
            transfer.is_blocked(machine.move_reason(*group).is_some_and(|it| it.is_necessary()))
        };
        self.transfers().filter(is_blocked).map(|(target, _)| target).collect_tree()
    }
}

/// The known cause that holds a copy up, if any.
fn hindrance(survey: &Survey, partition: &Partition, (group, id): Target) -> Option<Hindrance> {
    let facts = &survey.facts;
    let is_full = facts.disks.get(&id).is_some_and(|disk| disk.free < disk.reserve);
    if !facts.live.contains(&id) {
        Some(Hindrance::Down)
    } else if !partition.has_majority(|node| facts.live.contains(&node.broker)) {
        Some(Hindrance::NoQuorum)
    } else if let Some(fault) = survey.failures.get(&id) {
        Some(Hindrance::Storage(*fault))
    } else if is_full || survey.waiting.contains(&(group, id)) {
        Some(Hindrance::NoSpace)
    } else {
        survey.failed_copies.contains(&(group, id)).then_some(Hindrance::OutOfService)
    }
}

impl Transfer {
    fn new(copied: Option<u64>) -> Self {
        let (copied, now) = (copied.unwrap_or_default(), Instant::now());
        let (sample, least_remaining) = ((copied, now), (u64::MAX, now));
        Self {
            bytes: 0,
            copied,
            bytes_per_second: 0,
            hindrance: None,
            sample,
            least_remaining,
            received_at: now,
        }
    }

    fn advance(
        &mut self,
        bytes: u64,
        copied: Option<u64>,
        hindrance: Option<Hindrance>,
        stalled_after: Duration,
    ) {
        let now = Instant::now();
        // A copy that waits for a known cause has not stalled. A receiver that is out of service is the
        // exception: it can fail again after every reopening, and would then never be replaced.
        let is_waiting = hindrance.is_some_and(|cause| cause != Hindrance::OutOfService);
        if is_waiting || copied.is_some_and(|copied| copied != self.copied) {
            self.received_at = now;
        }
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
        let is_stalled = now - self.received_at >= stalled_after;
        let hindrance = is_stalled
            .then_some(Hindrance::Stalled)
            .or(hindrance)
            .or(is_behind.then_some(Hindrance::NotGaining));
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
            _ if canary!(StalledCopyKept) => return false,
            Hindrance::Storage(_) | Hindrance::OutOfService | Hindrance::Stalled => 10,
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
            transfer.advance(1_000 + second * 20, Some(second * 10), None, STALLED_AFTER);
            assert_eq!(transfer.hindrance.is_some(), second >= 60, "{second}");
            assert_eq!(
                (transfer.is_blocked(false), transfer.is_blocked(true)),
                (second >= 660, false)
            );
            advance(Duration::from_secs(1)).await;
        }
        assert_eq!(transfer.bytes_per_second, 10);
        transfer.advance(15_000, Some(14_500), None, STALLED_AFTER);
        assert!(transfer.hindrance.is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn a_copy_that_receives_nothing_is_blocked_whatever_the_cause() {
        for report in [Some(5), None] {
            let mut transfer = Transfer::new(Some(5));
            for second in 0..100 {
                transfer.advance(10, report, None, STALLED_AFTER);
                assert_eq!(transfer.is_blocked(true), second >= 40, "{second}");
                advance(Duration::from_secs(1)).await;
            }
            transfer.advance(10, Some(6), None, STALLED_AFTER);
            assert!(transfer.hindrance.is_none());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_replica_that_fails_blocks_its_copy_even_if_it_is_reopened() {
        for (reopened_every, blocked_after) in [(1_000, 10), (5, 40)] {
            let mut transfer = Transfer::new(Some(5));
            for second in 0..100 {
                let is_open = (second + 1) % reopened_every == 0;
                let hindrance = (!is_open).then_some(Hindrance::OutOfService);
                transfer.advance(10, Some(5), hindrance, STALLED_AFTER);
                if second <= blocked_after {
                    assert_eq!(transfer.is_blocked(true), second == blocked_after, "{second}");
                }
                advance(Duration::from_secs(1)).await;
            }
            assert!(transfer.is_blocked(true));
        }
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
            transfer.advance(10, None, hindrance, STALLED_AFTER);
            advance(Duration::from_secs(seconds)).await;
            assert_eq!(
                (transfer.is_blocked(true), transfer.copied),
                (is_blocked, 5),
                "{hindrance:?}"
            );
        }
    }
}
