//! A producer's buffer, topics and background tasks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, RwLock};

use tidelog_types::sync::{MutexExt, RwLockExt};
use tidelog_types::{TopicName, TopicPartition};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tracing::debug;

use super::completion::Completion;
use super::config::Config;
use super::ledger::Ledger;
use super::linger::Linger;
use super::link::Links;
use super::topic::{AppendError, Topic};
use super::transaction::Scope;
use super::window::Identity;
use super::{Delivery, ProduceError, ProduceFailure, Record, prepare, sender};
use crate::Error;
use crate::cluster::{ANY_BROKER, Cluster, TopicMetadata};
use crate::monitor::Reporter;

/// The state shared by a producer's clones and tasks.
pub(super) struct Core {
    pub(super) cluster: Arc<Cluster>,
    pub(super) config: Config,
    pub(super) links: Links,
    pub(super) linger: Arc<Linger>,
    pub(super) turns: sender::Turns,
    pub(super) ledger: Arc<Ledger>,
    pub(super) identity: Identity,
    /// The cluster that has issued `identity`.
    cluster_id: String,
    /// The current transaction, if the producer is transactional. Its identity replaces `identity`.
    pub(super) scope: Option<Scope>,
    pub(super) buffer: Arc<Semaphore>,
    topics: RwLock<BTreeMap<TopicName, Arc<Topic>>>,
    /// Deleted topics that still have unfinished batches, which `flush` must wait for.
    gone: Mutex<Vec<Arc<Topic>>>,
    /// The topics that this producer has loaded before. A topic that is loaded again, for example
    /// after it was re-created, restarts its sequence numbers at 0. It therefore needs a new
    /// producer id instead of the initial one in `identity`.
    known: Mutex<BTreeSet<TopicName>>,
    pub(super) tasks: Mutex<JoinSet<()>>,
    request_next: AtomicU64,
    pub(super) closed: AtomicBool,
}

impl Core {
    pub(super) fn start(
        cluster: Arc<Cluster>,
        config: Config,
        identity: Identity,
        scope: Option<Scope>,
        reporter: Arc<Reporter>,
    ) -> Arc<Self> {
        let core = Arc::new(Self {
            links: Links::default(),
            linger: Arc::new(Linger::new(config.linger)),
            turns: sender::Turns::default(),
            ledger: Arc::new(Ledger::new(reporter, scope.is_some())),
            identity,
            cluster_id: cluster.id(),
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
        core.ledger.reporter.measure_lag(Arc::downgrade(&core), Self::unfinished_records);
        core
    }

    fn unfinished_records(&self) -> u64 {
        self.topics.read_locked().values().map(|topic| topic.unfinished_records()).sum()
    }

    /// Rejects all further records, because a sender task has ended unexpectedly.
    pub(super) fn abandon(&self) {
        if !self.closed.swap(true, Ordering::AcqRel) {
            self.ledger.reporter.fail(Error::TaskEnded);
            self.buffer.close();
        }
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
    pub(super) async fn refresh_topic(self: &Arc<Self>, name: &TopicName) {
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
    pub(super) async fn discover_partition(self: &Arc<Self>, partition: &TopicPartition) {
        if let Err(error) = self.cluster.topic_of(partition).await {
            // Only log the failure. The caller tries to append the record to this partition again,
            // and that attempt returns an error to the application.
            debug!(%partition, err = %error, "cannot find the partition in the topic's metadata");
        }
        self.apply_metadata(&partition.topic);
    }

    /// Applies a topic's cached metadata: updates its batch size limit and its hash, and starts any new
    /// partitions.
    fn apply_metadata(self: &Arc<Self>, name: &TopicName) {
        let Some(metadata) = self.cluster.metadata().topic(name) else { return };
        let mut topics = self.topics.write_locked();
        if let Some(topic) = topics.get_mut(name)
            && topic.id() == metadata.id
            && !self.closed.load(Ordering::Acquire)
        {
            topic.limit(self.batch_bytes(&metadata));
            if topic.partitions() < metadata.partitions || topic.key_hash() != metadata.key_hash {
                debug!(topic = %name, partitions = metadata.partitions, "discovered new partitions or another key.hash");
                *topic = Arc::new(topic.with_new_partitions(self, &metadata));
            }
        }
    }

    /// Returns the batch size limit for a topic.
    pub(super) fn batch_bytes(&self, metadata: &TopicMetadata) -> usize {
        let configured = self.config.batch_bytes;
        metadata.batch_bytes_max.map_or(configured, |max| configured.min(max))
    }

    /// Returns a correlation id that is unique across all produce streams, so that a late response
    /// on an abandoned stream cannot be mistaken for another request's.
    pub(super) fn next_request(&self) -> u64 {
        self.request_next.fetch_add(1, Ordering::Relaxed)
    }

    /// Checks that `record` can be accepted, and returns the buffer space that it needs.
    pub(super) fn check(&self, record: &Record) -> Result<usize, ProduceError> {
        if self.closed.load(Ordering::Acquire) {
            return Err(ProduceError::new(ProduceFailure::Closed, false));
        }
        let (bytes, bytes_max) = (record.buffer_bytes(), self.config.record_bytes_max);
        if bytes > bytes_max {
            return Err(ProduceError::new(ProduceFailure::TooLarge { bytes, bytes_max }, false));
        }
        Ok(bytes)
    }

    pub(super) fn try_reserve(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        // The cast to `u32` cannot overflow: a record is no larger than the producer's buffer,
        // which is at most 1 GiB.
        Arc::clone(&self.buffer).try_acquire_many_owned(bytes as u32).ok()
    }

    pub(super) async fn reserve(
        &self,
        record: &Record,
    ) -> Result<OwnedSemaphorePermit, ProduceError> {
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

    pub(super) fn append(
        &self,
        record: &Record,
        space: OwnedSemaphorePermit,
    ) -> Result<Delivery, AppendError> {
        let name = match &record.topic {
            Ok(name) => name,
            Err(error) => return Err(AppendError::rejected(Error::from(error.clone()))),
        };
        let topic = self.topics.read_locked().get(name).cloned();
        match topic {
            Some(topic) => topic.append(self, record, space),
            None => Err(AppendError::UnknownTopic(name.clone(), space)),
        }
    }

    /// Loads a topic's metadata and starts a sender task for each partition.
    pub(super) async fn load_topic(self: &Arc<Self>, name: &TopicName) -> Result<(), ProduceError> {
        let metadata = self.cluster.topic(name).await;
        let metadata = metadata.map_err(|error| ProduceError::new(error, false))?;
        let identity = if self.known.locked().contains(name) || self.cluster_id != self.cluster.id()
        {
            // The producer has loaded this topic before, and its sequence numbers now restart at 0.
            // Or the client has switched clusters, and another producer may have the same id there.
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
    pub(super) fn forget_topic(&self, name: &TopicName, id: &str, why: &ProduceError) {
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
    pub(super) fn close_batches(&self) -> Vec<Arc<Completion>> {
        let topics = self.topics.read_locked();
        let mut gone = self.gone.locked();
        gone.retain(|topic| topic.is_pending());
        topics.values().chain(&*gone).flat_map(|topic| topic.close_batches()).collect()
    }

    /// Aborts all tasks, and fails every unfinished batch.
    pub(super) fn stop(&self) {
        self.closed.store(true, Ordering::Release);
        self.buffer.close();
        let topics = std::mem::take(&mut *self.topics.write_locked());
        // Abort the tasks only after taking the `topics` lock above. Otherwise, a concurrent
        // metadata refresh could spawn new sender tasks after the abort.
        self.tasks.locked().abort_all();
        let closed = ProduceError::new(ProduceFailure::Closed, false);
        topics.values().for_each(|topic| topic.end(&closed));
        self.links.close();
        if self.scope.is_none() {
            self.ledger.reporter.stop();
        }
    }
}

/// Obtains a new producer id within the request timeout.
pub(super) async fn new_identity(cluster: &Cluster) -> Result<Identity, Error> {
    let last = Mutex::new(None);
    let on_error = |error| *last.locked() = Some(error);
    let identity = prepare::init_producer(cluster, None, &on_error);
    let after = cluster.request_timeout();
    let timed_out = || Error::TimedOut { address: ANY_BROKER.to_owned(), after };
    let identity = timeout(after, identity).await;
    identity.map_err(|_| last.locked().take().unwrap_or_else(timed_out))?
}
