//! The membership task, which keeps the consumer in its group and applies assignment changes.
//!
//! One heartbeat is always in flight, as a long poll. Its response says which partitions the
//! coordinator wants this member to own (the target assignment). When that changes, the task
//! releases and takes over partitions while heartbeats continue. The task also runs auto commits,
//! enforces the processing deadline, and closes the consumer.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tidelog_types::{ErrorCode, TopicPartition};
use tokio::sync::oneshot;
use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at, sleep, timeout};
use tracing::{debug, info, warn};

use super::core::{Core, Member};
use super::heartbeat::{HeartbeatMode, Heartbeater};
use super::reconcile::{Step, reconcile, release_all};
use super::{CommitError, ConsumeError};
use crate::Error;
use crate::cluster::{ANY_BROKER, Backoff, maybe};

pub(super) use super::heartbeat::TargetAssignment;

/// The timeout for leaving the group. It also limits the last offset commit when the consumer
/// leaves because the application stopped processing records.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(5);

/// A shorter timeout for leaving the group, used if the request to join it got no response. In that
/// case, the coordinator may not know the member at all.
const UNCONFIRMED_LEAVE_TIMEOUT: Duration = Duration::from_millis(500);

/// The channel on which the caller of `Consumer::close` receives its result.
pub(super) type Closed = oneshot::Sender<Result<(), CommitError>>;

/// Why a membership ended.
enum End {
    /// The consumer was closed or dropped, and has released all partitions.
    Closed(Result<(), CommitError>),
    /// The coordinator removed the member from the group, for example because its session timed
    /// out.
    Expired,
    /// The application had unprocessed records, and marked none as processed within the processing
    /// deadline (like Kafka's `max.poll.interval.ms`).
    Overdue(Duration),
    /// The coordinator rejected the member, for example because another one took its instance id.
    Refused(Error),
}

/// Keeps the consumer in its group until it is closed or the coordinator rejects it. Also refreshes
/// the broker list periodically, or else an idle consumer would never discover new brokers.
pub(super) async fn run(core: Arc<Core>, closing: oneshot::Receiver<Closed>) {
    let refresh_periodically = async {
        loop {
            sleep(core.cluster.metadata_age()).await;
            if let Err(error) = core.cluster.describe(core.cluster.request_timeout()).await {
                debug!(group = %core.calls.group(), err = %error, "cannot refresh the broker list");
            }
        }
    };
    tokio::select! {
        () = join_and_rejoin(Arc::clone(&core), closing) => {}
        () = refresh_periodically => {}
    }
}

/// Joins the group, and rejoins whenever the membership ends for a recoverable reason.
async fn join_and_rejoin(core: Arc<Core>, mut closing: oneshot::Receiver<Closed>) {
    let mut backoff = Backoff::long();
    let (reply, outcome) = loop {
        let mut membership = Membership::new(Arc::clone(&core), &mut closing);
        let end = membership.run().await;
        let Membership { heartbeater, is_closing, reply, .. } = membership;
        let mut last = Ok(());
        if matches!(end, End::Overdue(_)) {
            last = commit_last(&core).await;
        }
        let (member, uncommitted) = (core.member(), core.first_uncommitted());
        let lost = core.lose_all();
        if !lost.is_empty() {
            warn!(group = %core.calls.group(), partitions = lost.len(), "consumer lost its partitions because its group membership ended");
            core.listener.lost(&lost).await;
        }
        if heartbeater.has_joined() {
            backoff = Backoff::long();
        }
        match end {
            End::Closed(outcome) => {
                if member.is_none() {
                    leave_unconfirmed(&core, heartbeater.member_id()).await;
                }
                break (reply, outcome.and(leave(&core, member).await));
            }
            End::Refused(error) => {
                let source = Box::new(error.clone());
                core.report_error(core.group_error(error));
                let rejected =
                    |partition| CommitError::Refused { partition, maybe_written: true, source };
                break (reply, not_committed(uncommitted, rejected));
            }
            End::Expired if is_closing => {
                let not_owned = |partition| CommitError::NotHeld { partition, maybe_written: true };
                break (reply, not_committed(uncommitted, not_owned));
            }
            End::Overdue(_) if is_closing => break (reply, last.and(leave(&core, member).await)),
            End::Expired => sleep(backoff.next()).await,
            End::Overdue(after) => {
                if let Err(error) = leave(&core, member).await {
                    debug!(group = %core.calls.group(), err = %error, "cannot leave the group");
                }
                // Ignore calls to `recv` that were made before the consumer left the group. Rejoin
                // only when the application asks for records again.
                let _ = core.polled.notified().now_or_never();
                core.report_error(ConsumeError::ProcessingDeadline { after });
                tokio::select! {
                    biased;
                    reply = &mut closing => break (reply.ok(), Ok(())),
                    () = core.polled.notified() => {}
                }
            }
        }
    };
    core.finish();
    if let Some(reply) = reply {
        // The caller of `close` may have stopped waiting.
        let _ = reply.send(outcome);
    }
}

/// Stops delivery from all partitions, and commits the processed records before the consumer leaves
/// the group.
async fn commit_last(core: &Core) -> Result<(), CommitError> {
    let owned = core.owned();
    owned.iter().for_each(|cursor| cursor.stop());
    let outcome = core.commit_marked(&owned, LEAVE_TIMEOUT).await;
    if let Err(error) = &outcome {
        warn!(group = %core.calls.group(), err = %error, "cannot commit offsets before leaving the group");
    }
    outcome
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
    let left = core.calls.leave(member.id, LEAVE_TIMEOUT).await;
    left.map_err(|error| CommitError::Leave(Box::new(error)))
}

/// Tries to leave the group although the request to join it got no response. The coordinator may
/// have added the member anyway.
async fn leave_unconfirmed(core: &Core, id: &str) {
    let member = Member { id: id.to_owned(), epoch: 0 };
    let left = timeout(UNCONFIRMED_LEAVE_TIMEOUT, leave(core, Some(member))).await;
    debug!(group = %core.calls.group(), ?left, "consumer closed before the coordinator responded");
}

/// One membership, which lasts from joining the group until the member leaves or is removed.
struct Membership<'a> {
    core: Arc<Core>,
    closing: &'a mut oneshot::Receiver<Closed>,
    heartbeater: Heartbeater,
    /// The latest target assignment.
    target: Option<Arc<TargetAssignment>>,
    /// Whether the consumer must compare its partitions with the target assignment again.
    must_reconcile: bool,
    /// Set while the consumer closes.
    is_closing: bool,
    /// The caller that is waiting in `Consumer::close`.
    reply: Option<Closed>,
    /// When the coordinator last responded, or when its unavailability was last reported.
    last_response: Instant,
}

impl<'a> Membership<'a> {
    fn new(core: Arc<Core>, closing: &'a mut oneshot::Receiver<Closed>) -> Self {
        let heartbeater = Heartbeater::new(&core);
        let last_response = Instant::now();
        let (target, must_reconcile, is_closing, reply) = (None, false, false, None);
        Self {
            core,
            closing,
            heartbeater,
            target,
            must_reconcile,
            is_closing,
            reply,
            last_response,
        }
    }

    async fn run(&mut self) -> End {
        let core = Arc::clone(&self.core);
        let mut heartbeat = self.next_heartbeat(HeartbeatMode::Now);
        let mut work: Option<BoxFuture<'static, Step>> = None;
        let mut commit: Option<BoxFuture<'static, ()>> = None;
        let mut commits = core.config.auto_commit_every().map(every);
        let mut checks = core.config.processing_deadline.map(|deadline| every(deadline / 4));
        loop {
            if work.is_none() {
                work = self.next_work();
            }
            tokio::select! {
                biased;
                reply = &mut *self.closing, if !self.is_closing => {
                    (self.is_closing, self.reply) = (true, reply.ok());
                }
                response = &mut heartbeat => {
                    if let Some(end) = self.on_response(response) {
                        return end;
                    }
                    heartbeat = self.next_heartbeat(HeartbeatMode::Wait);
                }
                step = maybe(&mut work) => {
                    work = None;
                    match step {
                        Step::Settled => {}
                        Step::Released(revision) => {
                            self.must_reconcile = true;
                            self.heartbeater.acknowledge(revision);
                            if self.heartbeater.may_interrupt() {
                                heartbeat = self.next_heartbeat(HeartbeatMode::Now);
                            }
                        }
                        Step::Closed(outcome) => return End::Closed(outcome),
                    }
                }
                () = core.heartbeat_now.notified() => {
                    if self.heartbeater.may_interrupt() {
                        heartbeat = self.next_heartbeat(HeartbeatMode::Now);
                    }
                }
                () = tick(&mut commits) => {
                    if commit.is_none() {
                        commit = Some(auto_commit(Arc::clone(&core)).boxed());
                    }
                }
                () = maybe(&mut commit) => commit = None,
                () = tick(&mut checks) => {
                    if let Some(after) = overdue(&core) {
                        return End::Overdue(after);
                    }
                }
            }
        }
    }

    fn next_heartbeat(
        &mut self,
        mode: HeartbeatMode,
    ) -> BoxFuture<'static, Result<TargetAssignment, Error>> {
        self.heartbeater.next(&self.core, self.target.as_deref(), mode)
    }

    /// Returns the next job to run, if any: releasing all partitions because the consumer is
    /// closing, or applying a new assignment from the coordinator.
    fn next_work(&mut self) -> Option<BoxFuture<'static, Step>> {
        let core = Arc::clone(&self.core);
        if self.is_closing {
            return Some(release_all(core).boxed());
        }
        std::mem::take(&mut self.must_reconcile).then(|| reconcile(core).boxed())
    }

    /// Handles a heartbeat's result. Returns `Some` if the membership has ended.
    fn on_response(&mut self, response: Result<TargetAssignment, Error>) -> Option<End> {
        let core = &self.core;
        let response = match response {
            Ok(target) if self.was_recreated(&target) => return Some(End::Expired),
            Ok(target) => self.reject_stale(target),
            Err(error) => Err(error),
        };
        let error = match response {
            Ok(target) => {
                self.last_response = Instant::now();
                self.heartbeater.on_response(&target);
                let (id, epoch) = (self.heartbeater.member_id().to_owned(), target.member_epoch);
                self.must_reconcile |=
                    self.target.as_ref().is_none_or(|old| target.differs_from(old));
                let target = Arc::new(target);
                core.adopt(Member { id, epoch }, &target);
                self.target = Some(target);
                core.responses.send_modify(|count| *count += 1);
                return None;
            }
            Err(error) => error,
        };
        self.heartbeater.fail();
        let (group, member) = (core.calls.group(), self.heartbeater.member_id());
        match error.code() {
            Some(ErrorCode::UnknownMemberId | ErrorCode::FencedMemberEpoch) => {
                info!(%group, member, err = %error, "member was removed from the group");
                return Some(End::Expired);
            }
            _ if error.is_retriable() => debug!(%group, member, err = %error, "heartbeat failed"),
            _ => return Some(End::Refused(error)),
        }
        let report_after = match error.code() {
            Some(ErrorCode::ResourceExhausted) => core.config.fetch.refusal_timeout,
            _ => core.config.fetch.unavailable_timeout,
        };
        if self.last_response.elapsed() >= report_after {
            self.last_response = Instant::now();
            core.report_error(core.group_error(error));
        }
        None
    }

    /// Returns whether the coordinator has replaced this member with a new one that has the same
    /// id. That happens if the member's session expires, and a delayed copy of its first heartbeat
    /// then joins the group again.
    ///
    /// The new member gets a higher member epoch, but its assignment version (`revision`) starts
    /// over. So the sign is a response whose epoch has increased while its version has not.
    fn was_recreated(&self, new: &TargetAssignment) -> bool {
        let old = self.target.as_ref();
        old.is_some_and(|old| new.revision <= old.revision && new.member_epoch > old.member_epoch)
    }

    /// Rejects an assignment that is older than the current one. A former coordinator can send an
    /// old assignment until it learns that it was replaced.
    fn reject_stale(&self, new: TargetAssignment) -> Result<TargetAssignment, Error> {
        match &self.target {
            Some(old) if new.revision < old.revision => {
                let reason = format!(
                    "the coordinator sent an outdated assignment (version {}, already have {})",
                    new.revision, old.revision
                );
                Err(Error::unavailable(ANY_BROKER, reason))
            }
            _ => Ok(new),
        }
    }
}

/// Commits the records that are marked as processed. A failed commit is retried at the next
/// interval.
async fn auto_commit(core: Arc<Core>) {
    let within = core.cluster.request_timeout();
    if let Err(error) = core.commit_marked(&core.owned(), within).await {
        warn!(group = %core.calls.group(), err = %error, "auto commit failed");
    }
}

/// Returns the length of the processing deadline if the application has missed it, or else `None`.
/// The application misses the deadline if it has unprocessed records and marks none of them as
/// processed for that long.
fn overdue(core: &Core) -> Option<Duration> {
    let deadline = core.config.processing_deadline?;
    let owned = core.owned();
    let progress = owned.iter().map(|cursor| cursor.progress()).max()?;
    let waiting = owned.iter().any(|cursor| cursor.is_waiting());
    (waiting && progress.elapsed() > deadline).then_some(deadline)
}

fn every(period: Duration) -> Interval {
    let period = period.max(Duration::from_millis(1));
    let mut interval = interval_at(Instant::now() + period, period);
    interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
    interval
}

async fn tick(interval: &mut Option<Interval>) {
    match interval {
        Some(interval) => drop(interval.tick().await),
        None => pending().await,
    }
}
