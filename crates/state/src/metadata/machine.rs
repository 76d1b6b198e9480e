//! The replicated state of the metadata Raft group.

use std::collections::BTreeMap;
use std::sync::Arc;

use imbl::OrdMap;
use tidelog_types::batch::Codec;
use tidelog_types::{
    BrokerId, ErrorCode, FeatureLevel, Incarnation, LogPosition, NodeId, PartitionId, ProducerId,
    RaftGroupId, Timestamp, TopicId, TopicName,
};

use super::balancer::BalancerTables;
use super::config::resolve;
use super::config_overrides::{Catalog, invalid_config};
use super::mirrors::Ledgers;
use super::queues::QUEUE_PROTECTION;
use super::topic_table::TopicTable;
use super::{
    AssignmentTarget, Broker, CONFIG_KEYS, Change, ClusterId, Command, ConfigChange, ConfigEntry,
    ConfigKey, ConfigOverrides, ConfigScope, ConfigValue, MirrorTables, Outcome, Partition,
    QueueTables, Rejection, Reply, SchemaTables, ScopedConfig, SecurityTables, TieringTables,
    TimestampPolicy, Topic, TopicConfig, TopicState,
};
use crate::DecodeError;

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
    pub(super) applied: Option<LogPosition>,
    pub(super) cluster: Option<ClusterId>,
    pub(super) feature_level: FeatureLevel,
    pub(super) brokers: BTreeMap<BrokerId, Broker>,
    /// The last incarnation number of each removed broker. A broker that reuses the id gets a
    /// higher number, so that Raft never mistakes it for the old broker.
    pub(super) removed: BTreeMap<BrokerId, Incarnation>,
    /// When each broker id was last removed. An entry stays when the id is reused, so that the old
    /// broker's TLS certificates stay revoked.
    pub(super) removal_times: BTreeMap<BrokerId, Timestamp>,
    pub(super) topics: TopicTable,
    pub(super) names: OrdMap<TopicName, TopicId>,
    pub(super) configs: ConfigOverrides,
    pub(super) producer_id_next: i64,
    pub(super) security: Arc<SecurityTables>,
    pub(super) queues: Arc<QueueTables>,
    pub(super) schemas: Arc<SchemaTables>,
    pub(super) mirrors: Arc<MirrorTables>,
    /// Apart from `mirrors`, because a change there makes every replica check its settings.
    pub(super) ledgers: Arc<Ledgers>,
    pub(super) tiering: Arc<TieringTables>,
    pub(super) balancer: Arc<BalancerTables>,
    pub(super) move_reports: Arc<Vec<super::MoveReport>>,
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
        let skips_joining = self.feature_level >= FeatureLevel::IDS;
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
        Some(TopicConfig::resolve(&self.configs, &topic.configs))
    }

    /// How a topic treats the timestamps of produced records.
    #[must_use]
    pub fn timestamp_policy(&self, id: TopicId) -> Option<TimestampPolicy> {
        Some(TimestampPolicy::resolve(&self.configs, &self.topics.get(&id)?.configs))
    }

    /// The codec that a topic's `compression.type` asks for. Below the feature level, there is none,
    /// because it would depend on which broker leads.
    #[doc(hidden)]
    #[must_use]
    pub fn topic_codec(&self, id: TopicId) -> Option<Codec> {
        let key = ConfigKey::CompressionType;
        let value = self.topics.get(&id)?.configs.find(key).or(self.configs.find(key));
        match value.filter(|_| self.feature_level >= FeatureLevel::KAFKA_CONFIGS)? {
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
        super::snapshot::encode(self)
    }

    /// The inverse of [`Machine::encode`].
    ///
    /// # Errors
    /// If the bytes are malformed or have a newer format version.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        super::snapshot::decode(bytes)
    }

    fn dispatch(
        &mut self,
        command: &Command,
        append_time: Timestamp,
        changes: &mut Vec<Change>,
    ) -> Reply {
        if let Command::FormCluster { cluster, level, brokers } = command {
            return self.form(*cluster, *level, brokers, changes);
        }
        if self.cluster.is_none() {
            let message = "the cluster is still bootstrapping";
            return Err(Rejection::new(ErrorCode::ClusterNotFormed, message));
        }
        self.permits(command)?;
        match command {
            Command::FormCluster { .. } => unreachable!("handled above"),
            Command::RegisterBroker { broker } => self.register(broker, changes),
            Command::RenewBroker { broker, token } => self.renew(*broker, *token, changes),
            Command::JoinBroker { token } => self.join(*token, changes),
            Command::CreateTopic { .. } => self.create_topic(command, append_time, changes),
            Command::DeleteTopic { topic } => self
                .check_deletable(*topic)
                .and_then(|()| self.delete_topic(*topic, append_time, changes)),
            Command::ChangeTiering { change } => self.change_tiering(change, append_time, changes),
            Command::SetConfigs { scope, changes: wanted } => {
                self.refuse_configs_during_restore(*scope)?;
                let tiered = self.tiered_in(*scope);
                self.set_configs(*scope, wanted, changes)
                    .inspect(|_| self.remember_untiered(tiered))
            }
            Command::ReportLeaders { reports } => Ok(self.report_leaders(reports, changes)),
            Command::ReportDeleted { node, topics } => {
                Ok(self.report_deleted(*node, topics, changes))
            }
            Command::MovePartitions { moves } => self
                .move_partitions(moves, changes)
                .inspect(|_| self.pin(moves.iter().map(|one| one.group), append_time)),
            Command::Balance { moves } => Ok(self.balance(moves, append_time, changes)),
            Command::SetClusterSettings { changes } => self.set_cluster_settings(changes),
            Command::ReportMembers { reports } => Ok(self.report_members(reports, changes)),
            Command::ReportLeft { node, groups } => Ok(self.report_left(*node, groups, changes)),
            Command::DrainBroker { broker, draining } => self.drain(*broker, *draining, changes),
            Command::RemoveBroker { broker } => self.remove(*broker, append_time, changes),
            Command::FinalizeUpgrade { level } => self.finalize(*level, append_time, changes),
            Command::AllocateProducerIds { .. } => self.allocate_producer_ids(),
            Command::AddPartitions { topic, partitions, rotation, unreachable } => {
                self.add_partitions(*topic, *partitions, *rotation, unreachable, changes)
            }
            Command::ChangeSecurity { changes } => {
                self.security = Arc::new(self.security.changed(changes, append_time)?);
                Ok(Outcome::ConfigsSet)
            }
            Command::ChangeQueues { change } => self.change_queues(change, append_time, changes),
            Command::ChangeSchemas { change } => self.change_schemas(change),
            Command::ChangeMirror { name, change } => {
                self.change_mirror(name, change, append_time, changes)
            }
            Command::SetReadOnly { topics, is_read_only } => {
                self.set_read_only(topics, *is_read_only, "", append_time)
            }
            Command::FreezeForPromotion { topics, cluster } => {
                self.set_read_only(topics, true, cluster, append_time)
            }
            Command::ReportMove { report } => {
                self.report_move(report);
                Ok(Outcome::ConfigsSet)
            }
            Command::CreateAssigned { topic, target, assignments, unreachable } => {
                let (first, reply) = match *target {
                    AssignmentTarget::NewTopic { ref name, ref configs } => {
                        let new = (*topic, name.as_str(), append_time);
                        (
                            0,
                            self.create_assigned_topic(
                                new,
                                configs,
                                assignments,
                                unreachable,
                                changes,
                            ),
                        )
                    }
                    AssignmentTarget::ExistingTopic { first_partition: first } => (
                        first,
                        self.add_assigned_partitions(
                            *topic,
                            first,
                            assignments,
                            unreachable,
                            changes,
                        ),
                    ),
                };
                let numbers = (first..).take(assignments.len());
                let groups = numbers.map(|number| RaftGroupId::new(*topic, PartitionId(number)));
                reply.inspect(|_| self.pin(groups, append_time))
            }
        }
    }

    fn set_configs(
        &mut self,
        scope: ConfigScope,
        wanted: &[ConfigChange],
        changes: &mut Vec<Change>,
    ) -> Reply {
        let pairs = wanted.iter().map(|change| (change.key.as_str(), change.value.as_deref()));
        self.require_for_configs(pairs.clone())?;
        let (configs, change) = match scope {
            ConfigScope::Cluster => (&mut self.configs, Change::ClusterConfig),
            ConfigScope::Topic(id) if id.is_internal() => {
                return Err(super::topics::internal_topic(id));
            }
            ConfigScope::Topic(id) => {
                let live = self.topics.get_mut(&id).filter(|t| t.state == TopicState::Live);
                let topic = live.ok_or_else(|| unknown_topic(id))?;
                (&mut topic.configs, Change::TopicConfig(id))
            }
        };
        let mut changed = configs.clone();
        let protects = pairs.clone().any(|pair| pair == (QUEUE_PROTECTION, Some("true")));
        if !changed.change(Catalog::at(self.feature_level), pairs)? && !protects {
            return Ok(Outcome::ConfigsSet);
        }
        match (scope, changed.first_event_config()) {
            (ConfigScope::Cluster, Some(name)) => {
                return Err(invalid_config(format!("{name} can only be set on a topic")));
            }
            // Such a queue deletes the records that it has finished.
            (ConfigScope::Topic(id), _)
                if changed.is_versioned() && self.queues.on_topic(id).any(|it| it.owns_topic) =>
            {
                let message = "a topic that was created for a queue cannot have key.versions";
                return Err(invalid_config(message.to_owned()));
            }
            _ => changed.check_change(configs)?,
        }
        *configs = changed;
        changes.push(change);
        if let (ConfigScope::Topic(id), true) = (scope, protects) {
            self.protect_guests(id);
        }
        Ok(Outcome::ConfigsSet)
    }

    pub(super) fn live_partition_mut(&mut self, group: RaftGroupId) -> Option<&mut Partition> {
        let topic = self.topics.get_mut(&group.topic).filter(|t| t.state == TopicState::Live)?;
        topic.partitions.get_mut(group.partition.0 as usize)
    }

    fn allocate_producer_ids(&mut self) -> Reply {
        let first = self.producer_id_next;
        let Some(next) = first.checked_add(i64::from(PRODUCER_IDS_PER_BLOCK)) else {
            let message = "the cluster has run out of producer ids";
            return Err(Rejection::new(ErrorCode::ResourceExhausted, message));
        };
        self.producer_id_next = next;
        Ok(Outcome::ProducerIds { first: ProducerId(first), count: PRODUCER_IDS_PER_BLOCK })
    }
}

pub(super) fn unknown_topic(id: TopicId) -> Rejection {
    Rejection::new(ErrorCode::UnknownTopicOrPartition, format!("no topic has id {id}"))
}

pub(super) fn unknown_broker(id: BrokerId) -> Rejection {
    Rejection::new(ErrorCode::InvalidRequest, format!("the cluster has no broker {id}"))
}

/// The partitions of a topic, with their Raft group ids.
pub(super) fn groups(topic: &Topic) -> impl Iterator<Item = (RaftGroupId, &Partition)> {
    let group = |n: usize| RaftGroupId::new(topic.id, PartitionId(n as u32));
    topic.partitions.iter().enumerate().map(move |(n, partition)| (group(n), partition))
}
