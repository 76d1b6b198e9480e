//! The parameters and results of admin requests about topics.

use std::collections::BTreeMap;

use tidelog_proto::v1;
use tidelog_types::{BrokerId, PartitionId, Timestamp, TopicId, TopicName};

use super::decode::{brokers, topic_id, topic_name};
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
pub struct TopicDescription {
    /// The topic's name.
    pub name: TopicName,
    /// The topic's unique id. It changes if the topic is deleted and re-created.
    pub id: TopicId,
    /// When the topic was created.
    pub created: Timestamp,
    /// The partitions, ordered by number.
    pub partitions: Vec<PartitionDescription>,
    /// The effective configs, ordered by name.
    pub configs: Vec<ConfigEntry>,
    /// Why clients cannot write to the topic, if the broker says so: `read-only` or `mirror`.
    pub write_restriction: Option<String>,
}

impl TopicDescription {
    /// Returns the value of a config, or `None` if the cluster does not know the name.
    #[must_use]
    pub fn config(&self, name: &str) -> Option<&str> {
        self.configs.iter().find(|config| config.name == name).map(|config| &*config.value)
    }
}

/// The leader and replicas of a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PartitionDescription {
    /// The partition number.
    pub partition: PartitionId,
    /// The current leader. `None` if it is unknown, or if it or most voters are down.
    pub leader: Option<LeaderInfo>,
    /// The brokers that are assigned a replica. The first is the preferred leader.
    pub replicas: Vec<BrokerId>,
    /// The replicas whose brokers are alive.
    pub alive_replicas: Vec<BrokerId>,
    /// The replicas whose brokers are alive, but that lag, have lost records or are out of service.
    pub out_of_sync_replicas: Vec<BrokerId>,
    /// The replicas that a reassignment is removing.
    pub leaving_replicas: Vec<BrokerId>,
    /// The replicas that a reassignment is adding. They are not voters yet.
    pub joining_replicas: Vec<BrokerId>,
    /// Whether the partition has fewer live, current voters than its replication factor.
    pub is_under_replicated: bool,
}

impl PartitionDescription {
    /// Returns whether the partition has no reassignment in progress.
    #[must_use]
    pub fn is_settled(&self) -> bool {
        self.leaving_replicas.is_empty() && self.joining_replicas.is_empty()
    }
}

/// The leader of a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LeaderInfo {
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
pub struct ConfigEntry {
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
    /// The value is set on the topic itself, and overrides the default.
    Topic,
}

impl From<TopicDescription> for CreatedTopic {
    fn from(topic: TopicDescription) -> Self {
        let replicas = topic.partitions.first().map_or(0, |partition| partition.replicas.len());
        Self {
            id: Some(topic.id),
            partitions: topic.partitions.len() as u32,
            replication_factor: replicas as u32,
        }
    }
}

impl TopicDescription {
    /// Returns the replication factor. If the partitions differ, returns the highest.
    #[must_use]
    pub fn replication_factor(&self) -> u32 {
        let replicas = self.partitions.iter().map(|partition| partition.replicas.len());
        // The cast to `u32` cannot overflow: a partition has at most 15 replicas.
        replicas.max().unwrap_or_default() as u32
    }

    pub(super) fn from_proto(address: &str, topic: v1::TopicDescription) -> Result<Self, Error> {
        Ok(Self {
            name: topic_name(address, &topic.name)?,
            id: topic_id(address, &topic.id)?,
            created: Timestamp(topic.create_time_ms),
            partitions: topic.partitions.into_iter().map(PartitionDescription::from).collect(),
            configs: topic.configs.into_iter().map(ConfigEntry::from).collect(),
            write_restriction: Some(topic.write_restriction).filter(|text| !text.is_empty()),
        })
    }
}

impl From<v1::PartitionDescription> for PartitionDescription {
    fn from(partition: v1::PartitionDescription) -> Self {
        // Brokers before 0.3.0 don't say.
        let lacks_replica = partition.alive_replicas.len() < partition.replicas.len()
            || !partition.out_of_sync_replicas.is_empty();
        Self {
            is_under_replicated: partition.under_replicated.unwrap_or(lacks_replica),
            partition: PartitionId(partition.partition),
            leader: partition.leader.map(LeaderInfo::from),
            replicas: brokers(partition.replicas),
            alive_replicas: brokers(partition.alive_replicas),
            out_of_sync_replicas: brokers(partition.out_of_sync_replicas),
            leaving_replicas: brokers(partition.leaving_replicas),
            joining_replicas: brokers(partition.joining_replicas),
        }
    }
}

impl From<v1::LeaderHint> for LeaderInfo {
    fn from(hint: v1::LeaderHint) -> Self {
        Self {
            broker: hint.broker(),
            address: hint.known_address().map(str::to_owned),
            epoch: hint.leader_epoch,
        }
    }
}

impl From<v1::ConfigEntry> for ConfigEntry {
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
