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
mod error;
mod linger;
mod link;
mod partitioner;
mod prepare;
mod record;
mod sender;
mod split;
mod topic;
mod transaction;
mod window;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, RwLock};
use std::time::Duration;

use tidelog_types::sync::MutexExt;
use tidelog_types::sync::RwLockExt;
use tidelog_types::{TopicName, TopicPartition};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tracing::{Instrument, debug};

pub use completion::Delivery;
pub use config::{Compression, ProducerBuilder};
pub use error::{ProduceError, ProduceFailure, TryEnqueueError};
pub use partitioner::{Murmur2, Partitioner, murmur2};
pub use record::{IntoTopicName, Record, RecordMetadata};
pub use transaction::{AbortCause, Recovery, Transaction, TransactionError, TransactionalProducer};
pub(crate) use transaction::{TransactionClient, client as transaction_client};

use crate::cluster::{ANY_BROKER, Cluster, TopicMetadata};
use crate::{Error, trace};
use completion::Completion;
use config::Config;
use linger::Linger;
use link::Links;
use topic::{AppendError, Topic};
use transaction::Scope;
use window::Identity;

/// Writes records to topics. Clones are cheap, and share one buffer and one producer id.
///
/// The producer is always idempotent. Even across reconnects and leader changes, its retries write
/// each record only once, and keep each partition's records in the order in which they were
/// enqueued. By default, an acknowledgement means that a quorum of replicas has the record on disk.
///
/// If the last clone is dropped without [`Producer::close`], unacknowledged records are abandoned
/// and their deliveries fail with [`ProduceFailure::Closed`].
#[derive(Clone)]
pub struct Producer {
    handle: Arc<Handle>,
}

impl Producer {
    /// Writes `record` and waits for its acknowledgement.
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
        async { self.enqueue(record).await?.await }.instrument(span).await
    }

    /// Adds `record` to the buffer, and returns a future for its outcome. Waits if the buffer is
    /// full or the topic's metadata is not loaded yet.
    ///
    /// This method is cancel safe: if the future is dropped, the record is not enqueued.
    ///
    /// # Errors
    /// If the record is invalid, the topic does not exist, or the buffer timeout expires. The
    /// record is not written in these cases.
    pub async fn enqueue(&self, record: Record) -> Result<Delivery, ProduceError> {
        let mut record = record.traced();
        let mut permit = None;
        let mut renewed = false;
        loop {
            let space = match permit.take() {
                Some(space) => space,
                None => self.core().reserve(&record).await?,
            };
            match self.core().append(record, space) {
                Ok(delivery) => return Ok(delivery),
                Err(AppendError::Rejected(error)) => return Err(error),
                Err(AppendError::UnknownTopic(name, back, space)) => {
                    self.core().load_topic(&name).await?;
                    (record, permit) = (*back, Some(space));
                }
                Err(AppendError::UnknownPartition(error, ..)) if renewed => {
                    return Err(ProduceError::new(error, false));
                }
                Err(AppendError::UnknownPartition(error, back, space)) => {
                    if let Error::UnknownPartition { topic, partition, .. } = error {
                        self.core().discover_partition(&TopicPartition { topic, partition }).await;
                    }
                    renewed = true;
                    (record, permit) = (*back, Some(space));
                }
            }
        }
    }

    /// Like [`Producer::enqueue`], but never waits.
    ///
    /// # Errors
    /// Returns the record in the error if the buffer is full or the topic's metadata is not loaded
    /// yet.
    pub fn try_enqueue(&self, record: Record) -> Result<Delivery, TryEnqueueError> {
        let record = record.traced();
        let bytes = self.core().check(&record)?;
        let Some(space) = self.core().try_reserve(bytes) else {
            return Err(TryEnqueueError::Full(Box::new(record)));
        };
        self.core().append(record, space).map_err(|error| match error {
            AppendError::Rejected(error) => error.into(),
            AppendError::UnknownTopic(_, record, _) => TryEnqueueError::NotReady(record),
            AppendError::UnknownPartition(error, ..) => ProduceError::new(error, false).into(),
        })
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
    /// Returns the first error of any record. The records' deliveries report their errors too.
    pub async fn flush(&self) -> Result<(), ProduceError> {
        let mut outcome = Ok(());
        for completion in self.core().close_batches() {
            // Wait for the batch to finish by awaiting its first record. Ignore that record's
            // result and check the whole batch below: if the batch was split, only a later piece
            // may have failed.
            let _ = Delivery::new(Arc::clone(&completion), 0).await;
            outcome = outcome.and(completion.error().map_or(Ok(()), Err));
        }
        outcome
    }

    /// Stops accepting records, flushes for up to `within`, and then abandons any remaining
    /// records.
    ///
    /// This method is not cancel safe: if the future is dropped, the producer still rejects new
    /// records, and keeps sending enqueued ones while any clone is alive.
    ///
    /// # Errors
    /// Returns the first error of any record, or [`ProduceFailure::Closed`] if the flush timed out.
    /// Each record's delivery says whether that record may have been written.
    pub async fn close(self, within: Duration) -> Result<(), ProduceError> {
        self.core().closed.store(true, Ordering::Release);
        let flushed = timeout(within, self.flush()).await;
        self.core().stop();
        flushed.unwrap_or_else(|_| Err(ProduceError::new(ProduceFailure::Closed, true)))
    }

    fn new(core: Arc<Core>) -> Self {
        Self { handle: Arc::new(Handle { core }) }
    }

    fn core(&self) -> &Arc<Core> {
        &self.handle.core
    }
}

impl fmt::Debug for Producer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Producer")
            .field("identity", &self.core().identity)
            .field("config", &self.core().config)
            .finish_non_exhaustive()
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

/// The state shared by a producer's clones and tasks.
struct Core {
    cluster: Arc<Cluster>,
    config: Config,
    links: Links,
    linger: Arc<Linger>,
    turns: sender::Turns,
    identity: Identity,
    /// The current transaction, if the producer is transactional. Its identity replaces `identity`.
    scope: Option<Scope>,
    buffer: Arc<Semaphore>,
    topics: RwLock<BTreeMap<TopicName, Arc<Topic>>>,
    /// Deleted topics that still have unfinished batches, which `flush` must wait for.
    gone: Mutex<Vec<Arc<Topic>>>,
    /// The topics that this producer has loaded before. A topic that is loaded again, for example
    /// after it was re-created, restarts its sequence numbers at 0. It therefore needs a new
    /// producer id instead of the initial one in `identity`.
    known: Mutex<BTreeSet<TopicName>>,
    tasks: Mutex<JoinSet<()>>,
    request_next: AtomicU64,
    closed: AtomicBool,
}

impl Core {
    fn start(
        cluster: Arc<Cluster>,
        config: Config,
        identity: Identity,
        scope: Option<Scope>,
    ) -> Arc<Self> {
        let core = Arc::new(Self {
            links: Links::default(),
            linger: Arc::new(Linger::new(config.linger)),
            turns: sender::Turns::default(),
            identity,
            scope,
            buffer: Arc::new(Semaphore::new(config.buffer_bytes)),
            topics: RwLock::default(),
            gone: Mutex::default(),
            known: Mutex::default(),
            tasks: Mutex::default(),
            request_next: AtomicU64::new(1),
            closed: AtomicBool::new(false),
            cluster,
            config,
        });
        core.tasks.locked().spawn(Self::refresh_periodically(Arc::clone(&core)));
        core
    }

    /// Periodically refreshes the metadata of all topics, to discover new partitions.
    async fn refresh_periodically(self: Arc<Self>) {
        loop {
            sleep(self.cluster.metadata_age()).await;
            for name in &self.topic_names() {
                self.refresh_topic(name).await;
            }
        }
    }

    fn topic_names(&self) -> Vec<TopicName> {
        self.topics.read_locked().keys().cloned().collect()
    }

    /// Refreshes a topic's metadata and applies it with [`Core::apply_metadata`].
    async fn refresh_topic(self: &Arc<Self>, name: &TopicName) {
        if let Err(error) = self.cluster.refresh(name, None).await {
            // The refresh failed, so the producer keeps using the topic's cached metadata.
            debug!(topic = %name, err = %error, "cannot refresh the topic's metadata");
            if matches!(error, Error::UnknownTopic { .. }) {
                self.forget_idle(name, error);
            }
        }
        self.apply_metadata(name);
    }

    /// Like [`Core::refresh_topic`], but retries a few times if the metadata lacks `partition`,
    /// which may have just been added.
    async fn discover_partition(self: &Arc<Self>, partition: &TopicPartition) {
        if let Err(error) = self.cluster.topic_of(partition).await {
            // Only log the failure. The caller tries to append the record to this partition again,
            // and that attempt returns an error to the application.
            debug!(%partition, err = %error, "cannot find the partition in the topic's metadata");
        }
        self.apply_metadata(&partition.topic);
    }

    /// Applies a topic's cached metadata: updates its batch size limit and starts any new
    /// partitions.
    fn apply_metadata(self: &Arc<Self>, name: &TopicName) {
        let Some(metadata) = self.cluster.metadata().topic(name) else { return };
        let mut topics = self.topics.write_locked();
        if let Some(topic) = topics.get_mut(name)
            && topic.id() == metadata.id
            && !self.closed.load(Ordering::Acquire)
        {
            topic.limit(self.batch_bytes(&metadata));
            if topic.partitions() < metadata.partitions {
                debug!(topic = %name, partitions = metadata.partitions, "discovered new partitions");
                *topic = Arc::new(topic.with_new_partitions(self, &metadata));
            }
        }
    }

    /// Returns the batch size limit for a topic.
    fn batch_bytes(&self, metadata: &TopicMetadata) -> usize {
        let configured = self.config.batch_bytes;
        metadata.batch_bytes_max.map_or(configured, |max| configured.min(max))
    }

    /// Returns a correlation id that is unique across all produce streams, so that a late response
    /// on an abandoned stream cannot be mistaken for another request's.
    fn next_request(&self) -> u64 {
        self.request_next.fetch_add(1, Ordering::Relaxed)
    }

    /// Checks that `record` can be accepted, and returns the buffer space that it needs.
    fn check(&self, record: &Record) -> Result<usize, ProduceError> {
        if self.closed.load(Ordering::Acquire) {
            return Err(ProduceError::new(ProduceFailure::Closed, false));
        }
        let (bytes, bytes_max) = (record.buffer_bytes(), self.config.record_bytes_max);
        if bytes > bytes_max {
            return Err(ProduceError::new(ProduceFailure::TooLarge { bytes, bytes_max }, false));
        }
        Ok(bytes)
    }

    fn try_reserve(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        // The cast to `u32` cannot overflow: a record is no larger than the producer's buffer,
        // which is at most 1 GiB.
        Arc::clone(&self.buffer).try_acquire_many_owned(bytes as u32).ok()
    }

    async fn reserve(&self, record: &Record) -> Result<OwnedSemaphorePermit, ProduceError> {
        let bytes = self.check(record)?;
        if let Some(space) = self.try_reserve(bytes) {
            return Ok(space);
        }
        let space = Arc::clone(&self.buffer).acquire_many_owned(bytes as u32);
        match timeout(self.config.buffer_timeout, space).await {
            Ok(Ok(space)) => Ok(space),
            Ok(Err(_)) => Err(ProduceError::new(ProduceFailure::Closed, false)),
            Err(_) => {
                let after = self.config.buffer_timeout;
                Err(ProduceError::new(ProduceFailure::BufferFull { after }, false))
            }
        }
    }

    fn append(&self, record: Record, space: OwnedSemaphorePermit) -> Result<Delivery, AppendError> {
        let name = match &record.topic {
            Ok(name) => name,
            Err(error) => return Err(AppendError::rejected(Error::from(error.clone()))),
        };
        let topic = self.topics.read_locked().get(name).cloned();
        match topic {
            Some(topic) => topic.append(self, &record, space),
            None => Err(AppendError::UnknownTopic(name.clone(), Box::new(record), space)),
        }
    }

    /// Loads a topic's metadata and starts a sender task for each partition.
    async fn load_topic(self: &Arc<Self>, name: &TopicName) -> Result<(), ProduceError> {
        let metadata = self.cluster.topic(name).await;
        let metadata = metadata.map_err(|error| ProduceError::new(error, false))?;
        let identity = if self.known.locked().contains(name) {
            // The producer has loaded this topic before, and its sequence numbers now restart at 0.
            // Get a new producer id, or the broker would discard the new batches as duplicates.
            if self.scope.is_some() {
                // The producer cannot change its id within a transaction, so the transaction must
                // abort.
                let lost =
                    ProduceFailure::SequenceLost(Error::TopicRecreated { topic: name.clone() });
                return Err(ProduceError::new(lost, false));
            }
            let identity = new_identity(&self.cluster).await;
            identity.map_err(|error| ProduceError::new(error, false))?
        } else {
            self.identity
        };
        let mut topics = self.topics.write_locked();
        if self.closed.load(Ordering::Acquire) {
            // The producer was closed during the metadata lookup. Return an error, or `enqueue`
            // would repeat the lookup forever.
            return Err(ProduceError::new(ProduceFailure::Closed, false));
        }
        if !topics.contains_key(name) {
            let first = self.known.locked().insert(name.clone());
            if !first && identity == self.identity {
                // During the metadata lookup, another task loaded this topic, and the producer then
                // removed it again. That task may already have used this producer id with sequence
                // numbers from 0. Return, so that the caller retries and gets a new id.
                return Ok(());
            }
            let topic = Topic::start(self, name, &metadata, identity);
            topics.insert(name.clone(), Arc::new(topic));
        }
        Ok(())
    }

    /// Removes the producer's state for a topic that was deleted or re-created, and fails its
    /// unsent batches with `why`. The next record for that topic name loads the metadata again.
    fn forget_topic(&self, name: &TopicName, id: &str, why: &ProduceError) {
        let mut topics = self.topics.write_locked();
        if topics.get(name).is_some_and(|topic| topic.id() == id)
            && let Some(topic) = topics.remove(name)
        {
            // Stop all of the topic's partitions, not only the one that noticed the deletion. An
            // idle partition's sender task would never notice it.
            topic.end(why);
            let mut gone = self.gone.locked();
            gone.retain(|topic| topic.is_pending());
            gone.push(topic);
        }
        let metadata = self.cluster.metadata();
        if metadata.topic(name).is_some_and(|topic| topic.id == id) {
            metadata.forget_topic(name);
        }
    }

    /// Removes the producer's state for a topic that appears to be deleted, unless the topic has
    /// unfinished batches. This keeps short-lived topics from leaking memory. If the topic still
    /// exists, the next record for it loads its metadata again.
    fn forget_idle(&self, name: &TopicName, why: Error) {
        let mut topics = self.topics.write_locked();
        // A second reference to the topic means that another task is appending a record, so the
        // topic is not idle.
        let is_idle = |topic: &Arc<Topic>| Arc::strong_count(topic) == 1 && !topic.is_pending();
        if topics.get(name).is_some_and(is_idle)
            && let Some(topic) = topics.remove(name)
        {
            topic.end(&ProduceError::new(why, false));
            self.cluster.metadata().forget_topic(name);
        }
    }

    /// Closes all open batches so that they are sent now. Returns a handle to the result of each
    /// batch that is not yet acknowledged or failed.
    fn close_batches(&self) -> Vec<Arc<Completion>> {
        let topics = self.topics.read_locked();
        let mut gone = self.gone.locked();
        gone.retain(|topic| topic.is_pending());
        topics.values().chain(&*gone).flat_map(|topic| topic.close_batches()).collect()
    }

    /// Aborts all tasks, and fails every unfinished batch.
    fn stop(&self) {
        self.closed.store(true, Ordering::Release);
        self.buffer.close();
        let topics = std::mem::take(&mut *self.topics.write_locked());
        // Abort the tasks only after taking the `topics` lock above. Otherwise, a concurrent
        // metadata refresh could spawn new sender tasks after the abort.
        self.tasks.locked().abort_all();
        let closed = ProduceError::new(ProduceFailure::Closed, false);
        topics.values().for_each(|topic| topic.end(&closed));
        self.links.close();
    }
}

/// Obtains a new producer id within the request timeout.
async fn new_identity(cluster: &Cluster) -> Result<Identity, Error> {
    let last = Mutex::new(None);
    let on_error = |error| *last.locked() = Some(error);
    let identity = prepare::init_producer(cluster, None, &on_error);
    let after = cluster.request_timeout();
    let timed_out = || Error::TimedOut { address: ANY_BROKER.to_owned(), after };
    let identity = timeout(after, identity).await;
    identity.map_err(|_| last.locked().take().unwrap_or_else(timed_out))?
}
