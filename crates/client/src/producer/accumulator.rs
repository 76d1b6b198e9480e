//! Collects the records of one partition into batches.

use std::collections::VecDeque;
use std::sync::Arc;

use tidelog_types::batch::{self, NewRecord};
use tidelog_types::{PartitionId, Timestamp, TopicName};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;

use super::completion::{Completion, Delivery, Written};
use super::ledger::Ledger;
use super::linger::Linger;
use super::{ProduceError, ProduceFailure, Record};

/// A batch that is not encoded yet. If it is dropped, its deliveries fail with `Closed`.
pub(super) struct PendingBatch {
    pub(super) builder: batch::Builder,
    pub(super) opened: Instant,
    /// When the batch stops waiting for more records.
    pub(super) due: Instant,
    pub(super) promise: Promise,
}

/// The handle with which the producer sets a batch's result. Setting the result resolves the
/// [`Delivery`] future of each record in the batch. The handle also keeps the batch's space in the
/// producer's buffer reserved.
pub(super) struct Promise {
    completion: Arc<Completion>,
    /// The index of this batch's first record in the larger batch that it was split from, or 0 if
    /// it was not split.
    first: u32,
    records: u32,
    ledger: Arc<Ledger>,
    is_completed: bool,
    /// Whether the batch may have been written to the log. If the producer abandons the batch
    /// without setting a result, each record fails with an error that carries this flag.
    pub(super) maybe_written: bool,
    permit: OwnedSemaphorePermit,
}

impl Promise {
    pub(super) fn complete(mut self, outcome: Result<Written, ProduceError>) {
        self.resolve(outcome);
    }

    fn resolve(&mut self, outcome: Result<Written, ProduceError>) {
        self.is_completed = true;
        match &outcome {
            Ok(_) => self.ledger.reporter.count_records(self.records.into()),
            Err(error) => self.ledger.fail(&self.completion, self.records, error),
        }
        self.completion.complete(self.first, outcome);
    }

    /// Returns into how many pieces the original batch has been split.
    pub(super) fn pieces(&self) -> u32 {
        self.completion.pieces()
    }

    /// Splits the promise when its batch is split. Returns the promise for the records from index
    /// `at` onwards.
    pub(super) fn split(&mut self, at: u32) -> Self {
        self.completion.split();
        let half = self.permit.num_permits() / 2;
        Self {
            completion: Arc::clone(&self.completion),
            first: self.first + at,
            records: std::mem::replace(&mut self.records, at) - at,
            ledger: Arc::clone(&self.ledger),
            is_completed: false,
            maybe_written: self.maybe_written,
            permit: self.permit.split(half).expect("half of the permits are available"),
        }
    }
}

impl Drop for Promise {
    fn drop(&mut self) {
        if !self.is_completed {
            let error = ProduceError::new(ProduceFailure::Closed, self.maybe_written);
            self.resolve(Err(error));
        }
    }
}

/// The effect that appending a record had on a partition's batches. The caller uses it to decide
/// whether to wake the task that sends them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Change {
    /// The record joined the open batch.
    None,
    /// A new batch was opened, and its linger time has started.
    Opened,
    /// A full batch was closed, and is ready to send.
    Closed,
}

/// Which batches may be sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Sendable {
    /// Only batches that are full or were flushed.
    Closed,
    /// Also the open batch, once its linger time has expired.
    ClosedOrDue,
}

/// The unsent batches of one partition.
///
/// Invariants:
/// - `closed` holds the batches that accept no more records, oldest first.
/// - `pending` holds a result handle for every batch that is not yet acknowledged or failed,
///   oldest first. It may also hold handles of finished batches.
pub(super) struct Accumulator {
    topic: TopicName,
    partition: PartitionId,
    batch_bytes_max: usize,
    linger: Arc<Linger>,
    ledger: Arc<Ledger>,
    /// The number of bytes to allocate for the next batch at first. It is the previous batch's
    /// size, so that partitions with little traffic use little memory.
    capacity: usize,
    open: Option<PendingBatch>,
    closed: VecDeque<PendingBatch>,
    pending: VecDeque<Arc<Completion>>,
    /// The error that new records are rejected with, once the partition no longer accepts any.
    ended: Option<ProduceError>,
}

impl Accumulator {
    pub(super) fn new(
        topic: TopicName,
        partition: PartitionId,
        batch_bytes_max: usize,
        linger: Arc<Linger>,
        ledger: Arc<Ledger>,
    ) -> Self {
        Self {
            topic,
            partition,
            batch_bytes_max,
            linger,
            ledger,
            capacity: 1024,
            open: None,
            closed: VecDeque::new(),
            pending: VecDeque::new(),
            ended: None,
        }
    }

    /// Changes the batch size limit. Batches that are already closed keep their size.
    pub(super) fn limit(&mut self, batch_bytes_max: usize) {
        self.batch_bytes_max = batch_bytes_max;
    }

    /// Appends a record. `permit` is its reservation in the producer's buffer.
    pub(super) fn append(
        &mut self,
        record: &Record,
        now: impl FnOnce() -> Timestamp,
        permit: OwnedSemaphorePermit,
    ) -> Result<(Delivery, Change), ProduceError> {
        if let Some(error) = &self.ended {
            return Err(error.clone());
        }
        let headers = record.headers.iter();
        let headers = headers.map(|header| (header.name.as_str(), header.value.as_deref()));
        let headers = headers.collect::<Vec<_>>();
        let record = NewRecord {
            key: record.key.as_deref(),
            value: record.value.as_deref(),
            headers: &headers,
            timestamp: record.timestamp.unwrap_or_else(now),
        };
        let full = |open: &PendingBatch| {
            open.builder.bytes_with(&record) > self.batch_bytes_max
                || !open.builder.may_hold(&record)
        };
        let mut change = Change::None;
        if self.open.as_ref().is_some_and(full) {
            self.close();
            change = Change::Closed;
        }
        let encode = |error| ProduceError::new(ProduceFailure::Encode(error), false);
        if let Some(open) = &mut self.open {
            let index = open.builder.count();
            open.builder.push(&record).map_err(encode)?;
            open.promise.permit.merge(permit);
            open.promise.records = index + 1;
            open.promise.completion.set_records(index + 1);
            return Ok((Delivery::new(Arc::clone(&open.promise.completion), index), change));
        }
        let mut builder = batch::Builder::with_capacity(self.capacity);
        builder.push(&record).map_err(encode)?;
        let completion = Completion::new(self.topic.clone(), self.partition);
        let promise = Promise {
            completion: Arc::clone(&completion),
            first: 0,
            records: 1,
            ledger: Arc::clone(&self.ledger),
            is_completed: false,
            maybe_written: false,
            permit,
        };
        let opened = Instant::now();
        let due = self.linger.deadline(opened);
        self.open = Some(PendingBatch { builder, opened, due, promise });
        while self.pending.front().is_some_and(|completion| completion.is_done()) {
            self.pending.pop_front();
        }
        self.pending.push_back(Arc::clone(&completion));
        let change = if change == Change::None { Change::Opened } else { change };
        Ok((Delivery::new(completion, 0), change))
    }

    /// Closes the batch that is collecting records, if there is one, so that it is ready to send.
    pub(super) fn close(&mut self) {
        if let Some(open) = self.open.take() {
            self.capacity = open.builder.bytes().min(self.batch_bytes_max);
            self.closed.push_back(open);
        }
    }

    /// Removes the next batch, if it is ready to send at `now`.
    pub(super) fn take(&mut self, sendable: Sendable, now: Instant) -> Option<PendingBatch> {
        if self.closed.is_empty() && self.ready_at(sendable).is_some_and(|at| at <= now) {
            self.close();
        }
        self.closed.pop_front()
    }

    /// Returns when the next batch is ready to send, which may be in the past.
    pub(super) fn ready_at(&self, sendable: Sendable) -> Option<Instant> {
        let open = self.open.as_ref().filter(|_| sendable == Sendable::ClosedOrDue);
        self.closed.front().map(|closed| closed.opened).or(open.map(|open| open.due))
    }

    /// Returns when the oldest batch was opened.
    pub(super) fn oldest(&self) -> Option<Instant> {
        self.closed.front().or(self.open.as_ref()).map(|batch| batch.opened)
    }

    /// Removes the batches that were opened at or before `limit`.
    pub(super) fn take_older(&mut self, limit: Instant) -> Vec<PendingBatch> {
        if self.open.as_ref().is_some_and(|open| open.opened <= limit) {
            self.close();
        }
        let old = self.closed.iter().take_while(|batch| batch.opened <= limit).count();
        self.closed.drain(..old).collect()
    }

    /// Rejects further records with `error`, and returns all unsent batches.
    pub(super) fn end(&mut self, error: ProduceError) -> Vec<PendingBatch> {
        self.ended.get_or_insert(error);
        self.close();
        self.closed.drain(..).collect()
    }

    /// Returns the error that new records are rejected with, if any.
    pub(super) fn ended(&self) -> Option<&ProduceError> {
        self.ended.as_ref()
    }

    /// Returns a handle to the result of each batch that is not yet acknowledged or failed, in
    /// record order.
    pub(super) fn pending(&mut self) -> Vec<Arc<Completion>> {
        self.pending.retain(|completion| !completion.is_done());
        self.pending.iter().cloned().collect()
    }

    /// Returns whether there is an open batch.
    pub(super) fn is_open(&self) -> bool {
        self.open.is_some()
    }

    /// Returns the number of closed batches that are waiting to be sent.
    pub(super) fn backlog(&self) -> usize {
        self.closed.len()
    }
}
