//! The result of writing a batch. The [`Delivery`] futures of all records in the batch share it.

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::task::{Context, Poll, Waker};

use tidelog_types::sync::MutexExt;
use tidelog_types::{Offset, PartitionId, Timestamp, TopicName, TopicPartition};

use super::{ProduceError, Record, RecordMetadata};

/// The base offset and append time of an acknowledged batch.
#[derive(Clone, Copy, Debug)]
pub(super) struct Written {
    pub(super) base_offset: Offset,
    pub(super) append_time: Timestamp,
}

/// The result of writing a batch, or one piece of a batch that was split because it was too large.
/// `first` is the index of the piece's first record.
struct Part {
    first: u32,
    outcome: Result<Written, ProduceError>,
}

/// The result of writing one batch. It is set once, and then wakes every [`Delivery`] future that
/// waits for a record of the batch.
///
/// If the batch was too large and was split, each piece has its own result. The batch is complete
/// when all pieces have one.
pub(super) struct Completion {
    topic: TopicName,
    partition: PartitionId,
    records: AtomicU32,
    /// The failed records whose error the application has not taken from their deliveries.
    unseen: AtomicU32,
    outcome: OnceLock<Vec<Part>>,
    unfinished: Mutex<Unfinished>,
    waiting: Mutex<Vec<Waker>>,
}

struct Unfinished {
    /// The number of pieces of the batch that have no result yet. A batch has one piece unless it
    /// was split.
    left: u32,
    done: Vec<Part>,
}

impl Completion {
    pub(super) fn new(topic: TopicName, partition: PartitionId) -> Arc<Self> {
        let unfinished = Mutex::new(Unfinished { left: 1, done: Vec::with_capacity(1) });
        let (outcome, waiting) = (OnceLock::new(), Mutex::default());
        let (records, unseen) = (AtomicU32::new(1), AtomicU32::new(0));
        Arc::new(Self { topic, partition, records, unseen, outcome, unfinished, waiting })
    }

    pub(super) fn topic_partition(&self) -> TopicPartition {
        TopicPartition::new(self.topic.clone(), self.partition)
    }

    pub(super) fn records(&self) -> u32 {
        self.records.load(Ordering::Relaxed)
    }

    pub(super) fn set_records(&self, records: u32) {
        self.records.store(records, Ordering::Relaxed);
    }

    pub(super) fn add_unseen(&self, records: u32) {
        self.unseen.fetch_add(records, Ordering::Relaxed);
    }

    pub(super) fn has_unseen(&self) -> bool {
        self.unseen.load(Ordering::Relaxed) > 0
    }

    pub(super) fn pieces(&self) -> u32 {
        let unfinished = self.unfinished.locked();
        unfinished.left + unfinished.done.len() as u32
    }

    /// Waits for the result, without counting it as seen by the application.
    pub(super) async fn finished(&self) {
        let mut slot = None;
        std::future::poll_fn(|cx| {
            self.poll(&mut slot, cx).map_or(Poll::Pending, |_| Poll::Ready(()))
        })
        .await;
    }

    pub(super) fn is_done(&self) -> bool {
        self.outcome.get().is_some()
    }

    /// Records that a piece of the batch was split in two, so the batch needs one more result
    /// before it is complete.
    pub(super) fn split(&self) {
        self.unfinished.locked().left += 1;
    }

    /// Sets the result for the piece of the batch that starts at record index `first`. Call this
    /// once per piece. A batch that was not split has one piece, at index 0.
    pub(super) fn complete(&self, first: u32, outcome: Result<Written, ProduceError>) {
        let parts = {
            let mut unfinished = self.unfinished.locked();
            unfinished.done.push(Part { first, outcome });
            unfinished.left -= 1;
            if unfinished.left > 0 {
                return;
            }
            std::mem::take(&mut unfinished.done)
        };
        let is_first = self.outcome.set(parts).is_ok();
        assert!(is_first, "each part has one outcome");
        let waiting = std::mem::take(&mut *self.waiting.locked());
        waiting.into_iter().for_each(Waker::wake);
    }

    /// Returns the batch's error, or `None` if it succeeded or is unfinished. If the batch was
    /// split and several pieces failed, returns the first error.
    pub(super) fn error(&self) -> Option<ProduceError> {
        self.outcome.get()?.iter().find_map(|part| part.outcome.as_ref().err().cloned())
    }

    /// Returns the batch's result. If there is none yet, adds the caller's waker to the list of
    /// waiting tasks, and stores its index in `slot`. A later poll with the same `slot` replaces
    /// that waker instead of adding another.
    fn poll(&self, slot: &mut Option<usize>, cx: &Context<'_>) -> Option<&[Part]> {
        if let Some(outcome) = self.outcome.get() {
            return Some(outcome);
        }
        let mut waiting = self.waiting.locked();
        // Check for the result again, now that the list of wakers is locked. `complete` sets the
        // result before it empties that list, so this task either sees the result or is woken.
        if let Some(outcome) = self.outcome.get() {
            return Some(outcome);
        }
        match slot.and_then(|slot| waiting.get_mut(slot)) {
            Some(waker) => waker.clone_from(cx.waker()),
            None => {
                *slot = Some(waiting.len());
                waiting.push(cx.waker().clone());
            }
        }
        None
    }
}

/// A future that resolves when an enqueued record is acknowledged or has failed.
///
/// Dropping it does not cancel the write: [`Producer::flush`](super::Producer::flush) then reports a
/// failure. Polling it after it has resolved returns the same result
/// again.
#[must_use = "the record is sent regardless: await this to learn whether it was written"]
pub struct Delivery {
    completion: Arc<Completion>,
    /// The record's index in its batch.
    index: u32,
    slot: Option<usize>,
    is_seen: AtomicBool,
    /// The record, if it is to be returned with an error.
    record: Option<Arc<Record>>,
}

impl Delivery {
    pub(super) fn new(completion: Arc<Completion>, index: u32) -> Self {
        Self { completion, index, slot: None, is_seen: AtomicBool::new(false), record: None }
    }

    pub(super) fn returning(self, record: Record) -> Self {
        Self { record: Some(Arc::new(record)), ..self }
    }

    /// Returns the result of the record's batch, if this record opened the batch.
    pub(super) fn new_batch(&self) -> Option<Arc<Completion>> {
        (self.index == 0).then(|| Arc::clone(&self.completion))
    }

    /// Returns the record's topic.
    #[must_use]
    pub fn topic(&self) -> &TopicName {
        &self.completion.topic
    }

    /// Returns the partition that was chosen for the record.
    #[must_use]
    pub fn partition(&self) -> PartitionId {
        self.completion.partition
    }

    /// Returns the outcome without waiting, or `None` if it is not known yet.
    #[must_use]
    pub fn outcome(&self) -> Option<Result<RecordMetadata, ProduceError>> {
        self.completion.outcome.get().map(|outcome| self.of_record(outcome))
    }

    fn of_record(&self, parts: &[Part]) -> Result<RecordMetadata, ProduceError> {
        let parts = parts.iter().filter(|part| part.first <= self.index);
        let part = parts.max_by_key(|part| part.first).expect("the first part starts at index 0");
        let written = part.outcome.as_ref().map_err(|error| self.see(error))?;
        Ok(RecordMetadata {
            topic: self.completion.topic.clone(),
            partition: self.completion.partition,
            offset: written.base_offset.plus((self.index - part.first).into()),
            append_time: written.append_time,
        })
    }

    fn see(&self, error: &ProduceError) -> ProduceError {
        if !self.is_seen.swap(true, Ordering::Relaxed) {
            let unseen = &self.completion.unseen;
            let _ = unseen
                .try_update(Ordering::Relaxed, Ordering::Relaxed, |count| count.checked_sub(1));
        }
        error.clone().with_record(self.record.clone())
    }
}

impl Future for Delivery {
    type Output = Result<RecordMetadata, ProduceError>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let this = self.get_mut();
        match this.completion.poll(&mut this.slot, cx) {
            Some(outcome) => Poll::Ready(this.of_record(outcome)),
            None => Poll::Pending,
        }
    }
}

impl fmt::Debug for Delivery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Delivery")
            .field("topic", &self.completion.topic)
            .field("partition", &self.completion.partition)
            .field("done", &self.completion.is_done())
            .finish_non_exhaustive()
    }
}
