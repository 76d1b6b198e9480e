//! One membership in a consumer group, from joining until the member leaves or is removed.
//!
//! One heartbeat is always in flight, as a long poll. Its response says which partitions the
//! coordinator wants this member to own (the target assignment). When that changes, the member
//! releases and takes over partitions while heartbeats continue. It also runs auto commits, and
//! enforces the processing deadline.

use std::future::{pending, ready};
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tidelog_types::{ErrorCode, with_sources};
use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at, timeout};
use tracing::{debug, info};

use super::core::{Core, Member};
use super::heartbeat::{HeartbeatMode, Heartbeater, TargetAssignment};
use super::lifecycle::Closing;
use super::reconcile::{Step, reconcile, release_all};
use super::{CommitError, ConsumeError};
use crate::Error;
use crate::cluster::{ANY_BROKER, maybe};
use crate::monitor::EventKind;

/// How often the processing deadline is checked, per length of the deadline.
const CHECKS_PER_DEADLINE: u32 = 8;

/// How long a closing consumer waits for the response to its join.
const JOIN_WAIT: Duration = Duration::from_secs(1);

/// A change of the owned partitions that is under way.
type Work = BoxFuture<'static, Result<Step, ConsumeError>>;

/// Why a membership ended.
pub(super) enum End {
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
    /// A callback of the application has failed.
    Failed(ConsumeError),
}

/// The state of a membership.
pub(super) struct Membership<'a> {
    core: Arc<Core>,
    closing: &'a mut Closing,
    pub(super) heartbeater: Heartbeater,
    /// The latest target assignment.
    target: Option<Arc<TargetAssignment>>,
    /// Whether the consumer must compare its partitions with the target assignment again.
    must_reconcile: bool,
    /// Set while the consumer closes.
    pub(super) is_closing: bool,
    /// When the application was last seen to make progress.
    last_progress: Instant,
    /// When the coordinator last responded, or when its unavailability was last reported.
    last_response: Instant,
}

impl<'a> Membership<'a> {
    pub(super) fn new(core: Arc<Core>, closing: &'a mut Closing) -> Self {
        let heartbeater = Heartbeater::new(&core);
        let last_response = Instant::now();
        let (target, must_reconcile, is_closing) = (None, false, false);
        Self {
            core,
            closing,
            heartbeater,
            target,
            must_reconcile,
            is_closing,
            last_progress: last_response,
            last_response,
        }
    }

    pub(super) async fn run(&mut self) -> End {
        let core = Arc::clone(&self.core);
        let mut heartbeat = self.next_heartbeat(HeartbeatMode::Now);
        let mut work: Option<Work> = None;
        let mut commit: Option<BoxFuture<'static, ()>> = None;
        let mut commits = core.config.auto_commit_every().map(every);
        let mut checks =
            core.config.processing_deadline.map(|deadline| every(deadline / CHECKS_PER_DEADLINE));
        loop {
            if work.is_none() {
                work = self.next_work();
            }
            tokio::select! {
                biased;
                _ = &mut *self.closing, if !self.is_closing => {
                    self.is_closing = true;
                    // The request to leave could overtake a join that is in flight. The member would
                    // then keep its partitions until its session expires.
                    let wait = JOIN_WAIT + core.cluster.slack();
                    if !self.heartbeater.has_joined()
                        && let Ok(response) = timeout(wait, &mut heartbeat).await
                    {
                        heartbeat = ready(response).boxed();
                    }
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
                        Ok(Step::Settled) => {}
                        Ok(Step::Released(revision)) => {
                            self.must_reconcile = true;
                            self.heartbeater.acknowledge(revision);
                            if self.heartbeater.may_interrupt() {
                                heartbeat = self.next_heartbeat(HeartbeatMode::Now);
                            }
                        }
                        Ok(Step::Closed(outcome)) => return End::Closed(outcome),
                        Err(error) => return End::Failed(error),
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
                    if let Some(after) = self.overdue() {
                        return End::Overdue(after);
                    }
                }
            }
        }
    }

    /// Returns the length of the processing deadline if the application has missed it. That is the case
    /// if it has unprocessed records, and marks none of them as processed for that long.
    fn overdue(&mut self) -> Option<Duration> {
        let (deadline, owned) = (self.core.config.processing_deadline?, self.core.owned());
        if owned.iter().filter(|cursor| cursor.take_progress()).count() > 0 {
            self.last_progress = Instant::now();
        }
        let waiting = owned.iter().any(|cursor| cursor.is_waiting());
        (waiting && self.last_progress.elapsed() > deadline).then_some(deadline)
    }

    fn next_heartbeat(
        &mut self,
        mode: HeartbeatMode,
    ) -> BoxFuture<'static, Result<TargetAssignment, Error>> {
        self.heartbeater.next(&self.core, self.target.as_deref(), mode)
    }

    /// Returns the next job to run, if any: releasing all partitions because the consumer is
    /// closing, or applying a new assignment from the coordinator.
    fn next_work(&mut self) -> Option<Work> {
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
    let mut owned = core.owned();
    // Only the last commit of a partition that is being released lists its finished records.
    owned.retain(|cursor| !(core.config.shares_finished && cursor.is_stopped()));
    if let Err(error) = core.commit_marked(&owned, within).await {
        core.session.reporter.report(EventKind::CommitFailed, with_sources(&error));
    }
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
