//! The commands in the metadata log. `command_encoding` has their format.
//!
//! The proposer chooses all random values (ids, tokens and the broker at which round-robin
//! placement starts) and puts them into the command, so that every replica gets the same result.

use tidelog_state::ClusterId;
use tidelog_types::{BrokerId, FeatureLevel, LogPosition, NodeId, RaftGroupId, Term, TopicId};

use crate::balancer::PartitionMove;
use crate::{
    BrokerSpec, ClusterSetting, MirrorChange, PlannedMove, QueueChange, SchemaChange,
    SecurityChange, TieringChange,
};

/// A command to the metadata Raft group. Every command is safe to propose again if its response was
/// lost.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// Bootstraps the cluster. All other commands are rejected until this one is applied.
    FormCluster {
        /// The new cluster's id.
        cluster: ClusterId,
        /// The initial feature level, which all initial brokers support.
        level: FeatureLevel,
        /// The initial brokers.
        brokers: Vec<BrokerSpec>,
    },
    /// Records a broker's addresses, rack and software when it starts. The broker must already
    /// belong to the cluster, as an initial broker or by joining.
    RegisterBroker {
        /// The broker.
        broker: BrokerSpec,
    },
    /// Admits a broker with an empty data directory and gives it a new incarnation number, so that
    /// Raft treats it as a new node. An unknown broker id is added to the cluster.
    RenewBroker {
        /// The broker.
        broker: BrokerId,
        /// A random, nonzero idempotency token that stays the same across retries.
        token: u128,
    },
    /// Adds a broker that has no configured id, and assigns it an unused one.
    JoinBroker {
        /// A random, nonzero idempotency token that stays the same across retries.
        token: u128,
    },
    /// Creates a topic.
    CreateTopic {
        /// The topic's random id.
        topic: TopicId,
        /// The topic's name.
        name: String,
        /// The number of partitions, or `None` for the default.
        partitions: Option<u32>,
        /// The number of replicas per partition, or `None` for the default.
        replication_factor: Option<u32>,
        /// Config overrides, as pairs of Kafka's config name and a value.
        configs: Vec<(String, String)>,
        /// The random starting position for round-robin placement; see [`place`](crate::place).
        rotation: u32,
        /// Brokers that the proposing broker cannot reach. One of them is chosen to start a
        /// partition's first election only if all the partition's replicas are unreachable. From
        /// [`FeatureLevel::PLACEMENT`] on, they get replicas only if there are too few other
        /// brokers.
        unreachable: Vec<BrokerId>,
    },
    /// Deletes a topic. Its name can be reused immediately.
    DeleteTopic {
        /// The topic.
        topic: TopicId,
    },
    /// Changes configs atomically.
    SetConfigs {
        /// The topic to configure, or the cluster-wide defaults.
        scope: ConfigScope,
        /// The changes.
        changes: Vec<ConfigChange>,
    },
    /// Records which nodes lead which partitions. The first report for a partition marks the end of
    /// its creation.
    ReportLeaders {
        /// One per partition.
        reports: Vec<LeaderReport>,
    },
    /// Records that a node has deleted its replicas of these deleted topics.
    ReportDeleted {
        /// The node.
        node: NodeId,
        /// The topics.
        topics: Vec<TopicId>,
    },
    /// Raises a topic's partition count.
    AddPartitions {
        /// The topic.
        topic: TopicId,
        /// The new total number of partitions.
        partitions: u32,
        /// The random starting position for round-robin placement.
        rotation: u32,
        /// Brokers that the proposer cannot reach; see [`Command::CreateTopic`].
        unreachable: Vec<BrokerId>,
    },
    /// Reassigns partitions to new sets of brokers, atomically. Their leaders then move the
    /// replicas.
    MovePartitions {
        /// One per partition.
        moves: Vec<PartitionMove>,
    },
    /// Records the voters of partitions, as reported by their leaders. Stale reports are ignored.
    ReportMembers {
        /// One per partition.
        reports: Vec<MembersReport>,
    },
    /// Records that a node has deleted its replicas of partitions that have moved to other brokers.
    ReportLeft {
        /// The node.
        node: NodeId,
        /// The partitions' Raft groups.
        groups: Vec<RaftGroupId>,
    },
    /// Starts or cancels the drain of a broker.
    DrainBroker {
        /// The broker.
        broker: BrokerId,
        /// True to start the drain, false to cancel it.
        draining: bool,
    },
    /// Permanently removes a drained broker from the cluster.
    RemoveBroker {
        /// The broker.
        broker: BrokerId,
    },
    /// Raises the feature level irreversibly. Propose this only after
    /// [`Machine::check_finalize`](crate::Machine::check_finalize) succeeds: an old broker that
    /// doesn't know the command could apply neither it nor any later log entry.
    FinalizeUpgrade {
        /// The new level.
        level: FeatureLevel,
    },
    /// Allocates a block of producer ids to a broker. A retry wastes a block, which is harmless.
    AllocateProducerIds {
        /// The requesting broker, recorded only for debugging.
        broker: BrokerId,
    },
    /// Creates partitions on the given brokers, in a new or an existing topic. Needs
    /// [`FeatureLevel::KAFKA`].
    CreateAssigned {
        /// The topic's id, which is random for a new topic.
        topic: TopicId,
        /// Whether the topic is new.
        target: AssignmentTarget,
        /// The replicas of each new partition, in partition order. The first replica is the
        /// preferred leader.
        assignments: Vec<Vec<BrokerId>>,
        /// Brokers that the proposing broker cannot reach. One of them is chosen to start a
        /// partition's first election only if all the partition's replicas are unreachable.
        unreachable: Vec<BrokerId>,
    },
    /// Changes users, tokens, ACLs and quotas atomically. Needs [`FeatureLevel::SECURITY`].
    ChangeSecurity {
        /// The changes, which are applied in order.
        changes: Vec<SecurityChange>,
    },
    /// Changes a queue or an exchange. Needs [`FeatureLevel::QUEUES`].
    ChangeQueues {
        /// The change.
        change: QueueChange,
    },
    /// Changes the schema registry. Needs [`FeatureLevel::SCHEMAS`].
    ChangeSchemas {
        /// The change.
        change: SchemaChange,
    },
    /// Changes a mirror. Needs [`FeatureLevel::MIRRORING`].
    ChangeMirror {
        /// The mirror's name.
        name: String,
        /// The change.
        change: MirrorChange,
    },
    /// Makes topics read-only, or writable again. Needs [`FeatureLevel::MIRRORING`].
    SetReadOnly {
        /// The topics, which must not be mirrors.
        topics: Vec<TopicId>,
        /// False to make them writable.
        is_read_only: bool,
    },
    /// Changes what the cluster knows about its object store. Needs [`FeatureLevel::TIERING`].
    ChangeTiering {
        /// The change.
        change: TieringChange,
    },
    /// Starts the planned moves whose partitions have not changed since. Needs
    /// [`FeatureLevel::BALANCER`].
    Balance {
        /// One per partition.
        moves: Vec<PlannedMove>,
    },
    /// Sets cluster settings atomically, or resets those without a value. Needs
    /// [`FeatureLevel::BALANCER`].
    SetClusterSettings {
        /// The changes.
        changes: Vec<(ClusterSetting, Option<u64>)>,
    },
    /// Makes writable topics read-only, because another cluster promotes its copies of them. Needs
    /// [`FeatureLevel::REPORTS`].
    FreezeForPromotion {
        /// The topics, which must not be mirrors.
        topics: Vec<TopicId>,
        /// The id of the other cluster.
        cluster: String,
    },
    /// Stores the report of a move, or adds to it. Needs [`FeatureLevel::REPORTS`].
    ReportMove {
        /// The report.
        report: Box<crate::MoveReport>,
    },
    /// Records that all keys of an indexed topic are in their partitions. It does nothing if the topic
    /// has another hash by now. Needs [`FeatureLevel::SAFE_DEFAULTS`].
    ConfirmKeyPlacement {
        /// The topic.
        topic: TopicId,
        /// The value of `key.hash` that the keys were checked against.
        hash: String,
    },
}

/// The topic that gets the partitions of a [`Command::CreateAssigned`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AssignmentTarget {
    /// The command creates the topic.
    NewTopic {
        /// The topic's name.
        name: String,
        /// Config overrides, as pairs of Kafka's config name and a value.
        configs: Vec<(String, String)>,
    },
    /// The command adds partitions to the topic.
    ExistingTopic {
        /// The number of the first new partition, which must equal the topic's partition count.
        first_partition: u32,
    },
}

/// The scope to which a config change applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConfigScope {
    /// The cluster-wide defaults for all topics.
    Cluster,
    /// One topic.
    Topic(TopicId),
}

/// A change to one config.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigChange {
    /// Kafka's name of the key.
    pub key: String,
    /// The new value. `None` removes the override, so that the default applies again.
    pub value: Option<String>,
}

/// A report that a node has become the leader of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaderReport {
    /// The partition's Raft group.
    pub group: RaftGroupId,
    /// The leader's term.
    pub term: Term,
    /// The leader.
    pub leader: NodeId,
}

/// A leader's report of the voters in its partition's Raft group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MembersReport {
    /// The partition's Raft group.
    pub group: RaftGroupId,
    /// The position of the committed membership entry in the partition's log.
    pub at: LogPosition,
    /// The voters. A joint configuration is never reported.
    pub voters: Vec<NodeId>,
    /// The version of the partition's replica assignment that the leader acted on; see
    /// [`Partition::revision`](crate::Partition::revision).
    ///
    /// A report from a deposed leader must never cause a replica to be deleted. The leader
    /// therefore first reads this version, then confirms its leadership with a quorum, and only
    /// then reads the voters.
    pub revision: u32,
}
