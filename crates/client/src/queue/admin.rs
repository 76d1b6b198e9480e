//! Creates, inspects and deletes queues, and moves their records.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tidelog_proto::v1::{self, OffsetBound, OffsetSpec};
use tidelog_types::{CollectTree, Offset, PartitionId, Timestamp, TopicName};

use super::{Calls, Queue, call, millis, offset};
use crate::cluster::{ANY_BROKER, Cluster};
use crate::{Error, Position};

/// The definition of a queue that [`Queue::create`] creates.
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct NewQueue {
    request: v1::CreateQueueRequest,
    settings: v1::QueueSettings,
}

impl NewQueue {
    /// Returns the defaults: a topic of the queue's name with one partition, and a dead letter in
    /// the queue `NAME.dlq` after five failures.
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets the topic that holds the records. Each queue of a topic gets all its records.
    pub fn topic(mut self, topic: impl Into<String>) -> Self {
        self.request.topic = topic.into();
        self
    }

    /// Sets the number of partitions of a new topic. It does not limit the number of workers.
    pub fn partitions(mut self, count: u32) -> Self {
        self.request.partitions = count;
        self
    }

    /// Sets the replication factor of a new topic.
    pub fn replication_factor(mut self, factor: u32) -> Self {
        self.request.replication_factor = factor;
        self
    }

    /// Sets where the queue starts in an existing topic. The default is the earliest record. An
    /// offset is not accepted.
    pub fn start(mut self, position: Position) -> Self {
        self.request.start = Some(spec(position));
        self
    }

    /// Sets how long a lease lasts unless it is renewed. The default is 30 s.
    pub fn lease(mut self, lease: Duration) -> Self {
        self.settings.lease_ms = Some(millis(lease));
        self
    }

    /// Dead-letters a record after this many failed deliveries. 0 means never. The default is 5.
    pub fn delivery_limit(mut self, limit: u64) -> Self {
        self.settings.delivery_limit = Some(limit);
        self
    }

    /// Sets the delay after the first failure, which doubles with each further one. The default is 1 s.
    pub fn backoff_min(mut self, delay: Duration) -> Self {
        self.settings.backoff_min_ms = Some(millis(delay));
        self
    }

    /// Sets the longest delay after a failure. The default is 60 s.
    pub fn backoff_max(mut self, delay: Duration) -> Self {
        self.settings.backoff_max_ms = Some(millis(delay));
        self
    }

    /// Delivers a record only after all earlier records of its key are finished.
    pub fn ordered(mut self, ordered: bool) -> Self {
        self.settings.ordered = ordered;
        self
    }

    /// Delivers the records with the highest [priority](super::Message::priority) first, in each
    /// partition. A priority above `max` counts as `max`. An ordered queue cannot have priorities.
    pub fn priority_max(mut self, max: u8) -> Self {
        self.settings.priority_max = max.into();
        self
    }

    /// Dead-letters a record that has been ready for this long.
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.settings.ttl_ms = Some(millis(ttl));
        self
    }

    /// Sets the queue that gets the dead letters. It is created if it is missing.
    pub fn dead_letter_queue(mut self, name: impl Into<String>) -> Self {
        self.settings.dead_letter_queue = Some(name.into());
        self
    }

    /// Discards dead letters. The records stay in the topic until retention deletes them.
    pub fn discard_dead_letters(self) -> Self {
        self.dead_letter_queue("")
    }

    /// Recognizes a repeated [message id](super::Message::id) for this long, at most 7 days.
    pub fn dedup_window(mut self, window: Duration) -> Self {
        self.settings.dedup_window_ms = Some(millis(window));
        self
    }
}

/// The definition of a queue.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct QueueSummary {
    /// The name.
    pub name: String,
    /// Empty, except for the queues of AMQP virtual hosts and Kafka share groups.
    pub namespace: String,
    /// The topic that holds the records.
    pub topic: TopicName,
    /// The group that ACLs must name to let a client work on the queue.
    pub group: String,
    /// The number of partitions.
    pub partitions: u32,
    /// Whether the topic was created for the queue. Unless it has another reader, it is deleted with the queue.
    pub owns_topic: bool,
    /// Why the topic can delete unfinished records of the queue, if it can.
    pub unprotected_reason: Option<String>,
    /// The queue's rules.
    pub settings: QueueSettings,
}

/// The rules of a queue. [`NewQueue`] explains them.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct QueueSettings {
    /// How long a lease lasts unless it is renewed.
    pub lease: Duration,
    /// The number of failures after which a record is dead-lettered.
    pub delivery_limit: Option<u64>,
    /// The delay after the first failure.
    pub backoff_min: Duration,
    /// The longest delay after a failure.
    pub backoff_max: Duration,
    /// Whether the records of a key are delivered one at a time, in order.
    pub ordered: bool,
    /// The highest priority, or 0 if the queue has no priorities.
    pub priority_max: u8,
    /// How long a record may be ready.
    pub ttl: Option<Duration>,
    /// The queue that gets the dead letters.
    pub dead_letter_queue: Option<String>,
    /// How long the queue recognizes a repeated message id.
    pub dedup_window: Option<Duration>,
}

/// A queue's definition and progress.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct QueueDescription {
    /// The fields that also appear in a list.
    pub summary: QueueSummary,
    /// One per partition, in order.
    pub partitions: Vec<QueueProgress>,
}

impl QueueDescription {
    /// Returns the number of records that are not finished.
    #[must_use]
    pub fn unfinished(&self) -> u64 {
        self.partitions.iter().map(|it| it.ready + it.leased + it.delayed + it.dying).sum()
    }
}

/// The progress of a queue in one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct QueueProgress {
    /// Records that wait for a worker. If `ready_min` is lower, this is an upper bound, because it
    /// counts offsets that the queue has not read yet.
    pub ready: u64,
    /// Records that certainly wait for a worker.
    pub ready_min: u64,
    /// Records that a worker has.
    pub leased: u64,
    /// Records that wait for their due time or a retry.
    pub delayed: u64,
    /// Records whose dead letter is not written yet.
    pub dying: u64,
    /// All records below this offset are finished.
    pub start: Offset,
    /// When the first unfinished record entered the queue.
    pub oldest: Option<Timestamp>,
    /// Why the last dead letter could not be written.
    pub dead_letter_error: Option<String>,
    /// The records that were given up without an ack or a dead letter, by the name of the reason.
    pub drops: BTreeMap<String, u64>,
    /// How many of the dying records can be neither delivered nor dead-lettered.
    pub set_aside_count: u64,
    /// The first 10 of them, each with the cause.
    pub set_aside: Vec<(Offset, String)>,
    /// The records of an ordered queue whose key belongs in another partition.
    pub misplaced: u64,
}

impl Queue {
    /// Creates the queue, and its topic unless that exists. Succeeds if the same queue exists.
    ///
    /// # Errors
    /// If the queue exists with another topic or other settings, a setting is invalid, or the handle
    /// has a namespace.
    pub async fn create(&self, new: NewQueue) -> Result<QueueSummary, Error> {
        if !self.name.namespace.is_empty() {
            let reason = "only AMQP and Kafka clients create queues in a namespace";
            return Err(crate::settings::invalid("namespace", &self.name.namespace, reason));
        }
        let (name, settings) = (self.name().to_owned(), Some(new.settings));
        let request = v1::CreateQueueRequest { name, settings, ..new.request };
        let created = call!(self.calls, create_queue, request).await?;
        summary(created.summary.unwrap_or_default())
    }

    /// Returns the queue's definition and progress.
    ///
    /// # Errors
    /// If the queue does not exist, or a partition has no leader.
    pub async fn describe(&self) -> Result<QueueDescription, Error> {
        let request = v1::DescribeQueueRequest { queue: self.wire_name() };
        let response = call!(self.calls, describe_queue, request).await?;
        Ok(QueueDescription {
            summary: summary(response.summary.unwrap_or_default())?,
            partitions: response.partitions.into_iter().map(progress).collect::<Result<_, _>>()?,
        })
    }

    /// Deletes the queue. If its topic was created for it and has no other reader, deletes that too.
    ///
    /// # Errors
    /// If the queue does not exist, or no broker responds in time.
    pub async fn delete(&self) -> Result<(), Error> {
        let request = v1::DeleteQueueRequest { queue: self.wire_name() };
        call!(self.calls, delete_queue, request).await.map(drop)
    }

    /// Finishes all ready and delayed records, and returns their number. They stay in the topic.
    ///
    /// # Errors
    /// If the queue does not exist, or a partition has no leader.
    pub async fn purge(&self) -> Result<u64, Error> {
        let request = v1::PurgeQueueRequest { queue: self.wire_name() };
        Ok(call!(self.calls, purge_queue, request).await?.purged)
    }

    /// Makes exactly the records from `to` on unfinished, and ends all leases. Without a partition,
    /// it moves all of them.
    ///
    /// # Errors
    /// If the queue does not exist, or `to` is an offset for several partitions.
    pub async fn seek(&self, partition: Option<PartitionId>, to: Position) -> Result<(), Error> {
        let (to, partition) = (Some(spec(to)), partition.map(|it| it.0));
        let request = v1::SeekQueueRequest { queue: self.wire_name(), to, partition };
        call!(self.calls, seek_queue, request).await.map(drop)
    }

    /// Moves the queue's dead letters back to it, and returns their number. Records that are
    /// dead-lettered meanwhile stay in the dead-letter queue.
    ///
    /// # Errors
    /// If the queue does not exist or has no dead-letter queue. Some records may have been moved.
    pub async fn redrive(&self) -> Result<u64, Error> {
        let mut total = 0;
        let mut request = v1::RedriveQueueRequest { queue: self.wire_name(), ..Default::default() };
        loop {
            let response = call!(self.calls, redrive_queue, request.clone()).await?;
            if response.moved == 0 {
                return Ok(total);
            }
            total += u64::from(response.moved);
            request.end_offsets = response.end_offsets;
        }
    }
}

/// Lists the queues that the caller may describe.
pub(crate) async fn list(cluster: &Arc<Cluster>) -> Result<Vec<QueueSummary>, Error> {
    let calls = Calls::new(Arc::clone(cluster));
    let (mut queues, mut after) = (Vec::new(), None);
    loop {
        let page = call!(calls, list_queues, v1::ListQueuesRequest { after }).await?.queues;
        let Some(last) = page.last() else { return Ok(queues) };
        after = last.queue.clone();
        for queue in page {
            queues.push(summary(queue)?);
        }
    }
}

fn spec(position: Position) -> OffsetSpec {
    match position {
        Position::Earliest => OffsetBound::Earliest.into(),
        Position::Latest => OffsetBound::Latest.into(),
        Position::Offset(offset) => offset.into(),
        Position::Timestamp(time) => time.into(),
    }
}

fn summary(wire: v1::QueueSummary) -> Result<QueueSummary, Error> {
    let (Some(name), Some(settings)) = (wire.queue, wire.settings) else {
        return Err(Error::protocol(ANY_BROKER, "a queue lacks its name or settings"));
    };
    let duration = |ms: Option<u64>| ms.map(Duration::from_millis);
    let by_ownership = || if wire.owns_topic { "" } else { "its topic was not created for it" };
    let unprotected_reason = wire.unprotected_reason.unwrap_or_else(|| by_ownership().to_owned());
    Ok(QueueSummary {
        unprotected_reason: Some(unprotected_reason).filter(|reason| !reason.is_empty()),
        name: name.name,
        namespace: name.namespace,
        topic: TopicName::new(&wire.topic)?,
        group: wire.group_id,
        partitions: wire.partitions,
        owns_topic: wire.owns_topic,
        settings: QueueSettings {
            lease: duration(settings.lease_ms).unwrap_or_default(),
            delivery_limit: settings.delivery_limit.filter(|limit| *limit > 0),
            backoff_min: duration(settings.backoff_min_ms).unwrap_or_default(),
            backoff_max: duration(settings.backoff_max_ms).unwrap_or_default(),
            ordered: settings.ordered,
            priority_max: settings.priority_max.try_into().unwrap_or(u8::MAX),
            ttl: duration(settings.ttl_ms),
            dead_letter_queue: settings.dead_letter_queue.filter(|name| !name.is_empty()),
            dedup_window: duration(settings.dedup_window_ms),
        },
    })
}

fn progress(wire: v1::QueuePartition) -> Result<QueueProgress, Error> {
    let set_aside =
        wire.set_aside.into_iter().map(|record| Ok((offset(record.offset)?, record.reason)));
    Ok(QueueProgress {
        ready: wire.ready,
        ready_min: wire.ready_min.unwrap_or(wire.ready),
        leased: wire.leased,
        delayed: wire.delayed,
        dying: wire.dying,
        start: offset(wire.start_offset)?,
        oldest: wire.oldest_time_ms.map(Timestamp),
        dead_letter_error: Some(wire.dead_letter_error).filter(|error| !error.is_empty()),
        drops: wire.drops.into_iter().map(|drops| (drops.reason, drops.records)).collect_tree(),
        set_aside_count: wire.set_aside_count,
        set_aside: set_aside.collect::<Result<_, Error>>()?,
        misplaced: wire.misplaced,
    })
}
