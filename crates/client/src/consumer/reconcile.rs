//! Reconciles the owned partitions with the target assignment, as in KIP-848.

use std::sync::Arc;
use std::time::Duration;

use tidelog_types::TopicPartition;
use tracing::{info, warn};

use super::CommitError;
use super::core::Core;
use super::reading::Reading;

/// The outcome of a reconciliation step.
pub(super) enum Step {
    /// The owned partitions match the target assignment of this revision or a later one.
    Settled(u64),
    /// Partitions were released for this revision. The next heartbeat must acknowledge that.
    GaveUp(u64),
    /// All partitions were released because the consumer is closing.
    Closed(Result<(), CommitError>),
}

/// Takes one step towards the target assignment. New partitions are taken over only once there is
/// nothing left to release.
pub(super) async fn reconcile(core: Arc<Core>) -> Step {
    let group = core.calls.group();
    let changes = core.part_with();
    lose(&core, &changes.moved).await;
    if !changes.gone.is_empty() {
        info!(%group, partitions = changes.gone.len(), "partitions revoked");
        if let Err(error) = give_up(&core, &changes.gone).await {
            warn!(%group, err = %error, "final commit failed, records will be redelivered");
        }
    }
    if changes.freed || !changes.gone.is_empty() {
        return Step::GaveUp(changes.revision);
    }
    let new = core.take();
    if !new.is_empty() {
        info!(%group, partitions = new.len(), "partitions assigned");
        core.listener.assigned(&names(&new)).await;
        core.present(&new);
        core.start(new);
    }
    Step::Settled(changes.revision)
}

/// Releases all partitions when the consumer closes.
pub(super) async fn give_up_all(core: Arc<Core>) -> Step {
    lose(&core, &core.part_with().moved).await;
    let held = core.held();
    held.iter().for_each(|reading| reading.stop());
    let started = core.commit_first_positions(&held, commit_timeout(&core)).await;
    let outcome = if held.is_empty() { Ok(()) } else { give_up(&core, &held).await };
    Step::Closed(outcome.and(started))
}

/// Reports the partitions whose assignment epoch changed to the listener as lost.
async fn lose(core: &Core, moved: &[TopicPartition]) {
    if !moved.is_empty() {
        info!(group = %core.calls.group(), partitions = moved.len(), "partitions were reset or reassigned");
        core.listener.lost(moved).await;
    }
}

/// Releases stopped partitions, after calling the listener and committing their marked records.
async fn give_up(core: &Core, gone: &[Arc<Reading>]) -> Result<(), CommitError> {
    core.listener.revoked(&names(gone)).await;
    let outcome = core.commit_marked(gone, commit_timeout(core)).await;
    core.give_up(gone);
    outcome
}

/// Limits the final commit to half of the rebalance timeout. The listener gets the other half.
fn commit_timeout(core: &Core) -> Duration {
    core.cluster.request_timeout().min(core.config.rebalance_timeout / 2)
}

fn names(readings: &[Arc<Reading>]) -> Vec<TopicPartition> {
    readings.iter().map(|reading| reading.partition.clone()).collect()
}
