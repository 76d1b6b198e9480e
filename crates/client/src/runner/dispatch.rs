//! The runner's task, which receives records and starts a handler call whenever a slot is free.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::OptionFuture;
use tidelog_types::with_sources;
use tokio::sync::OwnedSemaphorePermit;
use tokio::task::{JoinError, JoinSet};
use tokio::time::{sleep_until, timeout};

use super::RunError;
use super::lanes::{Grouping, Lanes, Work};
use super::outbox::Outbox;
use super::work::Shared;
use crate::monitor::EventKind;
use crate::{
    CommitError, ConsumeError, Consumer, ConsumerRecord, TransactionError, TransactionalProducer,
};

/// The timeout of `recv_batch`. When it expires, the dispatcher just calls it again.
const WAIT: Duration = Duration::from_secs(60);

type Finished = (Work, Result<(), RunError>);

/// Receives records from the consumer, and spawns workers to handle them.
pub(super) struct Dispatcher {
    consumer: Consumer,
    shared: Arc<Shared>,
    lanes: Lanes,
    workers: JoinSet<Finished>,
    /// The task that commits transactions, in exactly-once mode. It ends only with an error.
    committer: JoinSet<TransactionError>,
}

impl Dispatcher {
    pub(super) fn new(
        consumer: Consumer,
        producer: Option<TransactionalProducer>,
        shared: Arc<Shared>,
        grouping: Grouping,
    ) -> Self {
        let mut committer = JoinSet::new();
        if let Some((outbox, producer)) = shared.outbox.clone().zip(producer) {
            committer.spawn(outbox.commit_all(producer, consumer.handle()));
        }
        Self { consumer, shared, lanes: Lanes::new(grouping), workers: JoinSet::new(), committer }
    }

    /// Runs until `stop` resolves or an error occurs. Then waits for running calls, commits, and
    /// leaves the group.
    pub(super) async fn run(
        mut self,
        stop: impl Future<Output = ()>,
        stop_timeout: Duration,
    ) -> Result<(), RunError> {
        let reporter = Arc::clone(self.shared.consumer.reporter());
        let fail = |error: &RunError| reporter.fail(with_sources(error));
        let outcome = self.dispatch(stop).await.inspect_err(fail);
        let unreadable = self.shared.consumer.stop_delivery();
        let drained = self.drain(stop_timeout).await;
        let flushed = self.flush_outbox(stop_timeout).await;
        self.shared.outbox.iter().for_each(Outbox::close);
        drop(self.lanes);
        let closed = self.consumer.close().await.map_err(|error| match error {
            CommitError::Failed(error) => RunError::Consume(*error),
            error => error.into(),
        });
        let read = unreadable.map_or(Ok(()), |error| Err(error.into()));
        outcome.and(drained).and(flushed).and(closed).and(read).inspect_err(fail)
    }

    async fn dispatch(&mut self, stop: impl Future<Output = ()>) -> Result<(), RunError> {
        tokio::pin!(stop);
        let (shared, received_max) = (Arc::clone(&self.shared), self.lanes.received_max());
        let (policy, mut changes) = (&shared.policy, shared.consumer.changes());
        // The request for a slot keeps its place in the queue that it shares with retries.
        let request_slot = || Box::pin(Arc::clone(&policy.slots).acquire_owned());
        let mut slot = None;
        loop {
            let full_outbox = shared.outbox.as_ref().filter(|outbox| !outbox.has_space());
            let is_open = policy.breaker.is_open();
            slot = (self.lanes.has_ready() && !is_open)
                .then(|| slot.take().unwrap_or_else(request_slot));
            tokio::select! {
                biased;
                () = &mut stop => return Ok(()),
                Ok(()) = changes.changed() => {
                    self.lanes.discard_all_stopped();
                    self.lanes.wake();
                    shared.outbox.iter().for_each(Outbox::wake);
                }
                Some(finished) = self.workers.join_next() => self.finish(finished)?,
                Some(ended) = self.committer.join_next() => return Err(committer_error(ended)),
                Some(()) = OptionFuture::from(full_outbox.map(Outbox::wait_for_space)) => {}
                // While the circuit breaker is open, take no records from the consumer. Its buffer
                // then fills up, which stops it from fetching more.
                () = policy.breaker.closed(), if is_open => {}
                Some(()) = OptionFuture::from(self.lanes.linger_end().map(sleep_until)) => self.lanes.wake(),
                Some(Ok(permit)) = OptionFuture::from(slot.as_mut()) => {
                    slot = None;
                    self.start(permit).await?;
                }
                received = self.consumer.recv_batch(received_max, WAIT), if full_outbox.is_none() && !is_open => {
                    self.receive(received)?;
                }
            }
        }
    }

    fn receive(
        &mut self,
        received: Result<Option<Vec<ConsumerRecord>>, ConsumeError>,
    ) -> Result<(), RunError> {
        let reporter = self.shared.consumer.reporter();
        match received {
            Ok(Some(records)) => self.lanes.add(records),
            Ok(None) => return Err(RunError::Lost),
            Err(error) if error.is_retriable() => {
                reporter.report(EventKind::PartitionUnavailable, with_sources(&error))
            }
            // Stop on a fatal error. Also stop if a partition has no committed offset and the start
            // policy forbids choosing one: an operator must decide where to start.
            Err(error) if error.is_fatal() || matches!(error, ConsumeError::NoOffset { .. }) => {
                return Err(error.into());
            }
            // Stop if access is denied. Otherwise, the runner would keep partitions that it never
            // reads again.
            Err(error) if error.is_access_denied() => return Err(error.into()),
            // The partition cannot be read until an operator resets its offset. Keep running
            // anyway. If this runner stopped, the partition would be reassigned to another runner
            // and stop that one too, until the whole group was down.
            Err(error) => match error.partition() {
                Some(partition) => {
                    reporter.report_in(partition, EventKind::PartitionStopped, with_sources(&error))
                }
                None => return Err(error.into()),
            },
        }
        Ok(())
    }

    /// Starts the next call in `slot`.
    async fn start(&mut self, slot: OwnedSemaphorePermit) -> Result<(), RunError> {
        // Quick calls keep a slot free at all times. Receive first, or else the lanes that are running
        // would keep the other partitions waiting, and batches would stay small.
        if self.shared.outbox.as_ref().is_none_or(Outbox::has_space)
            && let Some(received) = self.consumer.try_recv_batch(self.lanes.received_max()).await
        {
            self.receive(received)?;
        }
        if let Some(work) = self.lanes.next() {
            let shared = Arc::clone(&self.shared);
            self.workers.spawn(async move {
                let outcome = shared.work(&work.records, slot).await;
                (work, outcome)
            });
        }
        Ok(())
    }

    fn finish(&mut self, finished: Result<Finished, JoinError>) -> Result<(), RunError> {
        // Panics in the application's handler are caught inside the worker task. So if the task
        // itself failed, the runner has a bug.
        let (work, outcome) = finished.map_err(|_| RunError::Lost)?;
        let is_stopped = work.records[0].cursor().is_stopped();
        self.lanes.finish(work);
        if is_stopped {
            // The records may have been dropped unfinished, so that later ones can never commit.
            self.shared.outbox.iter().for_each(Outbox::wake);
        }
        // An error means that a record was neither handled nor written to the dead-letter topic.
        // The runner stops, so that later records with the same key don't overtake it.
        outcome
    }

    /// Waits up to `within` for the running calls, and cancels the rest.
    async fn drain(&mut self, within: Duration) -> Result<(), RunError> {
        self.lanes.discard_all_stopped();
        let mut outcome = Ok(());
        let running = async {
            while let Some(finished) = self.workers.join_next().await {
                outcome = outcome.clone().and(self.finish(finished));
            }
        };
        if timeout(within, running).await.is_err() {
            let detail = format!(
                "the stop timeout has cancelled {}",
                tidelog_types::plural(self.workers.len(), "call")
            );
            self.shared.consumer.reporter().report(EventKind::DrainTimedOut, detail);
        }
        self.workers.shutdown().await;
        outcome
    }

    /// Commits the handled records in exactly-once mode. After a timeout, they are redelivered.
    async fn flush_outbox(&mut self, within: Duration) -> Result<(), RunError> {
        let Some(outbox) = self.shared.outbox.as_ref().filter(|_| !self.committer.is_empty())
        else {
            return Ok(());
        };
        let flushed = tokio::select! {
            biased;
            Some(ended) = self.committer.join_next() => Err(committer_error(ended)),
            flushed = timeout(within, outbox.flush()) => {
                if flushed.is_err() {
                    let detail = "the last transaction has not committed within the stop timeout";
                    self.shared.consumer.reporter().report(EventKind::DrainTimedOut, detail);
                }
                Ok(())
            }
        };
        self.committer.shutdown().await;
        flushed
    }
}

fn committer_error(ended: Result<TransactionError, JoinError>) -> RunError {
    ended.map_or(RunError::Lost, RunError::from)
}
