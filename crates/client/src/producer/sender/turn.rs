//! Makes the partitions of a saturated producer take turns.
//!
//! A producer whose buffer is full can only go faster by sending larger batches, because a batch
//! costs the brokers about the same whatever its size. If every partition has a batch in flight,
//! half of the buffer just waits in the brokers' queues. So a batch that is not full waits for a
//! turn instead, and keeps growing until then.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

/// The number of turns of a producer with few partitions.
const TURNS_MIN: usize = 128;

/// A producer has one more turn for this many partitions, which bounds the number of round trips
/// that a partition waits for.
const PARTITIONS_PER_TURN: u32 = 8;

/// A turn ends after this long, so that partitions without a leader don't hold up the others.
const TURN_MAX: Duration = Duration::from_secs(1);

/// The turns of one producer. Each partition adds a permit, and a turn takes
/// [`PARTITIONS_PER_TURN`] permits.
#[derive(Debug)]
pub(in crate::producer) struct Turns(Arc<Semaphore>);

impl Default for Turns {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(TURNS_MIN * PARTITIONS_PER_TURN as usize)))
    }
}

/// One partition's place in the queue for a turn.
pub(super) struct Turn {
    permits: Arc<Semaphore>,
    state: State,
}

enum State {
    Idle,
    Waiting(BoxFuture<'static, OwnedSemaphorePermit>),
    Taken { _permit: OwnedSemaphorePermit, until: Instant },
}

impl Turn {
    pub(super) fn new(turns: &Turns) -> Self {
        turns.0.add_permits(1);
        Self { permits: Arc::clone(&turns.0), state: State::Idle }
    }

    /// Joins the queue, unless the partition is already in it. This ends its current turn.
    pub(super) fn request(&mut self) {
        if !self.is_waiting() {
            let permits = Arc::clone(&self.permits).acquire_many_owned(PARTITIONS_PER_TURN);
            let permit = async { permits.await.expect("the semaphore is never closed") };
            self.state = State::Waiting(Box::pin(permit));
        }
    }

    /// Leaves the queue, or ends the partition's turn.
    pub(super) fn release(&mut self) {
        self.state = State::Idle;
    }

    pub(super) const fn is_waiting(&self) -> bool {
        matches!(self.state, State::Waiting(_))
    }

    /// When the partition must release its turn, if it has one.
    pub(super) const fn end(&self) -> Option<Instant> {
        match self.state {
            State::Taken { until, .. } => Some(until),
            State::Idle | State::Waiting(_) => None,
        }
    }

    /// Waits until the requested turn begins, or forever if none is requested. Cancel safe.
    pub(super) async fn begin(&mut self) {
        let State::Waiting(permit) = &mut self.state else { return std::future::pending().await };
        let _permit = permit.await;
        self.state = State::Taken { _permit, until: Instant::now() + TURN_MAX };
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        self.release();
        self.permits.forget_permits(1);
    }
}
