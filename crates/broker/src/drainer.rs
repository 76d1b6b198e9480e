//! Takes replicas off the brokers that are being drained, and off those that have been gone for too long,
//! a few at a time. Only the leader of the metadata does anything, and it keeps nothing: whoever leads
//! next goes on from the metadata.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tidelog_raft::Role;
use tidelog_state::metadata::{
    Broker, Command, Grounds, Machine, Partition, Plan, REPLICATION_FACTOR_DEFAULT_MAX, evacuate,
    widen,
};
use tidelog_types::{BrokerId, GroupId, NodeId, TopicId};
use tokio::time::Instant;
use tracing::{info, warn};

use crate::cluster::{CATCH_UP_TIMEOUT, Cluster};
use crate::config::Config;
use crate::mover::{is_settled, shown};

/// How often it is looked at.
const LOOK_EVERY: Duration = Duration::from_millis(500);

/// Partitions that move at a time, whoever asked for it. Larger: it is over sooner. Smaller: it disturbs
/// less, and less is half done when it is called off.
const MOVING_MAX: usize = 16;

/// How long the command may take.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Drains until the node stops.
pub(crate) async fn follow(cluster: Arc<Cluster>, config: Config) {
    let rebuild_after = Some(config.replicas.rebuild_after.0).filter(|after| !after.is_zero());
    loop {
        cluster.node.cadence().tick(LOOK_EVERY).await;
        let now = *cluster.metadata.leadership().borrow();
        if now.role != Role::Leader || !now.ready {
            cluster.missed.send_replace(None);
            continue;
        }
        let live = cluster.live_brokers();
        let mut lost = BTreeSet::new();
        cluster.missed.send_modify(|missed| {
            let missed = missed.get_or_insert_default();
            missed.look(&cluster.machine(), &live);
            lost = rebuild_after.map(|after| missed.longer_than(after)).unwrap_or_default();
        });
        let shut_out = shut_out(&cluster);
        mark(&cluster, &shut_out).await;
        lost.extend(shut_out);
        drain(&cluster, &live, &lost).await;
        widen_coordinators(&cluster, &live, &lost).await;
    }
}

/// Has the coordinators of consumer groups replicated like other topics once there are brokers for it: they were made
/// with the first group, maybe on a single broker, and nobody else may move them.
async fn widen_coordinators(
    cluster: &Cluster,
    live: &BTreeSet<BrokerId>,
    lost: &BTreeSet<BrokerId>,
) {
    let replicas = REPLICATION_FACTOR_DEFAULT_MAX as usize;
    let narrow = |partition: &Partition| partition.replicas.len() < replicas;
    let is_due = |machine: &Machine| {
        let topic = machine.topic(TopicId::CONSUMER_GROUPS);
        topic.is_some_and(|topic| topic.partitions.iter().any(narrow))
            && takers(cluster, machine, live).len() >= replicas
    };
    if !is_due(&cluster.machine())
        || cluster.catch_up(Instant::now() + CATCH_UP_TIMEOUT).await.is_err()
    {
        return;
    }
    let plan = |machine: &Machine, _: &BTreeSet<BrokerId>, grounds: Grounds<'_>| {
        widen(machine, TopicId::CONSUMER_GROUPS, replicas, grounds)
    };
    move_some(cluster, live, lost, "coordinators of groups get more replicas", plan).await;
}

/// Brokers of the cluster that were declared lost for good.
fn shut_out(cluster: &Cluster) -> BTreeSet<BrokerId> {
    let (machine, out) = (cluster.machine(), cluster.node.lost());
    let is_known = |node: &&NodeId| machine.broker(node.broker).is_some_and(|b| b.node() == **node);
    out.iter().filter(is_known).map(|node| node.broker).collect()
}

/// Marks brokers as being drained, as soon as there are others for what they had: a leader that comes after
/// this one need not know that they were declared lost.
async fn mark(cluster: &Cluster, shut_out: &BTreeSet<BrokerId>) {
    for broker in shut_out.iter().copied() {
        let machine = cluster.machine();
        if machine.broker(broker).is_none_or(|known| known.is_draining) {
            continue;
        }
        let command = Command::DrainBroker { broker, draining: true };
        if machine.rehearse(&command, cluster.node.now()).is_err() {
            continue;
        }
        match cluster.propose(&command, Instant::now() + PROPOSE_TIMEOUT).await {
            Ok(_) => info!(%broker, "a lost broker is to be drained"),
            Err(err) => warn!(%err, %broker, "a lost broker is not to be drained yet"),
        }
    }
}

/// Has some partitions moved, if there is room for more.
async fn drain(cluster: &Cluster, live: &BTreeSet<BrokerId>, lost: &BTreeSet<BrokerId>) {
    if !has_work(cluster, lost, live) {
        return;
    }
    // What was asked for meanwhile is not undone by a leader that was.
    if cluster.catch_up(Instant::now() + CATCH_UP_TIMEOUT).await.is_err() {
        return;
    }
    move_some(cluster, live, lost, "partitions leave brokers", evacuate).await;
}

/// Has the partitions moved that `plan` names, as many as there is room for; it is told which brokers are to be emptied.
async fn move_some(
    cluster: &Cluster,
    live: &BTreeSet<BrokerId>,
    lost: &BTreeSet<BrokerId>,
    what: &str,
    plan: impl Fn(&Machine, &BTreeSet<BrokerId>, Grounds<'_>) -> Plan,
) {
    let machine = cluster.machine();
    let told = from(&machine, &shut_out(cluster));
    let from = from(&machine, lost);
    let takers = takers(cluster, &machine, live).difference(lost).copied().collect();
    let may_leave = |partition: &Partition| may_leave(partition, &told, live);
    let stay = machine.live_partitions().filter(|(_, partition)| !may_leave(partition)).count();
    let moves_max = room(&machine, &from, live);
    let bytes = BTreeMap::new();
    let grounds = Grounds { takers: &takers, bytes: &bytes, moves_max: moves_max + stay };
    let mut moves = plan(&machine, &from, grounds).moves;
    moves.retain(|one| machine.partition(one.group).is_some_and(may_leave));
    moves.truncate(moves_max);
    if moves.is_empty() {
        return;
    }
    let (partitions, emptied) = (moves.len(), shown(&from));
    let command = Command::MovePartitions { moves };
    match cluster.propose(&command, Instant::now() + PROPOSE_TIMEOUT).await {
        Ok(_) => info!(partitions, emptied, "{what}"),
        Err(err) => warn!(%err, partitions, emptied, "not yet: {what}"),
    }
}

/// Whether a partition should have a replica on a broker that is to be emptied, and may leave it.
fn has_work(cluster: &Cluster, lost: &BTreeSet<BrokerId>, live: &BTreeSet<BrokerId>) -> bool {
    let machine = cluster.machine();
    let told = from(&machine, &shut_out(cluster));
    let from = from(&machine, lost);
    let concerns = |partition: &Partition| partition.replicas.iter().any(|id| from.contains(id));
    let is_due = |partition: &Partition| concerns(partition) && may_leave(partition, &told, live);
    !from.is_empty() && machine.live_partitions().any(|(_, partition)| is_due(partition))
}

/// Whether a partition may be sent away from where it is. One without a majority cannot move, and the brokers that it
/// misses may come back with all that it lacks; if it was sent elsewhere meanwhile, it would be copied for nothing. It is
/// another matter where one of its brokers was `told` to go.
fn may_leave(partition: &Partition, told: &BTreeSet<BrokerId>, live: &BTreeSet<BrokerId>) -> bool {
    partition.has_majority(|node| live.contains(&node.broker))
        || partition.replicas.iter().any(|id| told.contains(id))
}

/// How many more partitions may move.
fn room(machine: &Machine, from: &BTreeSet<BrokerId>, live: &BTreeSet<BrokerId>) -> usize {
    let counts = |(_, partition): &(GroupId, &Partition)| is_moving(machine, partition, from, live);
    MOVING_MAX.saturating_sub(machine.live_partitions().filter(counts).count())
}

/// Whether a partition takes up one of the places of those that move. One that is on its way to a broker
/// that is to be emptied does not, for it will be told something else; and neither does one that cannot
/// move, for most of its replicas are gone, or most of those that it is to have.
fn is_moving(
    machine: &Machine,
    partition: &Partition,
    from: &BTreeSet<BrokerId>,
    live: &BTreeSet<BrokerId>,
) -> bool {
    let arriving = partition.replicas.iter().filter(|id| live.contains(id)).count();
    !is_settled(machine, partition)
        && partition.has_majority(|node| live.contains(&node.broker))
        && arriving * 2 > partition.replicas.len()
        && !partition.replicas.iter().any(|id| from.contains(id))
}

/// Brokers to be emptied.
fn from(machine: &Machine, lost: &BTreeSet<BrokerId>) -> BTreeSet<BrokerId> {
    let draining = machine.brokers().filter(|broker| broker.is_draining).map(|broker| broker.id);
    draining.chain(lost.iter().copied()).collect()
}

/// Brokers that may be given replicas: alive, not to be emptied, with room on their disk.
pub(crate) fn takers(
    cluster: &Cluster,
    machine: &Machine,
    live: &BTreeSet<BrokerId>,
) -> BTreeSet<BrokerId> {
    let low = cluster.node.low_on_space();
    let could = |broker: &&Broker| {
        !broker.addresses.is_empty() && live.contains(&broker.id) && !low.contains(&broker.node())
    };
    machine.takers().filter(could).map(|broker| broker.id).collect()
}
