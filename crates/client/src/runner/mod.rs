//! The runner, which consumes records and calls a handler with retries and dead-lettering.
//!
//! ```text
//! consumer ─> dispatcher ─> lane per key ─> retries ──> handler
//!    ^                                         │ ├────> circuit breaker
//!    └──────────────── mark <──────────────────┘ └────> dead-letter topic
//! ```

mod attempts;
mod breaker;
mod builder;
mod call;
mod dead_letter;
mod dispatch;
mod error;
mod handle;
mod handler;
mod lanes;
mod outbox;
mod stats;
mod work;

use tokio::task::JoinHandle;

pub use attempts::Retry;
pub use builder::RunnerBuilder;
pub(crate) use call::Call;
pub use dead_letter::{
    DEAD_LETTER_ATTEMPTS, DEAD_LETTER_ERROR, DEAD_LETTER_FIRST_FAILURE, DEAD_LETTER_OFFSET,
    DEAD_LETTER_PARTITION, DEAD_LETTER_TOPIC, DeadLetters,
};
pub use error::RunError;
pub use handle::RunnerHandle;
pub use handler::{BatchHandler, Handler, HandlerError, HandlerErrorKind, Transform, handler_fn};
pub use stats::RunnerStats;

use crate::monitor::Monitor;

/// A consumer group member that calls a handler for each record.
///
/// Records with the same key are handled one at a time in offset order, and different keys are
/// handled concurrently. A record is committed only after the handler has succeeded or the record
/// was dead-lettered. It may be redelivered after a crash, but a clean stop or a rebalance repeats no
/// finished record. When about 1,400 records of a partition wait behind slow or failing keys, that
/// partition pauses.
///
/// - After a [`HandlerErrorKind::Transient`] error, the runner retries with exponential backoff.
///   When the retries run out, the record goes to a dead-letter topic, with headers that give its
///   origin and the error.
/// - After a [`HandlerErrorKind::Poison`] error or a panic, the record is dead-lettered
///   immediately.
/// - After a [`HandlerErrorKind::Unavailable`] error, the whole runner pauses. It retries one
///   record with exponential backoff until the dependency is back.
///
/// ```no_run
/// # async fn example(client: tidelog_client::Client) -> Result<(), Box<dyn std::error::Error>> {
/// use tidelog_client::{HandlerError, ReadRecord, StartPolicy};
///
/// async fn handle(record: ReadRecord) -> Result<(), HandlerError> {
///     println!("{:?}", record.value);
///     Ok(())
/// }
///
/// let runner = client.run("billing", ["orders"], handle).start(StartPolicy::Earliest);
/// let runner = runner.build().await?;
/// // Later, at shutdown:
/// let stats = runner.stop().await?;
/// println!("{} records handled", stats.handled);
/// # Ok(())
/// # }
/// ```
///
/// Dropping the runner stops it in the background, like [`Runner::stop`].
#[derive(derive_more::Debug)]
#[debug("Runner {{ stats: {:?}, .. }}", self.stats())]
pub struct Runner {
    handle: RunnerHandle,
    task: JoinHandle<Result<(), RunError>>,
}

impl Runner {
    /// Stops receiving records, waits for running handler calls, commits, and leaves the group.
    ///
    /// This method is cancel safe: stopping continues in the background.
    ///
    /// # Errors
    /// If the runner had already failed, the final commit fails, or a partition could not be read.
    pub async fn stop(self) -> Result<RunnerStats, RunError> {
        self.handle.stop();
        self.wait().await
    }

    /// Waits until the runner stops, because [`RunnerBuilder::until`] resolved or an error
    /// occurred.
    ///
    /// Dropping the future stops the runner in the background.
    ///
    /// # Errors
    /// Returns the error that stopped the runner.
    pub async fn wait(mut self) -> Result<RunnerStats, RunError> {
        (&mut self.task).await.unwrap_or(Err(RunError::Lost))?;
        Ok(self.stats())
    }

    /// Returns a handle, with which other tasks can observe and stop the runner.
    #[must_use]
    pub fn handle(&self) -> RunnerHandle {
        self.handle.clone()
    }

    /// Returns the runner's health, lag, counters and events.
    #[must_use]
    pub fn monitor(&self) -> Monitor {
        self.handle.monitor()
    }

    /// Returns the runner's current counters.
    #[must_use]
    pub fn stats(&self) -> RunnerStats {
        self.handle.stats()
    }

    /// Returns whether the runner is paused because the handler reported that a service it depends
    /// on is down.
    #[must_use]
    pub fn is_paused(&self) -> bool {
        self.handle.is_paused()
    }
}

impl Drop for Runner {
    fn drop(&mut self) {
        self.handle.stop();
    }
}
