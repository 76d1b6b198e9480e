//! Observes and stops a runner from any task.

use std::sync::Arc;

use tokio::sync::watch;

use super::RunnerStats;
use super::breaker::Breaker;
use super::stats::Counters;
use super::work::Shared;
use crate::ConsumerHandle;
use crate::monitor::Monitor;

/// Observes and stops a [`Runner`](super::Runner) while another task waits for it. Clones are cheap,
/// and don't keep the runner running.
///
/// ```no_run
/// # async fn example(runner: tidelog_client::Runner) -> Result<(), tidelog_client::RunError> {
/// let handle = runner.handle();
/// tokio::spawn(async move {
///     tokio::time::sleep(std::time::Duration::from_secs(60)).await;
///     println!("{:?}, lag {:?}", handle.stats(), handle.monitor().lag());
///     handle.stop();
/// });
/// runner.wait().await?;
/// # Ok(()) }
/// ```
#[derive(Clone, derive_more::Debug)]
#[debug("RunnerHandle {{ stats: {:?}, .. }}", self.stats())]
pub struct RunnerHandle {
    consumer: ConsumerHandle,
    counters: Arc<Counters>,
    breaker: Breaker,
    stop: watch::Sender<bool>,
}

impl RunnerHandle {
    pub(super) fn new(shared: &Shared, stop: watch::Sender<bool>) -> Self {
        let (counters, breaker) =
            (Arc::clone(&shared.policy.counters), shared.policy.breaker.clone());
        Self { consumer: shared.consumer.clone(), counters, breaker, stop }
    }

    /// Makes the runner stop gracefully. [`Runner::wait`](super::Runner::wait) returns when it has.
    pub fn stop(&self) {
        self.stop.send_replace(true);
    }

    /// Returns the runner's current counters.
    #[must_use]
    pub fn stats(&self) -> RunnerStats {
        self.counters.stats()
    }

    /// Returns whether the runner is paused because the handler reported that a service it depends
    /// on is down.
    #[must_use]
    pub fn is_paused(&self) -> bool {
        self.breaker.is_open()
    }

    /// Returns the runner's consumer, to pause partitions, seek, or read the lag of each partition.
    #[must_use]
    pub const fn consumer(&self) -> &ConsumerHandle {
        &self.consumer
    }

    /// Returns the runner's health, lag, counters and events.
    #[must_use]
    pub fn monitor(&self) -> Monitor {
        self.consumer.monitor()
    }
}
