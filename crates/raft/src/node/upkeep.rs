//! A node's background maintenance: it cleans logs and flushes the vote journal.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tidelog_log::Log;
use tidelog_types::{NodeId, canary};
use tokio::sync::{mpsc, watch};
use tokio::time::{sleep, timeout};
use tracing::info;

use super::{Kind, Shared};
use crate::link::peer::PeerStatus;
use crate::partition::View;
use crate::replica::Member;
use crate::space::DiskSpace;
use crate::store::machines::Progress;

/// The maximum time that each cleaning step may spend on one Raft group.
const CLEAN_PATIENCE: Duration = Duration::from_secs(1);

/// How long each voter waits for the previous one to take over, so that they don't split the vote.
/// The delay grows with the number of leaderless Raft groups, because their elections compete for
/// CPU.
const TAKE_OVER_STEP: Duration = Duration::from_millis(120);
const TAKE_OVER_STEP_EACH: Duration = Duration::from_millis(2);
const TAKE_OVER_STEP_MAX: Duration = Duration::from_secs(1);

/// How often the vote journal flushes its lazily recorded commit indexes and durable marks.
const VOTES_EVERY: Duration = Duration::from_secs(1);

/// The interval between attempts to transfer leadership away from a full disk.
const HAND_OVER_EVERY: Duration = Duration::from_millis(500);

/// Spawns a task that publishes a partition's watermarks as entries are applied and written
/// locally.
pub(super) fn follow_view(
    log: &Arc<Log>,
    mut progress: watch::Receiver<Progress>,
) -> watch::Receiver<View> {
    let (sender, view) = watch::channel(View::default());
    let written = Arc::new(tokio::sync::Notify::new());
    let wake = Arc::clone(&written);
    log.on_written(Arc::new(move || wake.notify_one()));
    let log = Arc::downgrade(log);
    tokio::spawn(async move {
        loop {
            let now = *progress.borrow_and_update();
            let Some(log) = log.upgrade() else { return };
            let next = View::of(now, &log);
            drop(log);
            sender.send_if_modified(|view| std::mem::replace(view, next) != next);
            let behind = next.readable < now.high_watermark || canary!(ReadAboveCommit);
            tokio::select! {
                biased;
                changed = progress.changed() => if changed.is_err() { return },
                // The local write finishes after the commit only if this disk is slower than the
                // quorum.
                () = written.notified(), if behind => {}
            }
        }
    });
    view
}

/// Starts a failover for the affected Raft groups whenever a peer dies.
pub(super) async fn follow_deaths(shared: Arc<Shared>, mut died: mpsc::UnboundedReceiver<NodeId>) {
    while let Some(dead) = died.recv().await {
        let groups = take_over(&shared);
        if groups > 0 {
            info!(node = %dead, groups, "peer failed: starting failover");
        }
    }
}

/// Starts a failover in every Raft group that has no leader, and returns their number.
fn take_over(shared: &Shared) -> usize {
    let mut orphans = shared.members();
    orphans.retain(|member| member.misses_leader());
    let step = TAKE_OVER_STEP + TAKE_OVER_STEP_EACH * orphans.len() as u32;
    let step = step.min(TAKE_OVER_STEP_MAX);
    let taking_over: Vec<_> = orphans.iter().map(|member| member.take_over(step)).collect();
    tokio::spawn(join_all(taking_over));
    orphans.len()
}

/// When a peer returns, resumes replication to it without a backoff, and retries elections that
/// lacked its vote.
pub(super) async fn follow_returns(shared: Arc<Shared>) {
    let mut liveness = shared.peers.liveness();
    let mut before: BTreeMap<NodeId, PeerStatus> = BTreeMap::new();
    while liveness.changed().await.is_ok() {
        let now = liveness.borrow_and_update().clone();
        let is_back = |(node, status): &(&NodeId, &PeerStatus)| {
            **status == PeerStatus::Live && before.get(node) != Some(&PeerStatus::Live)
        };
        let back: Vec<NodeId> = now.iter().filter(is_back).map(|(node, _)| *node).collect();
        for node in &back {
            join_all(shared.members().iter().map(|member| member.peer_returned(*node))).await;
        }
        if !back.is_empty() {
            take_over(&shared);
        }
        before = now;
    }
}

pub(super) async fn clean(shared: Arc<Shared>) {
    loop {
        sleep(shared.config.clean_every).await;
        clean_once(&shared).await;
    }
}

pub(super) async fn clean_once(shared: &Shared) {
    let hosted: Vec<_> = shared.groups().values().cloned().collect();
    let newest = shared.newest_configs();
    shared.watch_clock();
    for group in hosted {
        if let Kind::Partition(partition) = &group.kind
            && !shared.clocks.is_doubtful()
        {
            // Use a timeout, so that a partition without a quorum doesn't block the others.
            let now = shared.env.clock.now();
            drop(timeout(CLEAN_PATIENCE, partition.retain(&newest, now)).await);
            super::compact::roll(shared, partition, now).await;
        }
        drop(timeout(CLEAN_PATIENCE, group.member.clean()).await);
        super::spares::age(shared, group.port.log()).await;
    }
}

/// While the disk is full or hangs, transfers leadership of the metadata and coordinator Raft
/// groups to healthy nodes. Their followers keep committing, so entries would pile up in this
/// node's memory. The broker moves partition leaders itself, at an earlier threshold.
pub(super) async fn hand_over_when_full(shared: Arc<Shared>) {
    let mut space = shared.space.subscribe();
    while space.wait_for(|space| *space >= DiskSpace::Full).await.is_ok() {
        let unfit = shared.peers.unfit_to_lead();
        let roomy: BTreeSet<_> = shared.peers.live().difference(&unfit).copied().collect();
        let commands: Vec<_> = {
            let groups = shared.groups();
            let of_commands = groups.values().filter(|it| !matches!(it.kind, Kind::Partition(_)));
            of_commands.map(|hosted| Arc::clone(&hosted.member)).collect()
        };
        let hand_over = |member: Arc<dyn Member>| {
            let (shared, roomy) = (Arc::clone(&shared), &roomy);
            async move { member.hand_over(roomy, &*shared).await }
        };
        // Don't cancel a transfer: the leader would keep rejecting writes. Each has its own
        // timeout.
        join_all(commands.into_iter().map(hand_over)).await;
        sleep(HAND_OVER_EVERY).await;
    }
}

pub(super) async fn save_votes(shared: Arc<Shared>) {
    loop {
        shared.cadence.tick(VOTES_EVERY).await;
        shared.votes.tick();
    }
}
