//! Reconciles the owned partitions with the target assignment, as in KIP-848.

use std::sync::Arc;
use std::time::Duration;

use tidelog_types::TopicPartition;
use tracing::{info, warn};

use super::CommitError;
use super::core::Core;
use super::cursor::Cursor;

/// The outcome of one step towards owning the partitions that the coordinator has assigned to this
/// member.
pub(super) enum Step {
    /// The owned partitions match the target assignment, unless it changed during the step.
    Settled,
    /// The member released the partitions that the coordinator revoked. The value is the version of
    /// the assignment that revoked them. The next heartbeat must report the release.
    Released(u64),
    /// All partitions were released because the consumer is closing.
    Closed(Result<(), CommitError>),
}

/// Takes one step towards owning exactly the partitions that the coordinator has assigned. The
/// member first releases revoked partitions, and takes over new ones only when none is left to
/// release.
pub(super) async fn reconcile(core: Arc<Core>) -> Step {
    let group = core.calls.group();
    let changes = core.diff_assignment();
    lose(&core, &changes.reassigned).await;
    if !changes.revoked.is_empty() {
        info!(%group, partitions = changes.revoked.len(), "partitions revoked");
        if let Err(error) = release(&core, &changes.revoked).await {
            warn!(
                %group,
                err = %error,
                "cannot commit the offsets of revoked partitions, records will be redelivered"
            );
        }
    }
    if changes.freed || !changes.revoked.is_empty() {
        return Step::Released(changes.revision);
    }
    let new = core.take();
    if !new.is_empty() {
        info!(%group, partitions = new.len(), "partitions assigned");
        core.listener.assigned(&names(&new)).await;
        core.emit_streams(&new);
        core.start(new);
    }
    Step::Settled
}

/// Releases all partitions when the consumer closes.
pub(super) async fn release_all(core: Arc<Core>) -> Step {
    lose(&core, &core.diff_assignment().reassigned).await;
    let owned = core.owned();
    owned.iter().for_each(|cursor| cursor.stop());
    let started = core.commit_initial_positions(&owned, commit_timeout(&core)).await;
    let outcome = if owned.is_empty() { Ok(()) } else { release(&core, &owned).await };
    Step::Closed(outcome.and(started))
}

/// Tells the rebalance listener that partitions were lost because the coordinator reassigned them
/// or reset their offsets.
async fn lose(core: &Core, reassigned: &[TopicPartition]) {
    if !reassigned.is_empty() {
        let (group, partitions) = (core.calls.group(), reassigned.len());
        info!(%group, partitions, "consumer lost partitions that were reassigned or had their offsets reset");
        core.listener.lost(reassigned).await;
    }
}

/// Releases revoked partitions, after calling the rebalance listener and committing their processed
/// records.
async fn release(core: &Core, revoked: &[Arc<Cursor>]) -> Result<(), CommitError> {
    core.listener.revoked(&names(revoked)).await;
    let outcome = core.commit_marked(revoked, commit_timeout(core)).await;
    core.release(revoked);
    outcome
}

/// Returns the timeout for committing the offsets of revoked partitions. It is at most half of the
/// rebalance timeout, because the rebalance listener may use the other half.
fn commit_timeout(core: &Core) -> Duration {
    core.cluster.request_timeout().min(core.config.rebalance_timeout / 2)
}

fn names(cursors: &[Arc<Cursor>]) -> Vec<TopicPartition> {
    cursors.iter().map(|cursor| cursor.partition.clone()).collect()
}
