//! `UnsafeRecover`: restarts Raft groups that have permanently lost their majority. Each restarts
//! from its replica on this broker. Like Kafka's unclean leader election, this can lose
//! acknowledged records.
//!
//! The broker does not trust the caller. Before it changes anything, it checks that no broker can
//! reach the lost brokers, that every other replica has responded, and that none has a more recent
//! log.
//!
//! A running broker can be named as lost too, if its replica is damaged. Only that replica is then given
//! up, and the broker is not fenced.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use tidelog_metadata::{Command, Machine, MembersReport};
use tidelog_proto::v1::{
    Error, RecoveredGroup, TopicPartition, UnsafeRecoverRequest, UnsafeRecoverResponse,
};
use tidelog_raft::{LogStatus, RecoverError};
use tidelog_types::{BrokerId, CollectTree, LogPosition, NodeId, RaftGroupId, Term};
use tokio::time::{Instant, timeout_at};
use tracing::{info, warn};

use crate::auth::{Operation, Resource};
use crate::cluster::Cluster;
use crate::replicas::reassignment::format_ids;
use crate::request::{admin_deadline, at_most, invalid, topic_name, unknown_broker};
use crate::{Session, limits};

/// The maximum number of Raft groups that are recovered concurrently.
const CONCURRENCY_MAX: usize = 16;

/// The status of each other broker's replicas, by Raft group.
type PeerReplicas = BTreeMap<NodeId, BTreeMap<RaftGroupId, LogStatus>>;

/// The members that a recovery gives up.
#[derive(Debug, Default)]
struct Lost {
    /// These nodes never return.
    nodes: BTreeSet<NodeId>,
    /// These are running, and lose only their damaged replicas.
    damaged: BTreeSet<NodeId>,
}

impl Lost {
    fn damaged_members(&self, group: RaftGroupId, others: &PeerReplicas) -> BTreeSet<NodeId> {
        let is_damaged = |node: &NodeId| {
            others.get(node).and_then(|held| held.get(&group)).is_some_and(|held| held.is_damaged)
        };
        self.damaged.iter().copied().filter(is_damaged).collect_tree()
    }

    /// The `damaged` nodes that have a damaged replica of one of `groups`.
    fn affected(&self, groups: &[RaftGroupId], others: &PeerReplicas) -> BTreeSet<NodeId> {
        groups.iter().flat_map(|group| self.damaged_members(*group, others)).collect_tree()
    }
}

impl Session {
    pub(crate) async fn handle_unsafe_recover(
        &self,
        request: UnsafeRecoverRequest,
    ) -> Result<UnsafeRecoverResponse, Error> {
        self.authorize(Operation::Alter, Resource::Cluster)?;
        at_most(request.partitions.len(), limits::ADMIN_PARTITIONS_MAX, "partitions")?;
        let deadline = admin_deadline(request.timeout_ms)?;
        let cluster = self.core.cluster_even_if_held()?;
        let me = cluster.me.broker;
        if request.broker_id != me.0 {
            let asked = request.broker_id;
            return Err(invalid(format!(
                "this is broker {me}: send the request directly to broker {asked}"
            )));
        }
        let mut lost = lost(&cluster, &request)?;
        let has_dead = !lost.nodes.is_empty();
        lost.nodes.extend(replaced(&cluster.machine()));
        let hosted = Vec::from_iter(hosted_groups(&cluster));
        let others = survey(&cluster, &lost.nodes, None, &hosted).await?;
        let affected = lost.affected(&hosted, &others);
        if let Some(node) = lost
            .damaged
            .difference(&affected)
            .next()
            .filter(|_| !request.lost_broker_ids.is_empty())
        {
            let id = node.broker;
            return Err(invalid(format!("broker {id} is alive, so it is not lost: stop it first")));
        }
        if !has_dead && affected.is_empty() {
            return Err(invalid("all brokers are reachable, so there is nothing to recover"));
        }
        let groups = groups(&cluster, &request, &lost, &others)?;
        lost.damaged = lost.affected(&groups, &others);
        check_reachable(&cluster, &groups, &mut lost.nodes)?;
        let recovered = match request.validate_only {
            true => recover_groups(&cluster, groups, &lost, &others, None).await,
            false => {
                let within = deadline.saturating_duration_since(Instant::now());
                let rejected = |err: RecoverError| invalid(err.to_string());
                let _turn = cluster.node.lock_recovery(within).map_err(rejected)?;
                info!(
                    lost = format_ids(&lost.nodes),
                    damaged = format_ids(&lost.damaged),
                    partitions = groups.len(),
                    "unsafe recovery started"
                );
                let done = fence_and_recover(&cluster, groups, &lost, deadline).await;
                // Release the recovery lock that the other brokers granted to this one. If this
                // request fails, the lock expires at the deadline.
                drop(survey(&cluster, &lost.nodes, Some(Duration::ZERO), &[]).await);
                done?
            }
        };
        // A broker is not lost because an earlier disk of its own is.
        let machine = cluster.machine();
        replaced(&machine).for_each(|node| _ = lost.nodes.remove(&node));
        Ok(UnsafeRecoverResponse {
            lost_broker_ids: lost.nodes.union(&lost.damaged).map(|node| node.broker.0).collect(),
            damaged_broker_ids: lost.damaged.iter().map(|node| node.broker.0).collect(),
            groups: recovered,
            gone: gone(&machine, &lost.nodes),
        })
    }
}

/// Checks that every broker is either reachable or declared lost. Any other broker might have a
/// replica that this broker does not know about. Then adds to `lost` the members of `groups` that
/// have already left the cluster.
fn check_reachable(
    cluster: &Cluster,
    groups: &[RaftGroupId],
    lost: &mut BTreeSet<NodeId>,
) -> Result<(), Error> {
    let (machine, live) = (cluster.machine(), cluster.node.live());
    let mut brokers = machine.brokers().map(|broker| broker.node());
    if let Some(node) = brokers.find(|node| !live.contains(node) && !lost.contains(node)) {
        let id = node.broker;
        return Err(invalid(format!(
            "broker {id} is unreachable: start it, or declare it lost if it will never return"
        )));
    }
    let members = groups.iter().flat_map(|group| cluster.node.members(*group));
    lost.extend(members.filter(|node| !live.contains(node)));
    Ok(())
}

/// Fences the lost brokers, so that they cannot interfere if they return: every surviving broker
/// permanently refuses their traffic. Then recovers the Raft groups.
async fn fence_and_recover(
    cluster: &Cluster,
    groups: Vec<RaftGroupId>,
    lost: &Lost,
    deadline: Instant,
) -> Result<Vec<RecoveredGroup>, Error> {
    let within = deadline.saturating_duration_since(Instant::now());
    let mut others = survey(cluster, &lost.nodes, Some(within), &groups).await?;
    let rejected = |err: RecoverError| invalid(err.to_string());
    cluster.node.fence_nodes(&lost.nodes).await.map_err(rejected)?;
    for node in &lost.damaged {
        others.insert(*node, cluster.node.give_up_damaged(*node, &groups).await.map_err(rejected)?);
    }
    Ok(recover_groups(cluster, groups, lost, &others, Some(deadline)).await)
}

/// Recovers the Raft groups by `deadline`. If `deadline` is `None`, this is a dry run that only
/// checks whether they can be recovered. The metadata Raft group goes first, because the others
/// depend on it.
async fn recover_groups(
    cluster: &Cluster,
    groups: Vec<RaftGroupId>,
    lost: &Lost,
    others: &PeerReplicas,
    deadline: Option<Instant>,
) -> Vec<RecoveredGroup> {
    let (first, rest): (Vec<_>, Vec<_>) =
        groups.into_iter().partition(|group| *group == RaftGroupId::METADATA);
    let mut all = Vec::new();
    for groups in [first, rest] {
        let stuck = all.iter().any(|result: &RecoveredGroup| !result.refusal.is_empty());
        let each = groups.into_iter().map(|group| async move {
            if stuck {
                let refusal =
                    "skipped because the metadata Raft group cannot be recovered".to_owned();
                return RecoveredGroup { refusal, ..describe(cluster, group) };
            }
            recover_group(cluster, group, lost, others, deadline).await
        });
        all.extend(stream::iter(each).buffered(CONCURRENCY_MAX).collect::<Vec<_>>().await);
    }
    all
}

/// The nodes that the request declares lost. A dry run defaults to all other brokers.
fn lost(cluster: &Cluster, request: &UnsafeRecoverRequest) -> Result<Lost, Error> {
    let (machine, live) = (cluster.machine(), cluster.node.live());
    let mut named = Vec::from_iter(request.lost_broker_ids.iter().copied().map(BrokerId));
    if named.is_empty() {
        if !request.validate_only {
            return Err(invalid("the request must name the lost brokers"));
        }
        named.extend(machine.brokers().map(|broker| broker.id));
    }
    let mut lost = Lost::default();
    for id in named {
        let node = machine.broker(id).ok_or_else(|| unknown_broker(&machine, id))?.node();
        match live.contains(&node) {
            true => lost.damaged.insert(node),
            false => lost.nodes.insert(node),
        };
    }
    Ok(lost)
}

/// The Raft groups that have a replica on this broker.
fn hosted_groups(cluster: &Cluster) -> BTreeSet<RaftGroupId> {
    cluster
        .hosted
        .all()
        .iter()
        .map(|replica| replica.group)
        .chain([RaftGroupId::METADATA])
        .collect_tree()
}

/// The earlier incarnations of all brokers. One may still be a voter while its successor refills.
fn replaced(machine: &Machine) -> impl Iterator<Item = NodeId> {
    machine
        .brokers()
        .flat_map(|broker| (1..broker.incarnation.0).map(|old| NodeId::new(broker.id.0, old)))
}

/// The Raft groups to recover. If the request names none, these are all Raft groups that have a
/// replica on this broker and have lost their majority.
fn groups(
    cluster: &Cluster,
    request: &UnsafeRecoverRequest,
    lost: &Lost,
    others: &PeerReplicas,
) -> Result<Vec<RaftGroupId>, Error> {
    let node = &cluster.node;
    let machine = cluster.machine();
    let needs_it = |group: &RaftGroupId| {
        let lost = &lost.nodes | &lost.damaged_members(*group, others);
        match node.members(*group).is_empty() {
            false => !node.has_majority(*group, &lost),
            // The local replica is out of service, so take the voters from the metadata.
            true => machine
                .partition(*group)
                .is_some_and(|partition| !partition.has_majority(|node| !lost.contains(node))),
        }
    };
    if request.partitions.is_empty() {
        return Ok(hosted_groups(cluster).into_iter().filter(needs_it).collect());
    }
    if needs_it(&RaftGroupId::METADATA) {
        return Err(invalid(
            "the metadata Raft group has also lost its majority: recover everything at \
             once, without naming partitions",
        ));
    }
    let find = |asked: &TopicPartition| {
        let group = cluster.find(&asked.topic, asked.partition, "")?;
        let name = format!("{}/{}", asked.topic, asked.partition);
        if node.log_status(group).is_none() {
            let me = cluster.me.broker;
            return Err(invalid(format!("broker {me} has no replica of {name}")));
        }
        match needs_it(&group) {
            true => Ok(group),
            false => Err(invalid(format!(
                "{name} needs no recovery: it keeps its majority without the lost brokers"
            ))),
        }
    };
    // The set removes duplicates, so each partition is recovered once.
    let found: Result<BTreeSet<RaftGroupId>, Error> = request.partitions.iter().map(find).collect();
    Ok(found?.into_iter().collect())
}

/// Asks every surviving broker for the log positions of its replicas of `groups`.
///
/// If `fence` holds a duration, each broker also permanently refuses traffic from the `lost`
/// brokers, and grants this broker an exclusive recovery lock for that long. A zero duration
/// releases the lock.
async fn survey(
    cluster: &Cluster,
    lost: &BTreeSet<NodeId>,
    fence: Option<Duration>,
    groups: &[RaftGroupId],
) -> Result<PeerReplicas, Error> {
    let live = cluster.node.live();
    let others = live.into_iter().filter(|node| *node != cluster.me);
    let asked = others.map(|node| async move {
        let result = cluster.node.survey(node, lost, fence, groups).await;
        let rejected = |err| format!("broker {} did not agree to the recovery: {err}", node.broker);
        result.map(|result| (node, result)).map_err(|err| invalid(rejected(err)))
    });
    join_all(asked).await.into_iter().collect()
}

/// Recovers one Raft group on this broker. If `deadline` is `None`, only checks whether the Raft
/// group can be recovered.
async fn recover_group(
    cluster: &Cluster,
    group: RaftGroupId,
    lost: &Lost,
    others: &PeerReplicas,
    deadline: Option<Instant>,
) -> RecoveredGroup {
    let here = cluster.node.log_status(group).unwrap_or_default();
    let mut result = describe(cluster, group);
    if let Some(obstacle) = obstacle(cluster, group, &here, lost, others) {
        result.refusal = obstacle;
        return result;
    }
    let Some(deadline) = deadline else { return result };
    let above = others.values().filter_map(|held| held.get(&group)).map(|held| held.term).max();
    let damaged = lost.damaged_members(group, others);
    let recovered = cluster.node.recover(group, above.unwrap_or(Term(0)), &damaged);
    match timeout_at(deadline, recovered).await {
        Ok(Ok(at)) => {
            result.recovered_index = Some(at.index.0);
            report(cluster, group, at, deadline).await;
        }
        Ok(Err(err)) => result.refusal = err.to_string(),
        Err(_) => result.refusal = "the recovery timed out: run it again".to_owned(),
    }
    if !result.refusal.is_empty() {
        warn!(%group, refusal = result.refusal, "unsafe recovery of a Raft group failed");
    }
    result
}

/// Records in the metadata that this broker is now the Raft group's only voter. If the metadata
/// kept the old voters, their brokers would treat their outdated replicas as complete.
async fn report(cluster: &Cluster, group: RaftGroupId, at: LogPosition, deadline: Instant) {
    let machine = cluster.machine();
    let Some(partition) = machine.partition(group) else { return };
    let (voters, revision) = (vec![cluster.me], partition.revision);
    let command =
        Command::ReportMembers { reports: vec![MembersReport { group, at, voters, revision }] };
    if let Err(err) = cluster.propose(&command, deadline).await {
        warn!(%group, %err, "cannot record the voters of a recovered Raft group in the metadata");
    }
}

/// Describes this broker's replica of a Raft group.
fn describe(cluster: &Cluster, group: RaftGroupId) -> RecoveredGroup {
    let here = cluster.node.log_status(group).unwrap_or_default();
    let high_watermark = cluster.hosted.find(group).and_then(|replica| {
        replica.partition().map(|partition| partition.watermarks().progress.high_watermark)
    });
    RecoveredGroup {
        topic: topic_name(&cluster.machine(), group),
        partition: group.partition.0,
        end_offset: here.next_offset.to_wire(),
        high_watermark: high_watermark.unwrap_or_default().to_wire(),
        append_time_ms: here.append_time.0,
        recovered_index: None,
        refusal: String::new(),
    }
}

/// The reason, if any, why a Raft group must not be recovered from this broker's replica.
fn obstacle(
    cluster: &Cluster,
    group: RaftGroupId,
    here: &LogStatus,
    lost: &Lost,
    others: &PeerReplicas,
) -> Option<String> {
    if here.is_out {
        return Some("the replica on this broker is out of service or not open yet".to_owned());
    }
    let mut members = cluster.node.members(group).into_iter();
    let is_unreachable = |node: &NodeId| {
        *node != cluster.me && !lost.nodes.contains(node) && !others.contains_key(node)
    };
    if let Some(node) = members.find(is_unreachable) {
        let id = node.broker;
        return Some(format!(
            "broker {id} has a replica but is unreachable: start it, or declare it lost"
        ));
    }
    others.iter().find_map(|(node, held)| {
        let (held, id) = (held.get(&group)?, node.broker);
        if held.is_damaged {
            let remedy = || format!("the replica on broker {id} is damaged, and may have had more data: declare the broker lost to give that replica up");
            return (!lost.damaged.contains(node)).then(remedy);
        }
        if held.is_out {
            return Some(format!(
                "the replica on broker {id} is out of service or not open yet, and may \
                 have more data: retry, or inspect it with `partition raft`"
            ));
        }
        // Break ties by the lowest node id, so that two concurrent recoveries cannot both proceed.
        let is_ahead = (held.last, Reverse(*node)) > (here.last, Reverse(cluster.me));
        let how = if held.last == here.last {
            "the same data and a lower id, which breaks the tie"
        } else {
            "more data"
        };
        is_ahead.then(|| format!("broker {id} has {how}: recover from that broker"))
    })
}

/// The partitions that cannot be recovered, because all their replicas were on `lost` brokers.
fn gone(machine: &Machine, lost: &BTreeSet<NodeId>) -> Vec<TopicPartition> {
    let is_lost = |id: &BrokerId| lost.iter().any(|node| node.broker == *id);
    let gone = machine.live_partitions();
    let gone = gone.filter(|(_, partition)| partition.brokers().iter().all(is_lost));
    let name = |(group, _): (RaftGroupId, _)| TopicPartition {
        topic: topic_name(machine, group),
        partition: group.partition.0,
    };
    gone.map(name).collect()
}
