//! Moves replicas off brokers that are being drained or have been down too long, and out of a rack
//! that holds too many replicas of one partition. It moves a few partitions at a time.
//!
//! Only the controller acts. Progress is stored in the metadata, so the next controller continues
//! the work.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tidelog_raft::Role;
use tidelog_state::metadata::{
    Broker, Command, Machine, Partition, Plan, PlanInputs, REPLICATION_FACTOR_DEFAULT_MAX,
    evacuate, respread, widen,
};
use tidelog_types::{BrokerId, NodeId, TopicId};
use tokio::time::Instant;
use tracing::{info, warn};

use crate::cluster::Cluster;
use crate::config::Settings;
use crate::replicas::reassignment::{format_ids, is_settled};

/// How often the controller checks for replicas to move.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The most partitions that move at once, including manual moves. A higher value drains faster. A
/// lower one disturbs clients less, and leaves fewer moves unfinished when a drain is cancelled.
const MOVING_MAX: usize = 16;

/// The timeout for proposing a command.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Runs the drain loop until the broker stops.
pub(crate) async fn follow(cluster: Arc<Cluster>, config: Settings) {
    // The live brokers, and since when they have been the same.
    let mut stable: Option<(BTreeSet<BrokerId>, Instant)> = None;
    let rebuild_after = Some(config.replicas.rebuild_after.0).filter(|after| !after.is_zero());
    loop {
        cluster.node.ticker().tick(POLL_INTERVAL).await;
        let now = *cluster.metadata.leadership().borrow();
        if now.role != Role::Leader || !now.ready {
            cluster.down_brokers.send_replace(None);
            stable = None;
            continue;
        }
        let live = cluster.live_brokers();
        let mut lost = BTreeSet::new();
        cluster.down_brokers.send_modify(|down| {
            let down = down.get_or_insert_default();
            down.update(&cluster.machine(), &live);
            lost = rebuild_after.map(|after| down.longer_than(after)).unwrap_or_default();
        });
        let declared_lost = declared_lost(&cluster);
        mark_draining(&cluster, &declared_lost).await;
        lost.extend(declared_lost);
        super::replacement::forget_old_replicas(&cluster).await;
        drain(&cluster, &live, &lost).await;
        widen_coordinators(&cluster, &live, &lost).await;
        stable.take_if(|(brokers, _)| *brokers != live);
        let (_, since) = stable.get_or_insert_with(|| (live.clone(), Instant::now()));
        let respread_after = config.respread.after.0;
        if !respread_after.is_zero()
            && since.elapsed() >= respread_after
            && !spread_over_racks(&cluster, &live, &lost).await
        {
            *since = Instant::now();
        }
    }
}

/// Starts to move partitions that depend on one rack, such as those that were created during the outage
/// of another. Returns whether more of them may need to move.
async fn spread_over_racks(
    cluster: &Cluster,
    live: &BTreeSet<BrokerId>,
    lost: &BTreeSet<BrokerId>,
) -> bool {
    let machine = cluster.machine();
    if machine.racks().len() < 2 {
        return false;
    }
    let (takers, bytes) = (eligible_brokers(cluster, &machine, live), BTreeMap::new());
    if respread(&machine, PlanInputs { takers: &takers, bytes: &bytes, moves_max: 1 })
        .moves
        .is_empty()
    {
        return false;
    }
    if cluster.refresh().await.is_ok() {
        let plan = |machine: &Machine, _: &BTreeSet<BrokerId>, inputs: PlanInputs<'_>| {
            respread(machine, inputs)
        };
        move_some(cluster, live, lost, "spread replicas over racks", plan).await;
    }
    true
}

/// Raises the group coordinators' replication factor to the default once there are enough brokers.
/// The coordinators are created when the first consumer group is, and the cluster may then have had
/// a single broker. Operators cannot reassign them by hand.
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
            && eligible_brokers(cluster, machine, live).len() >= replicas
    };
    if !is_due(&cluster.machine()) || cluster.refresh().await.is_err() {
        return;
    }
    let plan = |machine: &Machine, _: &BTreeSet<BrokerId>, inputs: PlanInputs<'_>| {
        widen(machine, TopicId::CONSUMER_GROUPS, replicas, inputs)
    };
    move_some(cluster, live, lost, "replicate group coordinators", plan).await;
}

/// The registered brokers that an operator declared permanently lost, in an unsafe recovery.
fn declared_lost(cluster: &Cluster) -> BTreeSet<BrokerId> {
    let (machine, out) = (cluster.machine(), cluster.node.lost());
    let is_known = |node: &&NodeId| machine.broker(node.broker).is_some_and(|b| b.node() == **node);
    out.iter().filter(is_known).map(|node| node.broker).collect()
}

/// Marks the brokers that an operator declared lost as draining, once enough other brokers can take
/// their replicas. The mark is stored in the metadata, so it also reaches a later controller that
/// never heard of the loss.
async fn mark_draining(cluster: &Cluster, declared_lost: &BTreeSet<BrokerId>) {
    for broker in declared_lost.iter().copied() {
        let machine = cluster.machine();
        if machine.broker(broker).is_none_or(|known| known.is_draining) {
            continue;
        }
        let command = Command::DrainBroker { broker, draining: true };
        if machine.dry_run(&command, cluster.node.now()).is_err() {
            continue;
        }
        match cluster.propose(&command, Instant::now() + PROPOSE_TIMEOUT).await {
            Ok(_) => info!(%broker, "started draining a broker that was declared permanently lost"),
            Err(err) => {
                warn!(%err, %broker, "failed to start draining a broker that was declared permanently lost, retrying")
            }
        }
    }
}

/// Starts moving partitions off draining and lost brokers, up to the limit of concurrent moves.
async fn drain(cluster: &Cluster, live: &BTreeSet<BrokerId>, lost: &BTreeSet<BrokerId>) {
    if !has_work(cluster, lost, live) {
        return;
    }
    // Catch up first, so that a deposed controller does not undo a newer reassignment.
    if cluster.refresh().await.is_err() {
        return;
    }
    move_some(cluster, live, lost, "drain brokers", evacuate).await;
}

/// Proposes the partition moves that `plan` returns, up to the limit of concurrent moves. `plan` is
/// given the set of brokers whose replicas must move away.
async fn move_some(
    cluster: &Cluster,
    live: &BTreeSet<BrokerId>,
    lost: &BTreeSet<BrokerId>,
    purpose: &str,
    plan: impl Fn(&Machine, &BTreeSet<BrokerId>, PlanInputs<'_>) -> Plan,
) {
    let machine = cluster.machine();
    let draining = brokers_to_empty(&machine, &declared_lost(cluster));
    let from = brokers_to_empty(&machine, lost);
    let takers = eligible_brokers(cluster, &machine, live).difference(lost).copied().collect();
    let may_leave = |partition: &Partition| may_leave(partition, &draining, live);
    let stay = machine.live_partitions().filter(|(_, partition)| !may_leave(partition)).count();
    let moving = machine.live_partitions().filter(|(_, it)| is_moving(&machine, it, &from, live));
    let moves_max = MOVING_MAX.saturating_sub(moving.count());
    let bytes = BTreeMap::new();
    let inputs = PlanInputs { takers: &takers, bytes: &bytes, moves_max: moves_max + stay };
    let mut moves = plan(&machine, &from, inputs).moves;
    moves.retain(|one| machine.partition(one.group).is_some_and(may_leave));
    moves.truncate(moves_max);
    if moves.is_empty() {
        return;
    }
    let (partitions, emptied) = (moves.len(), format_ids(&from));
    let command = Command::MovePartitions { moves };
    match cluster.propose(&command, Instant::now() + PROPOSE_TIMEOUT).await {
        Ok(_) => info!(partitions, emptied, purpose, "started partition moves"),
        Err(err) => warn!(%err, partitions, emptied, purpose, "failed to start partition moves"),
    }
}

/// Whether any partition is assigned to a broker that must be emptied, and may be moved off it.
fn has_work(cluster: &Cluster, lost: &BTreeSet<BrokerId>, live: &BTreeSet<BrokerId>) -> bool {
    let machine = cluster.machine();
    let draining = brokers_to_empty(&machine, &declared_lost(cluster));
    let from = brokers_to_empty(&machine, lost);
    let concerns = |partition: &Partition| partition.replicas.iter().any(|id| from.contains(id));
    let is_due =
        |partition: &Partition| concerns(partition) && may_leave(partition, &draining, live);
    !from.is_empty() && machine.live_partitions().any(|(_, partition)| is_due(partition))
}

/// Whether a partition may be reassigned. `draining` holds the brokers that are being drained or
/// were declared lost.
///
/// A partition without a quorum is normally left alone. It cannot move, and its brokers may return
/// with their data intact, which would make the move pointless. It is reassigned anyway if one of
/// its brokers is in `draining`.
fn may_leave(
    partition: &Partition,
    draining: &BTreeSet<BrokerId>,
    live: &BTreeSet<BrokerId>,
) -> bool {
    partition.has_majority(|node| live.contains(&node.broker))
        || partition.replicas.iter().any(|id| draining.contains(id))
}

/// Whether a partition has a move in progress that counts against the limit of concurrent moves.
/// Two kinds of move do not count:
/// - The target includes a broker that is being emptied (`from`), so the partition will be
///   reassigned again.
/// - The move is stuck, because the current or the target replicas have no live majority.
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

/// The brokers to empty: those that are draining or lost.
fn brokers_to_empty(machine: &Machine, lost: &BTreeSet<BrokerId>) -> BTreeSet<BrokerId> {
    let draining = machine.brokers().filter(|broker| broker.is_draining).map(|broker| broker.id);
    draining.chain(lost.iter().copied()).collect()
}

/// The brokers that can take new replicas: alive, not draining and with enough free disk space.
pub(crate) fn eligible_brokers(
    cluster: &Cluster,
    machine: &Machine,
    live: &BTreeSet<BrokerId>,
) -> BTreeSet<BrokerId> {
    let low = cluster.node.low_on_space();
    let could = |broker: &&Broker| {
        !broker.addresses.is_empty() && live.contains(&broker.id) && !low.contains(&broker.node())
    };
    machine.eligible_brokers().filter(could).map(|broker| broker.id).collect()
}
