//! Background tasks for the partitions that this broker leads: report new leaderships to the
//! controller, transfer leadership back to preferred replicas, and give up leadership while the
//! broker is unhealthy, for example because its disk is nearly full.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::join;
use futures_util::stream::{self, StreamExt};
use tidelog_metadata::{Command, LeaderReport};
use tidelog_raft::{Leadership, RaftStatus, Role};
use tidelog_types::sync::MutexExt;
use tidelog_types::{NodeId, RaftGroupId};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, timeout};
use tracing::{debug, info, warn};

use crate::Core;
use crate::cluster::Cluster;
use crate::cluster::hosted::Replica;

/// How long the broker at first waits to collect new leaderships into one report to the controller.
/// Many Raft groups often elect leaders at once, and each report is a write on every
/// broker. The delay doubles while elections continue.
const BATCH_DELAY_MIN: Duration = Duration::from_millis(5);
const BATCH_DELAY_MAX: Duration = Duration::from_millis(320);

/// If no leadership changes for this long, the broker reports the new leaderships that it has
/// collected without waiting for the rest of the batching delay.
const QUIET_PERIOD: Duration = Duration::from_millis(40);

/// How soon after reporting its leaderships the broker checks that the metadata lists them.
const RECHECK_DELAY: Duration = Duration::from_secs(1);

/// The most leaderships that one command reports to the controller.
const REPORTS_MAX: usize = 1_000;

/// The timeout for reporting leaderships to the controller.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);

/// The interval between rounds of preferred leader balancing.
const BALANCE_INTERVAL: Duration = Duration::from_secs(5);

/// How long a broker must have been alive before leadership is transferred back to it.
const ALIVE_FOR: Duration = Duration::from_secs(10);

/// The most concurrent transfers back to preferred replicas, and the least time for each. A faster
/// return would take CPU time from clients.
const RETURNS_MAX: usize = 20;
const RETURN_TIME_MIN: Duration = Duration::from_millis(100);

/// A replica must have responded within this time to be given the leadership.
const SILENCE_MAX: Duration = Duration::from_secs(2);

/// How often the broker checks whether it should give up its leaderships, for example because its
/// disk is nearly full.
const FITNESS_CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// The most concurrent leadership transfers away from an unhealthy broker.
const CONCURRENT_TRANSFERS_MAX: usize = 32;

/// The most log entries by which a follower may lag and still be given the leadership.
const LAG_ENTRIES_MAX: u64 = 1_000;

/// The Raft groups whose leadership has changed, until the metadata agrees with the local replica.
type Unchecked = Mutex<BTreeSet<RaftGroupId>>;

/// Reports to the controller each partition that this broker becomes the leader of, until the
/// broker stops.
pub(crate) async fn report(core: Arc<Core>, cluster: Arc<Cluster>) {
    let (changed, mut changes) = mpsc::channel(1);
    let unchecked = Arc::<Unchecked>::default();
    let (mut additions, mut batch_delay) = (cluster.hosted.additions(), BATCH_DELAY_MIN);
    loop {
        for replica in cluster.hosted.take_added() {
            watch_leadership(&core, &replica, &unchecked, &changed);
        }
        let reports = pending_reports(&cluster, &unchecked);
        let has_reports = !reports.is_empty();
        if has_reports {
            send(&cluster, reports).await;
        }
        let scanned_at = Instant::now();
        // The channels never close, because their senders outlive this loop.
        tokio::select! {
            biased;
            _ = changes.recv() => {}
            _ = additions.changed() => {}
            () = sleep(RECHECK_DELAY), if has_reports => {}
        }
        batch_delay = if scanned_at.elapsed() < batch_delay {
            (batch_delay * 2).min(BATCH_DELAY_MAX)
        } else {
            BATCH_DELAY_MIN
        };
        // Send after a quiet period or after the batching delay, whichever comes first.
        let _ = timeout(batch_delay, wait_until_quiet(&mut changes, &mut additions)).await;
    }
}

/// Completes once no leadership has changed and no replica was added for `QUIET_PERIOD`.
async fn wait_until_quiet(changes: &mut mpsc::Receiver<()>, additions: &mut watch::Receiver<()>) {
    loop {
        tokio::select! {
            biased;
            Some(()) = changes.recv() => {}
            Ok(()) = additions.changed() => {}
            () = sleep(QUIET_PERIOD) => return,
        }
    }
}

/// Spawns a task that counts a replica's leadership changes, and signals `notify` after each.
fn watch_leadership(
    core: &Arc<Core>,
    replica: &Replica,
    unchecked: &Arc<Unchecked>,
    notify: &mpsc::Sender<()>,
) {
    let Some(mut leadership) = replica.leadership_changes() else { return };
    let group = replica.group;
    let (core, unchecked, notify) = (Arc::clone(core), Arc::clone(unchecked), notify.clone());
    tokio::spawn(async move {
        let mut before = Leadership::default();
        loop {
            let now = *leadership.borrow_and_update();
            count(&core, before, now);
            before = now;
            unchecked.locked().insert(group);
            // A full channel means that a notification is already pending.
            let _ = notify.try_send(());
            if leadership.changed().await.is_err() {
                return;
            }
        }
    });
}

/// Updates the leadership metrics. Changes in quick succession may be counted as one.
fn count(core: &Core, before: Leadership, now: Leadership) {
    if now.leader.is_some() && (now.leader, now.term) != (before.leader, before.term) {
        core.counters.leader_changes.add(1);
    }
    if now.role == Role::Leader && (before.role, before.term) != (now.role, now.term) {
        core.counters.elections_won.add(1);
    }
}

/// The leaderships of this broker that are not recorded in the metadata yet.
fn pending_reports(cluster: &Cluster, unchecked: &Unchecked) -> Vec<LeaderReport> {
    let machine = cluster.machine();
    let report = |replica: Arc<Replica>| {
        let now = replica.leadership()?;
        let (group, term) = (replica.group, now.term);
        let known = machine.partition(group)?.leader;
        let is_newer = known.is_none_or(|known| known.term < term);
        let leads = now.role == Role::Leader && now.ready;
        (leads && is_newer).then_some(LeaderReport { group, term, leader: cluster.me })
    };
    let groups = std::mem::take(&mut *unchecked.locked());
    let mut reports =
        Vec::from_iter(groups.into_iter().filter_map(|group| report(cluster.hosted.find(group)?)));
    unchecked.locked().extend(reports.iter().map(|report| report.group));
    reports.truncate(REPORTS_MAX);
    reports
}

async fn send(cluster: &Cluster, reports: Vec<LeaderReport>) {
    let count = reports.len();
    let command = Command::ReportLeaders { reports };
    match cluster.propose(&command, Instant::now() + REPORT_TIMEOUT).await {
        Ok(_) => debug!(count, "reported new partition leaderships to the controller"),
        Err(err) => {
            warn!(%err, count, "failed to report new partition leaderships to the controller, retrying")
        }
    }
}

/// Transfers leaderships to their preferred replicas until the broker stops.
pub(crate) async fn balance(core: Arc<Core>, cluster: Arc<Cluster>) {
    let mut alive_since: BTreeMap<NodeId, Instant> = BTreeMap::new();
    let (mut changes, mut is_balanced) = (cluster.machine_changes(), false);
    loop {
        sleep(BALANCE_INTERVAL).await;
        if *core.stopping.borrow() {
            return;
        }
        let live = cluster.node.live();
        alive_since.retain(|node, _| live.contains(node));
        for node in live {
            alive_since.entry(node).or_insert_with(Instant::now);
        }
        // Skip the scan if the leaders were balanced and the metadata is unchanged. Every new
        // leader reports to the controller, so any election would have changed the metadata.
        if changes.borrow_and_update().has_changed() || !is_balanced {
            let is_misplaced =
                |replica: &Arc<Replica>| preferred_leader(&cluster, replica, |_| true).is_some();
            is_balanced = !cluster.hosted.all().iter().any(is_misplaced);
        }
        if is_balanced {
            continue;
        }
        let settled =
            |node: &NodeId| alive_since.get(node).is_some_and(|since| since.elapsed() >= ALIVE_FOR);
        let (core, cluster) = (&core, &cluster);
        let give_back = |replica: Arc<Replica>| async move {
            if let Some(to) = better_leader(cluster, &replica, settled) {
                join(transfer(core, &replica, to), sleep(RETURN_TIME_MIN)).await;
            }
        };
        stream::iter(cluster.hosted.all()).for_each_concurrent(RETURNS_MAX, give_back).await;
    }
}

/// Transfers leaderships to healthy replicas while this broker is unfit to lead, such as when its
/// disk is nearly full or its clock is skewed. A partition without a healthy replica stays here.
pub(crate) async fn shed_leadership(core: Arc<Core>, cluster: Arc<Cluster>) {
    loop {
        cluster.node.ticker().tick(FITNESS_CHECK_INTERVAL).await;
        if *core.stopping.borrow() {
            return;
        }
        if cluster.node.should_lead() {
            continue;
        }
        let unfit = cluster.node.unfit_to_lead();
        let live = cluster.node.live();
        // Transfer concurrently: if the disk hangs, every transfer waits for its full timeout.
        let led = cluster.hosted.all().into_iter();
        let led =
            led.filter_map(|replica| Some((healthy_successor(&replica, &live, &unfit)?, replica)));
        let transfer = |(to, replica): (NodeId, Arc<Replica>)| {
            let core = &core;
            async move { transfer(core, &replica, to).await }
        };
        stream::iter(led).for_each_concurrent(CONCURRENT_TRANSFERS_MAX, transfer).await;
    }
}

/// Picks the most up-to-date healthy voter to take over a partition. Returns `None` if the healthy
/// voters are not a majority, because writes would fail under any leader.
fn healthy_successor(
    replica: &Replica,
    live: &BTreeSet<NodeId>,
    unfit: &BTreeSet<NodeId>,
) -> Option<NodeId> {
    let partition = replica.partition()?;
    replica.leadership().filter(|now| now.role == Role::Leader && now.ready)?;
    let status = replica.raft_status()?;
    let could = |node: &&NodeId| live.contains(node) && !unfit.contains(node);
    if status.voters.iter().filter(could).count() <= status.voters.len() / 2 {
        return None;
    }
    partition.successors().iter().find(could).copied().filter(|best| is_caught_up(&status, *best))
}

/// Whether a node is close enough to the leader's log to take over immediately.
fn is_caught_up(status: &RaftStatus, node: NodeId) -> bool {
    let last = status.last.map_or(0, |last| last.index.0);
    let matched = status.matched.get(&node).copied().flatten();
    matched.is_some_and(|matched| last.saturating_sub(matched.0) <= LAG_ENTRIES_MAX)
}

/// The preferred leader of a partition that this broker leads, unless that is this broker.
fn preferred_leader(
    cluster: &Cluster,
    replica: &Replica,
    is_available: impl Fn(NodeId) -> bool,
) -> Option<NodeId> {
    replica.leadership().filter(|now| now.role == Role::Leader)?;
    let is_available = |node| node == cluster.me || is_available(node);
    cluster
        .machine()
        .preferred_leader(replica.group, is_available)
        .filter(|node| *node != cluster.me)
}

/// How many leaderships, on all brokers, are yet to return to a live preferred replica.
pub(crate) fn returning_count(cluster: &Cluster) -> u32 {
    let (machine, live) = (cluster.machine(), cluster.node.live());
    let returning = machine.live_partitions().filter(|(group, partition)| {
        let preferred = machine.preferred_leader(*group, |node| live.contains(&node));
        let can_lead = |node: &NodeId| live.contains(node) && partition.voters.contains(node);
        preferred.filter(can_lead).zip(partition.leader).is_some_and(|(to, from)| to != from.node)
    });
    returning.count() as u32
}

/// The preferred leader, once it has been alive for a while, is healthy and has caught up.
fn better_leader(
    cluster: &Cluster,
    replica: &Replica,
    settled: impl Fn(&NodeId) -> bool,
) -> Option<NodeId> {
    replica.leadership().filter(|now| now.ready)?;
    let can_lead = |node: NodeId| {
        settled(&node)
            && !cluster.node.unfit_to_lead().contains(&node)
            && cluster.node.reaches_members(node, replica.group)
            && replica.raft_status().is_some_and(|status| {
                status.voters.contains(&node)
                    && cluster.node.reaches_quorum(node, &status.voters)
                    && status.silent.get(&node).is_some_and(|silence| *silence < SILENCE_MAX)
                    && is_caught_up(&status, node)
            })
    };
    preferred_leader(cluster, replica, can_lead).filter(|node| can_lead(*node))
}

async fn transfer(core: &Core, replica: &Replica, to: NodeId) {
    let (topic, number) = (&replica.topic, replica.group.partition);
    match replica.transfer_leader(to).await {
        Ok(()) => {
            core.counters.leadership_transfers.add(1);
            info!(%topic, partition = %number, node = %to, "transferred leadership");
        }
        Err(err) => {
            info!(%topic, partition = %number, node = %to, %err, "leadership transfer failed")
        }
    }
}
