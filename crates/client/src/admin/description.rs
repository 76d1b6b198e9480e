//! The parameters and results of admin requests.

use std::collections::BTreeMap;
use std::time::Duration;

use tidelog_proto::v1;
use tidelog_types::{
    BrokerId, FeatureLevel, FeatureLevels, LogIndex, Offset, PartitionId, Term, Timestamp, TopicId,
    TopicName, TopicPartition,
};

use crate::Error;

/// A topic to create.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct NewTopic {
    /// The topic's name.
    pub name: TopicName,
    /// The partition count, or `None` for the cluster's default.
    pub partitions: Option<u32>,
    /// The replication factor, or `None` for the cluster's default.
    pub replication_factor: Option<u32>,
    /// Topic configs that override the cluster's defaults, by name.
    pub configs: BTreeMap<String, String>,
}

impl NewTopic {
    /// Specifies a topic that uses the cluster's defaults.
    #[must_use]
    pub fn new(name: TopicName) -> Self {
        Self { name, partitions: None, replication_factor: None, configs: BTreeMap::new() }
    }

    /// Sets the number of partitions.
    #[must_use]
    pub fn partitions(mut self, partitions: u32) -> Self {
        self.partitions = Some(partitions);
        self
    }

    /// Sets the replication factor.
    #[must_use]
    pub fn replication_factor(mut self, replicas: u32) -> Self {
        self.replication_factor = Some(replicas);
        self
    }

    /// Sets a topic config, such as `retention.ms`.
    #[must_use]
    pub fn config(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.configs.insert(name.into(), value.into());
        self
    }
}

/// The result of creating a topic.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct CreatedTopic {
    /// The topic's id, or `None` after a dry run.
    pub id: Option<TopicId>,
    /// The partition count.
    pub partitions: u32,
    /// The replication factor.
    pub replication_factor: u32,
}

/// An entry in the result of [`Admin::list_topics`](super::Admin::list_topics).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TopicSummary {
    /// The topic's name.
    pub name: TopicName,
    /// The topic's unique id.
    pub id: TopicId,
    /// The partition count.
    pub partitions: u32,
    /// The replication factor.
    pub replication_factor: u32,
}

/// A topic with its partitions and configs.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TopicFacts {
    /// The topic's name.
    pub name: TopicName,
    /// The topic's unique id. It changes if the topic is deleted and re-created.
    pub id: TopicId,
    /// When the topic was created.
    pub created: Timestamp,
    /// The partitions, ordered by number.
    pub partitions: Vec<PartitionFacts>,
    /// The effective configs, ordered by name.
    pub configs: Vec<ConfigFacts>,
}

impl TopicFacts {
    /// Returns the value of a config, or `None` if the cluster does not know the name.
    #[must_use]
    pub fn config(&self, name: &str) -> Option<&str> {
        self.configs.iter().find(|config| config.name == name).map(|config| &*config.value)
    }
}

/// The leader and replicas of a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PartitionFacts {
    /// The partition number.
    pub partition: PartitionId,
    /// The current leader, if known.
    pub leader: Option<LeaderFacts>,
    /// The brokers that are assigned a replica. The first is the preferred leader.
    pub replicas: Vec<BrokerId>,
    /// The replicas whose brokers are alive.
    pub alive_replicas: Vec<BrokerId>,
    /// The replicas that a reassignment is removing.
    pub leaving_replicas: Vec<BrokerId>,
    /// The replicas that a reassignment is adding. They are not voters yet.
    pub joining_replicas: Vec<BrokerId>,
}

impl PartitionFacts {
    /// Returns whether the partition has no reassignment in progress.
    #[must_use]
    pub fn is_settled(&self) -> bool {
        self.leaving_replicas.is_empty() && self.joining_replicas.is_empty()
    }
}

/// The leader of a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LeaderFacts {
    /// The leader's broker id.
    pub broker: BrokerId,
    /// The leader's address, if known.
    pub address: Option<String>,
    /// The leader epoch.
    pub epoch: i32,
}

/// The effective value of a topic config.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ConfigFacts {
    /// The config's name.
    pub name: String,
    /// The config's value.
    pub value: String,
    /// Where the value comes from.
    pub source: ConfigSource,
}

/// Where the value of a config comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ConfigSource {
    /// A source that this client version does not know.
    Unknown,
    /// The built-in default.
    Default,
    /// A cluster-wide topic default.
    Cluster,
    /// An override on the topic.
    Topic,
}

/// A cluster and its brokers.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ClusterFacts {
    /// The cluster id.
    pub id: String,
    /// The broker that served this request.
    pub answered_by: BrokerId,
    /// The software version of the broker that served this request.
    pub version: String,
    /// The cluster's current feature level, which is like Kafka's `metadata.version`.
    pub feature_level: FeatureLevel,
    /// The highest feature level that all brokers support. [`Admin::finalize_upgrade`] can raise
    /// the cluster's level up to this one.
    ///
    /// [`Admin::finalize_upgrade`]: super::Admin::finalize_upgrade
    pub feature_level_common: FeatureLevel,
    /// The controller (the leader of the metadata Raft group), if there is one.
    pub controller: Option<BrokerId>,
    /// The brokers, ordered by id.
    pub brokers: Vec<BrokerFacts>,
}

/// A broker in the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct BrokerFacts {
    /// The broker id.
    pub id: BrokerId,
    /// A counter that increases each time the broker rejoins with an empty data directory.
    pub incarnation: u32,
    /// The broker's rack, if configured.
    pub rack: Option<String>,
    /// Whether the broker that served this request considers this broker alive.
    pub alive: bool,
    /// Whether the broker is draining: its replicas are moving away and it receives no new ones.
    pub draining: bool,
    /// The number of partitions, including internal ones, that have a replica on this broker or
    /// whose Raft group may still need it.
    pub replicas: u32,
    /// The software that the broker ran when it last registered. Older versions don't report it.
    pub software: Option<SoftwareFacts>,
    /// The address that clients connect to.
    pub address: String,
    /// All of the broker's listeners.
    pub listeners: Vec<Listener>,
}

/// The software that a broker runs.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SoftwareFacts {
    /// The release version.
    pub version: String,
    /// The commit that it was built from, or `unknown`.
    pub commit: String,
    /// The feature levels that it supports.
    pub levels: FeatureLevels,
}

/// A listener of a broker.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Listener {
    /// The listener's name: `client`, `internal` or `http`.
    pub name: String,
    /// The advertised host.
    pub host: String,
    /// The advertised port.
    pub port: u16,
}

/// The overall health of a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum HealthStatus {
    /// All brokers are alive, and every partition has a leader and all of its replicas.
    Healthy,
    /// All partitions are available, but a broker or a replica is down.
    Degraded,
    /// A partition or the cluster's metadata cannot be written.
    Unavailable,
}

/// The cluster's health, as seen by one broker.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Health {
    /// The overall status.
    pub status: HealthStatus,
    /// A one-sentence summary for operators.
    pub summary: String,
    /// The broker that served this request.
    pub answered_by: BrokerId,
    /// The controller (the leader of the metadata Raft group), if there is one.
    pub controller: Option<BrokerId>,
    /// The brokers that are down or unreachable.
    pub dead_brokers: Vec<BrokerId>,
    /// The state of each dead broker's replicas. Empty if an older broker served this request.
    pub outages: Vec<OutageFacts>,
    /// How long a broker can be down before its replicas are rebuilt on other brokers. Zero
    /// disables rebuilding. `None` if no broker is down, or the controller was unreachable.
    pub rebuild_after: Option<Duration>,
    /// The brokers that reject produce requests because their disk is nearly full.
    pub low_on_space: Vec<BrokerId>,
    /// The brokers whose wall clock differs from the majority's by more than an hour. They use the
    /// majority's time instead.
    pub clocks_off: Vec<BrokerId>,
    /// Pairs of brokers that can connect in only one direction.
    pub one_way_links: Vec<OneWayLink>,
    /// The total number of partitions.
    pub partitions: u32,
    /// The first 1,000 partitions that have no leader.
    pub leaderless: Vec<TopicPartition>,
    /// The number of partitions that have no leader.
    pub leaderless_count: u32,
    /// The first 1,000 partitions with a replica that is down or lagging far behind.
    pub under_replicated: Vec<TopicPartition>,
    /// The number of under-replicated partitions.
    pub under_replicated_count: u32,
}

/// A broken direction between two brokers. The opposite direction works.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct OneWayLink {
    /// The broker that cannot open a connection.
    pub from: BrokerId,
    /// The broker that it cannot connect to.
    pub to: BrokerId,
}

/// A dead broker and the state of its replicas. If the controller is unreachable, only `broker` is
/// set.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct OutageFacts {
    /// The dead broker.
    pub broker: BrokerId,
    /// How long the controller has seen the broker as down. The outage may have started earlier.
    pub gone: Option<Duration>,
    /// The time until its replicas are rebuilt on other brokers. Zero means now, and `None` means
    /// that no rebuild is scheduled.
    pub rebuild_in: Option<Duration>,
    /// Whether the broker is draining.
    pub draining: bool,
    /// The number of replicas assigned to the broker.
    pub replicas: u32,
    /// The number of partitions that were reassigned away from the broker, but still have it in
    /// their Raft group.
    pub moving: u32,
    /// The brokers that would receive its replicas, with the number that each would receive.
    pub rebuilt_on: Vec<(BrokerId, u32)>,
    /// The number of replicas that no live broker can accept.
    pub without_place: u32,
    /// The number of replicas that cannot move because their partition has lost its quorum.
    pub without_quorum: u32,
}

/// Selects the offset to look up in a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum OffsetAt {
    /// The log start offset.
    Earliest,
    /// The high watermark: the offset after the last committed record.
    Latest,
    /// The first record with this timestamp or a later one, or the high watermark if there is none.
    Timestamp(Timestamp),
    /// This exact offset. Use it to find out when the record was appended.
    Offset(Offset),
}

/// The result of an offset lookup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ListedOffset {
    /// The offset.
    pub offset: Offset,
    /// The record's timestamp for [`OffsetAt::Timestamp`], or the time when the leader appended it
    /// for [`OffsetAt::Offset`]. `None` if there is no record at the offset.
    pub timestamp: Option<Timestamp>,
}

/// A partition's Raft group, as seen by one replica.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RaftFacts {
    /// The broker that served this request.
    pub answered_by: BrokerId,
    /// Whether that broker is the leader.
    pub leads: bool,
    /// The current leader, if known.
    pub leader: Option<BrokerId>,
    /// The Raft term, which is also the leader epoch.
    pub term: Term,
    /// The index of the last log entry.
    pub last_log: Option<LogIndex>,
    /// The commit index.
    pub committed: Option<LogIndex>,
    /// The index of the last applied entry.
    pub applied: Option<LogIndex>,
    /// The index of the last entry that was deleted from the start of the log.
    pub purged: Option<LogIndex>,
    /// The log start offset.
    pub log_start: Offset,
    /// The high watermark.
    pub high_watermark: Offset,
    /// The members of the Raft group.
    pub replicas: Vec<ReplicaFacts>,
    /// Why the replica is quarantined, if it is.
    pub quarantined: Option<String>,
}

/// A member of a Raft group.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ReplicaFacts {
    /// The replica's broker.
    pub broker: BrokerId,
    /// The broker's incarnation, see [`BrokerFacts::incarnation`].
    pub incarnation: u32,
    /// Whether the replica is a voter rather than a learner.
    pub voter: bool,
    /// Whether the broker that served this request considers the replica's broker alive.
    pub alive: bool,
    /// The Raft match index: the last entry known to be on the replica's disk. Only a leader
    /// reports it.
    pub matched: Option<LogIndex>,
    /// How many entries the replica is behind the leader. Only a leader reports it.
    pub lag_entries: Option<u64>,
}

/// The result of scrubbing a replica. Each list has one line of text per finding.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ScrubFacts {
    /// The number of bytes verified.
    pub bytes: u64,
    /// Corruption that was repaired immediately.
    pub mended: Vec<String>,
    /// Corruption that quarantined the replica. It stays out of its Raft group until it is
    /// repaired.
    pub stepped_out: Vec<String>,
    /// Corruption that remains, because no other replica could supply the data yet.
    pub left: Vec<String>,
}

impl From<v1::ScrubPartitionResponse> for ScrubFacts {
    fn from(response: v1::ScrubPartitionResponse) -> Self {
        let v1::ScrubPartitionResponse { bytes, mended, stepped_out, left } = response;
        Self { bytes, mended, stepped_out, left }
    }
}

impl From<TopicFacts> for CreatedTopic {
    fn from(topic: TopicFacts) -> Self {
        let replicas = topic.partitions.first().map_or(0, |partition| partition.replicas.len());
        Self {
            id: Some(topic.id),
            partitions: topic.partitions.len() as u32,
            replication_factor: replicas as u32,
        }
    }
}

impl TopicFacts {
    /// Returns the replication factor. If the partitions differ, returns the highest.
    #[must_use]
    pub fn replication_factor(&self) -> u32 {
        let replicas = self.partitions.iter().map(|partition| partition.replicas.len());
        // The cast is safe: a partition has at most 15 replicas.
        replicas.max().unwrap_or_default() as u32
    }

    pub(super) fn from_proto(address: &str, topic: v1::TopicDescription) -> Result<Self, Error> {
        Ok(Self {
            name: topic_name(address, &topic.name)?,
            id: topic_id(address, &topic.id)?,
            created: Timestamp(topic.create_time_ms),
            partitions: topic.partitions.into_iter().map(PartitionFacts::from).collect(),
            configs: topic.configs.into_iter().map(ConfigFacts::from).collect(),
        })
    }
}

impl From<v1::PartitionDescription> for PartitionFacts {
    fn from(partition: v1::PartitionDescription) -> Self {
        Self {
            partition: PartitionId(partition.partition),
            leader: partition.leader.map(LeaderFacts::from),
            replicas: brokers(partition.replicas),
            alive_replicas: brokers(partition.alive_replicas),
            leaving_replicas: brokers(partition.leaving_replicas),
            joining_replicas: brokers(partition.joining_replicas),
        }
    }
}

impl From<v1::LeaderHint> for LeaderFacts {
    fn from(hint: v1::LeaderHint) -> Self {
        Self {
            broker: hint.broker(),
            address: hint.known_address().map(str::to_owned),
            epoch: hint.leader_epoch,
        }
    }
}

impl From<v1::ConfigEntry> for ConfigFacts {
    fn from(config: v1::ConfigEntry) -> Self {
        let source = match config.source() {
            v1::ConfigSource::Unspecified => ConfigSource::Unknown,
            v1::ConfigSource::Default => ConfigSource::Default,
            v1::ConfigSource::Cluster => ConfigSource::Cluster,
            v1::ConfigSource::Topic => ConfigSource::Topic,
        };
        Self { name: config.name, value: config.value, source }
    }
}

impl From<v1::DescribeClusterResponse> for ClusterFacts {
    fn from(cluster: v1::DescribeClusterResponse) -> Self {
        Self {
            id: cluster.cluster_id,
            answered_by: BrokerId(cluster.broker_id),
            version: cluster.version,
            feature_level: level(cluster.feature_level),
            feature_level_common: level(cluster.feature_level_common),
            controller: cluster.controller_id.map(BrokerId),
            brokers: cluster.brokers.into_iter().map(BrokerFacts::from).collect(),
        }
    }
}

impl From<v1::Broker> for BrokerFacts {
    fn from(broker: v1::Broker) -> Self {
        let listeners = broker.addresses.into_iter().map(|address| Listener {
            name: address.listener,
            host: address.host,
            port: u16::try_from(address.port).unwrap_or_default(),
        });
        Self {
            id: BrokerId(broker.id),
            incarnation: broker.incarnation,
            rack: Some(broker.rack).filter(|rack| !rack.is_empty()),
            alive: broker.alive,
            draining: broker.draining,
            replicas: broker.replicas,
            software: broker.software.map(SoftwareFacts::from),
            address: broker.address,
            listeners: listeners.collect(),
        }
    }
}

impl From<v1::BrokerSoftware> for SoftwareFacts {
    fn from(software: v1::BrokerSoftware) -> Self {
        let (min, max) = (software.feature_level_min, software.feature_level_max);
        Self {
            version: software.version,
            commit: software.commit,
            levels: FeatureLevels { min: level(min), max: level(max) },
        }
    }
}

/// Converts a feature level from the wire. Brokers that predate feature levels send 0.
fn level(wire: u32) -> FeatureLevel {
    if wire == 0 { FeatureLevel::FIRST } else { FeatureLevel(wire) }
}

impl Health {
    pub(super) fn from_proto(
        address: &str,
        health: v1::ClusterHealthResponse,
    ) -> Result<Self, Error> {
        let status = match health.status() {
            v1::HealthStatus::Healthy => HealthStatus::Healthy,
            v1::HealthStatus::Degraded => HealthStatus::Degraded,
            v1::HealthStatus::Unavailable => HealthStatus::Unavailable,
            v1::HealthStatus::Unspecified => {
                return Err(Error::protocol(address, "the health status is missing"));
            }
        };
        let partitions = |named: &[v1::TopicPartition]| {
            let named = named.iter().map(TopicPartition::try_from);
            named.collect::<Result<Vec<_>, _>>().map_err(Error::from)
        };
        Ok(Self {
            status,
            answered_by: BrokerId(health.broker_id),
            controller: health.controller_id.map(BrokerId),
            dead_brokers: brokers(health.dead_broker_ids),
            outages: health.dead_brokers.into_iter().map(OutageFacts::from).collect(),
            rebuild_after: health.rebuild_after_ms.map(Duration::from_millis),
            low_on_space: brokers(health.low_on_space_broker_ids),
            clocks_off: brokers(health.clock_off_broker_ids),
            one_way_links: health.one_way_links.into_iter().map(OneWayLink::from).collect(),
            partitions: health.partitions,
            leaderless: partitions(&health.leaderless)?,
            leaderless_count: health.leaderless_count,
            under_replicated: partitions(&health.under_replicated)?,
            under_replicated_count: health.under_replicated_count,
            summary: health.summary,
        })
    }
}

impl From<v1::OneWayLink> for OneWayLink {
    fn from(link: v1::OneWayLink) -> Self {
        Self { from: BrokerId(link.from_broker_id), to: BrokerId(link.to_broker_id) }
    }
}

impl From<v1::DeadBroker> for OutageFacts {
    fn from(dead: v1::DeadBroker) -> Self {
        let onto = dead.rebuilt_on.into_iter().map(|on| (BrokerId(on.broker_id), on.replicas));
        Self {
            broker: BrokerId(dead.broker_id),
            gone: dead.gone_ms.map(Duration::from_millis),
            rebuild_in: dead.rebuild_in_ms.map(Duration::from_millis),
            draining: dead.draining,
            replicas: dead.replicas,
            moving: dead.moving,
            rebuilt_on: onto.collect(),
            without_place: dead.without_place,
            without_quorum: dead.without_quorum,
        }
    }
}

impl RaftFacts {
    pub(super) fn from_proto(address: &str, raft: v1::PartitionRaft) -> Result<Self, Error> {
        Ok(Self {
            answered_by: BrokerId(raft.broker_id),
            leads: raft.leads,
            leader: raft.leader_id.map(BrokerId),
            term: Term(raft.term),
            last_log: raft.last_log_index.map(LogIndex),
            committed: raft.committed_index.map(LogIndex),
            applied: raft.applied_index.map(LogIndex),
            purged: raft.purged_index.map(LogIndex),
            log_start: offset(address, raft.log_start)?,
            high_watermark: offset(address, raft.high_watermark)?,
            replicas: raft.replicas.into_iter().map(ReplicaFacts::from).collect(),
            quarantined: Some(raft.quarantined).filter(|reason| !reason.is_empty()),
        })
    }
}

impl From<v1::ReplicaRaft> for ReplicaFacts {
    fn from(replica: v1::ReplicaRaft) -> Self {
        Self {
            broker: BrokerId(replica.broker_id),
            incarnation: replica.incarnation,
            voter: replica.voter,
            alive: replica.alive,
            matched: replica.matched_index.map(LogIndex),
            lag_entries: replica.lag_entries,
        }
    }
}

pub(super) fn offset(address: &str, wire: i64) -> Result<Offset, Error> {
    Offset::from_wire(wire)
        .ok_or_else(|| Error::protocol(address, format!("invalid offset {wire}")))
}

pub(super) fn topic_name(address: &str, name: &str) -> Result<TopicName, Error> {
    TopicName::new(name).map_err(|error| Error::protocol(address, error.to_string()))
}

pub(super) fn topic_id(address: &str, id: &str) -> Result<TopicId, Error> {
    id.parse().map_err(|_| Error::protocol(address, format!("invalid topic id {id:?}")))
}

fn brokers(ids: Vec<u32>) -> Vec<BrokerId> {
    ids.into_iter().map(BrokerId).collect()
}
