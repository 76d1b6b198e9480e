//! The membership task, which keeps the consumer in its group and applies assignment changes.
//!
//! One heartbeat is always in flight, as a long poll. When a response has a new target assignment,
//! the task reconciles the owned partitions with it while heartbeats continue. The task also runs
//! auto commits, enforces the processing deadline, and closes the consumer.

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
use super::heartbeat::{Beat, Heart};
use super::reconcile::{Step, give_up_all, reconcile};
use super::{CommitError, ConsumeError};
use crate::Error;
use crate::cluster::Backoff;
use crate::group::ANY;

pub(super) use super::heartbeat::Target;

/// The timeout for leaving the group, and for the final commit after a missed processing deadline.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(5);

/// The shorter timeout for leaving when the join got no response, so the member may not exist.
const UNANSWERED_TIMEOUT: Duration = Duration::from_millis(500);

/// Returns the result of closing to the caller of `Consumer::close`.
pub(super) type Closed = oneshot::Sender<Result<(), CommitError>>;

/// Why a membership ended.
enum End {
    /// The consumer was closed or dropped, and has released all partitions.
    Closed(Result<(), CommitError>),
    /// The coordinator removed the member.
    Expired,
    /// The application missed the processing deadline.
    Overdue(Duration),
    /// The coordinator rejected the member, for example because another one took its instance id.
    Refused(Error),
}

/// Runs the membership until the consumer is closed or rejected. Also refreshes the broker list
/// periodically, because an idle consumer would otherwise never discover new brokers.
pub(super) async fn run(core: Arc<Core>, closing: oneshot::Receiver<Closed>) {
    let keep_up = async {
        loop {
            sleep(core.cluster.metadata_age()).await;
            if let Err(error) = core.cluster.describe(core.cluster.request_timeout()).await {
                debug!(group = %core.calls.group(), err = %error, "cannot refresh the broker list");
            }
        }
    };
    tokio::select! {
        () = belong(Arc::clone(&core), closing) => {}
        () = keep_up => {}
    }
}

/// Joins the group, and rejoins whenever the membership ends for a recoverable reason.
async fn belong(core: Arc<Core>, mut closing: oneshot::Receiver<Closed>) {
    let mut backoff = Backoff::long();
    let (reply, outcome) = loop {
        let mut membership = Membership::new(Arc::clone(&core), &mut closing);
        let end = membership.run().await;
        let Membership { heart, is_closing, reply, .. } = membership;
        let mut last = Ok(());
        if matches!(end, End::Overdue(_)) {
            last = commit_last(&core).await;
        }
        let (member, due) = (core.member(), core.first_due());
        let lost = core.lose_all();
        if !lost.is_empty() {
            warn!(group = %core.calls.group(), partitions = lost.len(), "partitions lost");
            core.listener.lost(&lost).await;
        }
        if heart.has_joined() {
            backoff = Backoff::long();
        }
        match end {
            End::Closed(outcome) => {
                if member.is_none() {
                    leave_unanswered(&core, heart.member_id()).await;
                }
                break (reply, outcome.and(leave(&core, member).await));
            }
            End::Refused(error) => {
                let source = Box::new(error.clone());
                core.tell(core.group_error(error));
                let refused =
                    |partition| CommitError::Refused { partition, maybe_written: true, source };
                break (reply, not_committed(due, refused));
            }
            End::Expired if is_closing => {
                let not_held = |partition| CommitError::NotHeld { partition, maybe_written: true };
                break (reply, not_committed(due, not_held));
            }
            End::Overdue(_) if is_closing => break (reply, last.and(leave(&core, member).await)),
            End::Expired => sleep(backoff.next()).await,
            End::Overdue(after) => {
                if let Err(error) = leave(&core, member).await {
                    debug!(group = %core.calls.group(), err = %error, "cannot leave the group");
                }
                // Discard earlier polls. Rejoin only if the application polls again from now on.
                let _ = core.wanted.notified().now_or_never();
                core.tell(ConsumeError::ProcessingDeadline { after });
                tokio::select! {
                    biased;
                    reply = &mut closing => break (reply.ok(), Ok(())),
                    () = core.wanted.notified() => {}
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

/// Stops all partitions and commits their marked records before the consumer leaves the group.
async fn commit_last(core: &Core) -> Result<(), CommitError> {
    let held = core.held();
    held.iter().for_each(|reading| reading.stop());
    let outcome = core.commit_marked(&held, LEAVE_TIMEOUT).await;
    if let Err(error) = &outcome {
        warn!(group = %core.calls.group(), err = %error, "final commit failed");
    }
    outcome
}

/// Returns the result of closing without a final commit: an error if a partition had uncommitted
/// marks.
fn not_committed(
    due: Option<TopicPartition>,
    error: impl FnOnce(TopicPartition) -> CommitError,
) -> Result<(), CommitError> {
    due.map_or(Ok(()), |partition| Err(error(partition)))
}

/// Leaves the group. A static member stays, so that its replacement can take over its partitions.
async fn leave(core: &Core, member: Option<Member>) -> Result<(), CommitError> {
    let Some(member) = member.filter(|_| core.config.instance_id.is_none()) else { return Ok(()) };
    let left = core.calls.leave(member.id, LEAVE_TIMEOUT).await;
    left.map_err(|error| CommitError::Leave(Box::new(error)))
}

/// Leaves after a join that got no response, because the coordinator may still have added the
/// member.
async fn leave_unanswered(core: &Core, id: &str) {
    let member = Member { id: id.to_owned(), epoch: 0 };
    let left = timeout(UNANSWERED_TIMEOUT, leave(core, Some(member))).await;
    debug!(group = %core.calls.group(), ?left, "consumer closed before the coordinator responded");
}

/// One membership, which lasts from joining the group until the member leaves or is removed.
struct Membership<'a> {
    core: Arc<Core>,
    closing: &'a mut oneshot::Receiver<Closed>,
    heart: Heart,
    /// The latest target assignment.
    target: Option<Arc<Target>>,
    /// The last assignment revision that was fully reconciled.
    settled: u64,
    /// Set while the consumer closes.
    is_closing: bool,
    /// The caller that is waiting in `Consumer::close`.
    reply: Option<Closed>,
    /// When the coordinator last responded, or when its unavailability was last reported.
    heard: Instant,
}

impl<'a> Membership<'a> {
    fn new(core: Arc<Core>, closing: &'a mut oneshot::Receiver<Closed>) -> Self {
        let heart = Heart::new(&core);
        let heard = Instant::now();
        let (target, settled, is_closing, reply) = (None, 0, false, None);
        Self { core, closing, heart, target, settled, is_closing, reply, heard }
    }

    async fn run(&mut self) -> End {
        let core = Arc::clone(&self.core);
        let mut beat = self.heart.beat(&core, None, Beat::Now);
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
                answer = &mut beat => {
                    if let Some(end) = self.hear(answer) {
                        return end;
                    }
                    beat = self.heart.beat(&core, self.target.as_deref(), Beat::Wait);
                }
                step = maybe(&mut work) => {
                    work = None;
                    match step {
                        Step::Settled(revision) => self.settled = revision,
                        Step::GaveUp(revision) => {
                            self.heart.acknowledge(revision);
                            if self.heart.may_interrupt() {
                                beat = self.heart.beat(&core, self.target.as_deref(), Beat::Now);
                            }
                        }
                        Step::Closed(outcome) => return End::Closed(outcome),
                    }
                }
                () = core.poke.notified() => {
                    if self.heart.may_interrupt() {
                        beat = self.heart.beat(&core, self.target.as_deref(), Beat::Now);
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

    /// Returns the next job to run: closing, or reconciling a new target assignment.
    fn next_work(&self) -> Option<BoxFuture<'static, Step>> {
        let core = Arc::clone(&self.core);
        if self.is_closing {
            return Some(give_up_all(core).boxed());
        }
        let target = self.target.as_ref()?;
        (target.revision != self.settled).then(|| reconcile(core).boxed())
    }

    /// Handles a heartbeat's result. Returns `Some` if the membership has ended.
    fn hear(&mut self, answer: Result<Target, Error>) -> Option<End> {
        let core = &self.core;
        let answer = match answer {
            Ok(target) if self.is_of_another_life(&target) => return Some(End::Expired),
            Ok(target) => self.not_outdated(target),
            Err(error) => Err(error),
        };
        let error = match answer {
            Ok(target) => {
                self.heard = Instant::now();
                self.heart.hear(&target);
                let (id, epoch) = (self.heart.member_id().to_owned(), target.member_epoch);
                let target = Arc::new(target);
                core.adopt(Member { id, epoch }, &target);
                self.target = Some(target);
                core.heard.send_modify(|heard| *heard += 1);
                return None;
            }
            Err(error) => error,
        };
        self.heart.fail();
        let (group, member) = (core.calls.group(), self.heart.member_id());
        match error.code() {
            Some(ErrorCode::UnknownMemberId | ErrorCode::FencedMemberEpoch) => {
                info!(%group, member, err = %error, "member was removed from the group");
                return Some(End::Expired);
            }
            _ if error.is_retriable() => debug!(%group, member, err = %error, "heartbeat failed"),
            _ => return Some(End::Refused(error)),
        }
        if self.heard.elapsed() >= core.config.fetch.unavailable_timeout {
            self.heard = Instant::now();
            core.tell(core.group_error(error));
        }
        None
    }

    /// Detects that the member expired, and a delayed copy of its first heartbeat then re-created
    /// it under the same id. Revisions restart for a new member but epochs don't, so the epoch has
    /// grown while the revision has not.
    fn is_of_another_life(&self, new: &Target) -> bool {
        let old = self.target.as_ref();
        old.is_some_and(|old| new.revision <= old.revision && new.member_epoch > old.member_epoch)
    }

    /// Rejects an assignment that is older than the current one. A deposed coordinator can send one
    /// before it learns of its successor.
    fn not_outdated(&self, new: Target) -> Result<Target, Error> {
        match &self.target {
            Some(old) if new.revision < old.revision => {
                let reason = format!(
                    "stale assignment revision {} (current: {})",
                    new.revision, old.revision
                );
                Err(Error::Unavailable { address: ANY.to_owned(), reason })
            }
            _ => Ok(new),
        }
    }
}

/// Commits the marked records. Failures are retried at the next interval.
async fn auto_commit(core: Arc<Core>) {
    let within = core.cluster.request_timeout();
    if let Err(error) = core.commit_marked(&core.held(), within).await {
        warn!(group = %core.calls.group(), err = %error, "auto commit failed");
    }
}

/// Returns the processing deadline if records are outstanding and none was marked for that long.
fn overdue(core: &Core) -> Option<Duration> {
    let deadline = core.config.processing_deadline?;
    let held = core.held();
    let progress = held.iter().map(|reading| reading.progress()).max()?;
    let waiting = held.iter().any(|reading| reading.is_waiting());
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

async fn maybe<T>(future: &mut Option<BoxFuture<'static, T>>) -> T {
    match future {
        Some(future) => future.await,
        None => pending().await,
    }
}
