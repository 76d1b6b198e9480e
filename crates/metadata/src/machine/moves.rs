//! Partition reassignment.
//!
//! A move only sets a new *target*: the list of brokers that should hold the partition's replicas.
//! The partition's leader then changes the Raft membership step by step, and reports each change. A
//! node that is dropped from the target goes through three states:
//!
//! 1. *Leaving.* The Raft group may still need the node for its quorum, so the node keeps its
//!    replica.
//! 2. *Released.* A report has shown that the voters match the target. The node deletes its
//!    replica.
//! 3. *Gone.* The node has reported the deletion, and the partition can be assigned to it again.
//!
//! A node that is deleting its replica must never become a voter again, even if the node or a
//! leader has stale metadata. Two rules ensure this:
//!
//! - Each target has a version number, its *revision*. A leader reads the revision, then confirms
//!   its leadership with a quorum, and then reports the voters with that revision. The report
//!   releases nodes only if the revision is still current.
//! - A leader acts only on a target that it read after it was elected.
//!
//! So a leader with an older target that still lists the node has been deposed, and cannot add the
//! node back. Every other leader has seen the target that drops the node.

use std::collections::BTreeSet;

use tidelog_state::Rejection;
use tidelog_types::{BrokerId, CollectTree, ErrorCode, NodeId, RaftGroupId, plural};

use crate::machine::unknown_topic;
use crate::{
    Broker, Change, Leaving, Machine, MembersReport, Outcome, Partition, PartitionMove,
    REPLICATION_FACTOR_MAX, Reply, TopicState,
};

impl Machine {
    /// Assigns partitions to new lists of brokers, atomically.
    pub(crate) fn move_partitions(
        &mut self,
        moves: &[PartitionMove],
        changes: &mut Vec<Change>,
    ) -> Reply {
        let mut seen = BTreeSet::new();
        for one in moves {
            self.check_move(one)?;
            if !seen.insert(one.group) {
                let message =
                    format!("partition {} is listed twice", self.partition_name(one.group));
                return Err(Rejection::new(ErrorCode::InvalidRequest, message));
            }
        }
        let before = changes.len();
        for PartitionMove { group, replicas } in moves {
            let known = self.partition(*group).expect("it was checked above");
            if known.replicas == *replicas {
                continue;
            }
            let mut holders: BTreeSet<NodeId> = self.target_nodes(known).into_iter().collect_tree();
            holders.extend(&known.voters);
            let target = self.nodes_of(replicas);
            let partition = self.live_partition_mut(*group).expect("it was checked above");
            partition.replicas.clone_from(replicas);
            partition.revision = partition.revision.wrapping_add(1);
            partition.leave(holders, &target);
            changes.push(Change::Partition(*group));
        }
        let changed = u32::try_from(changes.len() - before).unwrap_or(u32::MAX);
        Ok(Outcome::PartitionsMove { changed })
    }

    /// Records the voters that partition leaders have reported. Once a partition's voters match its
    /// assigned replicas, its old nodes are *released*: they may now delete their replicas.
    pub(crate) fn report_members(
        &mut self,
        reports: &[MembersReport],
        changes: &mut Vec<Change>,
    ) -> Outcome {
        let before = changes.len();
        for MembersReport { group, at, voters, revision } in reports {
            let Some(known) = self.partition(*group) else { continue };
            let target: BTreeSet<NodeId> = self.target_nodes(known).into_iter().collect_tree();
            let Some(partition) = self.live_partition_mut(*group) else { continue };
            let is_newer = partition.voters_at.is_none_or(|known| known < *at);
            // Don't ignore a repeated report of the same voters. The partition may since have been
            // reassigned to exactly these voters, and the report then lets the old nodes delete
            // their replicas.
            let is_same = partition.voters_at == Some(*at);
            let matches_target = partition.revision == *revision
                && voters.iter().copied().collect_tree::<BTreeSet<_>>() == target;
            let frees = matches_target && partition.leaving.iter().any(|leaving| !leaving.released);
            if !(is_newer || is_same && frees) {
                continue;
            }
            partition.voters.clone_from(voters);
            partition.voters_at = Some(*at);
            if matches_target {
                partition.leaving.iter_mut().for_each(|leaving| leaving.released = true);
            }
            changes.push(Change::Partition(*group));
        }
        let accepted = u32::try_from(changes.len() - before).unwrap_or(u32::MAX);
        Outcome::Reported { accepted }
    }

    /// Records that `node` has deleted its replicas of partitions that moved off it, so that they
    /// can be assigned to it again.
    pub(crate) fn report_left(
        &mut self,
        node: NodeId,
        groups: &[RaftGroupId],
        changes: &mut Vec<Change>,
    ) -> Outcome {
        let before = changes.len();
        for group in groups {
            let Some(partition) = self.live_partition_mut(*group) else { continue };
            if partition.has_released(node) {
                partition.leaving.retain(|leaving| leaving.node != node);
                changes.push(Change::Partition(*group));
            }
        }
        let accepted = u32::try_from(changes.len() - before).unwrap_or(u32::MAX);
        Outcome::Reported { accepted }
    }

    /// Stops waiting for nodes that no longer exist to delete their replicas of moved partitions,
    /// because they will never report the deletion. `is_gone` identifies those nodes.
    pub(crate) fn forget_left(&mut self, is_gone: impl Fn(NodeId) -> bool) {
        for id in self.topics.ids_where(|topic| {
            topic.partitions.iter().any(|partition| !partition.leaving.is_empty())
        }) {
            for partition in
                &mut self.topics.get_mut(&id).expect("the topic was just found").partitions
            {
                partition.leaving.retain(|leaving| !is_gone(leaving.node));
            }
        }
    }

    fn check_move(
        &self,
        PartitionMove { group, replicas }: &PartitionMove,
    ) -> Result<(), Rejection> {
        let live = self.topics.get(&group.topic).filter(|topic| topic.state == TopicState::Live);
        let topic = live.ok_or_else(|| unknown_topic(group.topic))?;
        let name = self.partition_name(*group);
        let Some(partition) = topic.partitions.get(group.partition.0 as usize) else {
            let partitions = plural(topic.partitions.len(), "partition");
            let message = format!("{name} does not exist: topic {} has {partitions}", topic.name);
            return Err(Rejection::new(ErrorCode::UnknownTopicOrPartition, message));
        };
        let rejected =
            |message: String| Err(Rejection::new(ErrorCode::InvalidReplicaAssignment, message));
        if replicas.is_empty() || replicas.len() > REPLICATION_FACTOR_MAX as usize {
            let count = replicas.len();
            return rejected(format!(
                "{name} must have 1 to {REPLICATION_FACTOR_MAX} replicas, not {count}"
            ));
        }
        let mut seen = BTreeSet::new();
        if let Some(twice) = replicas.iter().find(|id| !seen.insert(**id)) {
            return rejected(format!("{name}: broker {twice} is listed twice"));
        }
        if let Some(unknown) = replicas.iter().find(|id| !self.brokers.contains_key(id)) {
            return rejected(format!("{name}: the cluster has no broker {unknown}"));
        }
        let drains =
            |id: &&BrokerId| self.brokers[*id].is_draining && !partition.replicas.contains(*id);
        if let Some(draining) = replicas.iter().find(drains) {
            return rejected(format!("cannot move {name} to broker {draining}, which is draining"));
        }
        if partition.is_creating() {
            let message = format!("cannot move {name} until it has elected its first leader");
            return Err(Rejection::new(ErrorCode::LeaderNotAvailable, message));
        }
        if let Some(busy) =
            self.nodes_of(replicas).into_iter().find(|node| partition.has_released(*node))
        {
            let message = format!(
                "broker {} is still deleting its old replica of {name}: try again",
                busy.broker
            );
            return Err(Rejection::new(ErrorCode::ReassignmentInProgress, message));
        }
        Ok(())
    }

    pub(crate) fn nodes_of(&self, brokers: &[BrokerId]) -> Vec<NodeId> {
        brokers.iter().filter_map(|id| self.brokers.get(id)).map(Broker::node).collect()
    }

    /// A partition's name for messages, such as `orders/0`, or its id if the topic is unknown.
    #[must_use]
    pub fn partition_name(&self, group: RaftGroupId) -> String {
        match self.topics.get(&group.topic) {
            Some(topic) => format!("{}/{}", topic.name, group.partition),
            None => group.to_string(),
        }
    }
}

impl Partition {
    /// Updates `leaving`, the list of nodes that the partition is moving off, for the new
    /// assignment `target`. `holders` are the nodes that have a replica. Each holder outside
    /// `target` is added to the list, and each node in `target` is removed from it.
    fn leave(&mut self, holders: BTreeSet<NodeId>, target: &[NodeId]) {
        assert!(
            !target.iter().any(|node| self.has_released(*node)),
            "a node that is deleting its replica cannot return to the target"
        );
        self.leaving.retain(|leaving| !target.contains(&leaving.node));
        for node in holders.into_iter().filter(|node| !target.contains(node)) {
            if self.leaving.iter().all(|leaving| leaving.node != node) {
                self.leaving.push(Leaving { node, released: false });
            }
        }
        self.leaving.sort_unstable_by_key(|leaving| leaving.node);
    }
}
