//! Dispatches records to handler calls: in order within a key, and concurrently across keys.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::OptionFuture;
use tidelog_types::TopicPartition;
use tokio::task::{JoinError, JoinSet};
use tokio::time::timeout;
use tracing::{error, warn};

use super::RunError;
use super::outbox::Outbox;
use super::work::{Shared, Work};
use crate::{ConsumeError, Consumer, ConsumerRecord, TransactionError, TransactionalProducer};

/// The limits on the records that the dispatcher has taken from the consumer and the handler has
/// not finished yet: their number, and their total size in bytes.
const PENDING_RECORDS_MAX: usize = 1_024;
const PENDING_BYTES_MAX: usize = 16 << 20;
/// The most records received from the consumer at once.
const TAKEN_MAX: usize = 100;
/// The timeout of `recv_batch`. When it expires, the dispatcher just calls it again.
const WAIT: Duration = Duration::from_secs(60);

/// How records are passed to the handler.
#[derive(Clone, Copy, Debug)]
pub(super) enum Grouping {
    /// One record per call, in order within each key.
    Records,
    /// Up to this many records per call, in order within each partition.
    Batches(usize),
}

/// A lane is a sequence of records that must be handled one call at a time: those of one key, or of
/// one partition. Different lanes run concurrently.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Lane {
    Key(TopicPartition, Bytes),
    Partition(TopicPartition),
    /// A single record without a key, which need not wait for any other record. The number makes it
    /// unique.
    Unordered(u64),
}

/// Receives records from the consumer, and spawns workers to handle them.
///
/// Invariant: `lanes` has an entry for a [`Lane`] exactly while a worker task is handling that
/// lane's records. The entry queues the records that wait for that worker.
pub(super) struct Dispatcher {
    consumer: Consumer,
    shared: Arc<Shared>,
    grouping: Grouping,
    lanes: HashMap<Lane, VecDeque<Work>>,
    workers: JoinSet<(Lane, Work, Result<(), RunError>)>,
    /// The task that commits transactions, in exactly-once mode. It ends only with an error.
    committer: JoinSet<TransactionError>,
    records: usize,
    bytes: usize,
    unordered: u64,
}

impl Dispatcher {
    pub(super) fn new(
        consumer: Consumer,
        producer: Option<TransactionalProducer>,
        shared: Arc<Shared>,
        grouping: Grouping,
    ) -> Self {
        let (lanes, workers, mut committer) = (HashMap::new(), JoinSet::new(), JoinSet::new());
        if let Some((outbox, producer)) = shared.outbox.clone().zip(producer) {
            committer.spawn(outbox.commit_all(producer, consumer.handle()));
        }
        Self {
            consumer,
            shared,
            grouping,
            lanes,
            workers,
            committer,
            records: 0,
            bytes: 0,
            unordered: 0,
        }
    }

    /// Runs until `stop` resolves or an error occurs. Then waits for running calls, commits, and
    /// leaves the group.
    pub(super) async fn run(
        mut self,
        stop: impl Future<Output = ()>,
        stop_timeout: Duration,
    ) -> Result<(), RunError> {
        tokio::pin!(stop);
        let outcome = loop {
            let breaker = self.shared.policy.breaker.clone();
            let full_outbox = self.shared.outbox.clone().filter(|outbox| !outbox.has_space());
            let has_space = self.records < PENDING_RECORDS_MAX
                && self.bytes < PENDING_BYTES_MAX
                && full_outbox.is_none();
            let (open, max) = (breaker.is_open(), self.take_max());
            let outcome = tokio::select! {
                biased;
                () = &mut stop => break Ok(()),
                Some(done) = self.workers.join_next(), if !self.workers.is_empty() => {
                    self.finish(done)
                }
                Some(ended) = self.committer.join_next() => Err(ended.map_or(RunError::Lost, RunError::from)),
                Some(()) = OptionFuture::from(full_outbox.as_ref().map(Outbox::wait_for_space)) => Ok(()),
                // While the circuit breaker is open, take no records from the consumer. Its buffer
                // then fills up, which stops it from fetching more.
                () = breaker.closed(), if open => Ok(()),
                taken = self.consumer.recv_batch(max, WAIT), if has_space && !open => {
                    self.take(taken)
                }
            };
            if let Err(error) = outcome {
                break Err(error);
            }
        };
        self.shared.in_flight.stop(stop_timeout).await;
        self.workers.shutdown().await;
        let flushed = self.flush_outbox(stop_timeout).await;
        self.shared.outbox.iter().for_each(Outbox::close);
        let closed = self.consumer.close().await.map_err(RunError::from);
        outcome.and(flushed).and(closed)
    }

    /// Commits the handled records in exactly-once mode. After a timeout, they are redelivered.
    async fn flush_outbox(&mut self, within: Duration) -> Result<(), RunError> {
        let Some(outbox) = self.shared.outbox.as_ref().filter(|_| !self.committer.is_empty())
        else {
            return Ok(());
        };
        let flushed = tokio::select! {
            biased;
            Some(ended) = self.committer.join_next() => Err(ended.map_or(RunError::Lost, RunError::from)),
            _ = timeout(within, outbox.flush()) => Ok(()),
        };
        self.committer.shutdown().await;
        flushed
    }

    fn take_max(&self) -> usize {
        match self.grouping {
            Grouping::Records => TAKEN_MAX,
            Grouping::Batches(max) => max,
        }
    }

    fn take(
        &mut self,
        taken: Result<Option<Vec<ConsumerRecord>>, ConsumeError>,
    ) -> Result<(), RunError> {
        let records = match taken {
            Ok(Some(records)) => records,
            Ok(None) => return Err(RunError::Lost),
            Err(error) if error.is_retriable() => {
                warn!(err = %error, "cannot receive records, retrying");
                return Ok(());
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
            Err(error) => {
                error!(err = %error, "cannot read a partition, continuing with the others");
                return Ok(());
            }
        };
        if records.is_empty() {
            return Ok(());
        }
        match self.grouping {
            Grouping::Batches(_) => {
                let work = Work::new(records);
                self.enqueue(Lane::Partition(work.partition()), work);
            }
            Grouping::Records => {
                for record in records {
                    let key = record.key.clone();
                    let work = Work::new(vec![record]);
                    self.unordered += 1;
                    let lane = match key {
                        Some(key) => Lane::Key(work.partition(), key),
                        None => Lane::Unordered(self.unordered),
                    };
                    self.enqueue(lane, work);
                }
            }
        }
        Ok(())
    }

    fn enqueue(&mut self, lane: Lane, work: Work) {
        self.records += work.len();
        self.bytes += work.bytes;
        match self.lanes.get_mut(&lane) {
            Some(queue) => queue.push_back(work),
            None => {
                self.lanes.insert(lane.clone(), VecDeque::new());
                self.start(lane, work);
            }
        }
    }

    fn start(&mut self, lane: Lane, work: Work) {
        let shared = Arc::clone(&self.shared);
        self.workers.spawn(async move {
            let outcome = shared.work(&work).await;
            (lane, work, outcome)
        });
    }

    fn finish(
        &mut self,
        done: Result<(Lane, Work, Result<(), RunError>), JoinError>,
    ) -> Result<(), RunError> {
        // Panics in the application's handler are caught inside the worker task. So if the task
        // itself failed, the runner has a bug.
        let (lane, work, outcome) = done.map_err(|_| RunError::Lost)?;
        self.records -= work.len();
        self.bytes -= work.bytes;
        // An error means that a record was neither handled nor written to the dead-letter topic.
        // Stop the runner now, so that later records with the same key don't overtake it.
        outcome?;
        match self.lanes.get_mut(&lane).and_then(VecDeque::pop_front) {
            Some(next) => self.start(lane, next),
            None => drop(self.lanes.remove(&lane)),
        }
        Ok(())
    }
}
