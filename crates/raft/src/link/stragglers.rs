//! Lets the followers that a commit does not need receive small entries in bursts.
//!
//! A commit needs acks from only half of the followers. An append request costs about the same CPU
//! time whether it holds one small entry or ten. So while a leader is short of CPU time, it serves
//! the other followers, the *stragglers*, once per [`BURST_INTERVAL`].
//!
//! Each leader ranks its followers by broker id, starting after its own, so that the brokers share
//! the work evenly. A follower is a straggler only while enough followers of a higher rank keep
//! acking. If one of those stalls, the straggler's next burst commits the waiting entries.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tidelog_types::NodeId;
use tidelog_types::sync::MutexExt;
use tokio::time::Instant;

use crate::throttle::proposals::ProposalSlots;

/// How often a straggler gets the entries that it lacks.
const BURST_INTERVAL: Duration = Duration::from_millis(200);

/// After a request of this size, the next one is sent at once. A follower therefore keeps up with a
/// busy partition, and can catch up after an outage.
const BURST_BYTES_MAX: usize = 256 * 1024;

/// Likewise for the number of entries in a request.
const BURST_ENTRIES_MAX: usize = 64;

/// Picks the stragglers among one Raft group's followers.
#[derive(Debug)]
pub(crate) struct Stragglers {
    me: NodeId,
    slots: Arc<ProposalSlots>,
    /// The start of the first interval. It is the same for all Raft groups of a node, so that their
    /// bursts share messages and fsyncs.
    origin: Instant,
    /// When each follower or learner that has a stream last responded.
    responses: Mutex<BTreeMap<NodeId, Instant>>,
}

impl Stragglers {
    pub(crate) const fn new(me: NodeId, slots: Arc<ProposalSlots>, origin: Instant) -> Self {
        Self { me, slots, origin, responses: Mutex::new(BTreeMap::new()) }
    }

    /// Records that `follower` has responded to an append request.
    pub(super) fn record_response(&self, follower: NodeId) {
        self.responses.locked().insert(follower, Instant::now());
    }

    /// Forgets a follower whose stream has ended.
    pub(super) fn forget(&self, follower: NodeId) {
        self.responses.locked().remove(&follower);
    }

    /// Returns when to send the next request to `follower`, which was just sent `entries` entries
    /// of `bytes` bytes. Returns `None` if the request must not wait.
    pub(super) fn next_burst(
        &self,
        follower: NodeId,
        entries: usize,
        bytes: usize,
    ) -> Option<Instant> {
        let is_small = (1..BURST_ENTRIES_MAX).contains(&entries) && bytes < BURST_BYTES_MAX;
        (is_small && self.slots.is_limited() && self.is_straggler(follower)).then(|| {
            let now = Instant::now();
            let into_interval = (now - self.origin).as_nanos() % BURST_INTERVAL.as_nanos();
            now + BURST_INTERVAL - Duration::from_nanos(into_interval as u64)
        })
    }

    fn is_straggler(&self, follower: NodeId) -> bool {
        let order = |node: NodeId| (node < self.me, node);
        let responses = self.responses.locked();
        let is_ahead = |(node, at): &(&NodeId, &Instant)| {
            order(**node) < order(follower) && at.elapsed() < BURST_INTERVAL
        };
        responses.iter().filter(is_ahead).count() >= responses.len().div_ceil(2).max(1)
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    fn node(broker: u32) -> NodeId {
        NodeId::new(broker, 1)
    }

    /// Returns the state of a busy leader, whose `followers` have all just responded.
    async fn busy(leader: u32, followers: &[u32]) -> Stragglers {
        let all = Stragglers::new(node(leader), ProposalSlots::limited().await, Instant::now());
        followers.iter().for_each(|follower| all.record_response(node(*follower)));
        all
    }

    fn among(all: &Stragglers, followers: &[u32]) -> Vec<u32> {
        let waits = |follower: &u32| all.next_burst(node(*follower), 1, 100).is_some();
        followers.iter().copied().filter(waits).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn the_followers_after_the_leader_complete_its_quorum() {
        let cases: [(u32, &[u32], &[u32]); 6] = [
            (1, &[2], &[]),
            (1, &[2, 3], &[3]),
            (2, &[1, 3], &[1]),
            (3, &[1, 2], &[2]),
            (1, &[2, 3, 4], &[4]),
            (4, &[1, 2, 3, 5], &[2, 3]),
        ];
        for (leader, followers, expected) in cases {
            assert_eq!(among(&busy(leader, followers).await, followers), expected, "{leader}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_straggler_replaces_a_follower_that_stalls_or_leaves() {
        let all = busy(1, &[2, 3]).await;
        advance(BURST_INTERVAL).await;
        all.record_response(node(3));
        assert!(among(&all, &[2, 3]).is_empty());
        all.record_response(node(2));
        assert_eq!(among(&all, &[2, 3]), [3]);
        all.forget(node(2));
        assert!(among(&all, &[3]).is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn bursts_are_aligned_and_only_small_requests_of_a_busy_leader_wait() {
        let all = busy(1, &[2, 3]).await;
        advance(BURST_INTERVAL / 4).await;
        assert_eq!(all.next_burst(node(3), 1, 100), Some(all.origin + BURST_INTERVAL));
        for (entries, bytes) in [(0, 0), (BURST_ENTRIES_MAX, 100), (1, BURST_BYTES_MAX)] {
            assert_eq!(all.next_burst(node(3), entries, bytes), None);
        }
        let idle = Stragglers { slots: Arc::default(), ..all };
        assert!(among(&idle, &[2, 3]).is_empty());
    }
}
