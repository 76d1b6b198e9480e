//! The replicas that a broker has yet to open.

use std::collections::{BTreeSet, VecDeque};

use tidelog_types::{CollectTree, RaftGroupId};

/// Yields each Raft group once, those with waiting clients first.
#[derive(Debug, Default)]
pub(crate) struct OpeningQueue {
    order: VecDeque<RaftGroupId>,
    queued: BTreeSet<RaftGroupId>,
    expedited: VecDeque<RaftGroupId>,
}

impl OpeningQueue {
    pub(crate) fn new(order: VecDeque<RaftGroupId>) -> Self {
        Self { queued: order.iter().copied().collect_tree(), order, expedited: VecDeque::new() }
    }

    pub(crate) fn expedite(&mut self, group: RaftGroupId) {
        self.expedited.extend(self.queued.take(&group));
    }
}

impl Iterator for OpeningQueue {
    type Item = RaftGroupId;

    fn next(&mut self) -> Option<RaftGroupId> {
        let mut in_order = std::iter::from_fn(|| self.order.pop_front());
        self.expedited.pop_front().or_else(|| in_order.find(|group| self.queued.remove(group)))
    }
}

#[cfg(test)]
mod tests {
    use tidelog_types::{PartitionId, TopicId};

    use super::*;

    #[test]
    fn a_replica_with_waiting_clients_opens_first_and_only_once() {
        let group = |number| RaftGroupId::new(TopicId(1 << 100), PartitionId(number));
        let mut queue = OpeningQueue::new([3, 0, 1, 2].map(group).into());
        assert_eq!(queue.next(), Some(group(3)));
        for number in [3, 2, 2, 9] {
            queue.expedite(group(number));
        }
        assert_eq!(Vec::from_iter(queue), [2, 0, 1].map(group));
    }
}
