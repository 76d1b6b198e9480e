//! Quarantines and repairs corrupt replicas.
//!
//! The background checksum scan (the scrubber) finds corruption in open replicas, and `reconcile`
//! finds it when it opens one. In both cases the replica is taken offline (quarantined), refetches
//! the lost data from its leader, and is reopened.

use std::sync::Arc;
use std::time::Duration;

use tidelog_metadata::Command;
use tidelog_raft::{QuarantineRequest, RepairError, RepairStats};
use tidelog_types::{RaftGroupId, with_sources};
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use crate::cluster::hosted::ReplicaState;
use crate::cluster::{CATCH_UP_TIMEOUT, Cluster};

/// The initial and maximum delay between repair attempts.
const RETRY_DELAY: Duration = Duration::from_millis(100);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(10);

/// Quarantines replicas whose corruption cannot be repaired while they are open. Runs until the
/// Raft node stops.
pub(crate) async fn quarantine_corrupt(cluster: Arc<Cluster>) {
    // The receiver can be taken only once, and this task takes it at startup.
    let Some(mut requests) = cluster.node.quarantine_requests() else { return };
    while let Some(QuarantineRequest { group, reason, .. }) = requests.recv().await {
        if group == RaftGroupId::METADATA {
            // Writing the next entry to the metadata log also repairs the log. So propose a command
            // that changes nothing.
            let no_op = Command::ReportDeleted { node: cluster.me, topics: Vec::new() };
            if let Err(err) = cluster.propose(&no_op, Instant::now() + CATCH_UP_TIMEOUT).await {
                warn!(%err, reason, "cannot repair this broker's corrupt metadata log now; the next metadata change will repair it");
            }
            continue;
        }
        match cluster.node.quarantine(group).await {
            Ok(true) => {}
            // The replica is already quarantined.
            Ok(false) => continue,
            Err(err) => {
                // Continue despite the error: the replica is closed, and reopening it detects the
                // corruption again.
                warn!(%group, err = with_sources(&err), "failed to mark a replica as corrupt");
            }
        }
        warn!(%group, reason, "closed a corrupt replica for repair");
        // Ask `reconcile` to reopen the replica. That fails because of the corruption, and the
        // failure starts the repair.
        cluster.hosted.remove(group);
        cluster.reopen.notify_one();
    }
}

/// Repairs a quarantined replica, retrying until it succeeds or is deleted, then has it reopened.
pub(crate) async fn repair_replica(cluster: Arc<Cluster>, group: RaftGroupId) {
    let mut pause = RETRY_DELAY;
    loop {
        sleep(pause).await;
        pause = (pause * 2).min(RETRY_DELAY_MAX);
        let hosted = cluster.hosted.find(group);
        // The replica was deleted, for example with its topic.
        if hosted.is_none_or(|replica| !matches!(replica.state, ReplicaState::Quarantined(_))) {
            return;
        }
        // The partition may have moved while this replica was quarantined or its broker was down.
        let refreshed = cluster.refresh().await;
        let voters = cluster.machine().partition(group).map(|partition| partition.voters.clone());
        let (Ok(()), Some(voters)) = (refreshed, voters) else {
            warn!(%group, "cannot repair a replica until its current voters are known, retrying");
            continue;
        };
        let mut repaired = cluster.node.repair(group, &voters).await;
        if repaired.is_err() && voters == [cluster.me] {
            repaired = rebuild_checkpoint(&cluster, group).await;
        }
        match repaired {
            Ok(stats) => {
                info!(%group, ?stats, "repaired a quarantined replica");
                cluster.hosted.remove(group);
                cluster.reopen.notify_one();
                return;
            }
            Err(err) => {
                warn!(%group, err = with_sources(&err), "failed to repair a replica, retrying")
            }
        }
    }
}

/// Rebuilds the checkpoint of an only replica, unless the topic needs state that its records lack.
async fn rebuild_checkpoint(
    cluster: &Cluster,
    group: RaftGroupId,
) -> Result<RepairStats, RepairError> {
    let (machine, topic) = (cluster.machine(), group.topic);
    let needed = [
        (topic.is_internal(), "its committed offsets"),
        (machine.queues().on_topic(topic).next().is_some(), "the progress of its queues"),
        // A topic keeps its archive after tiering is turned off, so its configs prove nothing.
        (cluster.node.bucket().is_some(), "the list of any remote objects"),
        (machine.mirrors().mode(topic).is_some(), "its write mode"),
    ];
    if let Some((_, state)) = needed.into_iter().find(|(is_needed, _)| *is_needed) {
        return Err(RepairError::NoHelp(format!(
            "the Raft group has no other voter, and {state} cannot be rebuilt from its records"
        )));
    }
    cluster.node.rebuild_checkpoint(group).await.map(|()| RepairStats::default())
}
