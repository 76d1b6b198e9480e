//! How fast replicas that join a group are sent what they lack, so that whoever moves much leaves room
//! for those who produce and consume.
//!
//! Only what goes to a node that *learns* counts, and only while it lacks much: who votes, or is about
//! to, is never held up. All learners of a node share one rate.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tidelog_types::{GroupId, NodeId, Term};
use tokio::time::{Instant, sleep_until};

use crate::throttle::Throttle;

/// How often a node that is held up is looked at: it may have been given its vote.
const LOOK_EVERY: Duration = Duration::from_millis(50);

/// The pace of what this node sends to those that learn from it.
#[derive(Debug)]
pub(crate) struct Pace {
    /// `None`: as fast as it goes.
    throttle: Option<Throttle>,
    /// Who learns in the groups that this node leads, and since which term it does. What was noted in
    /// an earlier term says nothing: somebody else may have made them voters since.
    learning: Mutex<BTreeMap<GroupId, (Term, BTreeSet<NodeId>)>>,
}

impl Pace {
    /// Of so many bytes a second; 0: as fast as it goes.
    pub(crate) fn new(rate_max: u64) -> Self {
        Self { throttle: Throttle::new(rate_max), learning: Mutex::default() }
    }

    /// From now on these nodes learn in the group, and no others.
    pub(crate) fn learn(&self, group: GroupId, term: Term, nodes: BTreeSet<NodeId>) {
        let mut learning = self.learning.lock().unwrap_or_else(PoisonError::into_inner);
        if nodes.is_empty() {
            learning.remove(&group);
        } else {
            learning.insert(group, (term, nodes));
        }
    }

    /// Counts bytes that go to a node, and tells when more may go there, if it is held up.
    pub(crate) fn take(
        &self,
        group: GroupId,
        term: Term,
        node: NodeId,
        bytes: usize,
    ) -> Option<Instant> {
        let throttle = self.throttle.as_ref()?;
        self.is_learning(group, term, node).then(|| throttle.take(bytes, Instant::now()))
    }

    /// Waits until `at`, or until the node does not learn any more. Cancel safe.
    pub(crate) async fn wait(&self, group: GroupId, term: Term, node: NodeId, at: Instant) {
        while at > Instant::now() && self.is_learning(group, term, node) {
            sleep_until(at.min(Instant::now() + LOOK_EVERY)).await;
        }
    }

    fn is_learning(&self, group: GroupId, term: Term, node: NodeId) -> bool {
        let learning = self.learning.lock().unwrap_or_else(PoisonError::into_inner);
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
    async fn all_learners_share_the_rate_and_nobody_else_waits() {
        let pace = Pace::new(1_000);
        let group = |number| GroupId::new(TopicId(300), PartitionId(number));
        let wait = |number, term, id, bytes| {
            let until = pace.take(group(number), Term(term), node(id), bytes);
            until.map(|at| at.duration_since(Instant::now()).as_millis())
        };
        pace.learn(group(0), Term(3), BTreeSet::from([node(4)]));
        pace.learn(group(1), Term(1), BTreeSet::from([node(5)]));
        assert_eq!(wait(0, 3, 4, 500), Some(500));
        assert_eq!(wait(1, 1, 5, 1_000), Some(1_500));
        // Voters, other groups, and terms of which nothing is known.
        assert_eq!(
            (wait(0, 3, 5, 500), wait(2, 3, 4, 500), wait(0, 4, 4, 500)),
            (None, None, None)
        );
        tokio::time::advance(Duration::from_secs(9)).await;
        assert_eq!(wait(0, 3, 4, 100), Some(100));
        pace.learn(group(0), Term(3), BTreeSet::new());
        assert_eq!(wait(0, 3, 4, 500), None);
        let unlimited = Pace::new(0);
        unlimited.learn(group(0), Term(3), BTreeSet::from([node(4)]));
        assert_eq!(unlimited.take(group(0), Term(3), node(4), 500), None);
    }
}
