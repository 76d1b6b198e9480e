//! Keeps the batches of a produce stream in order while some of them are being validated, or wait
//! for their transaction's coordinator.
//!
//! Each waiting batch has a task, which validates the batch, waits for the previous batch's task,
//! and then queues the batch at its partition. The tasks run even when the stream is not polled.
//! Otherwise a client that stops reading responses would keep its batches waiting, and they would
//! tie up validation capacity and memory that other producers need.

use futures_util::future::join;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures_util::stream::{FuturesUnordered, StreamExt};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use super::admission::Admission;
use crate::partition::{AppendError, QueuedBatch};
use crate::request::task_failed;
use crate::{Budget, Session, limits};

/// The batches of one stream that have a memory reservation but are not queued at their partitions
/// yet.
#[derive(Debug)]
pub(super) struct Validations {
    /// One validation task per batch. The tasks are never aborted: each waits only for the task
    /// before it, so aborting one would let later batches overtake earlier ones.
    tasks: FuturesUnordered<JoinHandle<()>>,
    /// A channel that closes when the most recent validation task has queued or rejected its batch.
    newest_done: Option<oneshot::Receiver<()>>,
    /// The memory for the record errors that the client has not been sent yet.
    record_errors: Arc<Budget>,
}

/// The result of admitting a batch.
pub(super) enum Admitted {
    Now(QueuedBatch),
    Later(oneshot::Receiver<Result<QueuedBatch, AppendError>>),
}

impl Validations {
    pub(super) fn new() -> Self {
        let record_errors = Budget::new(limits::RECORD_ERRORS_BYTES_MAX);
        Self { tasks: FuturesUnordered::new(), newest_done: None, record_errors }
    }

    /// Ready when the stream may read another request.
    pub(super) fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        while !self.tasks.is_empty() && self.tasks.poll_next_unpin(cx).is_ready() {}
        if self.tasks.len() < limits::STREAM_VALIDATIONS_MAX {
            Poll::Ready(())
        } else {
            Poll::Pending
        }
    }

    /// Validates a batch and queues it at its partition, after all batches admitted before it.
    pub(super) fn admit(
        &mut self,
        session: &Session,
        admission: Admission,
    ) -> Result<Admitted, AppendError> {
        if self.tasks.is_empty()
            && let Some(prepared) = admission.prepare_now()
        {
            let prepared = prepared.map_err(|failed| failed.within(&self.record_errors))?;
            return Ok(Admitted::Now(admission.enqueue(session, prepared)?));
        }
        let (done, newest_done) = oneshot::channel();
        let previous_done = self.newest_done.replace(newest_done);
        let (result, later) = oneshot::channel();
        let session = session.clone();
        let record_errors = Arc::clone(&self.record_errors);
        self.tasks.push(tokio::spawn(async move {
            admission.reserved.memory.set_first(false);
            let validate = async {
                admission.prepare(&session).await.map_err(|failed| failed.within(&record_errors))
            };
            // Wait for the previous batch's task even if this batch is invalid. The next batch
            // waits only for this task, so finishing early would let it overtake the previous
            // batch.
            let wait_for_turn = async {
                if let Some(previous_done) = previous_done {
                    // The previous task signals that it is done by dropping its sender, so an error is
                    // expected.
                    let _ = previous_done.await;
                }
                admission.reserved.memory.set_first(true);
            };
            let ((), validated) = join(wait_for_turn, validate).await;
            let queued = validated.and_then(|batch| Ok(admission.enqueue(&session, batch)?));
            drop(done);
            // Ignore a failed send: the produce stream that waited for this result has ended.
            let _ = result.send(queued);
        }));
        Ok(Admitted::Later(later))
    }
}

impl Admitted {
    /// Waits until the batch is validated and queued at its partition, and returns it.
    pub(super) async fn queued(self) -> Result<QueuedBatch, AppendError> {
        match self {
            Self::Now(queued) => Ok(queued),
            Self::Later(later) => later.await.unwrap_or_else(|_| {
                let failed = std::io::Error::other("the task that validated the batch failed");
                Err(task_failed(failed).with_maybe_written(true).into())
            }),
        }
    }
}
