//! The replicated state of the metadata Raft group.
//!
//! `dispatch` passes each command to the module of its subject. These modules hold every rule that
//! involves more than one table, such as which records retention spares for a queue. The tables and the
//! commands are in the modules beside this one, which know nothing of the [`Machine`].

mod admission;
mod assignment;
mod balancer;
mod diff;
mod dispatch;
pub(crate) mod features;
mod key_placement;
mod leaders;
pub(crate) mod legacy;
mod mirror_schema_ids;
mod mirror_seeds;
mod mirrors;
mod move_reports;
mod moves;
mod queue_protection;
mod queue_readers;
mod queue_upgrade;
mod queues;
mod racks;
mod registry;
mod replay;
mod reports;
mod restore;
mod routes;
mod schemas;
mod size_limit;
pub(crate) mod snapshot;
mod tier_policy;
mod tiering;
mod topics;

use std::collections::BTreeMap;
use std::sync::Arc;

use imbl::OrdMap;
use tidelog_state::{ClusterId, DecodeError, Rejection};
use tidelog_types::batch::Codec;
use tidelog_types::{
    BrokerId, ErrorCode, FeatureLevel, Incarnation, LogPosition, NodeId, PartitionId, RaftGroupId,
    Timestamp, TopicId, TopicName,
};

use crate::balancer::BalancerTables;
use crate::config::resolve;
use crate::mirrors::Ledgers;
use crate::topic_table::TopicTable;
use crate::{
    Broker, CONFIG_KEYS, Change, Command, ConfigEntry, ConfigKey, ConfigOverrides, ConfigScope,
    ConfigValue, MirrorTables, Outcome, Partition, QueueTables, Reply, SchemaTables, ScopedConfig,
    SecurityTables, TieringTables, TimestampPolicy, Topic, TopicConfig, TopicState,
};

/// How many producer ids a broker gets at a time.
pub const PRODUCER_IDS_PER_BLOCK: u32 = 1_000;

/// The result of applying a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Applied {
    /// The response for the proposer.
    pub reply: Reply,
    /// The changes that brokers have to react to.
    pub changes: Vec<Change>,
}

/// The cluster's metadata, built by applying the metadata log. A clone shares the large tables.
///
/// Invariants:
/// - Entries are applied exactly once, in index order.
/// - The cluster is bootstrapped once, and no other command is accepted before that.
/// - `names` indexes exactly the live topics.
/// - Producer ids, incarnations and the feature level never decrease.
/// - A rejected command changes nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Machine {
    pub(crate) applied: Option<LogPosition>,
    pub(crate) cluster: Option<ClusterId>,
    pub(crate) feature_level: FeatureLevel,
    pub(crate) brokers: BTreeMap<BrokerId, Broker>,
    /// The last incarnation number of each removed broker. A broker that reuses the id gets a
    /// higher number, so that Raft never mistakes it for the old broker.
    pub(crate) removed: BTreeMap<BrokerId, Incarnation>,
    /// When each broker id was last removed. An entry stays when the id is reused, so that the old
    /// broker's TLS certificates stay revoked.
    pub(crate) removal_times: BTreeMap<BrokerId, Timestamp>,
    pub(crate) topics: TopicTable,
    pub(crate) names: OrdMap<TopicName, TopicId>,
    pub(crate) configs: ConfigOverrides,
    pub(crate) producer_id_next: i64,
    pub(crate) security: Arc<SecurityTables>,
    pub(crate) queues: Arc<QueueTables>,
    pub(crate) schemas: Arc<SchemaTables>,
    pub(crate) mirrors: Arc<MirrorTables>,
    /// Apart from `mirrors`, because a change there makes every replica check its settings.
    pub(crate) ledgers: Arc<Ledgers>,
    pub(crate) tiering: Arc<TieringTables>,
    pub(crate) balancer: Arc<BalancerTables>,
    pub(crate) move_reports: Arc<Vec<crate::MoveReport>>,
}

inventory!(Machine {
    Brokers: applied, cluster, feature_level, brokers, removed, removal_times, balancer, move_reports;
    Partitions: names;
    Defaults: configs;
    Producers: producer_id_next;
} nested: topics, security, queues, schemas, mirrors, ledgers, tiering);

impl Machine {
    /// The metadata of a cluster that has not been bootstrapped.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Advances past an entry that has no command: a no-op or a Raft membership change.
    ///
    /// # Panics
    /// If `position` doesn't directly follow the last applied entry.
    pub fn pass(&mut self, position: LogPosition) {
        if let Some(applied) = self.applied {
            assert_eq!(position.index, applied.index.next(), "entries are applied in order");
            assert!(position.term >= applied.term, "terms never decrease");
        }
        self.applied = Some(position);
    }

    /// Applies the committed command at `position`.
    ///
    /// # Panics
    /// If `position` doesn't directly follow the last applied entry.
    pub fn apply(
        &mut self,
        position: LogPosition,
        command: &Command,
        append_time: Timestamp,
    ) -> Applied {
        self.pass(position);
        let mut changes = Vec::new();
        let (cluster, level, producer_id) =
            (self.cluster, self.feature_level, self.producer_id_next);
        let reply = self.dispatch(command, append_time, &mut changes);
        if cluster.is_some() {
            assert_eq!(self.cluster, cluster, "the cluster id never changes");
            assert!(self.feature_level >= level, "the feature level never decreases");
        }
        assert!(self.producer_id_next >= producer_id, "producer ids are never reused");
        assert!(reply.is_ok() || changes.is_empty(), "a rejected command changes nothing");
        Applied { reply, changes }
    }

    /// Does a dry run of the command on a copy of the state, and returns its result.
    ///
    /// # Errors
    /// If applying the command now would reject it.
    pub fn dry_run(&self, command: &Command, now: Timestamp) -> Result<Outcome, Rejection> {
        self.preview(command, now).map(|(outcome, _)| outcome)
    }

    /// Like [`Machine::dry_run`], but also returns the changed copy of the state.
    ///
    /// # Errors
    /// If applying the command now would reject it.
    pub fn preview(&self, command: &Command, now: Timestamp) -> Result<(Outcome, Self), Rejection> {
        let mut copy = self.clone();
        let at = copy.applied().unwrap_or_default();
        let next = LogPosition { term: at.term, index: at.index.next() };
        let outcome = copy.apply(next, command, now).reply?;
        Ok((outcome, copy))
    }

    /// The last applied entry.
    #[must_use]
    pub const fn applied(&self) -> Option<LogPosition> {
        self.applied
    }

    /// The cluster id, or `None` before bootstrap.
    #[must_use]
    pub const fn cluster(&self) -> Option<ClusterId> {
        self.cluster
    }

    /// The brokers, sorted by id.
    pub fn brokers(&self) -> impl ExactSizeIterator<Item = &Broker> {
        self.brokers.values()
    }

    /// Looks up a broker by id.
    #[must_use]
    pub fn broker(&self, id: BrokerId) -> Option<&Broker> {
        self.brokers.get(&id)
    }

    /// The brokers that can receive new replicas, sorted by id. Excludes draining brokers, and
    /// brokers that have joined but not yet registered.
    pub fn eligible_brokers(&self) -> impl Iterator<Item = &Broker> {
        let skips_joining = self.skips_joining_brokers();
        self.brokers.values().filter(move |broker| {
            let waits = skips_joining && broker.is_joining();
            !broker.is_draining && !waits
        })
    }

    /// Whether the node is permanently gone, because its broker was removed or has since rejoined
    /// with an empty disk.
    #[must_use]
    pub fn has_removed(&self, node: NodeId) -> bool {
        let known = self.brokers.get(&node.broker).map(|broker| broker.incarnation);
        let removed = self.removed.get(&node.broker);
        removed.is_some_and(|last| node.incarnation <= *last)
            || known.is_some_and(|known| node.incarnation < known)
    }

    /// Whether the broker with this id was removed, and the id has not been reused since.
    #[must_use]
    pub fn was_removed(&self, id: BrokerId) -> bool {
        self.removed.contains_key(&id)
    }

    /// When a broker with this id was last removed, even if the id has been reused since. Removals
    /// below the feature level `tls` have no time.
    #[must_use]
    pub fn removed_at(&self, id: BrokerId) -> Option<Timestamp> {
        self.removal_times.get(&id).copied()
    }

    /// All topics, sorted by id, including those being deleted.
    pub fn topics(&self) -> impl ExactSizeIterator<Item = &Topic> {
        self.topics.values()
    }

    /// The live topics, sorted by name.
    pub fn live_topics(&self) -> impl ExactSizeIterator<Item = &Topic> {
        self.names.values().map(|id| &self.topics[id])
    }

    /// Looks up a topic by id, even if it is being deleted.
    #[must_use]
    pub fn topic(&self, id: TopicId) -> Option<&Topic> {
        self.topics.get(&id)
    }

    /// Looks up a live topic by name.
    #[must_use]
    pub fn topic_by_name(&self, name: &str) -> Option<&Topic> {
        self.names.get(name).map(|id| &self.topics[id])
    }

    /// Looks up a partition, even if its topic is being deleted.
    #[must_use]
    pub fn partition(&self, group: RaftGroupId) -> Option<&Partition> {
        self.topics.get(&group.topic)?.partitions.get(group.partition.0 as usize)
    }

    /// The partitions of live topics that are assigned to the broker.
    pub fn hosted_by(&self, broker: BrokerId) -> impl Iterator<Item = (RaftGroupId, &Partition)> {
        self.live_partitions().filter(move |(_, partition)| partition.replicas.contains(&broker))
    }

    /// The partitions of live topics, with their Raft group ids.
    pub fn live_partitions(&self) -> impl Iterator<Item = (RaftGroupId, &Partition)> {
        let live = self.topics.values().filter(|topic| topic.state == TopicState::Live);
        live.flat_map(groups)
    }

    /// The partitions of a topic, with their Raft group ids. There are none unless it is live.
    pub fn live_partitions_of(
        &self,
        id: TopicId,
    ) -> impl Iterator<Item = (RaftGroupId, &Partition)> {
        self.topic(id).filter(|topic| topic.state == TopicState::Live).into_iter().flat_map(groups)
    }

    /// Whether the node should host a replica of the partition. It should if any of these holds:
    /// - The node is a voter of the partition's Raft group.
    /// - The partition is assigned to the node's broker.
    /// - The partition is moving off the node, but the Raft group may still need the node for a
    ///   quorum.
    #[must_use]
    pub fn belongs_on(&self, node: NodeId, partition: &Partition) -> bool {
        if partition.has_released(node) {
            return false;
        }
        let is_current = self.brokers.get(&node.broker).is_some_and(|known| known.node() == node);
        // Until the partition has had a leader, only its initial voters may host it.
        let is_target =
            !partition.is_creating() && is_current && partition.replicas.contains(&node.broker);
        is_target || partition.voters.contains(&node) || partition.may_need(node)
    }

    /// The Raft node ids of the brokers that the partition is assigned to.
    #[must_use]
    pub fn target_nodes(&self, partition: &Partition) -> Vec<NodeId> {
        self.nodes_of(&partition.replicas)
    }

    /// The effective configuration of a topic.
    #[must_use]
    pub fn topic_config(&self, id: TopicId) -> Option<TopicConfig> {
        let topic = self.topics.get(&id)?;
        Some(self.spare_queues(topic, TopicConfig::resolve(&self.configs, &topic.configs)))
    }

    /// How a topic treats the timestamps of produced records.
    #[must_use]
    pub fn timestamp_policy(&self, id: TopicId) -> Option<TimestampPolicy> {
        Some(TimestampPolicy::resolve(&self.configs, &self.topics.get(&id)?.configs))
    }

    /// The codec that a topic's `compression.type` asks for. Below the feature level, there is none,
    /// because it would depend on which broker leads.
    #[must_use]
    pub fn topic_codec(&self, id: TopicId) -> Option<Codec> {
        let key = ConfigKey::CompressionType;
        let value = self.topics.get(&id)?.configs.find(key).or(self.configs.find(key));
        match value.filter(|_| self.applies_compression_type())? {
            ConfigValue::Word("uncompressed") => Some(Codec::None),
            ConfigValue::Word(name) => Codec::from_name(name),
            ConfigValue::Number(_) | ConfigValue::Permille(_) => None,
        }
    }

    /// Lists every topic config, sorted by name, with its cluster-wide default and, if `scope` is a
    /// topic, that topic's override. `None` if the topic is unknown.
    #[must_use]
    pub fn scoped_configs(&self, scope: ConfigScope) -> Option<Vec<ScopedConfig>> {
        let topic = match scope {
            ConfigScope::Cluster => &ConfigOverrides::default(),
            ConfigScope::Topic(id) => &self.topics.get(&id)?.configs,
        };
        Some(ScopedConfig::all(&self.configs, topic))
    }

    /// The effective values and sources of the configs in [`CONFIG_KEYS`]. `None` if the topic is
    /// unknown.
    #[must_use]
    pub fn describe_configs(&self, scope: ConfigScope) -> Option<[ConfigEntry; CONFIG_KEYS.len()]> {
        match scope {
            ConfigScope::Cluster => Some(resolve(&self.configs, &ConfigOverrides::default())),
            ConfigScope::Topic(id) => Some(resolve(&self.configs, &self.topics.get(&id)?.configs)),
        }
    }

    /// The users, tokens, ACLs and quotas. The pointer changes only when a command changes them or
    /// a snapshot is installed.
    #[must_use]
    pub const fn security(&self) -> &Arc<SecurityTables> {
        &self.security
    }

    /// Encodes a snapshot. Equal state machines produce identical bytes.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        crate::machine::snapshot::encode(self)
    }

    /// The inverse of [`Machine::encode`].
    ///
    /// # Errors
    /// If the bytes are malformed or have a newer format version.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        crate::machine::snapshot::decode(bytes)
    }

    pub(crate) fn live_partition_mut(&mut self, group: RaftGroupId) -> Option<&mut Partition> {
        let topic = self.topics.get_mut(&group.topic).filter(|t| t.state == TopicState::Live)?;
        topic.partitions.get_mut(group.partition.0 as usize)
    }
}

pub(crate) fn unknown_topic(id: TopicId) -> Rejection {
    Rejection::new(ErrorCode::UnknownTopicOrPartition, format!("no topic has id {id}"))
}

pub(crate) fn unknown_broker(id: BrokerId) -> Rejection {
    Rejection::new(ErrorCode::InvalidRequest, format!("the cluster has no broker {id}"))
}

/// The partitions of a topic, with their Raft group ids.
pub(crate) fn groups(topic: &Topic) -> impl Iterator<Item = (RaftGroupId, &Partition)> {
    let group = |n: usize| RaftGroupId::new(topic.id, PartitionId(n as u32));
    topic.partitions.iter().enumerate().map(move |(n, partition)| (group(n), partition))
}
