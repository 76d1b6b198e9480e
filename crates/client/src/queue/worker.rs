//! Runs a handler for the records of a queue.
//!
//! The worker has at most one Receive, one Settle and one renewal in flight. Results that arrive
//! meanwhile share the next request, so batches grow with the load.

use std::collections::BTreeSet;
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, OptionFuture};
use tidelog_types::queue::RECORDS_PER_CALL_MAX;
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval_at, sleep_until};
use tracing::warn;

use super::prefetch::Prefetch;
use super::{Action, Job, Outcome, Queue, Receipt};
use crate::runner::as_cause;
use crate::{Error, Handler, HandlerError, HandlerErrorKind};

/// How long a Receive waits for a record. A stopping worker waits for it to return, because the
/// records of an abandoned call would stay leased.
const RECEIVE_WAIT: Duration = Duration::from_secs(1);

/// How long the worker takes no records after a request failed or a dependency was unavailable.
const PAUSE: Duration = Duration::from_secs(1);

/// How long a result waits for others to share its Settle, while the worker has prefetched records to
/// go on with.
const SETTLE_LINGER: Duration = Duration::from_millis(100);

const DEFAULT_PREFETCH: usize = 256;

/// Calls a handler for each record of a queue, and renews the leases while it runs.
///
/// | The handler returns | The record is |
/// |---|---|
/// | `Ok` | acked |
/// | [`HandlerError::transient`] | delivered again after the backoff, up to the delivery limit |
/// | [`HandlerError::unavailable`] | delivered again without counting a failure, and the worker pauses |
/// | [`HandlerError::poison`], or it panics | dead-lettered |
#[derive(Debug)]
#[must_use]
pub struct Worker<H> {
    queue: Queue,
    handler: Arc<H>,
    concurrency: usize,
    prefetch: usize,
}

/// What a worker did with its records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct WorkerStats {
    /// Acked records.
    pub acked: u64,
    /// Records that the handler failed on, and that were handed back for another delivery.
    pub retried: u64,
    /// Records that the handler rejected.
    pub rejected: u64,
    /// Records whose lease ended before the handler's result reached the queue.
    pub lost: u64,
}

impl<H: Handler> Worker<H> {
    pub(super) fn new(queue: Queue, handler: H) -> Self {
        Self { queue, handler: Arc::new(handler), concurrency: 1, prefetch: DEFAULT_PREFETCH }
    }

    /// Sets how many records the worker handles at once. The default and the minimum is 1.
    pub fn concurrency(mut self, concurrency: usize) -> Self {
        self.concurrency = concurrency.max(1);
        self
    }

    /// Sets the most records that the worker leases ahead of its handlers. The default is 256, and 0
    /// turns prefetching off. The worker only takes what it expects to finish within 200 ms, and
    /// releases the records that it has not started within 1 s. If the process crashes, its
    /// prefetched records count as failed deliveries.
    pub fn prefetch(mut self, records_max: usize) -> Self {
        self.prefetch = records_max;
        self
    }

    /// Works until `stop` resolves, then waits for the running handlers and settles their records.
    /// The worker outlasts broker failures. Dropping this future cancels the handlers, and their
    /// records are delivered again when the leases end.
    ///
    /// # Errors
    /// If the queue does not exist or access is denied, or if no broker responds when the worker
    /// starts or stops.
    pub async fn run_until(self, stop: impl Future<Output = ()>) -> Result<WorkerStats, Error> {
        let lease = self.queue.summary().await?.settings.lease;
        let period = (lease / 3).max(Duration::from_millis(1));
        let mut renewals = interval_at(Instant::now() + period, period);
        renewals.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut stop = pin!(stop);
        let mut run = Run::default();
        loop {
            run.start_handlers(&self.handler, self.concurrency);
            run.start_requests(&self.queue, self.concurrency, self.prefetch);
            let (stale_at, linger_until) = (run.prefetch.deadline(), run.linger_until);
            if run.is_stopping && run.held.is_empty() && run.receiving.is_none() {
                return run.error.map_or(Ok(run.stats), Err);
            }
            tokio::select! {
                biased;
                () = &mut stop, if !run.is_stopping => run.is_stopping = true,
                _ = renewals.tick(), if run.renewing.is_none() => run.renew(&self.queue, lease),
                () = finish(&mut run.renewing) => {}
                Some(Ok(result)) = run.handlers.join_next() => run.handled(result),
                (actions, result) = finish(&mut run.settling) => run.settled(actions, result),
                jobs = finish(&mut run.receiving) => run.received(jobs, self.concurrency),
                Some(()) = OptionFuture::from(stale_at.map(sleep_until)) => run.release_prefetched(),
                Some(()) = OptionFuture::from(linger_until.map(sleep_until)) => {}
            }
        }
    }
}

type Actions = Vec<(Receipt, Action)>;
type Request<T> = Option<BoxFuture<'static, T>>;

/// The state of a running worker.
#[derive(Default)]
struct Run {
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
    settling: Request<(Actions, Result<Vec<Outcome>, Error>)>,
    renewing: Request<()>,
    paused_until: Option<Instant>,
    is_stopping: bool,
    error: Option<Error>,
    stats: WorkerStats,
}

impl Run {
    fn start_handlers(&mut self, handler: &Arc<impl Handler>, concurrency: usize) {
        if self.is_stopping {
            self.release_prefetched();
        }
        while self.handlers.len() < concurrency
            && let Some(Job { record, receipt, .. }) = self.prefetch.pop()
        {
            let (handler, started) = (Arc::clone(handler), Instant::now());
            let call = as_cause(record, |record| async move { handler.handle(record).await });
            let call = AssertUnwindSafe(call).catch_unwind();
            let panicked = |_| Err(HandlerError::poison("the handler panicked"));
            let result = call.map(move |it| action(it.unwrap_or_else(panicked)));
            self.handlers.spawn(result.map(move |action| (receipt, action, started.elapsed())));
        }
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

    fn start_requests(&mut self, queue: &Queue, concurrency: usize, prefetch_max: usize) {
        self.linger_until.take_if(|time| *time <= Instant::now() || self.prefetch.len() == 0);
        if self.settling.is_none() && !self.results.is_empty() && self.linger_until.is_none() {
            let (queue, actions) = (queue.clone(), std::mem::take(&mut self.results));
            self.settling = Some(Box::pin(async move {
                let result = queue.settle_all(&actions).await;
                (actions, result)
            }));
        }
        let room = self.room(concurrency, prefetch_max);
        if self.receiving.is_none() && !self.is_stopping && room > 0 {
            let (queue, paused_until) = (queue.clone(), self.paused_until.take());
            self.receiving = Some(Box::pin(async move {
                let Some(time) = paused_until else {
                    return queue.receive(room, RECEIVE_WAIT).await;
                };
                sleep_until(time).await;
                Ok(Vec::new())
            }));
        }
    }

    fn received(&mut self, jobs: Result<Vec<Job>, Error>, concurrency: usize) {
        let jobs = jobs.unwrap_or_else(|error| {
            self.failed(error);
            Vec::new()
        });
        for job in jobs {
            self.held.insert(job.receipt);
            if job.failures > 0 && self.suspects.len() >= concurrency {
                self.careful_until = Some(Instant::now() + PAUSE);
                self.results.push((job.receipt, Action::Release(Duration::ZERO)));
                continue;
            }
            self.suspects.extend((job.failures > 0).then_some(job.receipt));
            self.prefetch.push(job);
        }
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

    fn settled(&mut self, actions: Actions, result: Result<Vec<Outcome>, Error>) {
        let outcomes = match result {
            Ok(outcomes) => outcomes,
            Err(error) if error.is_retriable() && !self.is_stopping => {
                self.failed(error);
                return self.results.extend(actions);
            }
            Err(error) => {
                self.is_stopping = true;
                self.error.get_or_insert(error);
                vec![Outcome::LeaseLost; actions.len()]
            }
        };
        for ((receipt, action), outcome) in actions.into_iter().zip(outcomes) {
            self.held.remove(&receipt);
            match (action, outcome) {
                // No handler has seen this record.
                (Action::Release(Duration::ZERO), _) => {}
                (_, Outcome::LeaseLost) => self.stats.lost += 1,
                (Action::Ack, _) => self.stats.acked += 1,
                (Action::Reject(_), _) => self.stats.rejected += 1,
                _ => self.stats.retried += 1,
            }
        }
    }

    fn renew(&mut self, queue: &Queue, lease: Duration) {
        let actions: Actions = self.held.iter().map(|it| (*it, Action::Renew(lease))).collect();
        let queue = queue.clone();
        self.renewing = Some(Box::pin(async move {
            if let Err(error) = queue.settle_all(&actions).await {
                warn!(queue = queue.name(), err = %error, "cannot renew leases");
            }
        }));
    }

    fn failed(&mut self, error: Error) {
        if error.is_retriable() {
            warn!(err = %error, "queue request failed, retrying");
            self.paused_until = Some(Instant::now() + PAUSE);
        } else {
            self.is_stopping = true;
            self.error.get_or_insert(error);
        }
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
