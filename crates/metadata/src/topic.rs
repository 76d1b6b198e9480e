//! Topics and their partitions.

use std::collections::BTreeSet;

use tidelog_types::{
    BrokerId, CollectTree, LogPosition, NodeId, Term, Timestamp, TopicId, TopicName,
};

use crate::ConfigOverrides;

/// The maximum number of partitions in a topic.
pub const PARTITIONS_PER_TOPIC_MAX: u32 = 10_000;

/// The default number of partitions in a topic.
pub const PARTITIONS_PER_TOPIC_DEFAULT: u32 = 1;

/// The maximum replication factor.
pub const REPLICATION_FACTOR_MAX: u32 = 15;

/// The default replication factor. With fewer brokers, the default is the number of brokers.
pub const REPLICATION_FACTOR_DEFAULT_MAX: u32 = 3;

/// The lifecycle state of a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TopicState {
    /// The topic exists. Each partition has its own [`PartitionState`].
    Live,
    /// The topic is deleted and its name can be reused, but some replicas have yet to delete their
    /// data.
    Deleting,
}

/// A topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Topic {
    /// The topic id, which is never reused.
    pub id: TopicId,
    /// The topic name.
    pub name: TopicName,
    /// Whether the topic is live or being deleted.
    pub state: TopicState,
    /// When the topic was created.
    pub created: Timestamp,
    /// The topic's config overrides.
    pub configs: ConfigOverrides,
    /// The partitions, indexed by partition number.
    pub partitions: Vec<Partition>,
    /// See [`Topic::deleting_on`].
    pub(crate) deleting_on: Vec<NodeId>,
    /// See [`Topic::has_placed_keys`].
    pub(crate) has_placed_keys: bool,
}

inventory!(Topic {
    TopicIds: id;
    Partitions: name, state;
    TopicConfigs: configs;
    Brokers: created, deleting_on, has_placed_keys;
} nested: partitions);

impl Topic {
    /// For a deleted topic, the nodes that have yet to report deleting their data, in ascending
    /// order.
    #[must_use]
    pub fn deleting_on(&self) -> &[NodeId] {
        &self.deleting_on
    }
}

/// The lifecycle state of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PartitionState {
    /// No leader has reported yet. An initial voter without data may bootstrap the Raft group.
    Creating,
    /// The partition has had a leader. A broker that has no data for it must not bootstrap the Raft
    /// group again, because that could discard committed records.
    Active,
}

/// The last reported leader of a partition. It can lag behind the partition's Raft group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Leader {
    /// The leader's term.
    pub term: Term,
    /// The leader's node id.
    pub node: NodeId,
}

/// A node that a partition is no longer assigned to, but that may still have a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Leaving {
    /// The node.
    pub node: NodeId,
    /// Whether the Raft group no longer needs the node. The node must then delete its replica and
    /// report that it has.
    pub released: bool,
}

/// A partition's target assignment, and the last reported state of its Raft group.
///
/// Invariants:
/// - A node that the partition is assigned to (`replicas`) is never in `leaving`.
/// - Every node that may have a replica is in `voters`, `replicas` or `leaving`.
/// - Once a node has been told to delete its replica, it stays marked as `released` until it
///   reports the deletion.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Partition {
    /// Whether the partition has had a leader.
    pub state: PartitionState,
    /// The target: the brokers that should hold a replica. The first is the preferred leader.
    pub replicas: Vec<BrokerId>,
    /// The voters last reported by the leader, or the initial voters before any report. A broker
    /// that returns with an empty disk is a new node, and is not listed until it is added again.
    pub voters: Vec<NodeId>,
    /// The position, in the partition's Raft log, of the membership entry that `voters` comes from.
    /// `None` for the initial voters.
    pub voters_at: Option<LogPosition>,
    /// The version of the replica assignment, incremented whenever `replicas` changes. A node that
    /// was removed from the assignment may delete its replica only after a leader has sent a report
    /// of its voters that carries the current version.
    pub revision: u32,
    /// The nodes whose replicas are to be removed, in ascending order.
    pub leaving: Vec<Leaving>,
    /// The voter that starts the first election, so that the replicas don't split the vote.
    pub initializer: NodeId,
    /// The last reported leader.
    pub leader: Option<Leader>,
}

inventory!(Partition {
    Brokers: state, replicas, voters, voters_at, revision, leaving, initializer, leader;
});

impl Partition {
    /// Whether the partition is still being created: no replica has reported being its leader yet.
    #[must_use]
    pub fn is_creating(&self) -> bool {
        self.state == PartitionState::Creating
    }

    /// Whether the partition is moving off the node, but its Raft group may still need the node for
    /// a quorum.
    #[must_use]
    pub fn may_need(&self, node: NodeId) -> bool {
        self.leaving.iter().any(|leaving| leaving.node == node && !leaving.released)
    }

    /// All brokers that the partition uses: the assigned brokers, the brokers of its Raft voters,
    /// and the brokers that it is moving off but may still need for a quorum.
    #[must_use]
    pub fn brokers(&self) -> BTreeSet<BrokerId> {
        let voters = self.voters.iter().map(|node| node.broker);
        let needed = self.leaving.iter().filter(|leaving| !leaving.released);
        let needed = needed.map(|leaving| leaving.node.broker);
        self.replicas.iter().copied().chain(voters).chain(needed).collect_tree()
    }

    /// Whether a majority of the last reported voters satisfy the predicate `counts`.
    #[must_use]
    pub fn has_majority(&self, counts: impl Fn(&NodeId) -> bool) -> bool {
        self.voters.iter().filter(|node| counts(node)).count() > self.voters.len() / 2
    }

    /// Whether the partition has finished moving off the node, which must now delete its replica.
    #[must_use]
    pub fn has_released(&self, node: NodeId) -> bool {
        self.leaving.iter().any(|leaving| leaving.node == node && leaving.released)
    }
}
