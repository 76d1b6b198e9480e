//! Applies the brokers' reports of new leaders and of deleted replicas.

use std::collections::BTreeSet;

use tidelog_types::{CollectTree, NodeId, TopicId};

use crate::{Change, Leader, LeaderReport, Machine, Outcome, PartitionState};

impl Machine {
    pub(crate) fn report_leaders(
        &mut self,
        reports: &[LeaderReport],
        changes: &mut Vec<Change>,
    ) -> Outcome {
        let before = changes.len();
        for LeaderReport { group, term, leader } in reports {
            let Some(partition) = self.live_partition_mut(*group) else { continue };
            if partition.leader.is_none_or(|known| known.term < *term) {
                partition.leader = Some(Leader { term: *term, node: *leader });
                partition.state = PartitionState::Active;
                changes.push(Change::Partition(*group));
            }
        }
        let accepted = u32::try_from(changes.len() - before).unwrap_or(u32::MAX);
        Outcome::Reported { accepted }
    }

    pub(crate) fn report_deleted(
        &mut self,
        node: NodeId,
        topics: &[TopicId],
        changes: &mut Vec<Change>,
    ) -> Outcome {
        let topics: BTreeSet<_> = topics.iter().copied().collect_tree();
        let accepted = topics
            .into_iter()
            .filter(|id| self.stop_waiting(*id, |waited| waited == node, changes));
        Outcome::Reported { accepted: accepted.count() as u32 }
    }

    /// Makes all deleted topics stop waiting for the nodes that are gone.
    pub(crate) fn forget_deleted(
        &mut self,
        is_gone: impl Fn(NodeId) -> bool,
        changes: &mut Vec<Change>,
    ) {
        for id in self.topics.ids_where(|topic| !topic.deleting_on.is_empty()) {
            self.stop_waiting(id, &is_gone, changes);
        }
    }

    /// Makes a deleted topic stop waiting for some nodes to delete their replicas, and drops it once
    /// it waits for none. Returns whether the topic changed.
    fn stop_waiting(
        &mut self,
        id: TopicId,
        is_done: impl Fn(NodeId) -> bool,
        changes: &mut Vec<Change>,
    ) -> bool {
        let Some(topic) = self.topics.get_mut(&id) else { return false };
        let before = topic.deleting_on.len();
        topic.deleting_on.retain(|node| !is_done(*node));
        let has_changed = topic.deleting_on.len() < before;
        if has_changed && topic.deleting_on.is_empty() {
            self.topics.remove(&id);
            changes.push(Change::TopicGone(id));
        }
        has_changed
    }
}
