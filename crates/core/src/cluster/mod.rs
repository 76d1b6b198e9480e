//! This broker's handle on the cluster.
//!
//! | Module | Job |
//! |---|---|
//! | this one | looks up brokers, partitions and leaders |
//! | `propose` | sends metadata changes to the controller, and catches up with it |
//! | `view` | the copy of the metadata that describe and list calls read |
//! | `hosted` | the replicas on this broker |
//! | `route` | calls the leader of a Raft group, and retries |
//! | `forward`, `connections` | send one request to another broker |
//! | `survey` | sends one request to all brokers |
//! | `capacity` | finds the brokers with room for replicas |
//! | `connectivity`, `lasting` | track the brokers that are down, and for how long |

pub(crate) mod balancer_report;
pub(crate) mod capacity;
pub mod connections;
pub(crate) mod connectivity;
pub mod forward;
pub mod hosted;
pub(crate) mod lasting;
pub(crate) mod log_names;
pub(crate) mod opening;
pub(crate) mod producer_ids;
pub(crate) mod propose;
pub(crate) mod replication;
pub mod route;
mod survey;
pub(crate) mod view;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tidelog_metadata::{Address, Broker, Machine, Software};
use tidelog_proto::v1::{Error, LeaderHint};
use tidelog_raft::{Leadership, Metadata, Node, PeerStatus};
use tidelog_state::partition::CompactionPolicy;
use tidelog_text::{Endpoint, ListenerId};
use tidelog_types::opaque::Opaque;
use tidelog_types::{
    BrokerId, CollectTree, ErrorCode, FeatureLevel, NodeId, Offset, PartitionId, RaftGroupId,
    TopicId, plural,
};
use tokio::sync::{Mutex, Notify, watch};
use tokio::time::Instant;

use self::connections::Peers;
use self::hosted::{Hosted, Replica, ReplicaState, can_serve};
use self::lasting::DownBrokers;
use self::producer_ids::ProducerIds;
pub use self::propose::rejected;
pub(crate) use self::propose::unexpected;
use self::view::View;
use crate::identity::{FIRST_INCARNATION, Identity};
use crate::{Core, LimitLog};

/// The timeout for refreshing the metadata, such as before reporting that a topic does not exist.
pub const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(2);

/// Whether the broker has found its cluster.
#[derive(Clone, Debug)]
pub(crate) enum Phase {
    /// The broker has no cluster yet. The text says what it is waiting for.
    Waiting(Arc<str>),
    /// A cluster knows the broker, but its data directory is empty. The text says what it is
    /// waiting for.
    Wiped(Arc<str>),
    /// The broker is part of a cluster.
    Running(Arc<Cluster>),
}

/// The cluster as this broker sees it.
#[derive(Debug)]
pub struct Cluster {
    /// This broker, in its current incarnation.
    pub me: NodeId,
    /// The cluster's id.
    pub id: String,
    /// The addresses that this broker advertises. The metadata has older ones until it has registered.
    pub(crate) addresses: Vec<Address>,
    /// The Raft node.
    pub node: Node,
    /// Reports the limits that the broker reaches.
    pub limits: Arc<LimitLog>,
    /// This broker's replica of the metadata.
    pub metadata: Opaque<Metadata>,
    pub(crate) view: Opaque<View>,
    /// The replicas on this broker.
    pub hosted: Opaque<Hosted>,
    pub(crate) peers: Opaque<Peers>,
    /// The producer ids that this broker may hand out.
    pub producer_ids: Opaque<ProducerIds>,
    /// Notified when a replica that was taken offline for repair (quarantined) should be reopened.
    pub(crate) reopen: Notify,
    /// How long each unreachable broker has been down. `None` unless this broker is the controller.
    pub down_brokers: Opaque<watch::Sender<Option<DownBrokers>>>,
    /// The result of the balancer's last review. `None` unless this broker is the controller.
    pub(crate) balancer: Opaque<watch::Sender<Option<Arc<balancer_report::Report>>>>,
    /// For each copy that this broker has led: the offset below which its source has confirmed a policy.
    pub cleanable: std::sync::Mutex<BTreeMap<RaftGroupId, (Offset, Option<CompactionPolicy>)>>,
    /// The replicas of deleted topics that a mirror still reads.
    pub seeds: std::sync::Mutex<BTreeMap<RaftGroupId, Arc<hosted::Replica>>>,
    /// When this broker noticed that each unreachable broker was down.
    down_since: watch::Sender<BTreeMap<BrokerId, Instant>>,
    machine: Opaque<watch::Receiver<Arc<Machine>>>,
    /// True once this broker is stopping.
    stopping: watch::Receiver<bool>,
    /// When this broker began its last successful attempt to catch up with the controller's
    /// metadata.
    caught_up: Mutex<Option<Instant>>,
    /// Whether this broker has applied all metadata changes committed before it started.
    has_caught_up: AtomicBool,
    /// The software version that this broker registers with.
    software: Software,
    /// The configured addresses of the initial brokers, used until they register.
    initial: BTreeMap<BrokerId, String>,
}

impl Cluster {
    pub(crate) fn new(
        core: &Core,
        identity: &Identity,
        addresses: Vec<Address>,
        node: Node,
        metadata: Metadata,
        view: View,
        peers: Peers,
    ) -> Arc<Self> {
        let initial = core.config.initial_brokers.iter();
        Arc::new(Self {
            me: identity.node(),
            cleanable: std::sync::Mutex::default(),
            seeds: std::sync::Mutex::default(),
            id: identity.cluster_id.clone(),
            addresses,
            node,
            limits: Arc::clone(&core.limits),
            machine: Opaque::new(metadata.view()),
            metadata: Opaque::new(metadata),
            view: Opaque::new(view),
            hosted: Opaque::default(),
            reopen: Notify::new(),
            down_brokers: Opaque::new(watch::Sender::new(None)),
            balancer: Opaque::new(watch::Sender::new(None)),
            down_since: watch::Sender::default(),
            peers: Opaque::new(peers),
            producer_ids: Opaque::default(),
            caught_up: Mutex::default(),
            has_caught_up: AtomicBool::new(false),
            software: core.env.software.clone(),
            stopping: core.stopping.subscribe(),
            initial: initial.map(|one| (one.id, one.address.to_string())).collect_tree(),
        })
    }

    /// The metadata as applied on this broker.
    pub fn machine(&self) -> Arc<Machine> {
        Arc::clone(&self.machine.borrow())
    }

    /// Whether the broker waits for the cluster's [raise](crate::operations::raise).
    pub(crate) fn is_held(&self) -> bool {
        // Empty metadata has the lowest level too, but is only waiting to be formed or replayed.
        let machine = self.machine.borrow();
        machine.feature_level() < FeatureLevel::SERVES_FROM && machine.cluster().is_some()
    }

    /// Subscribes to metadata changes.
    pub fn machine_changes(&self) -> watch::Receiver<Arc<Machine>> {
        watch::Receiver::clone(&self.machine)
    }

    /// The reason why this broker is not ready, if any.
    pub(crate) fn not_ready(&self) -> Option<String> {
        if let Some(reason) = self.metadata.raft_status().stopped {
            return Some(format!("the metadata replica has stopped, restart the broker: {reason}"));
        }
        let machine = self.machine();
        if machine.cluster().is_none() {
            return Some("the cluster is forming".to_owned());
        }
        // The broker is not ready until the metadata lists its current software version. Until
        // then, the metadata lists the feature levels of the version that it ran before. After a
        // downgrade, the cluster could be raised to a level that this broker no longer supports.
        let is_registered = |broker: &Broker| {
            !broker.addresses.is_empty() && broker.software.as_ref() == Some(&self.software)
        };
        if !machine.broker(self.me.broker).is_some_and(is_registered) {
            return Some("the broker is not registered yet".to_owned());
        }
        if self.controller().is_none() {
            return Some("the metadata Raft group has no leader".to_owned());
        }
        // Until this broker has caught up, the controller found above may only be the one that it
        // remembers from before its restart.
        if !self.has_caught_up() {
            return Some("the broker has not caught up with the metadata yet".to_owned());
        }
        None
    }

    /// Whether this broker has applied all metadata changes committed before it started.
    pub fn has_caught_up(&self) -> bool {
        self.has_caught_up.load(Ordering::Acquire)
    }

    /// Whether the local metadata still lists an earlier incarnation of this broker. A replaced
    /// broker replays the metadata from the start, and must not describe that old state to clients.
    pub(crate) fn precedes_own_admission(&self) -> bool {
        let known = self.machine.borrow().broker(self.me.broker).map(Broker::node);
        self.me.incarnation > FIRST_INCARNATION && known != Some(self.me)
    }

    /// The leader of the metadata Raft group.
    pub fn controller(&self) -> Option<NodeId> {
        self.metadata.leadership().borrow().leader
    }

    /// The reachable brokers, including this one.
    pub fn live_brokers(&self) -> BTreeSet<BrokerId> {
        self.node.live().into_iter().map(|node| node.broker).collect_tree()
    }

    /// The brokers that this broker or most others can reach. Reports and the balancer go by these, so
    /// that one cut link does not make a broker look dead.
    pub(crate) fn running_brokers(&self) -> BTreeSet<BrokerId> {
        self.node.running().into_iter().map(|node| node.broker).collect_tree()
    }

    /// The brokers that this broker considers dead. They should not get replicas of new partitions,
    /// or be chosen to start a new partition's first election. A broker that has not been probed
    /// yet does not count as dead.
    pub fn dead_brokers(&self) -> Vec<BrokerId> {
        let liveness = self.node.liveness_changes();
        let liveness = liveness.borrow();
        let machine = self.machine();
        let is_dead = |broker: &&Broker| liveness.get(&broker.node()) == Some(&PeerStatus::Dead);
        machine.brokers().filter(is_dead).map(|broker| broker.id).collect()
    }

    /// How long this broker has considered `broker` dead. Zero if it does not.
    pub(crate) fn down_for(&self, broker: BrokerId) -> Duration {
        self.down_since.borrow().get(&broker).map_or(Duration::ZERO, Instant::elapsed)
    }

    /// The advertised address of a broker's listener.
    pub(crate) fn address(&self, broker: BrokerId, listener: &ListenerId) -> Option<String> {
        let machine = self.machine.borrow();
        let found = machine.broker(broker).and_then(|broker| broker.address(&listener.name()));
        let found = found
            .map(|at| crate::config::HostPort { host: at.host.clone(), port: at.port }.to_string());
        let initial = || self.initial.get(&broker).cloned();
        found.or_else(|| (listener.endpoint == Endpoint::Internal).then(initial).flatten())
    }

    /// The address of each broker's internal listener, by Raft node id.
    pub(crate) fn internal_addresses(&self) -> BTreeMap<NodeId, String> {
        let machine = self.machine();
        let registered = machine.brokers().map(|broker| broker.node());
        let first = |id: &BrokerId| NodeId::new(id.0, 1);
        let unknown = self.initial.keys().filter(|id| machine.broker(**id).is_none()).map(first);
        let all = registered.chain(unknown);
        let address = |node: NodeId| {
            self.address(node.broker, &Endpoint::Internal.into()).map(|address| (node, address))
        };
        all.filter_map(address).collect_tree()
    }

    /// Looks up a partition's Raft group in the local metadata.
    pub fn find(&self, topic: &str, partition: u32, topic_id: &str) -> Result<RaftGroupId, Error> {
        let machine = self.machine.borrow();
        let found = machine.topic_by_name(topic).ok_or_else(|| unknown_topic(topic))?;
        if found.id.is_internal() {
            let message = format!("topic {topic} is internal and cannot be produced to or fetched");
            return Err(Error::new(ErrorCode::InvalidTopic, message));
        }
        if !topic_id.is_empty() && topic_id.parse::<TopicId>() != Ok(found.id) {
            let message = format!("topic {topic} has id {}, not {topic_id:.64}", found.id);
            return Err(Error::new(ErrorCode::UnknownTopicId, message));
        }
        if partition as usize >= found.partitions.len() {
            let count = found.partitions.len();
            let message = format!(
                "partition {partition} does not exist: topic {topic} has {}",
                plural(count, "partition")
            );
            return Err(Error::new(ErrorCode::UnknownTopicOrPartition, message));
        }
        Ok(RaftGroupId::new(found.id, PartitionId(partition)))
    }

    /// Looks up a partition's Raft group, refreshing the metadata before it fails. Otherwise a
    /// topic that was just created through another broker would be reported as unknown.
    pub async fn find_fresh(
        &self,
        topic: &str,
        partition: u32,
        topic_id: &str,
    ) -> Result<RaftGroupId, Error> {
        match self.find(topic, partition, topic_id) {
            Err(_) => {
                self.refresh().await?;
                self.find(topic, partition, topic_id)
            }
            found => found,
        }
    }

    /// A partition's leader and its term, from the local replica or the metadata, whichever has the
    /// higher term.
    pub fn leader_of(&self, group: RaftGroupId) -> Option<(NodeId, tidelog_types::Term)> {
        let here = self.hosted.find(group).and_then(|replica| replica.leadership());
        let here = here.and_then(|known| known.leader.map(|leader| (leader, known.term)));
        let machine = self.machine.borrow();
        let reported = machine.partition(group).and_then(|partition| partition.leader);
        let reported = reported.map(|leader| (leader.node, leader.term));
        let latest = here.into_iter().chain(reported).max_by_key(|(_, term)| *term);
        // Callers go by the broker id, and would take a replaced leader for its successor.
        latest.filter(|(node, _)| !machine.has_removed(*node))
    }

    /// The partition's leader and its epoch. The address is left empty, because it depends on the
    /// caller's listener: see [`Session::locate`](crate::Session::locate).
    pub(crate) fn leader_hint(&self, group: RaftGroupId) -> Option<LeaderHint> {
        let (leader, term) = self.leader_of(group)?;
        Some(LeaderHint::new(leader.broker, None, term.to_leader_epoch()))
    }

    /// Sets the address in `hint` to that of the leader's `listener`.
    pub(crate) fn locate(&self, hint: LeaderHint, listener: &ListenerId) -> LeaderHint {
        LeaderHint { address: self.address(hint.broker(), listener).unwrap_or_default(), ..hint }
    }

    /// The error for a request to a partition that this broker does not lead.
    pub(crate) fn not_leader(&self, group: RaftGroupId) -> Error {
        // A leader that is not ready or has lost its quorum must not redirect the client to itself.
        let hint = self.leader_hint(group).filter(|hint| hint.broker() != self.me.broker);
        let (me, name) = (self.me.broker, self.machine.borrow().partition_name(group));
        let message = match &hint {
            Some(LeaderHint { broker_id, .. }) => {
                format!("broker {me} does not lead partition {name}, broker {broker_id} does")
            }
            None => format!("broker {me} knows of no leader for partition {name}"),
        };
        Error::new(ErrorCode::NotLeader, message).with_leader(hint)
    }

    /// Returns the local replica of a Raft group if it is the leader and ready to serve.
    pub(crate) fn led_replica(
        &self,
        group: RaftGroupId,
    ) -> Result<(Arc<Replica>, Leadership), Error> {
        let Some(replica) = self.hosted.find(group) else {
            self.hosted.expedite(group);
            return Err(self.not_leader(group));
        };
        if let ReplicaState::Quarantined(reason) = &replica.state {
            // The local replica is offline for repair. If another replica has become leader,
            // redirect the client there instead of returning a `ReplicaQuarantined` error.
            let elsewhere = self.leader_hint(group);
            if elsewhere.is_some_and(|hint| hint.broker() != self.me.broker) {
                return Err(self.not_leader(group));
            }
            return Err(Error::new(ErrorCode::ReplicaQuarantined, reason.clone()));
        }
        match replica.leadership() {
            Some(now) if can_serve(&now) => Ok((replica, now)),
            _ => Err(self.not_serving(&replica)),
        }
    }

    /// The error from a local replica that cannot serve: it is not the leader, or its disk failed.
    fn not_serving(&self, replica: &Replica) -> Error {
        let not_leader = self.not_leader(replica.group);
        self.hosted.expedite(replica.group);
        let stopped = replica.raft_status().and_then(|status| status.stopped);
        match stopped {
            Some(reason) if not_leader.leader.is_none() => {
                Error::new(ErrorCode::StorageError, reason)
            }
            _ => not_leader,
        }
    }

    /// Fails while a topic is being restored. Its log has placeholders then, which a reader would skip.
    pub fn refuse_restoring(&self, topic: TopicId) -> Result<(), Error> {
        self.machine
            .borrow()
            .refuse_restoring(topic)
            .map_err(|refusal| rejected(refusal).with_retry_after(crate::limits::RETRY_AFTER))
    }
}

/// The error for a topic that does not exist.
pub fn unknown_topic(topic: &str) -> Error {
    // Truncate the name: it comes from a client and can be megabytes long.
    let shown: String = topic.chars().take(tidelog_types::TOPIC_NAME_BYTES_MAX).collect();
    let message = format!("topic {shown:?} does not exist");
    Error::new(ErrorCode::UnknownTopicOrPartition, message)
}
