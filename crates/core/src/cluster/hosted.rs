//! The replicas that this broker hosts.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, RwLock};

use tidelog_metadata::ContentRules;
use tidelog_raft::{
    Coordinator, Leadership, MemberError, MemberStep, Partition, RaftStatus, ReadPause, Role,
    Target, Throttle, TransferError,
};
use tidelog_types::partitioner::KeyPlacement;
use tidelog_types::sync::{MutexExt, RwLockExt};
use tidelog_types::{NodeId, PartitionId, RaftGroupId, Term, TopicId, TopicName};
use tokio::sync::watch;

use super::opening::OpeningQueue;
use crate::config::LimitsConfig;
use crate::counters::Traffic;
use crate::{Limit, Pool};

/// One replica.
#[derive(Debug)]
pub struct Replica {
    /// The replica's Raft group.
    pub group: RaftGroupId,
    /// The name of its topic.
    pub topic: TopicName,
    /// Whether the replica is open, and its handle if so.
    pub state: ReplicaState,
    /// This partition's memory budget for produced batches that are waiting for an ack.
    pub(crate) share: Pool,
    /// The produce rate limiter, if a limit is configured.
    pub(crate) throttle: Option<Throttle>,
    /// The bytes that clients have produced and fetched here.
    pub traffic: Traffic,
    /// The disk read throttle that all `FetchRecords` calls on this replica share. Each call opens
    /// a new reader, so the throttle's state must be kept here between calls.
    pub(crate) read_pause: watch::Sender<ReadPause>,
    batch_rules: RwLock<BatchRules>,
}

/// A topic's requirements for produced batches.
#[derive(Clone, Copy, Debug)]
pub struct BatchRules {
    /// The maximum batch size.
    pub batch_bytes_max: usize,
    /// The codec that the leader gives every batch, if the topic has a `compression.type`.
    pub(crate) codec: Option<tidelog_types::batch::Codec>,
    /// Whether every record must have a key, because the topic is compacted.
    pub needs_keys: bool,
    /// Whether an ack waits for fsync. Transactions need that, or a power loss could tear them.
    pub(crate) is_durable: bool,
    /// Whether the leader replaces the producer's timestamps with its own time.
    pub(crate) log_append_time: bool,
    /// How far a timestamp may be behind the leader's clock, if there is a limit.
    pub(crate) timestamp_before_max_ms: Option<i64>,
    /// How far a timestamp may be ahead of the leader's clock, if there is a limit.
    pub(crate) timestamp_after_max_ms: Option<i64>,
    /// Whether only conditional appends may write.
    pub(crate) is_versioned: bool,
    /// What the topic requires of the contents of its records.
    pub content: Option<ContentRules>,
    /// Whether every record must be small enough for a queue to deliver.
    pub(crate) is_for_queues: bool,
    /// The keys that the partition accepts, if the topic has `key.hash`.
    pub placement: Option<KeyPlacement>,
    /// The revision of the topic's write mode in the metadata, or 0 if none was ever set.
    pub(crate) mode_revision: u64,
}

/// Whether a replica participates in its Raft group.
#[derive(Debug)]
pub enum ReplicaState {
    /// An active replica of a topic partition.
    Open(Partition),
    /// An active replica of a group coordinator.
    Coordinator(Coordinator),
    /// A replica that was taken offline after corruption or a disk failure, with the reason. It
    /// neither votes nor acks.
    Quarantined(String),
}

impl Replica {
    pub(crate) fn new(
        group: RaftGroupId,
        topic: TopicName,
        state: ReplicaState,
        limits: &LimitsConfig,
        rules: BatchRules,
    ) -> Self {
        let batch_rules = RwLock::new(rules);
        let share = Pool::new(Limit::PartitionBytes, limits.in_flight_bytes_per_partition.bytes());
        let throttle = Throttle::new(limits.partition_rate_max.0);
        let (traffic, read_pause) = Default::default();
        Self { group, topic, state, share, throttle, traffic, read_pause, batch_rules }
    }

    /// The open partition. `None` if this is a group coordinator's replica, or if the replica is
    /// offline for repair (quarantined).
    pub fn partition(&self) -> Option<&Partition> {
        match &self.state {
            ReplicaState::Open(partition) => Some(partition),
            ReplicaState::Coordinator(_) | ReplicaState::Quarantined(_) => None,
        }
    }

    /// Whether the replica is quarantined, or its Raft instance stopped after a disk failure.
    pub(crate) fn is_out_of_service(&self) -> bool {
        self.raft_status().is_none_or(|status| status.stopped.is_some())
    }

    /// Subscribes to leadership changes. Returns `None` for a quarantined replica.
    pub(crate) fn leadership_changes(&self) -> Option<watch::Receiver<Leadership>> {
        match &self.state {
            ReplicaState::Open(partition) => Some(partition.leadership()),
            ReplicaState::Coordinator(coordinator) => Some(coordinator.leadership()),
            ReplicaState::Quarantined(_) => None,
        }
    }

    /// The current leadership, as this replica knows it.
    pub fn leadership(&self) -> Option<Leadership> {
        self.leadership_changes().map(|leadership| *leadership.borrow())
    }

    /// The replica's Raft status, or `None` if it is quarantined.
    pub(crate) fn raft_status(&self) -> Option<RaftStatus> {
        match &self.state {
            ReplicaState::Open(partition) => Some(partition.raft_status()),
            ReplicaState::Coordinator(coordinator) => Some(coordinator.raft_status()),
            ReplicaState::Quarantined(_) => None,
        }
    }

    /// Whether this replica is the leader, and can take a write now.
    pub(crate) fn is_writable(&self) -> bool {
        match &self.state {
            ReplicaState::Open(partition) => partition.is_writable(),
            ReplicaState::Coordinator(coordinator) => coordinator.is_writable(),
            ReplicaState::Quarantined(_) => false,
        }
    }

    /// The value of `partition.max.bytes`, if the replica has reached it.
    pub(crate) fn reached_size_limit(&self) -> Option<u64> {
        self.partition()?.reached_size_limit()
    }

    /// The size of the replica's log in bytes.
    pub fn log_bytes(&self) -> u64 {
        match &self.state {
            ReplicaState::Open(partition) => partition.log_bytes(),
            ReplicaState::Coordinator(coordinator) => coordinator.log_bytes(),
            ReplicaState::Quarantined(_) => 0,
        }
    }

    /// Transfers leadership to `to`.
    pub(crate) async fn transfer_leader(&self, to: NodeId) -> Result<(), TransferError> {
        match &self.state {
            ReplicaState::Open(partition) => partition.transfer_leader(to).await,
            ReplicaState::Coordinator(coordinator) => coordinator.transfer_leader(to).await,
            ReplicaState::Quarantined(_) => Err(TransferError::NotLeader { hint: None }),
        }
    }

    /// Takes one step of a membership change. See [`Partition::step_towards`].
    pub(crate) async fn step_towards(
        &self,
        term: Term,
        target: &Target,
    ) -> Result<MemberStep, MemberError> {
        match &self.state {
            ReplicaState::Open(partition) => partition.step_towards(term, target).await,
            ReplicaState::Coordinator(coordinator) => coordinator.step_towards(term, target).await,
            ReplicaState::Quarantined(_) => Err(MemberError::NotLeader),
        }
    }

    /// Whether this replica is the leader, even if it is not ready to serve.
    pub fn leads(&self) -> bool {
        self.leadership().is_some_and(|leadership| leadership.role == Role::Leader)
    }

    /// The topic's requirements for produced batches.
    pub fn batch_rules(&self) -> BatchRules {
        *self.batch_rules.read_locked()
    }

    pub(crate) fn set_batch_rules(&self, rules: BatchRules) {
        *self.batch_rules.write_locked() = rules;
    }
}

/// All replicas of this broker.
#[derive(Debug, Default)]
pub struct Hosted {
    replicas: RwLock<BTreeMap<RaftGroupId, Arc<Replica>>>,
    additions: watch::Sender<()>,
    added: Mutex<BTreeSet<RaftGroupId>>,
    /// While the replicas from before a restart are being opened, how many there will be.
    pub(crate) expected: Mutex<Option<usize>>,
    pub(crate) to_open: Mutex<OpeningQueue>,
}

impl Hosted {
    /// How many of the expected replicas are open, until all are.
    pub(crate) fn opening(&self) -> Option<(usize, usize)> {
        let expected = (*self.expected.locked())?;
        Some((self.count(), expected))
    }

    pub(crate) fn count(&self) -> usize {
        self.replicas.read_locked().len()
    }

    /// Records that a client waits for a partition's leader.
    pub(crate) fn expedite(&self, group: RaftGroupId) {
        if let Some(partition) = self.find(group).as_deref().and_then(Replica::partition) {
            partition.expedite();
        } else if self.expected.locked().is_some() {
            // Reorder only after a restart. All brokers open new replicas in the same order, so that
            // each first election finds its voters.
            self.to_open.locked().expedite(group);
        }
    }

    /// This broker's replica of a Raft group, if it has one.
    pub fn find(&self, group: RaftGroupId) -> Option<Arc<Replica>> {
        self.replicas.read_locked().get(&group).cloned()
    }

    pub(crate) fn put(&self, replica: Arc<Replica>) {
        let group = replica.group;
        self.replicas.write_locked().insert(group, replica);
        self.added.locked().insert(group);
        self.additions.send_replace(());
    }

    /// Returns a receiver that is notified whenever a replica is added.
    pub(crate) fn additions(&self) -> watch::Receiver<()> {
        self.additions.subscribe()
    }

    /// The replicas that were added since the last call. Only the task that reports leaders calls it.
    pub(crate) fn take_added(&self) -> Vec<Arc<Replica>> {
        let added = std::mem::take(&mut *self.added.locked());
        added.into_iter().filter_map(|group| self.find(group)).collect()
    }

    /// This broker's replicas of a topic.
    pub fn of_topic(&self, topic: TopicId) -> Vec<Arc<Replica>> {
        let groups = RaftGroupId::new(topic, PartitionId(0))
            ..=RaftGroupId::new(topic, PartitionId(u32::MAX));
        self.replicas.read_locked().range(groups).map(|(_, replica)| Arc::clone(replica)).collect()
    }

    pub(crate) fn remove(&self, group: RaftGroupId) {
        self.replicas.write_locked().remove(&group);
    }

    /// All of this broker's replicas.
    pub fn all(&self) -> Vec<Arc<Replica>> {
        self.replicas.read_locked().values().cloned().collect()
    }
}

/// Whether a replica leads, has applied an entry of its own term, and still hears from a quorum.
pub fn can_serve(leadership: &Leadership) -> bool {
    leadership.role == Role::Leader && leadership.ready
}
