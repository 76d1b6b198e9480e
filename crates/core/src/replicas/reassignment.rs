//! Carries out the reassignments of the partitions that this broker leads.
//!
//! A move starts when the metadata assigns the partition a new set of replicas, called the target.
//! The partition's leader changes the Raft membership one step at a time. Once the membership
//! matches the target, the leader reports that to the controller. The brokers that were removed
//! then delete their replicas in `reconcile`.
//!
//! A newly elected leader refreshes its metadata before it acts on a target.
//! `state::metadata::moves` explains why.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{self, StreamExt};
use tidelog_metadata::{Command, Machine, MembersReport};
use tidelog_raft::{MemberError, MemberStep, Role, Target};
use tidelog_types::{CollectTree, Term, TopicId};
use tokio::time::{Instant, sleep, timeout};
use tracing::{debug, info, warn};

use crate::cluster::Cluster;
use crate::cluster::hosted::Replica;

/// The most partitions whose Raft membership this broker changes concurrently. A higher value
/// finishes moves faster, and a lower one disturbs clients less.
const CONCURRENT_STEPS_MAX: usize = 8;

/// How often the broker checks whether it has become leader of a partition that must move.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The delay between the steps of a membership change. It doubles up to [`POLL_INTERVAL`] while no
/// move makes progress, because each step contacts a quorum.
const STEP_PAUSE: Duration = Duration::from_millis(100);

/// The timeout of one step of a membership change, which would block forever without a quorum.
const STEP_TIMEOUT: Duration = Duration::from_secs(10);

/// The timeout for reporting finished moves.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);

/// Runs the reassignment loop until the broker stops.
pub(crate) async fn follow(cluster: Arc<Cluster>) {
    let mut changes = cluster.machine_changes();
    let mut pause = STEP_PAUSE;
    let mut seen = Arc::<Machine>::default();
    let mut moving = BTreeSet::new();
    loop {
        let machine = Arc::clone(&changes.borrow_and_update());
        moving.extend(machine.changed_topics(&seen));
        moving.retain(|topic| {
            !machine.live_partitions_of(*topic).all(|(_, partition)| machine.is_settled(partition))
        });
        seen = machine;
        let due = due(&cluster, &moving);
        if due.is_empty() {
            let changed = match timeout(POLL_INTERVAL, changes.changed()).await {
                Ok(changed) => changed,
                // No partition is moving, so there is no need to poll for new leaderships. Sleep
                // until the metadata changes.
                Err(_) if moving.is_empty() => changes.changed().await,
                Err(_) => Ok(()),
            };
            // The metadata replica has stopped, so no more reassignments will arrive.
            if changed.is_err() {
                return;
            }
            continue;
        }
        let has_moved = step_all(&cluster, due).await;
        pause = if has_moved { STEP_PAUSE } else { (pause * 2).min(POLL_INTERVAL) };
        sleep(pause).await;
    }
}

/// A partition that must move, and the term in which this broker leads it.
struct PendingMove {
    replica: Arc<Replica>,
    term: Term,
}

fn due(cluster: &Cluster, moving: &BTreeSet<TopicId>) -> Vec<PendingMove> {
    let machine = cluster.machine();
    let due = |replica: Arc<Replica>| {
        let partition = machine.partition(replica.group)?;
        if partition.is_creating() || machine.is_settled(partition) {
            return None;
        }
        let now = replica.leadership().filter(|now| now.role == Role::Leader && now.ready)?;
        Some(PendingMove { replica, term: now.term })
    };
    moving.iter().flat_map(|topic| cluster.hosted.of_topic(*topic)).filter_map(due).collect()
}

/// Advances the Raft membership change of each partition by one step. Returns whether any made
/// progress.
async fn step_all(cluster: &Cluster, due: Vec<PendingMove>) -> bool {
    // Refresh the metadata now that this broker is the leader. An outdated assignment could add
    // back a replica that was already told to delete its data.
    if let Err(err) = cluster.refresh().await {
        debug!(%err, "partition moves are waiting for a metadata refresh");
        return false;
    }
    let machine = cluster.machine();
    let steps = due.into_iter().map(|due| step(&machine, due));
    let steps: Vec<_> = stream::iter(steps).buffer_unordered(CONCURRENT_STEPS_MAX).collect().await;
    let has_moved = steps.iter().any(|step| !matches!(step, Step::Waiting));
    let finished = steps.into_iter().filter_map(|step| match step {
        Step::Finished(report) => Some(report),
        Step::Changed | Step::Waiting => None,
    });
    let reports: Vec<_> = finished.collect();
    if reports.is_empty() {
        return has_moved;
    }
    let command = Command::ReportMembers { reports };
    if let Err(err) = cluster.propose(&command, Instant::now() + REPORT_TIMEOUT).await {
        warn!(%err, "failed to report finished partition moves to the controller, retrying");
    }
    has_moved
}

/// The result of one step of a move.
enum Step {
    /// The move made no progress.
    Waiting,
    /// The Raft membership changed.
    Changed,
    /// The membership matches the target.
    Finished(MembersReport),
}

/// Advances one partition's Raft membership by one step towards its assigned replicas.
async fn step(machine: &Machine, PendingMove { replica, term }: PendingMove) -> Step {
    let group = replica.group;
    let Some(partition) = machine.partition(group) else { return Step::Waiting };
    let revision = partition.revision;
    let voters = machine.target_nodes(partition).into_iter().collect_tree();
    let target = Target { voters, ..Target::default() };
    let stepped = timeout(STEP_TIMEOUT, replica.step_towards(term, &target)).await;
    let name = format!("{}/{}", replica.topic, group.partition);
    match stepped {
        Ok(Ok(MemberStep::There { at, voters })) => {
            info!(%name, voters = %format_ids(&voters), "partition move finished");
            return Step::Finished(MembersReport { group, at, voters, revision });
        }
        Ok(Ok(MemberStep::Changed)) => {
            info!(%name, "partition move changed the Raft membership");
            return Step::Changed;
        }
        Ok(Ok(waiting)) => debug!(%name, ?waiting, "partition move cannot take its next step yet"),
        // The new leader continues the move.
        Ok(Err(MemberError::NotLeader)) => {}
        Ok(Err(err)) => {
            warn!(%name, %err, "failed to change the Raft membership of a moving partition, retrying")
        }
        Err(_) => {
            warn!(%name, "timed out waiting for a quorum to change the Raft membership of a moving partition, retrying")
        }
    }
    Step::Waiting
}

/// Formats node or broker ids as a comma-separated list.
pub(crate) fn format_ids<T: ToString>(nodes: impl IntoIterator<Item = T>) -> String {
    nodes.into_iter().map(|node| node.to_string()).collect::<Vec<_>>().join(",")
}
