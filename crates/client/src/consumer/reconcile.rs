//! Reconciles the owned partitions with the target assignment, as in KIP-848.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use tidelog_types::{TopicPartition, with_sources};
use tokio::time::{Instant, timeout_at};
use tracing::info;

use super::core::Core;
use super::cursor::{Cursor, Pause};
use super::listener::Change;
use super::{CommitError, ConsumeError};
use crate::monitor::EventKind;

/// By default, a closing consumer stops waiting when no record is marked or dropped for this long. The
/// caller of `close` may hold the remaining ones itself.
const CLOSE_IDLE_TIMEOUT: Duration = Duration::from_secs(2);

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
/// release. Fails if a callback does.
pub(super) async fn reconcile(core: Arc<Core>) -> Result<Step, ConsumeError> {
    let group = core.calls.group();
    let changes = core.diff_assignment();
    if !changes.reassigned.is_empty() || !changes.revoked.is_empty() {
        core.topics_changed.notify_one();
    }
    lose(&core, changes.reassigned).await?;
    if !changes.revoked.is_empty() {
        info!(%group, partitions = changes.revoked.len(), "partitions revoked");
        if let Err(error) = release(&core, &changes.revoked, None).await? {
            let detail = format_args!(
                "records of revoked partitions will be redelivered: {}",
                with_sources(&error)
            );
            core.session.reporter.report(EventKind::CommitFailed, detail);
        }
    }
    if changes.freed || !changes.revoked.is_empty() {
        return Ok(Step::Released(changes.revision));
    }
    let new = core.take();
    if !new.is_empty() {
        info!(%group, partitions = new.len(), "partitions assigned");
        core.call_listener(Change::Assigned, names(&new)).await?;
        // A seek in the callback has replaced its partition's cursor.
        let current = new.iter().filter_map(|cursor| core.cursor(&cursor.partition));
        current.for_each(|cursor| cursor.pause(Pause::Assignment, false));
        core.emit_streams(&new);
        core.start(new);
    }
    Ok(Step::Settled)
}

/// Releases all partitions when the consumer closes.
pub(super) async fn release_all(core: Arc<Core>) -> Result<Step, ConsumeError> {
    lose(&core, core.diff_assignment().reassigned).await?;
    let owned = core.owned();
    owned.iter().for_each(|cursor| cursor.stop());
    let started = core.commit_initial_positions(&owned, commit_timeout(&core)).await;
    let idle_timeout = core.config.drain_timeout.is_none().then_some(CLOSE_IDLE_TIMEOUT);
    let outcome =
        if owned.is_empty() { Ok(()) } else { release(&core, &owned, idle_timeout).await? };
    Ok(Step::Closed(outcome.and(started)))
}

/// Tells the rebalance listener that partitions were lost because the coordinator reassigned them
/// or reset their offsets.
async fn lose(core: &Arc<Core>, reassigned: Vec<TopicPartition>) -> Result<(), ConsumeError> {
    if reassigned.is_empty() {
        return Ok(());
    }
    let (group, partitions) = (core.calls.group(), reassigned.len());
    info!(%group, partitions, "consumer lost partitions that were reassigned or had their offsets reset");
    core.call_listener(Change::Lost, reassigned).await
}

/// Releases revoked partitions, once the application has finished their records. Returns the result of
/// their last commit.
async fn release(
    core: &Arc<Core>,
    revoked: &[Arc<Cursor>],
    idle_timeout: Option<Duration>,
) -> Result<Result<(), CommitError>, ConsumeError> {
    let deadline = Instant::now() + core.config.drain_limit();
    // An application may finish its records in the callback, so the wait must not precede it. A runner
    // finishes them by itself, and its application expects no call to be running any more.
    let draining = drain(core, revoked, deadline, idle_timeout);
    let calling = core.call_listener(Change::Revoked, names(revoked));
    if core.config.is_runner {
        draining.await;
        calling.await?;
    } else {
        calling.await?;
        draining.await;
    }
    let outcome = core.commit_marked(revoked, commit_timeout(core)).await;
    core.release(revoked);
    Ok(outcome)
}

/// Waits until the application has marked or dropped every delivered record of `cursors`.
async fn drain(
    core: &Core,
    cursors: &[Arc<Cursor>],
    deadline: Instant,
    idle_timeout: Option<Duration>,
) {
    let mut in_use = cursors;
    loop {
        let mut released = pin!(core.session.released.notified());
        released.as_mut().enable();
        // A stopped cursor delivers nothing, so one that is drained stays drained.
        in_use =
            &in_use[in_use.iter().take_while(|cursor| cursor.first_in_use().is_none()).count()..];
        let limit = idle_timeout.map_or(deadline, |idle| deadline.min(Instant::now() + idle));
        if in_use.is_empty() || timeout_at(limit, released).await.is_err() {
            break;
        }
    }
    for cursor in in_use {
        if let Some(offset) = cursor.first_in_use() {
            let detail = format_args!("offset {offset} is neither marked nor dropped");
            core.session.reporter.report_in(&cursor.partition, EventKind::DrainTimedOut, detail);
        }
    }
}

/// Returns the timeout for committing the offsets of revoked partitions. It is at most half of the
/// rebalance timeout, because the application may use the other half.
fn commit_timeout(core: &Core) -> Duration {
    core.cluster.request_timeout().min(core.config.rebalance_timeout / 2)
}

fn names(cursors: &[Arc<Cursor>]) -> Vec<TopicPartition> {
    cursors.iter().map(|cursor| cursor.partition.clone()).collect()
}
