//! Tells clients which brokers exist and which of them lead the partitions. It reads the in-memory
//! metadata, so it works while the disk is full or slow.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::{BoxFuture, FutureExt};
use tidelog_metadata::{Broker, Machine, Partition, Topic, TopicState};
use tidelog_types::{BrokerId, ErrorCode, PartitionId, RaftGroupId, TopicId, TopicName};
use tokio::time::Instant;

use crate::auth::{Operation, Resource};
use crate::cluster::{CATCH_UP_TIMEOUT, Cluster, unknown_topic};
use crate::config::HostPort;
use crate::{Error, Session};

/// How long a metadata request waits for this broker to catch up with the controller, when catching
/// up is optional. After that, the request is served from metadata that may be stale.
const OPTIONAL_REFRESH_TIMEOUT: Duration = Duration::from_millis(250);

/// The brokers that the caller can connect to: those that have the kind of listener (such as the
/// Kafka listener) that received its request.
#[derive(Clone, Debug)]
pub struct Brokers {
    /// The cluster's id.
    pub cluster_id: String,
    /// The broker that responds.
    pub local: BrokerId,
    /// Every broker that has the caller's listener, sorted by id.
    pub all: Vec<BrokerAddress>,
}

/// Where a client reaches a broker.
#[derive(Clone, Debug)]
pub struct BrokerAddress {
    /// The broker.
    pub id: BrokerId,
    /// Its advertised address on the caller's listener.
    pub address: HostPort,
    /// Its rack.
    pub rack: Option<String>,
    /// Whether the responding broker or most others can reach it.
    pub is_live: bool,
    /// How long the responding broker has considered it dead. Zero if it does not.
    pub down_for: Duration,
}

/// A topic, as a client names it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TopicRef {
    /// By name.
    Name(String),
    /// By id.
    Id(TopicId),
}

/// A topic and the placement of its partitions.
#[derive(Clone, Debug)]
pub struct TopicLayout {
    /// The topic's name.
    pub name: TopicName,
    /// The topic's id.
    pub id: TopicId,
    /// The partitions, indexed by their number.
    pub partitions: Vec<PartitionLayout>,
}

/// The placement of a partition.
#[derive(Clone, Debug)]
pub struct PartitionLayout {
    /// The leader, if it is alive and has the caller's listener.
    pub leader: Option<BrokerId>,
    /// The latest known leader epoch, or `None` before the first election.
    pub leader_epoch: Option<i32>,
    /// The brokers that are assigned a replica, starting with the preferred leader. They are
    /// followed by any Raft voters that a reassignment is removing.
    pub replicas: Vec<BrokerId>,
    /// The live voters that do not lag, which correspond to Kafka's in-sync replicas.
    pub live_voters: Vec<BrokerId>,
    /// The replicas on brokers that are down.
    pub offline: Vec<BrokerId>,
}

impl Session {
    /// Returns the cluster's id, which needs no permission.
    ///
    /// # Errors
    /// If this broker has no metadata yet.
    pub fn cluster_id(&self) -> Result<String, Error> {
        Ok(self.core.cluster()?.id.clone())
    }

    /// Lists the brokers. As in Kafka, this needs no permission.
    ///
    /// # Errors
    /// If this broker has no metadata yet.
    pub fn brokers(&self) -> Result<Brokers, Error> {
        let cluster = self.core.cluster()?;
        let (machine, live) = (cluster.machine(), cluster.running_brokers());
        let listener = self.listener().name();
        let describe = |broker: &Broker| {
            let at = broker.address(&listener)?;
            let address = HostPort { host: at.host.clone(), port: at.port };
            let (id, rack) = (broker.id, broker.rack.clone());
            let is_live = live.contains(&id);
            let down_for = if is_live { Duration::ZERO } else { cluster.down_for(id) };
            Some(BrokerAddress { id, address, rack, is_live, down_for })
        };
        let all: Vec<_> = machine.brokers().filter_map(describe).collect();
        if !all.iter().any(|broker| broker.id == cluster.me.broker)
            || cluster.precedes_own_admission()
        {
            return Err(self.core.unavailable("starting"));
        }
        Ok(Brokers { cluster_id: cluster.id.clone(), local: cluster.me.broker, all })
    }

    /// The name of the topic with this id, unless it is deleted or internal. Authorization is left
    /// to the call that then uses the name.
    #[must_use]
    pub fn topic_name(&self, id: TopicId) -> Option<TopicName> {
        let machine = self.core.running()?.machine();
        find(&machine, &TopicRef::Id(id)).map(|topic| topic.name.clone())
    }

    /// Describes every topic that the caller may describe, sorted by name.
    #[inline(never)]
    pub fn all_topic_layouts(&self) -> BoxFuture<'_, Result<Vec<TopicLayout>, Error>> {
        async move {
            let cluster = self.core.cluster()?;
            // Try to catch up with the controller, so that the list reflects a topic that the
            // client has just created or deleted through another broker.
            let _ = cluster.catch_up_in_memory(Instant::now() + OPTIONAL_REFRESH_TIMEOUT).await;
            let (machine, live) = (cluster.machine(), cluster.running_brokers());
            let visible = machine.live_topics().filter(|topic| {
                !topic.id.is_internal() && self.may_describe(Resource::Topic(topic.name.as_str()))
            });
            Ok(visible.map(|topic| self.layout(&cluster, &machine, &live, topic)).collect())
        }
        .boxed()
    }

    /// Describes topics, with one result for each. It refreshes the metadata before it reports that
    /// a topic does not exist.
    #[inline(never)]
    pub fn topic_layouts<'a>(
        &'a self,
        topics: &'a [TopicRef],
    ) -> BoxFuture<'a, Result<Vec<Result<TopicLayout, Error>>, Error>> {
        async move {
            let cluster = self.core.cluster()?;
            let (known, mut refreshed) = (cluster.machine(), Ok(()));
            if topics.iter().any(|topic| find(&known, topic).is_none()) {
                refreshed = cluster.catch_up(Instant::now() + CATCH_UP_TIMEOUT).await;
            } else if !cluster.has_caught_up() {
                // Try to catch up after a restart: with an outdated partition count, a producer
                // would send keys to the wrong partitions.
                let _ = cluster.catch_up_in_memory(Instant::now() + OPTIONAL_REFRESH_TIMEOUT).await;
            }
            let (machine, live) = (cluster.machine(), cluster.running_brokers());
            let describe = |wanted: &TopicRef| {
                let found = find(&machine, wanted);
                let name = match wanted {
                    TopicRef::Name(name) => Some(name.as_str()),
                    TopicRef::Id(_) => found.map(|topic| topic.name.as_str()),
                };
                if let Some(name) = name {
                    self.authorize(Operation::Describe, Resource::Topic(name))?;
                }
                let missing = || refreshed.clone().err().unwrap_or_else(|| not_found(wanted));
                let layout = self.layout(&cluster, &machine, &live, found.ok_or_else(missing)?);
                for (number, _) in (0..)
                    .zip(&layout.partitions)
                    .filter(|(_, partition)| partition.leader.is_none())
                {
                    cluster.hosted.expedite(RaftGroupId::new(layout.id, PartitionId(number)));
                }
                Ok(layout)
            };
            Ok(topics.iter().map(describe).collect())
        }
        .boxed()
    }

    fn layout(
        &self,
        cluster: &Cluster,
        machine: &Machine,
        live: &BTreeSet<BrokerId>,
        topic: &Topic,
    ) -> TopicLayout {
        let listener = self.listener().name();
        let is_reachable = |id: &BrokerId| {
            let address = machine.broker(*id).and_then(|it| it.address(&listener));
            live.contains(id) && address.is_some()
        };
        let describe = |(number, partition): (u32, &Partition)| {
            let group = RaftGroupId::new(topic.id, PartitionId(number));
            let leader = cluster.leader_of(group);
            let voters = || partition.voters.iter().map(|node| node.broker);
            let mut replicas = partition.replicas.clone();
            replicas.extend(voters().filter(|id| !partition.replicas.contains(id)));
            let in_sync = cluster.replication(machine, live, group, partition).in_sync;
            PartitionLayout {
                leader: leader.map(|(node, _)| node.broker).filter(is_reachable),
                leader_epoch: leader.map(|(_, term)| term.to_leader_epoch()),
                live_voters: replicas.iter().copied().filter(|id| in_sync.contains(id)).collect(),
                offline: replicas.iter().copied().filter(|id| !live.contains(id)).collect(),
                replicas,
            }
        };
        let partitions = (0..).zip(&topic.partitions).map(describe).collect();
        TopicLayout { name: topic.name.clone(), id: topic.id, partitions }
    }
}

/// Finds a live topic that is not internal.
fn find<'a>(machine: &'a Machine, topic: &TopicRef) -> Option<&'a Topic> {
    let found = match topic {
        TopicRef::Name(name) => machine.topic_by_name(name),
        TopicRef::Id(id) => machine.topic(*id),
    };
    found.filter(|topic| topic.state == TopicState::Live && !topic.id.is_internal())
}

fn not_found(topic: &TopicRef) -> Error {
    match topic {
        TopicRef::Name(name) => match TopicName::new(name) {
            Ok(_) => unknown_topic(name),
            Err(invalid) => Error::new(ErrorCode::InvalidTopic, invalid.to_string()),
        },
        TopicRef::Id(id) => Error::new(ErrorCode::UnknownTopicId, format!("no topic has id {id}")),
    }
}
