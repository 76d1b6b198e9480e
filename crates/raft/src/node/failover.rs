//! Moves leadership when a peer fails, a link is cut or the local disk fills up.

use crate::link::peers::Liveness;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tidelog_types::{CollectTree, NodeId};
use tokio::sync::mpsc;
use tokio::time::sleep;
use tracing::info;

use super::{Kind, Shared};
use crate::link::peer::PeerStatus;
use crate::replica::Replica;
use crate::replica::leadership::scatter;
use crate::replica::recovery_slots::SHARED_SLOTS;
use crate::store::disk_space::DiskSpace;

/// The delay between the voters' turns to campaign after a leader fails. Taking turns keeps them
/// from splitting the vote. The delay grows with the number of leaderless Raft groups, because
/// their elections compete for CPU.
const TAKE_OVER_STEP: Duration = Duration::from_millis(120);
const TAKE_OVER_STEP_EACH: Duration = Duration::from_millis(2);
const TAKE_OVER_STEP_MAX: Duration = Duration::from_secs(1);

/// The interval between attempts to transfer leadership away from a full disk.
const HAND_OVER_EVERY: Duration = Duration::from_millis(500);

/// The interval between checks for cut links, while a peer is unreachable.
const CUT_CHECK_EVERY: Duration = Duration::from_secs(1);

/// Starts a failover for the affected Raft groups whenever a peer dies.
pub(super) async fn follow_deaths(shared: Arc<Shared>, mut died: mpsc::UnboundedReceiver<NodeId>) {
    while let Some(dead) = died.recv().await {
        let groups = take_over(shared.replicas());
        if groups > 0 {
            info!(node = %dead, groups, "peer failed: starting failover");
        }
    }
}

/// Starts a failover in each of `replicas` that has no leader, and returns their number.
pub(super) fn take_over(mut replicas: Vec<Arc<Replica>>) -> usize {
    replicas.retain(|replica| replica.misses_leader());
    replicas.sort_by_cached_key(|replica| replica.recovery_order());
    let fail_over = |(place, replica): (usize, &Arc<Replica>)| {
        let competing = replicas.len().min(place + SHARED_SLOTS) as u32;
        let step = (TAKE_OVER_STEP + TAKE_OVER_STEP_EACH * competing).min(TAKE_OVER_STEP_MAX);
        // Shuffle the later voters' queues, or they would reach each Raft group together with the first.
        let jitter_ms = scatter(replica.group) % (place as u32 + 1).min(1_000);
        replica.take_over(step + Duration::from_millis(jitter_ms.into()))
    };
    if !replicas.is_empty() {
        tokio::spawn(join_all(replicas.iter().enumerate().map(fail_over)));
    }
    replicas.len()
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
            join_all(shared.replicas().iter().map(|replica| replica.peer_returned(*node))).await;
        }
        if !back.is_empty() {
            take_over(shared.replicas());
        }
        before = now;
    }
}

/// While this node's disk is full or hangs, transfers leadership of the metadata and coordinator
/// Raft groups to healthy nodes. Otherwise the followers would keep committing entries that this
/// node cannot write, and those would pile up in its memory. Partitions are not handled here: the
/// broker transfers their leadership earlier, when the disk is nearly full.
pub(super) async fn hand_over_when_full(shared: Arc<Shared>) {
    let mut space = shared.space.subscribe();
    while space.wait_for(|space| *space >= DiskSpace::Full).await.is_ok() {
        let unfit = shared.peers.unfit_to_lead();
        let healthy: BTreeSet<_> = shared.peers.live().difference(&unfit).copied().collect_tree();
        let commands: Vec<_> = {
            let groups = shared.groups();
            let of_commands = groups.values().filter(|it| !matches!(it.kind, Kind::Partition(_)));
            of_commands.map(|hosted| Arc::clone(&hosted.replica)).collect()
        };
        // Wait for every transfer to finish or time out. If a transfer were cancelled midway, the
        // leader would keep rejecting writes.
        join_all(commands.iter().map(|replica| replica.hand_over(&healthy))).await;
        sleep(HAND_OVER_EVERY).await;
    }
}

/// Transfers the leadership of each Raft group with a running member that this node cannot reach, to a
/// voter that reaches all of them. That member would otherwise lag for as long as the link is cut.
pub(super) async fn hand_over_when_cut(shared: Arc<Shared>) {
    let peers = &shared.peers;
    let mut liveness = peers.liveness();
    let has_dead = |all: &Liveness| all.values().any(|status| *status == PeerStatus::Dead);
    while liveness.wait_for(has_dead).await.is_ok() {
        shared.ticker.tick(CUT_CHECK_EVERY).await;
        let cut_off = peers.cut_off();
        if cut_off.is_empty() {
            continue;
        }
        let (live, unfit) = (peers.live(), peers.unfit_to_lead());
        let (running, fit) = (&live | &cut_off, &live - &unfit);
        let hand_over = async |replica: &Arc<Replica>| {
            let members = &replica.all() & &running;
            if !members.is_disjoint(&cut_off) {
                let reaches_all = |node: &NodeId| !peers.reachability.misses_any(*node, &members);
                replica.hand_over(&fit.iter().copied().filter(reaches_all).collect_tree()).await;
            }
        };
        let mut led = shared.replicas();
        led.retain(|replica| replica.leadership.borrow().ready);
        join_all(Vec::from_iter(led.iter().map(hand_over))).await;
    }
}
