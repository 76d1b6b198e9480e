//! What this broker does about the partitions that it leads: it reports them, so that the metadata
//! knows, and slowly hands those over that another replica should lead.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{self, StreamExt};
use tidelog_raft::{Leadership, RaftStatus, Role};
use tidelog_state::metadata::{Command, LeaderReport};
use tidelog_types::{GroupId, NodeId};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, timeout};
use tracing::{debug, info, warn};

use crate::cluster::Cluster;
use crate::core::Core;
use crate::hosted::Replica;

/// Reports gathered before they are sent: many groups elect at once. It doubles while they go on doing so, for each
/// report has every broker look at all its replicas.
const GATHER_MIN: Duration = Duration::from_millis(5);
const GATHER_MAX: Duration = Duration::from_millis(320);

/// Without a change for so long they have ended, and what was gathered is sent.
const GATHER_LULL: Duration = Duration::from_millis(40);

/// How soon it is looked whether a report has arrived.
const LOOK_AGAIN_AFTER: Duration = Duration::from_secs(1);

/// How often everything is looked at, whatever was missed.
const LOOK_EVERY: Duration = Duration::from_secs(10);

/// Reports in one command.
const REPORTS_MAX: usize = 1_000;

/// How long a report may take.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);

/// Pause between two looks at who should lead.
const BALANCE_EVERY: Duration = Duration::from_secs(5);

/// How long a broker must have been alive before leadership goes back to it.
const ALIVE_FOR: Duration = Duration::from_secs(10);

/// Partitions handed over in one look: each costs its producers a moment.
const HANDED_OVER_MAX: usize = 8;

/// Pause between two of them.
const HAND_OVER_PAUSE: Duration = Duration::from_millis(200);

/// Pause between two looks at whether the disk is nearly full.
const RELIEVE_EVERY: Duration = Duration::from_millis(200);

/// Partitions that are handed over at a time then.
const RELIEVED_AT_A_TIME: usize = 32;

/// Entries that the next leader may lack.
const LAG_ENTRIES_MAX: u64 = 1_000;

/// Reports leaderships until the node stops.
pub(crate) async fn report(core: Arc<Core>, cluster: Arc<Cluster>) {
    let (changed, mut changes) = mpsc::channel(1);
    let mut watched: BTreeMap<GroupId, tokio::task::JoinHandle<()>> = BTreeMap::new();
    let (mut arrivals, mut gather) = (cluster.hosted.arrivals(), GATHER_MIN);
    loop {
        watch_new(&core, &cluster, &mut watched, &changed);
        let reports = due(&cluster);
        let pause = if reports.is_empty() { LOOK_EVERY } else { LOOK_AGAIN_AFTER };
        if !reports.is_empty() {
            send(&cluster, reports).await;
        }
        let looked = Instant::now();
        // Neither ends, for their senders live as long as this. Whatever is first, everything is looked at.
        tokio::select! {
            biased;
            _ = changes.recv() => {}
            _ = arrivals.changed() => {}
            () = sleep(pause) => {}
        }
        gather = if looked.elapsed() < gather { (gather * 2).min(GATHER_MAX) } else { GATHER_MIN };
        // Either is reason enough.
        let _ = timeout(gather, lull(&mut changes, &mut arrivals)).await;
    }
}

/// Completes once no leadership has changed and no replica has arrived for a while.
async fn lull(changes: &mut mpsc::Receiver<()>, arrivals: &mut watch::Receiver<()>) {
    loop {
        tokio::select! {
            biased;
            Some(()) = changes.recv() => {}
            Ok(()) = arrivals.changed() => {}
            () = sleep(GATHER_LULL) => return,
        }
    }
}

/// Has each replica's changes of leadership counted, and ring the bell.
fn watch_new(
    core: &Arc<Core>,
    cluster: &Cluster,
    watched: &mut BTreeMap<GroupId, tokio::task::JoinHandle<()>>,
    bell: &mpsc::Sender<()>,
) {
    watched.retain(|_, task| !task.is_finished());
    for replica in cluster.hosted.all() {
        let Some(mut leadership) = replica.leadership_changes() else { continue };
        watched.entry(replica.group).or_insert_with(|| {
            let (core, bell) = (Arc::clone(core), bell.clone());
            tokio::spawn(async move {
                let mut before = Leadership::default();
                loop {
                    let now = *leadership.borrow_and_update();
                    count(&core, before, now);
                    before = now;
                    // A full bell rings already.
                    let _ = bell.try_send(());
                    if leadership.changed().await.is_err() {
                        return;
                    }
                }
            })
        });
    }
}

/// Counts what has changed; of changes that follow each other at once the last one only.
fn count(core: &Core, before: Leadership, now: Leadership) {
    if now.leader.is_some() && (now.leader, now.term) != (before.leader, before.term) {
        core.counters.leader_changes.add(1);
    }
    if now.role == Role::Leader && (before.role, before.term) != (now.role, now.term) {
        core.counters.elections_won.add(1);
    }
}

/// What the metadata does not know yet.
fn due(cluster: &Cluster) -> Vec<LeaderReport> {
    let machine = cluster.machine();
    let report = |replica: Arc<Replica>| {
        let now = replica.leadership()?;
        let (group, term) = (replica.group, now.term);
        let known = machine.partition(group)?.leader;
        let news = known.is_none_or(|known| known.term < term);
        let leads = now.role == Role::Leader && now.ready;
        (leads && news).then_some(LeaderReport { group, term, leader: cluster.me })
    };
    cluster.hosted.all().into_iter().filter_map(report).take(REPORTS_MAX).collect()
}

async fn send(cluster: &Cluster, reports: Vec<LeaderReport>) {
    let count = reports.len();
    let command = Command::ReportLeaders { reports };
    match cluster.propose(&command, Instant::now() + REPORT_TIMEOUT).await {
        Ok(_) => debug!(count, "reported leaderships"),
        Err(err) => warn!(%err, count, "leaderships are not reported yet"),
    }
}

/// Hands leaderships to their preferred replicas until the node stops.
pub(crate) async fn balance(core: Arc<Core>, cluster: Arc<Cluster>) {
    let mut alive_since: BTreeMap<NodeId, Instant> = BTreeMap::new();
    let (mut changes, mut is_balanced) = (cluster.machine_changes(), false);
    loop {
        sleep(BALANCE_EVERY).await;
        if *core.stopping.borrow() {
            return;
        }
        let live = cluster.node.live();
        alive_since.retain(|node, _| live.contains(node));
        for node in live {
            alive_since.entry(node).or_insert_with(Instant::now);
        }
        // Whatever comes to be led here is reported, and so changes the metadata.
        if changes.borrow_and_update().has_changed() || !is_balanced {
            let is_astray = |replica: &Arc<Replica>| preferred_leader(&cluster, replica).is_some();
            is_balanced = !cluster.hosted.all().iter().any(is_astray);
        }
        if is_balanced {
            continue;
        }
        let settled =
            |node: &NodeId| alive_since.get(node).is_some_and(|since| since.elapsed() >= ALIVE_FOR);
        let mut handed_over = 0;
        for replica in cluster.hosted.all() {
            if handed_over == HANDED_OVER_MAX {
                break;
            }
            if let Some(to) = better_leader(&cluster, &replica, settled) {
                hand_over(&core, &replica, to).await;
                handed_over += 1;
                sleep(HAND_OVER_PAUSE).await;
            }
        }
    }
}

/// Hands partitions over while the disk is nearly full, to replicas whose disk is not, until the node
/// stops. Where there is none, producers are told.
pub(crate) async fn relieve(core: Arc<Core>, cluster: Arc<Cluster>) {
    loop {
        cluster.node.cadence().tick(RELIEVE_EVERY).await;
        if *core.stopping.borrow() {
            return;
        }
        if cluster.node.should_lead() {
            continue;
        }
        let unfit = cluster.node.unfit_to_lead();
        let live = cluster.node.live();
        // Side by side: on a disk that hangs none of them sees that it is done.
        let led = cluster.hosted.all().into_iter();
        let led = led.filter_map(|replica| Some((relief(&replica, &live, &unfit)?, replica)));
        let hand_over = |(to, replica): (NodeId, Arc<Replica>)| {
            let core = &core;
            async move { hand_over(core, &replica, to).await }
        };
        stream::iter(led).for_each_concurrent(RELIEVED_AT_A_TIME, hand_over).await;
    }
}

/// Who lacks least of those that could lead a partition instead of this broker; nobody, where too few
/// replicas have room for writes to go on.
fn relief(replica: &Replica, live: &BTreeSet<NodeId>, unfit: &BTreeSet<NodeId>) -> Option<NodeId> {
    replica.partition()?;
    replica.leadership().filter(|now| now.role == Role::Leader && now.ready)?;
    let status = replica.raft_status()?;
    let matched = |node: &NodeId| status.matched.get(node).copied().flatten();
    let could = |node: &&NodeId| live.contains(node) && !unfit.contains(node);
    if status.voters.iter().filter(could).count() <= status.voters.len() / 2 {
        return None;
    }
    let best = status.voters.iter().filter(could).max_by_key(|node| matched(node))?;
    lacks_little(&status, *best).then_some(*best)
}

/// Whether a node lacks so little that it could lead at once.
fn lacks_little(status: &RaftStatus, node: NodeId) -> bool {
    let last = status.last.map_or(0, |last| last.index.0);
    let matched = status.matched.get(&node).copied().flatten();
    matched.is_some_and(|matched| last.saturating_sub(matched.0) <= LAG_ENTRIES_MAX)
}

/// Who should lead what this broker leads, if another one: the first replica that is not on a broker that is being drained.
fn preferred_leader(cluster: &Cluster, replica: &Replica) -> Option<NodeId> {
    replica.leadership().filter(|now| now.role == Role::Leader)?;
    let machine = cluster.machine();
    let partition = machine.partition(replica.group)?;
    let stays = |node: &NodeId| machine.broker(node.broker).is_some_and(|it| !it.is_draining);
    machine.target_nodes(partition).into_iter().find(stays).filter(|node| *node != cluster.me)
}

/// The same, once it has been alive for a while and lacks little.
fn better_leader(
    cluster: &Cluster,
    replica: &Replica,
    settled: impl Fn(&NodeId) -> bool,
) -> Option<NodeId> {
    let preferred = preferred_leader(cluster, replica).filter(settled)?;
    replica.leadership().filter(|now| now.ready)?;
    if cluster.node.unfit_to_lead().contains(&preferred) {
        return None;
    }
    let status = replica.raft_status()?;
    let could = status.voters.contains(&preferred)
        && cluster.node.reaches_quorum(preferred, &status.voters)
        && lacks_little(&status, preferred);
    could.then_some(preferred)
}

async fn hand_over(core: &Core, replica: &Replica, to: NodeId) {
    let (topic, number) = (&replica.topic, replica.group.partition);
    match replica.transfer_leader(to).await {
        Ok(()) => {
            core.counters.rebalanced.add(1);
            info!(%topic, partition = %number, node = %to, "handed leadership over");
        }
        Err(err) => info!(%topic, partition = %number, node = %to, %err, "kept leadership"),
    }
}
