//! Throttles replication to new replicas, so that a large reassignment leaves bandwidth for
//! producers and consumers. Kafka's replication quotas (KIP-73) have the same purpose.
//!
//! Only learners that lag far behind are throttled. Voters, and learners that are about to be
//! promoted, never are. All learners of a node's leaders share one rate.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::time::Duration;

use tidelog_types::sync::MutexExt;
use tidelog_types::{NodeId, RaftGroupId, Term};
use tokio::time::{Instant, sleep_until};

use super::Throttle;

/// How often a leader checks whether a throttled learner has been promoted to a voter. A promotion
/// ends the leader's wait for the rate limit.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// Limits the rate at which this node replicates to learners.
#[derive(Debug)]
pub(crate) struct LearnerThrottle {
    /// `None` if the rate is unlimited.
    throttle: Mutex<Option<Throttle>>,
    /// For each Raft group that this node leads, its throttled learners and the term in which they
    /// were registered. Learners from an earlier term are ignored, since another leader may have
    /// promoted them.
    learning: Mutex<BTreeMap<RaftGroupId, (Term, BTreeSet<NodeId>)>>,
}

impl LearnerThrottle {
    /// Creates a limit of `rate_max` bytes per second. 0 is unlimited.
    pub(crate) fn new(rate_max: u64) -> Self {
        Self { throttle: Mutex::new(Throttle::new(rate_max)), learning: Mutex::default() }
    }

    /// Changes the limit, also for the requests that are waiting.
    pub(crate) fn set_rate(&self, rate_max: u64) {
        let mut throttle = self.throttle.locked();
        if throttle.as_ref().map_or(0, |throttle| throttle.rate.get()) != rate_max {
            *throttle = Throttle::new(rate_max);
        }
    }

    /// Replaces the set of throttled learners of a Raft group.
    pub(crate) fn set_learners(&self, group: RaftGroupId, term: Term, nodes: BTreeSet<NodeId>) {
        let mut learning = self.learning.locked();
        if nodes.is_empty() {
            learning.remove(&group);
        } else {
            learning.insert(group, (term, nodes));
        }
    }

    /// If `node` is a throttled learner of `group` in `term`, counts the `bytes` sent to it against
    /// the rate limit and returns when the next request may be sent. Otherwise returns `None`.
    pub(crate) fn take(
        &self,
        group: RaftGroupId,
        term: Term,
        node: NodeId,
        bytes: usize,
    ) -> Option<Instant> {
        if !self.is_learning(group, term, node) {
            return None;
        }
        Some(self.throttle.locked().as_ref()?.take(bytes, Instant::now()))
    }

    /// Waits until `at`, or until the node is no longer throttled. Cancel safe.
    pub(crate) async fn wait(&self, group: RaftGroupId, term: Term, node: NodeId, mut at: Instant) {
        while at > Instant::now() && self.is_learning(group, term, node) {
            sleep_until(at.min(Instant::now() + CHECK_INTERVAL)).await;
            // Only a time from an earlier limit can be later than that of a new request.
            let now = Instant::now();
            at = at.min(self.throttle.locked().as_ref().map_or(now, |it| it.take(0, now)));
        }
    }

    fn is_learning(&self, group: RaftGroupId, term: Term, node: NodeId) -> bool {
        let learning = self.learning.locked();
        let noted = learning.get(&group);
        noted.is_some_and(|(noted, nodes)| *noted == term && nodes.contains(&node))
    }
}

#[cfg(test)]
mod tests {
    use tidelog_types::{PartitionId, TopicId};

    use super::*;

    fn node(id: u32) -> NodeId {
        NodeId::new(id, 1)
    }

    #[tokio::test(start_paused = true)]
    async fn a_higher_rate_ends_the_waits_of_the_lower_one() {
        let group = RaftGroupId::new(TopicId(300), PartitionId(0));
        for (rate, seconds) in [(10, 100), (1_000, 1), (0, 1)] {
            let (throttle, start) = (LearnerThrottle::new(10), Instant::now());
            throttle.set_learners(group, Term(1), BTreeSet::from([node(4)]));
            let at = throttle.take(group, Term(1), node(4), 1_000).unwrap();
            tokio::join!(throttle.wait(group, Term(1), node(4), at), async {
                tokio::time::sleep(Duration::from_secs(1)).await;
                throttle.set_rate(rate);
            });
            assert_eq!(start.elapsed().as_secs(), seconds);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn learners_share_the_rate_and_other_nodes_are_not_throttled() {
        let learner_throttle = LearnerThrottle::new(1_000);
        let group = |number| RaftGroupId::new(TopicId(300), PartitionId(number));
        let wait = |number, term, id, bytes| {
            let until = learner_throttle.take(group(number), Term(term), node(id), bytes);
            until.map(|at| at.duration_since(Instant::now()).as_millis())
        };
        learner_throttle.set_learners(group(0), Term(3), BTreeSet::from([node(4)]));
        learner_throttle.set_learners(group(1), Term(1), BTreeSet::from([node(5)]));
        assert_eq!(wait(0, 3, 4, 500), Some(500));
        assert_eq!(wait(1, 1, 5, 1_000), Some(1_500));
        // Voters, other Raft groups and other terms are not throttled.
        assert_eq!(
            (wait(0, 3, 5, 500), wait(2, 3, 4, 500), wait(0, 4, 4, 500)),
            (None, None, None)
        );
        tokio::time::advance(Duration::from_secs(9)).await;
        assert_eq!(wait(0, 3, 4, 100), Some(100));
        learner_throttle.set_rate(1_000);
        assert_eq!(wait(0, 3, 4, 100), Some(200));
        learner_throttle.set_rate(10_000);
        assert_eq!(wait(0, 3, 4, 100), Some(10));
        learner_throttle.set_learners(group(0), Term(3), BTreeSet::new());
        assert_eq!(wait(0, 3, 4, 500), None);
        let unlimited = LearnerThrottle::new(0);
        unlimited.set_learners(group(0), Term(3), BTreeSet::from([node(4)]));
        assert_eq!(unlimited.take(group(0), Term(3), node(4), 500), None);
    }
}
