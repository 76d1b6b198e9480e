//! The consumer's background task, which joins the group, rejoins it, and leaves it in the end.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use tidelog_types::{TopicPartition, with_sources};
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};
use tracing::debug;

use super::core::{Core, Member};
use super::listener::Change;
use super::membership::{End, Membership};
use super::{CommitError, ConsumeError, checks};
use crate::Error;
use crate::cluster::Backoff;
use crate::monitor::EventKind;

/// The timeout for leaving the group. It also limits the last offset commit when the consumer
/// leaves because the application stopped processing records.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(5);

/// A shorter timeout for leaving the group, used if the request to join it got no response. In that
/// case, the coordinator may not know the member at all.
const UNCONFIRMED_LEAVE_TIMEOUT: Duration = Duration::from_millis(500);

/// Resolves when the consumer is closed or dropped.
pub(super) type Closing = oneshot::Receiver<()>;

/// Starts the task that keeps the consumer in its group until it is closed or fails.
pub(super) fn start(core: Arc<Core>, closing: Closing) {
    let task = Task(core);
    tokio::spawn(async move {
        let core = &task.0;
        tokio::select! {
            biased;
            outcome = join_and_rejoin(core, closing) => core.finish(outcome),
            never = checks::run(core) => match never {},
        }
    });
}

/// Fails the consumer if its task panics or loses its runtime. Without heartbeats, it would otherwise
/// keep its callers waiting, or deliver beside the partitions' next owner.
struct Task(Arc<Core>);

impl Drop for Task {
    fn drop(&mut self) {
        let core = &self.0;
        if core.outcome.borrow().is_none() {
            core.lose_all();
            core.finish(core.fail(core.group_error(Error::TaskEnded)));
        }
    }
}

/// Joins the group, and rejoins whenever the membership ends for a recoverable reason. Returns the
/// result for `Consumer::close`.
async fn join_and_rejoin(core: &Arc<Core>, mut closing: Closing) -> Result<(), CommitError> {
    let mut backoff = Backoff::long();
    loop {
        let mut membership = Membership::new(Arc::clone(core), &mut closing);
        let mut end = membership.run().await;
        let Membership { heartbeater, is_closing, .. } = membership;
        let mut last = Ok(());
        if matches!(end, End::Overdue(_) | End::Failed(_)) {
            last = commit_last(core).await;
        }
        let (member, uncommitted) = (core.member(), core.first_uncommitted());
        let lost = core.lose_all();
        if !lost.is_empty() && !matches!(end, End::Failed(_)) {
            let detail = format!(
                "the membership has ended, with {} assigned",
                tidelog_types::plural(lost.len(), "partition")
            );
            core.session.reporter.report(EventKind::PartitionsLost, detail);
            end = core.call_listener(Change::Lost, lost).await.map_or_else(End::Failed, |()| end);
        }
        if heartbeater.has_joined() {
            backoff = Backoff::long();
        }
        match end {
            End::Closed(outcome) => {
                if member.is_none() {
                    leave_unconfirmed(core, heartbeater.member_id()).await;
                }
                return outcome.and(leave(core, member).await);
            }
            End::Failed(error) => {
                leave_quietly(core, member).await;
                return core.fail(error);
            }
            End::Refused(error) => {
                let source = Box::new(error.clone());
                drop(core.fail(core.group_error(error)));
                let rejected =
                    |partition| CommitError::Refused { partition, maybe_written: true, source };
                // Once `recv` has been able to report the error, `close` need not repeat it.
                return not_committed(uncommitted.filter(|_| is_closing), rejected);
            }
            End::Expired if is_closing => {
                let not_owned = |partition| CommitError::NotHeld { partition, maybe_written: true };
                return not_committed(uncommitted, not_owned);
            }
            End::Overdue(_) if is_closing => return last.and(leave(core, member).await),
            End::Expired => sleep(backoff.next()).await,
            End::Overdue(after) => {
                leave_quietly(core, member).await;
                // Ignore calls to `recv` that were made before the consumer left the group. Rejoin
                // only when the application asks for records again.
                let _ = core.polled.notified().now_or_never();
                core.report_error(ConsumeError::ProcessingDeadline { after });
                tokio::select! {
                    biased;
                    _ = &mut closing => return Ok(()),
                    () = core.polled.notified() => {}
                }
            }
        }
    }
}

/// Stops delivery from all partitions, and commits the processed records before the consumer leaves
/// the group.
async fn commit_last(core: &Core) -> Result<(), CommitError> {
    let owned = core.owned();
    owned.iter().for_each(|cursor| cursor.stop());
    let outcome = core.commit_marked(&owned, LEAVE_TIMEOUT + core.cluster.slack()).await;
    outcome.inspect_err(|error| {
        core.session.reporter.report(EventKind::CommitFailed, with_sources(error))
    })
}

/// Leaves the group after another error. If this fails too, the session expires instead.
async fn leave_quietly(core: &Core, member: Option<Member>) {
    if let Err(error) = leave(core, member).await {
        debug!(group = %core.calls.group(), err = %error, "cannot leave the group");
    }
}

/// Returns the result for `Consumer::close` when the consumer could not make its final commit.
/// `uncommitted` is a partition with processed records that are not committed. If there is one, the
/// result is an error. Otherwise, closing succeeds.
fn not_committed(
    uncommitted: Option<TopicPartition>,
    error: impl FnOnce(TopicPartition) -> CommitError,
) -> Result<(), CommitError> {
    uncommitted.map_or(Ok(()), |partition| Err(error(partition)))
}

/// Tells the coordinator that the member leaves the group. Does nothing for a static member, so
/// that a restarted consumer with the same instance id can take over its partitions.
async fn leave(core: &Core, member: Option<Member>) -> Result<(), CommitError> {
    let Some(member) = member.filter(|_| core.config.instance_id.is_none()) else { return Ok(()) };
    let left = core.calls.leave(member.id, LEAVE_TIMEOUT + core.cluster.slack()).await;
    left.map_err(|error| CommitError::Leave(Box::new(error)))
}

/// Tries to leave the group although the request to join it got no response. The coordinator may
/// have added the member anyway.
async fn leave_unconfirmed(core: &Core, id: &str) {
    let member = Member { id: id.to_owned(), epoch: 0 };
    let left =
        timeout(UNCONFIRMED_LEAVE_TIMEOUT + core.cluster.slack(), leave(core, Some(member))).await;
    debug!(group = %core.calls.group(), ?left, "consumer closed before the coordinator responded");
}
