//! Reconciles the local replicas with the metadata: creates, opens, reconfigures and deletes them.
//!
//! Invariants:
//! - A replica is deleted only if the metadata says that its topic is being deleted, or that a move
//!   has permanently removed (*released*) it. It is never deleted just because it is absent from
//!   the metadata.
//! - After a start, the broker catches up with the metadata before it creates a replica or deletes
//!   a released one. Stale metadata could make it repeat what it did before the restart. Existing
//!   replicas are opened without waiting.
//! - A broker that rejoins with an empty disk gets a new incarnation number, which makes it a new
//!   Raft node. It starts as a learner, and never acts as the voter that it replaced.
//! - A corrupt replica stays quarantined until all its lost data is restored. See `repair`.

use std::collections::{BTreeMap, BTreeSet};
use std::iter;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::{self, StreamExt};
use tidelog_metadata::{Command, Machine, Partition, TopicState};
use tidelog_raft::{Bootstrap, Configs, Error as RaftError, PartitionConfig};
use tidelog_state::partition::WriteMode;
use tidelog_state::queue::Tables;
use tidelog_types::sync::MutexExt;
use tidelog_types::{
    LogIndex, NodeId, Offset, PartitionId, RaftGroupId, TopicId, TopicName, Tree, canary,
    with_sources,
};
use tokio::time::{Instant, sleep};
use tracing::{error, info, warn};

use super::repair;
use crate::cluster::hosted::{BatchRules, Replica, ReplicaState};
use crate::cluster::opening::OpeningQueue;
use crate::cluster::{CATCH_UP_TIMEOUT, Cluster, log_names};
use crate::config::{Config, LimitsConfig};
use crate::partition::key_placement;

/// How many replicas are opened concurrently. Replicas that are created together share disk syncs,
/// so a lower value needs more syncs in total. A higher value delays disk reads.
const CONCURRENT_OPENS_MAX: usize = 64;

/// How many replicas are deleted concurrently.
const CONCURRENT_DELETES_MAX: usize = 16;

/// How many places a replica moves back in the queue of replicas to open, if it will start its Raft
/// group's first election. This gives the other voters time to open their replicas.
///
/// If the value is too low, the vote requests arrive before those replicas exist. If it is too
/// high, the other voters time out and start their own elections.
const FIRST_LEADER_DELAY: usize = 192;

/// The delay before the broker tries again to open or delete replicas after a failure.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The timeout for reporting deleted replicas.
const REPORT_TIMEOUT: Duration = Duration::from_secs(10);

/// Opens, reconfigures and deletes this broker's replicas to match the metadata, after every
/// metadata change until the broker stops.
pub(crate) async fn follow(cluster: Arc<Cluster>, config: Config) {
    let mut changes = cluster.machine_changes();
    let mut is_fresh = false;
    let mut seen = Arc::<Machine>::default();
    // The topics whose replicas may not match `seen`.
    let mut topics = BTreeSet::new();
    loop {
        let machine = Arc::clone(&changes.borrow_and_update());
        topics.extend(machine.changed_topics(&seen));
        seen = machine;
        let scope = Scope { machine: &seen, topics: &topics };
        if !is_fresh && needs_fresh_metadata(&cluster, scope) && cluster.refresh().await.is_ok() {
            is_fresh = true;
            forget_gone_topics(&cluster, &cluster.machine());
            continue;
        }
        // Give the logger the topic names first, so that even the first log line about a new
        // replica shows its topic's name.
        log_names::publish(&seen);
        let is_done = reconcile(&cluster, &config, scope, is_fresh).await;
        if is_done {
            // A mirror releases a seed without a change to its topic.
            topics.retain(|topic| seen.is_seed(*topic));
        }
        tokio::select! {
            biased;
            () = cluster.reopen.notified() => topics.extend(seen.topics().map(|topic| topic.id)),
            changed = changes.changed(), if is_done => if changed.is_err() { return },
            () = sleep(RETRY_DELAY), if !is_done => {}
        }
    }
}

/// The topics that one pass visits.
#[derive(Clone, Copy)]
struct Scope<'a> {
    machine: &'a Machine,
    topics: &'a BTreeSet<TopicId>,
}

impl<'a> Scope<'a> {
    fn live_partitions(self) -> impl Iterator<Item = (RaftGroupId, &'a Partition)> {
        self.topics.iter().flat_map(move |topic| self.machine.live_partitions_of(*topic))
    }
}

/// A replica that should be open on this broker.
struct Wanted {
    group: RaftGroupId,
    topic: TopicName,
    voters: Vec<NodeId>,
    config: PartitionConfig,
    rules: BatchRules,
    bootstrap: Bootstrap,
}

/// Makes one attempt to match this broker's replicas to the metadata. Returns `false` if work
/// remains and it must be retried.
async fn reconcile(
    cluster: &Arc<Cluster>,
    config: &Config,
    scope: Scope<'_>,
    is_fresh: bool,
) -> bool {
    let mut wanted = wanted(cluster, scope);
    let left = if is_fresh {
        if scope.topics.iter().any(|topic| scope.machine.topic(*topic).is_none()) {
            forget_gone_topics(cluster, scope.machine);
        }
        leave(cluster, released(cluster, scope)).await
    } else {
        wanted.retain(|wanted| cluster.node.holds(wanted.group));
        !needs_fresh_metadata(cluster, scope)
    };
    wanted.retain(|wanted| !reconfigure(cluster, wanted));
    let opened = open_all(cluster, wanted, &config.limits).await;
    let deleted = delete(cluster, scope).await;
    opened && deleted && left
}

/// Returns whether all replicas were opened.
async fn open_all(cluster: &Arc<Cluster>, wanted: Vec<Wanted>, limits: &LimitsConfig) -> bool {
    let hosted = &cluster.hosted;
    let expect = |count: Option<usize>| {
        *hosted.expected.locked() = count;
        cluster.node.set_opening(count.is_some());
    };
    let stored = wanted.iter().filter(|wanted| cluster.node.holds(wanted.group)).count();
    // A few replicas, as after a repair, must not take the broker out of service.
    expect((stored > CONCURRENT_OPENS_MAX).then(|| hosted.count() + wanted.len()));
    *hosted.to_open.locked() = followers_first(&wanted);
    let mut wanted = BTreeMap::from_items(wanted.into_iter().map(|wanted| (wanted.group, wanted)));
    let opened = stream::iter(iter::from_fn(|| wanted.remove(&hosted.to_open.locked().next()?)))
        .map(|wanted| open(cluster, wanted, limits))
        .buffer_unordered(CONCURRENT_OPENS_MAX)
        .fold(true, |all, one| async move { all && one })
        .await;
    expect(None);
    opened
}

/// Drops the Raft node's remaining state for topics that are no longer in fresh metadata. This is
/// safe: a topic stays there until its last replica is deleted, and its id is never reused.
fn forget_gone_topics(cluster: &Cluster, machine: &Machine) {
    cluster
        .node
        .forget(|group| group != RaftGroupId::METADATA && machine.topic(group.topic).is_none());
}

/// Whether a replica must be created, or one that has moved to another broker must be deleted. Both
/// require up-to-date metadata.
fn needs_fresh_metadata(cluster: &Cluster, scope: Scope<'_>) -> bool {
    let me = cluster.me;
    scope.live_partitions().any(|(group, partition)| {
        partition.has_released(me)
            || scope.machine.belongs_on(me, partition) && !cluster.node.holds(group)
    })
}

/// Builds a partition's config from its topic's config and its reassignment state.
fn partition_config(machine: &Machine, group: RaftGroupId) -> Option<PartitionConfig> {
    let (partition, config) = (machine.partition(group)?, machine.topic_config(group.topic)?);
    // A read-only topic keeps all its records, so that a copy of it can resume.
    let mode = machine.mirrors().mode(group.topic).map(|mode| mode.mode);
    let is_mirror = mode == Some(WriteMode::Mirror);
    let is_frozen = mode == Some(WriteMode::ReadOnly)
        || machine.refuse_restoring(group.topic).is_err()
        || machine.is_seed(group.topic)
            && machine.topic(group.topic)?.state == TopicState::Deleting;
    let retains = !is_frozen && !machine.follows_log_start(group.topic);
    Some(PartitionConfig {
        segment_bytes: config.segment_bytes.min(machine.segment_bytes_max(group.topic)),
        retention: config.retention.filter(|_| retains),
        retention_bytes: config.retention_bytes.filter(|_| retains),
        // A mirror must store whatever its source has.
        bytes_max: machine.partition_bytes_max(group.topic).filter(|_| !is_frozen && !is_mirror),
        segment_age: config.segment_age,
        compaction: config.compaction.filter(|_| !is_frozen),
        durability: config.durability,
        is_settled: machine.is_settled(partition),
    })
}

/// Lets the Raft layer refresh the metadata and then read a partition's config. The refresh is
/// needed because a broker can lead partitions while it is cut off from the controller, so its
/// metadata may be stale.
#[derive(Debug)]
pub(crate) struct LatestConfigs(pub(crate) Weak<Cluster>);

impl Configs for LatestConfigs {
    fn catch_up(&self) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            let Some(cluster) = self.0.upgrade() else { return false };
            cluster.catch_up_in_memory(Instant::now() + CATCH_UP_TIMEOUT).await.is_ok()
        })
    }

    fn config(&self, group: RaftGroupId) -> Option<PartitionConfig> {
        partition_config(&self.0.upgrade()?.machine(), group)
    }

    /// Retention spares a deduplication window, so that a new replica can index it. An unprotected
    /// queue has no such effect, because its creator may only be allowed to read.
    fn age_min(&self, group: RaftGroupId) -> Option<Duration> {
        let machine = self.0.upgrade()?.machine();
        let queues = machine.protected_queues(group.topic);
        queues.filter_map(|queue| queue.settings.dedup_window_ms).max().map(Duration::from_millis)
    }

    fn topic_retention(&self, group: RaftGroupId) -> Option<Duration> {
        self.0.upgrade()?.machine().topic_config(group.topic)?.retention
    }

    fn cleanable_end(&self, group: RaftGroupId) -> Option<Offset> {
        let cluster = self.0.upgrade()?;
        let machine = cluster.machine();
        machine.mirrors().copying(group.topic)?;
        let policy = machine.topic_config(group.topic)?.compaction;
        let confirmed = cluster.cleanable.locked().get(&group).copied();
        Some(
            confirmed
                .filter(|(_, confirmed)| *confirmed == policy)
                .map_or(Offset::ZERO, |(end, _)| end),
        )
    }

    fn awaits_queue(&self, group: RaftGroupId, tables: &Tables) -> bool {
        let Some(machine) = self.0.upgrade().map(|cluster| cluster.machine()) else { return true };
        let retains = |id| tables.all().get(&id).is_some_and(|table| table.retains);
        machine.awaits_first_queue(group.topic)
            || machine.protected_queues(group.topic).any(|queue| !retains(queue.id))
    }
}

fn wanted(cluster: &Cluster, scope: Scope<'_>) -> Vec<Wanted> {
    let machine = scope.machine;
    let mut all = Vec::new();
    let belongs =
        |(_, partition): &(RaftGroupId, &Partition)| machine.belongs_on(cluster.me, partition);
    for (group, partition) in scope.live_partitions().filter(belongs) {
        let topic = machine.topic(group.topic).expect("a live partition is of a known topic");
        let config = machine.topic_config(group.topic).expect("a known topic has a config");
        let timestamps = machine.timestamp_policy(group.topic).expect("a known topic has a config");
        all.push(Wanted {
            group,
            topic: topic.name.clone(),
            voters: partition.voters.clone(),
            config: partition_config(machine, group).expect("a live partition is of a known topic"),
            rules: BatchRules {
                batch_bytes_max: config.batch_bytes_max as usize,
                codec: machine.topic_codec(topic.id),
                needs_keys: config.compaction.is_some(),
                is_durable: config.durability == tidelog_types::Durability::Fsync,
                log_append_time: timestamps.log_append_time,
                timestamp_before_max_ms: timestamps.before_max_ms,
                timestamp_after_max_ms: timestamps.after_max_ms,
                is_versioned: topic.configs.is_versioned(),
                content: topic.configs.content_rules(),
                mode_revision: machine.mirrors().mode(topic.id).map_or(0, |mode| mode.revision),
                is_for_queues: topic.configs.queue_protection() == Some(true),
                placement: key_placement(topic, group.partition)
                    .filter(|_| topic.configs.key_hash().is_some()),
            },
            bootstrap: bootstrap(partition, cluster.me),
        });
    }
    all
}

/// Orders the replicas for opening. A replica that will start its Raft group's first election is
/// opened later, so that the other voters are ready for its vote requests.
fn followers_first(wanted: &[Wanted]) -> OpeningQueue {
    let mut placed: Vec<_> = wanted.iter().enumerate().collect();
    placed.sort_by_key(|(position, wanted)| match wanted.bootstrap {
        Bootstrap::Leads => position + FIRST_LEADER_DELAY,
        Bootstrap::Follows | Bootstrap::Over => *position,
    });
    OpeningQueue::new(placed.into_iter().map(|(_, wanted)| wanted.group).collect())
}

fn bootstrap(partition: &Partition, me: NodeId) -> Bootstrap {
    match partition.is_creating() {
        false => Bootstrap::Over,
        true if partition.initializer == me => Bootstrap::Leads,
        true => Bootstrap::Follows,
    }
}

/// Applies the current config to a hosted replica. Returns `false` if the replica is not hosted.
fn reconfigure(cluster: &Cluster, wanted: &Wanted) -> bool {
    let Some(replica) = cluster.hosted.find(wanted.group) else { return false };
    replica.set_batch_rules(wanted.rules);
    if let Some(partition) = replica.partition() {
        partition.set_config(wanted.config);
    }
    true
}

async fn open(cluster: &Arc<Cluster>, wanted: Wanted, limits: &LimitsConfig) -> bool {
    let Wanted { group, topic, voters, config, rules, bootstrap } = wanted;
    let opened = if group.topic == TopicId::CONSUMER_GROUPS {
        let coordinator = cluster.node.open_coordinator(group, &voters, bootstrap).await;
        coordinator.map(ReplicaState::Coordinator)
    } else {
        let partition = cluster.node.open_partition(group, &voters, config, bootstrap).await;
        partition.map(ReplicaState::Open)
    };
    let mut needs_repair = false;
    let state = match opened {
        Ok(state) => {
            info!(%topic, partition = %group.partition, id = %group.topic, "opened a replica");
            state
        }
        Err(err @ (RaftError::Quarantined { .. } | RaftError::Log { .. })) => {
            let reason = with_sources(&err);
            error!(%topic, partition = %group.partition, err = reason, "quarantined a replica that failed to open");
            needs_repair = matches!(err, RaftError::Quarantined { is_repairable: true, .. });
            ReplicaState::Quarantined(reason)
        }
        Err(err) => {
            let err = with_sources(&err);
            warn!(%topic, partition = %group.partition, err, "failed to open a replica, retrying");
            return false;
        }
    };
    cluster.hosted.put(Arc::new(Replica::new(group, topic, state, limits, rules)));
    if needs_repair {
        // Start the repair only after the replica was added to `hosted`, where the repair task
        // looks it up.
        tokio::spawn(repair::repair_replica(Arc::clone(cluster), group));
    }
    true
}

/// The partitions that have moved off this broker and no longer need its replica, each with the log
/// index of the Raft membership that removed the replica.
fn released(cluster: &Cluster, scope: Scope<'_>) -> Vec<(RaftGroupId, LogIndex)> {
    let has_released = |(_, partition): &(RaftGroupId, &Partition)| {
        partition.has_released(cluster.me)
            || canary!(LeavesUnreleased) && partition.may_need(cluster.me)
    };
    let at = |partition: &Partition| partition.voters_at.map_or(LogIndex::ZERO, |at| at.index);
    let released = scope.live_partitions().filter(has_released);
    released.map(|(group, partition)| (group, at(partition))).collect()
}

/// Deletes the replicas of partitions that have moved off this broker, and reports that to the
/// controller.
async fn leave(cluster: &Arc<Cluster>, groups: Vec<(RaftGroupId, LogIndex)>) -> bool {
    if groups.is_empty() {
        return true;
    }
    let count = groups.len();
    let gone: Vec<RaftGroupId> = stream::iter(groups)
        .map(|(group, released)| async move {
            delete_replica(cluster, group, released).await.then_some(group)
        })
        .buffer_unordered(CONCURRENT_DELETES_MAX)
        .filter_map(|gone| async move { gone })
        .collect()
        .await;
    let all = gone.len() == count;
    if gone.is_empty() {
        return false;
    }
    info!(replicas = gone.len(), "deleted the replicas of partitions that have moved away");
    let report = Command::ReportLeft { node: cluster.me, groups: gone };
    let reported = cluster.propose(&report, Instant::now() + REPORT_TIMEOUT).await;
    if let Err(err) = &reported {
        warn!(%err, "failed to report deleted replicas to the controller, retrying");
    }
    reported.is_ok() && all
}

/// Deletes a replica. If the partition has moved to other brokers, `released` is the log index of
/// the Raft membership that removed this node.
async fn delete_replica(cluster: &Cluster, group: RaftGroupId, released: LogIndex) -> bool {
    cluster.hosted.remove(group);
    cluster.seeds.locked().remove(&group);
    match cluster.node.delete_replica(group, released).await {
        Ok(()) => true,
        Err(err) => {
            let err = with_sources(&err);
            warn!(%group, err, "failed to delete a replica, retrying");
            false
        }
    }
}

/// Deletes the local replicas of deleted topics, and reports that to the controller.
async fn delete(cluster: &Arc<Cluster>, Scope { machine, topics }: Scope<'_>) -> bool {
    let (seeds, deleting): (Vec<_>, Vec<_>) = topics
        .iter()
        .filter_map(|id| machine.topic(*id))
        .filter(|topic| topic.state == TopicState::Deleting)
        .filter(|topic| topic.deleting_on().contains(&cluster.me))
        .map(|topic| (topic.id, topic.partitions.len() as u32))
        .partition(|(topic, _)| machine.is_seed(*topic));
    for replica in groups_of(&seeds).into_iter().filter_map(|group| cluster.hosted.find(group)) {
        cluster.hosted.remove(replica.group);
        cluster.seeds.locked().insert(replica.group, replica);
    }
    if deleting.is_empty() {
        return true;
    }
    let failed: BTreeSet<TopicId> = stream::iter(groups_of(&deleting))
        .map(|group| async move {
            let deleted = delete_replica(cluster, group, LogIndex::ZERO).await;
            (!deleted).then_some(group.topic)
        })
        .buffer_unordered(CONCURRENT_DELETES_MAX)
        .filter_map(|failed| async move { failed })
        .collect()
        .await;
    let topics: Vec<_> =
        deleting.into_iter().map(|(topic, _)| topic).filter(|id| !failed.contains(id)).collect();
    if topics.is_empty() {
        return false;
    }
    for topic in topics.iter().filter_map(|id| machine.topic(*id)) {
        info!(topic = %topic.name, id = %topic.id, "deleted the replicas of a topic");
    }
    let report = Command::ReportDeleted { node: cluster.me, topics };
    let reported = cluster.propose(&report, Instant::now() + REPORT_TIMEOUT).await;
    if let Err(err) = &reported {
        warn!(%err, "failed to report to the controller that a deleted topic's replicas are gone, retrying");
    }
    reported.is_ok() && failed.is_empty()
}

/// The partitions of topics with these partition counts.
fn groups_of(topics: &[(TopicId, u32)]) -> Vec<RaftGroupId> {
    let of_topic = |&(topic, partitions): &(TopicId, u32)| {
        (0..partitions).map(move |number| RaftGroupId::new(topic, PartitionId(number)))
    };
    topics.iter().flat_map(of_topic).collect()
}
