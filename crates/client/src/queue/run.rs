//! A running worker.
//!
//! It has at most one Receive, one Settle and one renewal in flight. Results that arrive meanwhile
//! share the next request, so batches grow with the load.

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::future::{BoxFuture, OptionFuture};
use tidelog_types::queue::RECORDS_PER_CALL_MAX;
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval_at, sleep_until};

use super::prefetch::Prefetch;
use super::{Action, Job, Outcome, Queue, Receipt, WorkerStats};
use crate::monitor::{EventKind, Reporter};
use crate::runner::Call;
use crate::{Error, HandlerError, HandlerErrorKind};

/// How long a Receive waits for a record. A stopping worker waits for it to return, because the
/// records of an abandoned call would stay leased.
const RECEIVE_WAIT: Duration = Duration::from_secs(1);

/// How long the worker takes no records after a request failed or a dependency was unavailable.
const PAUSE: Duration = Duration::from_secs(1);

/// How long a result waits for others to share its Settle, while the worker has prefetched records to
/// go on with.
const SETTLE_LINGER: Duration = Duration::from_millis(100);

type Actions = Vec<(Receipt, Action)>;
type Settled = (Vec<Outcome>, Vec<Job>);
type Request<T> = Option<BoxFuture<'static, T>>;

/// A worker with its settings.
pub(super) struct Run {
    queue: Queue,
    call: Call,
    reporter: Arc<Reporter>,
    /// The number of held leases, for the monitor.
    leased: Arc<AtomicU64>,
    concurrency: usize,
    prefetch_max: usize,
    /// Whether a Settle can return records, which saves the broker a write.
    can_settle_receive: bool,
    state: State,
}

/// The records and requests of a running worker.
#[derive(Default)]
struct State {
    /// The leases to renew: those of `prefetch`, `handlers`, `results` and `settling`.
    held: BTreeSet<Receipt>,
    prefetch: Prefetch,
    /// The unhandled records that have failed before. They may have been prefetched by a worker that
    /// one of them crashed, so a worker holds no more of them than it handles at once.
    suspects: BTreeSet<Receipt>,
    /// Until when nothing is prefetched, because too many such records have arrived.
    careful_until: Option<Instant>,
    handlers: JoinSet<(Receipt, Action, Duration)>,
    /// The results that wait for the next Settle.
    results: Actions,
    /// Until when `results` wait for more.
    linger_until: Option<Instant>,
    receiving: Request<Result<Vec<Job>, Error>>,
    settling: Request<(Actions, Result<Settled, Error>)>,
    /// Whether `settling` also asks for records, in place of `receiving`.
    is_settle_receiving: bool,
    renewing: Request<()>,
    paused_until: Option<Instant>,
    is_stopping: bool,
    error: Option<Error>,
    stats: WorkerStats,
}

impl Run {
    pub(super) fn new(
        queue: Queue,
        call: Call,
        reporter: Arc<Reporter>,
        concurrency: usize,
        prefetch_max: usize,
    ) -> Self {
        let leased = Arc::<AtomicU64>::default();
        reporter.measure_lag(Arc::downgrade(&leased), |leased| leased.load(Ordering::Relaxed));
        let (can_settle_receive, state) = Default::default();
        Self { queue, call, reporter, leased, concurrency, prefetch_max, can_settle_receive, state }
    }

    pub(super) async fn until(
        mut self,
        stop: impl Future<Output = ()>,
    ) -> Result<WorkerStats, Error> {
        let summary = self.queue.summary().await?;
        let lease = summary.settings.lease;
        self.can_settle_receive = summary.partitions == 1;
        let period = (lease / 3).max(Duration::from_millis(1));
        let mut renewals = interval_at(Instant::now() + period, period);
        renewals.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut stop = pin!(stop);
        loop {
            self.start_handlers();
            self.start_requests();
            let state = &mut self.state;
            self.leased.store(state.held.len() as u64, Ordering::Relaxed);
            let (stale_at, linger_until) = (state.prefetch.deadline(), state.linger_until);
            if state.is_stopping && state.held.is_empty() && state.receiving.is_none() {
                return state.error.take().map_or(Ok(state.stats), Err);
            }
            tokio::select! {
                biased;
                () = &mut stop, if !state.is_stopping => state.is_stopping = true,
                _ = renewals.tick(), if state.renewing.is_none() => self.renew(lease),
                () = finish(&mut state.renewing) => {}
                Some(result) = state.handlers.join_next() => state.handled(result.map_err(|_| Error::TaskEnded)?),
                (actions, result) = finish(&mut state.settling) => self.settled(actions, result),
                jobs = finish(&mut state.receiving) => self.received(jobs),
                Some(()) = OptionFuture::from(stale_at.map(sleep_until)) => state.release_prefetched(),
                Some(()) = OptionFuture::from(linger_until.map(sleep_until)) => {}
            }
        }
    }

    fn start_handlers(&mut self) {
        let state = &mut self.state;
        if state.is_stopping {
            state.release_prefetched();
        }
        while state.handlers.len() < self.concurrency
            && let Some(Job { record, receipt, .. }) = state.prefetch.pop()
        {
            let (call, reporter, started) =
                (self.call.clone(), Arc::clone(&self.reporter), Instant::now());
            state.handlers.spawn(async move {
                let result = call.call(&reporter, vec![record]).await;
                (receipt, action(result.map(drop)), started.elapsed())
            });
        }
    }

    fn start_requests(&mut self) {
        let state = &mut self.state;
        state.linger_until.take_if(|time| *time <= Instant::now() || state.prefetch.len() == 0);
        let is_free = state.receiving.is_none() && !state.is_settle_receiving && !state.is_stopping;
        let room = if is_free { state.room(self.concurrency, self.prefetch_max) } else { 0 };
        if state.settling.is_none() && !state.results.is_empty() && state.linger_until.is_none() {
            let (queue, actions) = (self.queue.clone(), std::mem::take(&mut state.results));
            let receives = self.can_settle_receive
                && room > 0
                && state.paused_until.is_none()
                && actions.len() <= RECORDS_PER_CALL_MAX;
            state.is_settle_receiving = receives;
            state.settling = Some(Box::pin(async move {
                let result = if receives {
                    queue.settle_and_receive(&actions, room).await
                } else {
                    queue.settle_all(&actions).await.map(|outcomes| (outcomes, Vec::new()))
                };
                (actions, result)
            }));
        }
        if room > 0 && !state.is_settle_receiving {
            let (queue, paused_until) = (self.queue.clone(), state.paused_until.take());
            state.receiving = Some(Box::pin(async move {
                let Some(time) = paused_until else {
                    return queue.receive(room, RECEIVE_WAIT).await;
                };
                sleep_until(time).await;
                Ok(Vec::new())
            }));
        }
    }

    fn received(&mut self, jobs: Result<Vec<Job>, Error>) {
        match jobs {
            Ok(jobs) => jobs.into_iter().for_each(|job| self.state.hold(job, self.concurrency)),
            Err(error) => self.failed(error),
        }
    }

    fn settled(&mut self, actions: Actions, result: Result<Settled, Error>) {
        self.state.is_settle_receiving = false;
        let (outcomes, jobs) = match result {
            Ok(settled) => {
                self.reporter.resolve(EventKind::QueueUnavailable, None);
                settled
            }
            Err(error) if error.is_retriable() && !self.state.is_stopping => {
                self.failed(error);
                return self.state.results.extend(actions);
            }
            Err(error) => {
                self.state.stop_with(error);
                (vec![Outcome::LeaseLost; actions.len()], Vec::new())
            }
        };
        for ((receipt, action), outcome) in actions.into_iter().zip(outcomes) {
            self.state.held.remove(&receipt);
            self.count(receipt, action, outcome);
        }
        self.received(Ok(jobs));
    }

    fn count(&mut self, receipt: Receipt, action: Action, outcome: Outcome) {
        let (stats, reporter) = (&mut self.state.stats, &self.reporter);
        match (action, outcome) {
            // No handler has seen this record.
            (Action::Release(Duration::ZERO), _) => {}
            (_, Outcome::LeaseLost) => {
                stats.lost += 1;
                reporter.report(EventKind::LeaseLost, receipt.position());
            }
            (Action::Ack, _) => {
                stats.acked += 1;
                reporter.count_records(1);
                reporter.resolve(EventKind::DependencyUnavailable, None);
            }
            (Action::Reject(error), _) => {
                stats.rejected += 1;
                reporter.count_failed(1);
                reporter.report(
                    EventKind::DeadLettered,
                    format_args!("{}: {error}", receipt.position()),
                );
            }
            _ => stats.retried += 1,
        }
    }

    fn renew(&mut self, lease: Duration) {
        let actions: Actions =
            self.state.held.iter().map(|it| (*it, Action::Renew(lease))).collect();
        let (queue, reporter) = (self.queue.clone(), Arc::clone(&self.reporter));
        self.state.renewing = Some(Box::pin(async move {
            if let Err(error) = queue.settle_all(&actions).await {
                reporter.report(
                    EventKind::QueueUnavailable,
                    format_args!("cannot renew leases: {error}"),
                );
            }
        }));
    }

    fn failed(&mut self, error: Error) {
        if error.is_retriable() {
            self.reporter.report(EventKind::QueueUnavailable, error);
            self.state.paused_until = Some(Instant::now() + PAUSE);
        } else {
            self.state.stop_with(error);
        }
    }
}

impl Drop for Run {
    fn drop(&mut self) {
        if !self.state.held.is_empty() {
            let records = tidelog_types::plural(self.state.held.len(), "record");
            self.reporter.report(
                EventKind::DrainTimedOut,
                format_args!("the worker was dropped with {records}"),
            );
        }
        self.reporter.stop();
    }
}

impl State {
    fn stop_with(&mut self, error: Error) {
        self.is_stopping = true;
        self.error.get_or_insert(error);
    }

    fn release_prefetched(&mut self) {
        for Job { receipt, .. } in self.prefetch.reset() {
            self.suspects.remove(&receipt);
            self.results.push((receipt, Action::Release(Duration::ZERO)));
        }
    }

    /// How many records to ask for.
    fn room(&self, concurrency: usize, prefetch_max: usize) -> usize {
        let is_careful = self.careful_until.is_some_and(|time| time > Instant::now());
        let ahead =
            if is_careful { 0 } else { self.prefetch.target(concurrency).min(prefetch_max) };
        // Refill in batches, not after every record.
        if self.prefetch.len() > ahead / 2 {
            return 0;
        }
        // A handler's slot is free before its result is settled, but only so many results may wait.
        let slots = concurrency.saturating_add(ahead);
        let unsettled_room = slots.saturating_mul(2).saturating_sub(self.held.len());
        let free_slots = slots - self.handlers.len() - self.prefetch.len();
        unsettled_room.min(free_slots).min(RECORDS_PER_CALL_MAX)
    }

    fn hold(&mut self, job: Job, concurrency: usize) {
        self.held.insert(job.receipt);
        if job.failures > 0 && self.suspects.len() >= concurrency {
            self.careful_until = Some(Instant::now() + PAUSE);
            return self.results.push((job.receipt, Action::Release(Duration::ZERO)));
        }
        self.suspects.extend((job.failures > 0).then_some(job.receipt));
        self.prefetch.push(job);
    }

    fn handled(&mut self, (receipt, action, duration): (Receipt, Action, Duration)) {
        self.suspects.remove(&receipt);
        self.prefetch.record_duration(duration);
        if self.results.is_empty() {
            self.linger_until = Some(Instant::now() + SETTLE_LINGER);
        }
        if matches!(action, Action::Release(_)) {
            self.paused_until = Some(Instant::now() + PAUSE);
            self.release_prefetched();
        }
        self.results.push((receipt, action));
    }
}

/// Waits for the request and clears it. Never resolves if there is none. This is cancel safe.
async fn finish<T>(request: &mut Request<T>) -> T {
    let Some(future) = request else { return std::future::pending().await };
    let output = future.await;
    *request = None;
    output
}

fn action(result: Result<(), HandlerError>) -> Action {
    let Err(error) = result else { return Action::Ack };
    match error.kind() {
        HandlerErrorKind::Transient => Action::Retry(error.to_string()),
        HandlerErrorKind::Unavailable => Action::Release(PAUSE),
        HandlerErrorKind::Poison => Action::Reject(error.to_string()),
    }
}
