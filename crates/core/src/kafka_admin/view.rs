//! Reads configs, replica assignments and this broker's settings.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use tidelog_metadata::{Machine, Partition, REPLICATION_FACTOR_DEFAULT_MAX, ScopedConfig};
use tidelog_types::{BrokerId, ErrorCode, PartitionId, RaftGroupId, plural};
use tracing::debug;

use super::{Admin, Response, config_scope, find_topic};
use crate::auth::{Operation, Resource};
use crate::cluster::Cluster;
use crate::{Error, Session};

/// A snapshot of the cluster metadata, for read-only admin calls. Every method authorizes the
/// caller first.
#[derive(Debug)]
pub struct AdminView {
    session: Session,
    cluster: Arc<Cluster>,
    machine: Arc<Machine>,
    live: BTreeSet<BrokerId>,
    /// The error from catching up with the controller, if that failed. The snapshot may then be
    /// stale.
    refresh_error: Option<Error>,
}

/// The replicas of a partition, and the progress of its reassignment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionInfo {
    /// The assigned brokers. The first is the preferred leader.
    pub replicas: Vec<BrokerId>,
    /// The brokers whose replicas are voters in the partition's Raft group, as its leader last
    /// reported them.
    pub voters: Vec<BrokerId>,
    /// The brokers that are assigned a replica, but are not Raft voters yet.
    pub adding: Vec<BrokerId>,
    /// The brokers whose replicas are being removed. They are no longer assigned to the partition,
    /// but its Raft group may still need them for a quorum.
    pub removing: Vec<BrokerId>,
    /// The leader, if it is alive.
    pub leader: Option<BrokerId>,
    /// The preferred leader, if its broker is alive and its replica is a Raft voter.
    pub electable_preferred_leader: Option<BrokerId>,
}

/// The settings of the responding broker.
#[derive(Clone, Debug)]
pub struct BrokerInfo {
    /// The broker's id.
    pub id: BrokerId,
    /// The broker's rack.
    pub rack: Option<String>,
    /// The advertised address of the caller's listener.
    pub address: Option<String>,
    /// The absolute path of the data directory.
    pub data_dir: PathBuf,
    /// The maximum number of client connections.
    pub connections_max: u32,
    /// Whether a Kafka client's metadata request for a missing topic creates that topic.
    pub auto_create_topics: bool,
    /// The partition count of a new topic, if the Kafka client that creates it does not specify
    /// one.
    pub default_partitions: u32,
    /// The replication factor of a topic that is created without one.
    pub default_replication_factor: u32,
    /// How long a new classic group waits for more members.
    pub group_initial_rebalance_delay: Duration,
    /// The session timeout of members of KIP-848 groups.
    pub group_session_timeout: Duration,
    /// How long an abandoned consumer group keeps its offsets. `None` if it keeps them forever.
    pub offsets_retention: Option<Duration>,
}

/// The resources that have configs.
#[derive(Clone, Debug)]
pub struct ConfigResources {
    /// The names of all topics, sorted.
    pub topics: Vec<String>,
    /// The live brokers, sorted.
    pub brokers: Vec<BrokerId>,
    /// The share groups on which a config is set, sorted.
    pub groups: Vec<String>,
}

impl Admin {
    /// Returns the latest metadata, so that a client reads the changes that it made through another
    /// broker. If the controller is unavailable, returns this broker's copy.
    #[inline(never)]
    pub fn view(&self) -> Response<'_, AdminView> {
        Box::pin(async move {
            let cluster = self.session.core.cluster()?;
            let refresh_error = cluster.refresh().await.err();
            if let Some(err) = &refresh_error {
                debug!(%err, "serving an admin request from metadata that may be stale");
            }
            let (machine, live) = (cluster.machine(), cluster.running_brokers());
            Ok(AdminView { session: self.session.clone(), cluster, machine, live, refresh_error })
        })
    }

    /// Like [`Admin::view`], for a request that needs the permission `operation` on the cluster.
    ///
    /// # Errors
    /// If the caller lacks that permission.
    pub async fn view_of_cluster(&self, operation: Operation) -> Result<AdminView, Error> {
        self.session.authorize(operation, Resource::Cluster)?;
        self.view().await
    }
}

impl AdminView {
    /// Every config of a topic, or the cluster-wide defaults if `topic` is `None`.
    ///
    /// # Errors
    /// If the caller is not authorized or the topic doesn't exist.
    pub fn configs(&self, topic: Option<&str>) -> Result<Vec<ScopedConfig>, Error> {
        let resource = topic.map_or(Resource::Cluster, Resource::Topic);
        self.session.authorize(Operation::DescribeConfigs, resource)?;
        self.configs_of(topic)
    }

    /// Lists the resources that have configs. As in Kafka, this needs a permission only on the
    /// cluster.
    ///
    /// # Errors
    /// If the caller is not authorized.
    pub fn config_resources(&self) -> Result<ConfigResources, Error> {
        self.session.authorize(Operation::DescribeConfigs, Resource::Cluster)?;
        let topics = self.machine.live_topics().filter(|topic| !topic.id.is_internal());
        let groups = self.machine.queues().configured_share_groups();
        Ok(ConfigResources {
            topics: topics.map(|topic| topic.name.to_string()).collect(),
            brokers: self.live.iter().copied().collect(),
            groups: groups.map(ToString::to_string).collect(),
        })
    }

    /// Whether the `cleanup.policy` of a topic is only `compact`, for a caller that wants to delete
    /// its records.
    ///
    /// # Errors
    /// If the caller is not authorized to do that or the topic doesn't exist.
    pub fn is_only_compacted(&self, topic: &str) -> Result<bool, Error> {
        self.session.authorize(Operation::Delete, Resource::Topic(topic))?;
        let configs = self.configs_of(Some(topic))?;
        Ok(configs.iter().any(|it| it.spec.name() == "cleanup.policy" && it.value() == "compact"))
    }

    fn configs_of(&self, topic: Option<&str>) -> Result<Vec<ScopedConfig>, Error> {
        let scope = config_scope(&self.machine, topic).map_err(|error| self.unless_stale(error))?;
        Ok(self.machine.scoped_configs(scope).unwrap_or_default())
    }

    /// The names and partition counts of the topics whose partitions the caller may describe,
    /// sorted by name.
    pub fn topics(&self) -> impl Iterator<Item = (&str, u32)> {
        let shows_all = self.session.may_describe(Resource::Cluster);
        let public = self.machine.live_topics().filter(|topic| !topic.id.is_internal());
        public
            .map(|topic| (topic.name.as_str(), topic.partitions.len() as u32))
            .filter(move |(name, _)| shows_all || self.session.may_describe(Resource::Topic(name)))
    }

    /// Describes a partition.
    ///
    /// # Errors
    /// If the caller is not authorized or the partition doesn't exist.
    pub fn partition(&self, topic: &str, number: i32) -> Result<PartitionInfo, Error> {
        // Moving a replica or a leader needs a permission only on the cluster.
        if !self.session.may_describe(Resource::Cluster) {
            self.session.authorize(Operation::Describe, Resource::Topic(topic))?;
        }
        let found = find_topic(&self.machine, topic).map_err(|error| self.unless_stale(error))?;
        let Some(partition) = usize::try_from(number).ok().and_then(|n| found.partitions.get(n))
        else {
            let count = found.partitions.len();
            let message = format!(
                "partition {number} does not exist: topic {topic} has {}",
                plural(count, "partition")
            );
            return Err(self.unless_stale(Error::new(ErrorCode::UnknownTopicOrPartition, message)));
        };
        Ok(self.describe(RaftGroupId::new(found.id, PartitionId(number as u32)), partition))
    }

    /// The settings of this broker.
    ///
    /// # Errors
    /// If the caller is not authorized.
    pub fn broker(&self) -> Result<BrokerInfo, Error> {
        self.session.authorize(Operation::DescribeConfigs, Resource::Cluster)?;
        let (config, kafka) = (&self.session.core.config, &self.session.core.config.kafka);
        let (id, brokers) = (self.cluster.me.broker, self.machine.eligible_brokers().count());
        Ok(BrokerInfo {
            id,
            rack: config.rack.clone(),
            address: self.cluster.address(id, &self.session.listener()),
            data_dir: self.absolute_data_dir(),
            connections_max: config.limits.connections,
            auto_create_topics: kafka.auto_create_topics,
            default_partitions: kafka.default_partitions,
            default_replication_factor: REPLICATION_FACTOR_DEFAULT_MAX.min(brokers as u32),
            group_initial_rebalance_delay: kafka.group_initial_rebalance_delay.0,
            group_session_timeout: kafka.group_session_timeout.0,
            offsets_retention: Some(kafka.offsets_retention.0).filter(|time| !time.is_zero()),
        })
    }

    /// The absolute path of this broker's data directory, and the free space on its disk if that has
    /// been measured.
    ///
    /// # Errors
    /// If the caller is not authorized.
    pub fn data_dir(&self) -> Result<(PathBuf, Option<u64>), Error> {
        self.session.authorize(Operation::Describe, Resource::Cluster)?;
        Ok((self.absolute_data_dir(), self.cluster.node.free_bytes()))
    }

    fn absolute_data_dir(&self) -> PathBuf {
        let path = &self.session.core.config.data_dir;
        std::path::absolute(path).unwrap_or_else(|_| path.clone())
    }

    /// The topic, partition and log size in bytes of each replica on this broker.
    ///
    /// # Errors
    /// If the caller is not authorized.
    pub fn replica_sizes(&self) -> Result<Vec<(String, u32, u64)>, Error> {
        self.session.authorize(Operation::Describe, Resource::Cluster)?;
        let hosted = self.cluster.hosted.all().into_iter();
        let public = hosted.filter(|replica| !replica.group.topic.is_internal());
        Ok(public.map(|it| (it.topic.to_string(), it.group.partition.0, it.log_bytes())).collect())
    }

    fn describe(&self, group: RaftGroupId, partition: &Partition) -> PartitionInfo {
        let replicas = partition.replicas.clone();
        let current = partition.voters.iter().filter(|node| !self.machine.has_removed(**node));
        let mut voters: Vec<_> = current.map(|node| node.broker).collect();
        voters.dedup();
        let is_electable =
            |node| partition.voters.contains(&node) && self.live.contains(&node.broker);
        let preferred =
            self.machine.preferred_leader(group, is_electable).filter(|node| is_electable(*node));
        let leader = self.cluster.leader_of(group).map(|(leader, _)| leader.broker);
        let is_live = |id: &BrokerId| self.live.contains(id);
        PartitionInfo {
            adding: replicas.iter().copied().filter(|id| !voters.contains(id)).collect(),
            removing: partition.brokers().into_iter().filter(|id| !replicas.contains(id)).collect(),
            leader: leader.filter(is_live),
            electable_preferred_leader: preferred.map(|node| node.broker),
            replicas,
            voters,
        }
    }

    /// Chooses the error for a topic or partition that is missing from this snapshot. Normally that
    /// is `not_found`. If refreshing the metadata failed, the topic or partition may exist after
    /// all, so this returns the error from the refresh instead.
    fn unless_stale(&self, not_found: Error) -> Error {
        self.refresh_error.clone().unwrap_or(not_found)
    }
}

impl PartitionInfo {
    /// Whether replicas are being added or removed.
    #[must_use]
    pub fn is_reassigning(&self) -> bool {
        !self.adding.is_empty() || !self.removing.is_empty()
    }
}
