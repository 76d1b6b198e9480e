//! The producer, which batches records and writes them idempotently and in order.
//!
//! ```text
//! enqueue ─> accumulator ─> window ─> link ══> leader
//!    │                                           ║
//!    └─> delivery <──── completion <──── response ╝
//! ```
//!
//! `enqueue` holds a lock only briefly, to copy a record into the partition's accumulator, which
//! collects records into batches. All other work happens per batch. Each partition has a sender
//! task, which encodes, sends and retries the batches. The other terms in the diagram are:
//!
//! - window: the batches that a sender task has encoded and the leader has not acknowledged yet.
//! - link: the produce stream to one broker.
//! - completion: the result of one batch. It resolves the [`Delivery`] future of each record in
//!   that batch.

mod accumulator;
mod completion;
mod config;
mod core;
mod error;
mod ledger;
mod linger;
mod link;
mod partitioner;
mod prepare;
mod record;
mod sender;
mod sink;
mod split;
mod topic;
mod transaction;
mod window;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tidelog_types::{TopicName, TopicPartition};
use tokio::time::timeout;
use tracing::Instrument;

pub use completion::Delivery;
pub use config::{Compression, ProducerBuilder};
pub use error::{ProduceError, ProduceFailure, TryEnqueueError};
pub use partitioner::{Murmur2, Partitioner, murmur2};
pub use record::{IntoTopicName, Record, RecordMetadata};
pub use sink::ProducerSink;
pub use transaction::{AbortCause, Recovery, Transaction, TransactionError, TransactionalProducer};
pub(crate) use transaction::{TransactionClient, client as transaction_client};

use self::core::{Core, new_identity};
use self::topic::AppendError;
use crate::monitor::{EventKind, Monitor};
use crate::{Error, trace};

/// Writes records to topics. Clones are cheap, and share one buffer and one producer id.
///
/// The producer is always idempotent. Even across reconnects and leader changes, its retries write
/// each record only once, and keep each partition's records in the order in which they were
/// enqueued. By default, an acknowledgement means that a quorum of replicas has the record on disk.
///
/// If the last clone is dropped without [`Producer::close`], unacknowledged records are abandoned
/// with a warning, and their deliveries fail with [`ProduceFailure::Closed`].
#[derive(Clone, derive_more::Debug)]
#[debug(
    "Producer {{ identity: {:?}, config: {:?}, .. }}", self.core().identity, self.core().config
)]
pub struct Producer {
    handle: Arc<Handle>,
}

impl Producer {
    /// Writes `record` and waits for its acknowledgement.
    ///
    /// ```no_run
    /// # async fn example(producer: tidelog_client::Producer) -> Result<(), tidelog_client::ProduceError> {
    /// let written = producer.send(tidelog_client::Record::to("orders").key("c42").value("tea")).await?;
    /// println!("offset {}", written.offset);
    /// # Ok(()) }
    /// ```
    ///
    /// This method is not cancel safe: if the future is dropped after the record was enqueued, the
    /// record is still sent but its outcome is lost. Use [`ProducerBuilder::delivery_timeout`] to
    /// limit the wait.
    ///
    /// # Errors
    /// If the write fails. [`ProduceError::maybe_written`] says whether the record may still be in
    /// the log.
    pub async fn send(&self, record: Record) -> Result<RecordMetadata, ProduceError> {
        let span = trace::send(&record);
        let send = async {
            let record = record.traced();
            let written = async { self.append(&record).await?.await }.await;
            written.map_err(|error| error.with_record(Some(Arc::new(record))))
        };
        send.instrument(span).await
    }

    /// Adds `record` to the buffer, and returns a future for its outcome. Waits if the buffer is
    /// full or the topic's metadata is not loaded yet.
    ///
    /// ```no_run
    /// # async fn example(producer: tidelog_client::Producer) -> Result<(), tidelog_client::ProduceError> {
    /// for line in ["one", "two"] {
    ///     drop(producer.enqueue(tidelog_client::Record::to("lines").value(line)).await?);
    /// }
    /// producer.flush().await?; // fails if either record has failed
    /// # Ok(()) }
    /// ```
    ///
    /// This method is cancel safe: if the future is dropped, the record is not enqueued.
    ///
    /// # Errors
    /// If the record is invalid, the topic does not exist, or the buffer timeout expires. The
    /// record is not written in these cases.
    pub async fn enqueue(&self, record: Record) -> Result<Delivery, ProduceError> {
        let record = record.traced();
        let enqueued = self.append(&record).await;
        self.hand_over(enqueued, record)
    }

    async fn append(&self, record: &Record) -> Result<Delivery, ProduceError> {
        let mut space = self.core().reserve(record).await?;
        let mut renewed = false;
        loop {
            space = match self.core().append(record, space) {
                Ok(delivery) => return Ok(delivery),
                Err(AppendError::Rejected(error)) => return Err(error),
                Err(AppendError::UnknownTopic(name, space)) => {
                    self.core().load_topic(&name).await?;
                    space
                }
                Err(AppendError::UnknownPartition(error, _)) if renewed => {
                    return Err(ProduceError::new(error, false));
                }
                Err(AppendError::UnknownPartition(error, space)) => {
                    if let Error::UnknownPartition { topic, partition, .. } = error {
                        self.core().discover_partition(&TopicPartition { topic, partition }).await;
                    }
                    renewed = true;
                    space
                }
            };
        }
    }

    /// Gives `record` to its error, or to its delivery if that is to return it.
    fn hand_over(
        &self,
        enqueued: Result<Delivery, ProduceError>,
        record: Record,
    ) -> Result<Delivery, ProduceError> {
        match enqueued {
            Ok(delivery) if self.core().config.returns_records => Ok(delivery.returning(record)),
            Ok(delivery) => Ok(delivery),
            Err(error) => Err(error.with_record(Some(Arc::new(record)))),
        }
    }

    /// Like [`Producer::enqueue`], but never waits.
    ///
    /// # Errors
    /// Returns the record in the error if the buffer is full or the topic's metadata is not loaded
    /// yet.
    pub fn try_enqueue(&self, record: Record) -> Result<Delivery, TryEnqueueError> {
        let record = record.traced();
        let enqueued = match self.core().check(&record).map(|bytes| self.core().try_reserve(bytes))
        {
            Err(error) => Err(error),
            Ok(None) => return Err(TryEnqueueError::Full(Box::new(record))),
            Ok(Some(space)) => match self.core().append(&record, space) {
                Ok(delivery) => Ok(delivery),
                Err(AppendError::Rejected(error)) => Err(error),
                Err(AppendError::UnknownTopic(..)) => {
                    return Err(TryEnqueueError::NotReady(Box::new(record)));
                }
                Err(AppendError::UnknownPartition(error, _)) => {
                    Err(ProduceError::new(error, false))
                }
            },
        };
        Ok(self.hand_over(enqueued, record)?)
    }

    /// Writes `records`, and returns their outcomes in the same order.
    ///
    /// This method is not cancel safe: records that were already enqueued are still sent.
    pub async fn send_all(
        &self,
        records: impl IntoIterator<Item = Record>,
    ) -> Vec<Result<RecordMetadata, ProduceError>> {
        let mut deliveries = Vec::new();
        for record in records {
            deliveries.push(self.enqueue(record).await);
        }
        let mut outcomes = Vec::with_capacity(deliveries.len());
        for delivery in deliveries {
            outcomes.push(match delivery {
                Ok(delivery) => delivery.await,
                Err(error) => Err(error),
            });
        }
        outcomes
    }

    /// Loads the metadata of `topic` now, so that the first record does not have to wait for it.
    ///
    /// This method is cancel safe.
    ///
    /// # Errors
    /// If the topic does not exist, or no broker responds.
    pub async fn warm_up(&self, topic: &TopicName) -> Result<(), ProduceError> {
        self.core().load_topic(topic).await
    }

    /// Sends all enqueued records without lingering, and waits for their outcomes.
    ///
    /// This method is cancel safe: the records are still sent.
    ///
    /// # Errors
    /// Returns the first error of any record that it waits for. Also returns the error of a record
    /// that has failed since the last flush, unless you have taken it from the record's delivery.
    pub async fn flush(&self) -> Result<(), ProduceError> {
        let batches = self.core().close_batches();
        for batch in &batches {
            batch.finished().await;
        }
        let unseen = self.core().ledger.take_unseen();
        unseen.or_else(|| batches.iter().find_map(|batch| batch.error())).map_or(Ok(()), Err)
    }

    /// Stops accepting records, flushes for up to `within`, and then abandons any remaining
    /// records.
    ///
    /// This method is not cancel safe: if the future is dropped, the producer still rejects new
    /// records, and keeps sending enqueued ones while any clone is alive.
    ///
    /// # Errors
    /// The same as [`Producer::flush`], or [`ProduceFailure::Closed`] if the flush timed out.
    /// Each record's delivery says whether that record may have been written.
    pub async fn close(self, within: Duration) -> Result<(), ProduceError> {
        self.core().closed.store(true, Ordering::Release);
        let flushed = timeout(within, self.flush()).await;
        if flushed.is_err() {
            let detail =
                format_args!("`close` has given up on them after {} ms", within.as_millis());
            self.core().ledger.reporter.report(EventKind::RecordsFailed, detail);
        }
        self.core().stop();
        flushed.unwrap_or_else(|_| Err(ProduceError::new(ProduceFailure::Closed, true)))
    }

    /// Returns the producer's health, lag, counters and events.
    #[must_use]
    pub fn monitor(&self) -> Monitor {
        Monitor(Arc::clone(&self.core().ledger.reporter))
    }

    fn new(core: Arc<Core>) -> Self {
        Self { handle: Arc::new(Handle { core }) }
    }

    fn core(&self) -> &Arc<Core> {
        &self.handle.core
    }
}

/// Stops the background tasks when the last clone of the producer is dropped. The tasks hold their
/// own references to [`Core`], so they would otherwise run forever.
struct Handle {
    core: Arc<Core>,
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.core.stop();
    }
}
