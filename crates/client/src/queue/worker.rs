//! Runs a handler for the records of a queue.

use std::sync::Arc;
use std::time::Duration;

use tidelog_types::with_sources;

use super::Queue;
use super::run::Run;
use crate::monitor::Monitor;
use crate::runner::Call;
use crate::{Error, Handler};

const DEFAULT_PREFETCH: usize = 256;

/// Calls a handler for each record of a queue, and renews the leases while it runs.
///
/// | The handler returns | The record is |
/// |---|---|
/// | `Ok` | acked |
/// | [`crate::HandlerError::transient`] | delivered again after the backoff, up to the delivery limit |
/// | [`crate::HandlerError::unavailable`] | delivered again without counting a failure, and the worker pauses |
/// | [`crate::HandlerError::poison`], or it panics | dead-lettered |
#[derive(Debug)]
#[must_use]
pub struct Worker<H> {
    queue: Queue,
    handler: Arc<H>,
    concurrency: usize,
    prefetch: usize,
    handler_timeout: Option<Duration>,
    monitor: Monitor,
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
        let monitor =
            Monitor(queue.calls.cluster.reporter().component(format!("queue {}", queue.name())));
        Self {
            queue,
            handler: Arc::new(handler),
            concurrency: 1,
            prefetch: DEFAULT_PREFETCH,
            handler_timeout: None,
            monitor,
        }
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

    /// Cancels a handler call that takes longer than this, which counts as a transient failure. By
    /// default there is no timeout, but a call is reported after 30 s.
    pub fn handler_timeout(mut self, within: Duration) -> Self {
        self.handler_timeout = Some(within);
        self
    }

    /// Returns the worker's health, lag, counters and events. Take it before you run the worker.
    ///
    /// ```no_run
    /// # async fn example(queue: tidelog_client::queue::Queue, handler: impl tidelog_client::Handler)
    /// # -> Result<(), tidelog_client::Error> {
    /// let worker = queue.worker(handler).concurrency(16);
    /// let monitor = worker.monitor();
    /// worker.run_until(tokio::time::sleep(std::time::Duration::from_secs(60))).await?;
    /// println!("{:?}", monitor.counters());
    /// # Ok(()) }
    /// ```
    #[must_use]
    pub fn monitor(&self) -> Monitor {
        self.monitor.clone()
    }

    /// Works until `stop` resolves, then waits for the running handlers and settles their records.
    /// The worker outlasts broker failures. Dropping this future cancels the handlers, and their
    /// records are delivered again when the leases end.
    ///
    /// # Errors
    /// If the queue does not exist or access is denied, or if no broker responds when the worker
    /// starts or stops.
    pub async fn run_until(self, stop: impl Future<Output = ()>) -> Result<WorkerStats, Error> {
        let Self { queue, handler, concurrency, prefetch, handler_timeout, monitor } = self;
        let mut call = Call::records(handler);
        call.timeout = handler_timeout;
        let run = Run::new(queue, call, Arc::clone(&monitor.0), concurrency, prefetch);
        run.until(stop).await.inspect_err(|error| monitor.0.fail(with_sources(error)))
    }
}
