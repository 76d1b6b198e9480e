//! A cursor is the consumer's state for one owned partition: the buffered records, the read
//! position, and which delivered records the application has marked as processed.

use std::collections::VecDeque;
use std::fmt;
use std::sync::Arc;
use std::sync::Mutex;
use std::sync::atomic::AtomicBool;
use std::task::Context;
use std::vec;

use futures_util::task::AtomicWaker;
use tidelog_types::sync::MutexExt;
use tidelog_types::{Offset, TopicPartition};
use tokio::task::AbortHandle;
use tokio::time::Instant;

use super::event::{Event, Notifier, Taken};
use super::marks::Marks;
use super::{ConsumeError, ConsumerRecord};
use crate::fetch::{Chunk, FetchPosition, Reservation, Sink};
use crate::{ReadPosition, ReadRecord};

/// The stages in the life of a partition's cursor. A cursor never returns to an earlier stage.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Phase {
    /// The consumer does not know yet at which offset to start reading the partition.
    Starting,
    /// Records are being delivered.
    Delivering,
    /// Delivery has stopped, but records that were already delivered can still be marked as
    /// processed and committed.
    Stopped,
    /// Marking a record as processed has no effect, and nothing more is committed.
    Ended,
}

/// The consumer's state for one owned partition. It is replaced by a new cursor after a seek, or
/// when the coordinator assigns the partition again.
///
/// Delivering a record and marking it as processed take the same lock as stopping the cursor, so a
/// stopped cursor never delivers another record. Each record points to the cursor that delivered
/// it. Marking a record from before a seek therefore does not affect the new cursor.
pub(super) struct Cursor {
    pub(super) partition: TopicPartition,
    pub(super) topic_id: String,
    pub(super) granted_epoch: u32,
    state: Mutex<State>,
    /// Wakes the application's task that polls this partition's `PartitionStream`, if there is one.
    waker: AtomicWaker,
    /// Whether the application was already given a partition stream that reads from this cursor.
    pub(super) has_stream: AtomicBool,
}

struct State {
    phase: Phase,
    paused: bool,
    /// Whether this partition is already in the consumer's queue of partitions that have records to
    /// deliver.
    listed: bool,
    notifier: Notifier,
    queue: VecDeque<Entry>,
    marks: Marks,
    /// The offset at which reading started. There is nothing to commit until the application has
    /// processed records beyond it.
    start: Offset,
    /// True after a seek, until the application marks a record as processed. The new position is
    /// not committed during that time, so a seek alone does not move the committed offset.
    after_seek: bool,
    /// Progress from before a seek that still has to be committed: the position up to which the
    /// application had processed records.
    carried_over: Option<FetchPosition>,
    committed: Option<FetchPosition>,
    /// The offset that the start policy selected, if the group had no committed offset.
    initial: Option<Offset>,
    high_watermark: Option<Offset>,
    /// The position after the last fetched record.
    fetched: FetchPosition,
    /// Whether the task that fetches this partition stopped with a retriable error, and so should
    /// be restarted.
    retry: bool,
    fetcher: Option<AbortHandle>,
    /// When the application last made progress. The processing deadline (like Kafka's
    /// `max.poll.interval.ms`) is measured from this time. Marking a record as processed counts as
    /// progress. So does receiving a record when all earlier ones are processed.
    progress: Instant,
}

/// An entry in a partition's queue for the application: the records of one fetch response, or an
/// error.
enum Entry {
    Records { records: vec::IntoIter<ReadRecord>, _read: Reservation },
    Failure(ConsumeError),
}

impl Cursor {
    pub(super) fn new(
        partition: TopicPartition,
        topic_id: String,
        granted_epoch: u32,
        committed: Option<FetchPosition>,
        notifier: Notifier,
    ) -> Self {
        let state = State {
            phase: Phase::Starting,
            paused: false,
            listed: false,
            notifier,
            queue: VecDeque::new(),
            marks: Marks::new(Offset::ZERO),
            start: Offset::ZERO,
            after_seek: false,
            carried_over: None,
            committed,
            initial: None,
            high_watermark: None,
            fetched: Offset::ZERO.into(),
            retry: false,
            fetcher: None,
            progress: Instant::now(),
        };
        let (state, waker, has_stream) = (Mutex::new(state), AtomicWaker::new(), false.into());
        Self { partition, topic_id, granted_epoch, state, waker, has_stream }
    }

    /// Ends this cursor because the application seeks, and returns an empty cursor to replace it.
    /// The consumer keeps its ownership of the partition.
    pub(super) fn again(&self) -> Self {
        let (partition, topic_id) = (self.partition.clone(), self.topic_id.clone());
        let mut old = self.state.locked();
        let notifier = old.notifier.clone();
        let new = Self::new(partition, topic_id, self.granted_epoch, old.committed, notifier);
        {
            let mut state = new.state.locked();
            (state.paused, state.after_seek, state.carried_over) =
                (old.paused, true, old.uncommitted());
            (state.initial, state.high_watermark) = (old.initial, old.high_watermark);
        }
        old.end(Phase::Ended);
        drop(old);
        self.waker.wake();
        new
    }

    /// Starts delivering records from position `start`. It calls `read` to spawn the task that
    /// fetches them from the leader.
    pub(super) fn begin(&self, start: FetchPosition, read: impl FnOnce() -> AbortHandle) {
        let mut state = self.state.locked();
        if state.phase == Phase::Starting {
            state.phase = Phase::Delivering;
            (state.start, state.fetched) = (start.offset, start);
            state.marks = Marks::new(start.offset);
            state.fetcher = Some(read());
        }
    }

    /// Returns the position to restart the fetcher at, if its last error was retriable.
    pub(super) fn retry(&self) -> Option<FetchPosition> {
        let mut state = self.state.locked();
        let retry = std::mem::take(&mut state.retry) && state.phase == Phase::Delivering;
        retry.then_some(state.fetched)
    }

    /// Stops delivery. Records that were already delivered can still be marked as processed and
    /// committed.
    pub(super) fn stop(&self) {
        self.state.locked().end(Phase::Stopped);
        self.waker.wake();
    }

    /// Stops delivery and commits. From now on, marking a record as processed has no effect.
    pub(super) fn end(&self) {
        self.state.locked().end(Phase::Ended);
        self.waker.wake();
    }

    pub(super) fn is_starting(&self) -> bool {
        self.state.locked().phase == Phase::Starting
    }

    /// Returns whether a seek created this cursor, and the application has marked no record as
    /// processed since.
    pub(super) fn is_after_seek(&self) -> bool {
        self.state.locked().after_seek
    }

    pub(super) fn is_owned(&self) -> bool {
        self.state.locked().phase < Phase::Ended
    }

    pub(super) fn is_stopped(&self) -> bool {
        self.state.locked().phase > Phase::Delivering
    }

    pub(super) fn is_paused(&self) -> bool {
        self.state.locked().paused
    }

    pub(super) fn pause(self: &Arc<Self>, paused: bool) {
        let mut state = self.state.locked();
        state.paused = paused;
        self.notify(&mut state);
    }

    /// Sets what this cursor wakes when it has records: the consumer or the partition's stream.
    pub(super) fn set_notifier(self: &Arc<Self>, notifier: Notifier) {
        let mut state = self.state.locked();
        (state.notifier, state.listed) = (notifier, false);
        self.notify(&mut state);
    }

    pub(super) fn mark(&self, offset: Offset) {
        let mut state = self.state.locked();
        if state.phase < Phase::Ended {
            state.marks.mark(offset);
            state.after_seek = false;
            state.progress = Instant::now();
        }
    }

    /// Returns the position to commit, if the application has processed records beyond the
    /// committed offset.
    pub(super) fn uncommitted(&self) -> Option<FetchPosition> {
        self.state.locked().uncommitted()
    }

    /// Returns the first delivered record that would be unprocessed after marking `offsets`, or the
    /// next offset to deliver.
    pub(super) fn first_unmarked(&self, offsets: &[Offset]) -> Offset {
        let mut marks = self.state.locked().marks.clone();
        offsets.iter().for_each(|offset| marks.mark(*offset));
        marks.done()
    }

    /// Returns the position to commit for `offset`.
    pub(super) fn position_at(&self, offset: Offset) -> FetchPosition {
        FetchPosition { offset, epoch: self.epoch_before(offset) }
    }

    /// Returns the leader epoch to commit with `offset`, or `None` if the consumer has not fetched
    /// that far.
    ///
    /// The result is the epoch of the last fetched batch. The record before `offset` may have an
    /// older epoch, but brokers can detect log truncation with the newer one too.
    pub(super) fn epoch_before(&self, offset: Offset) -> Option<i32> {
        let fetched = self.state.locked().fetched;
        fetched.epoch.filter(|_| offset <= fetched.offset)
    }

    pub(super) fn committed(&self) -> Option<FetchPosition> {
        self.state.locked().committed
    }

    /// Returns the offset that the start policy selects, given that a lookup has found `offset`.
    /// The first lookup decides, because a later one would skip the records written in between.
    pub(super) fn select_initial(&self, offset: Offset) -> Offset {
        *self.state.locked().initial.get_or_insert(offset)
    }

    /// Records a successful commit.
    pub(super) fn set_committed(&self, position: FetchPosition) {
        let mut state = self.state.locked();
        state.committed = state.committed.max(Some(position));
    }

    /// Returns whether any delivered record has not been marked as processed yet.
    pub(super) fn is_waiting(&self) -> bool {
        let state = self.state.locked();
        state.phase == Phase::Delivering && !state.marks.is_done()
    }

    /// Returns when the application last made progress in this partition. The processing deadline
    /// (like Kafka's `max.poll.interval.ms`) is measured from that time.
    pub(super) fn progress(&self) -> Instant {
        self.state.locked().progress
    }

    pub(super) fn position(&self) -> ReadPosition {
        let state = self.state.locked();
        ReadPosition {
            partition: self.partition.clone(),
            next: (state.phase > Phase::Starting).then(|| state.marks.next()),
            high_watermark: state.high_watermark.unwrap_or(Offset::ZERO),
        }
    }

    /// Returns the number of offsets between the next record to deliver and the high watermark, or
    /// `None` if either is unknown.
    pub(super) fn lag(&self) -> Option<u64> {
        let state = self.state.locked();
        let next = (state.phase > Phase::Starting).then(|| state.marks.next())?;
        Some(state.high_watermark?.0.saturating_sub(next.0))
    }

    /// Queues an error for the application, which receives it after the records that are already
    /// buffered.
    pub(super) fn fail(self: &Arc<Self>, error: ConsumeError) {
        let mut state = self.state.locked();
        if state.phase < Phase::Stopped {
            state.queue.push_back(Entry::Failure(error));
            self.notify(&mut state);
        }
    }

    /// Takes the next buffered record or error. The returned boolean is true if the consumer should
    /// move on to another partition.
    pub(super) fn take(self: &Arc<Self>) -> (Taken, bool) {
        let mut state = self.state.locked();
        match state.pop() {
            None => {
                state.listed = false;
                let ended = state.phase >= Phase::Stopped;
                (if ended { Taken::Ended } else { Taken::Nothing }, true)
            }
            Some((Ok(record), last)) => {
                let over = last && self.requeue(&mut state);
                (Taken::Record(ConsumerRecord::new(record, Arc::clone(self))), over)
            }
            Some((Err(error), _)) => {
                let over = self.requeue(&mut state);
                (Taken::Failure(error), over)
            }
        }
    }

    /// Moves up to `max` buffered records into `records`. The returned boolean is true if the
    /// consumer should move on to another partition.
    pub(super) fn take_many(
        self: &Arc<Self>,
        max: usize,
        records: &mut Vec<ConsumerRecord>,
    ) -> (Option<ConsumeError>, bool) {
        let mut state = self.state.locked();
        loop {
            if records.len() >= max {
                return (None, self.requeue(&mut state));
            }
            if let Some(Entry::Failure(_)) = state.queue.front()
                && !records.is_empty()
            {
                return (None, false);
            }
            match state.pop() {
                None => {
                    state.listed = false;
                    return (None, true);
                }
                Some((Ok(record), _)) => {
                    records.push(ConsumerRecord::new(record, Arc::clone(self)));
                }
                Some((Err(error), _)) => return (Some(error), self.requeue(&mut state)),
            }
        }
    }

    /// Like [`Cursor::take`], but also registers the partition stream's waker.
    pub(super) fn poll_take(self: &Arc<Self>, cx: &Context<'_>) -> Taken {
        // Register the waker before checking for a record. A record that arrives just after the
        // check then still wakes the stream.
        self.waker.register(cx.waker());
        self.take().0
    }

    /// Moves this partition to the back of the consumer's queue of partitions with buffered
    /// records, so that partitions are served round-robin.
    fn requeue(self: &Arc<Self>, state: &mut State) -> bool {
        state.listed = false;
        self.notify(state);
        true
    }

    fn notify(self: &Arc<Self>, state: &mut State) {
        let quiet = state.queue.is_empty() || state.paused || state.phase > Phase::Delivering;
        match &state.notifier {
            Notifier::Stream => self.waker.wake(),
            Notifier::Consumer(events) if !quiet && !state.listed => {
                // The send fails only if the consumer was dropped.
                state.listed = events.send(Event::Ready(Arc::clone(self))).is_ok();
            }
            Notifier::Consumer(_) => {}
        }
    }
}

impl State {
    /// Removes the next buffered record or error. The returned boolean is true for an error, and
    /// for the last record of a fetch response.
    fn pop(&mut self) -> Option<(Result<ReadRecord, ConsumeError>, bool)> {
        if self.paused || self.phase > Phase::Delivering {
            return None;
        }
        match self.queue.front_mut()? {
            Entry::Records { records, .. } => {
                let record = records.next().expect("empty entries are removed from the queue");
                let last = records.as_slice().is_empty();
                if last {
                    self.queue.pop_front();
                }
                if self.marks.is_done() {
                    self.progress = Instant::now();
                }
                self.marks.deliver(record.offset);
                self.skip();
                Some((Ok(record), last))
            }
            Entry::Failure(_) => match self.queue.pop_front() {
                Some(Entry::Failure(error)) => {
                    self.skip();
                    Some((Err(error), true))
                }
                _ => None,
            },
        }
    }

    /// Advances the delivery position to the fetch position, if all buffered records are delivered.
    /// This skips offsets that have no record, for example because of compaction.
    fn skip(&mut self) {
        if self.queue.is_empty() {
            self.marks.skip(self.fetched.offset);
        }
    }

    fn uncommitted(&self) -> Option<FetchPosition> {
        let done = self.marks.done();
        let own = done > self.start && self.phase > Phase::Starting && !self.after_seek;
        // Commit the offset with the leader epoch of the last fetched batch. The last processed
        // record may have an older epoch, but brokers can detect log truncation with the newer one
        // too, because both come from the same log.
        let own = own.then_some(FetchPosition { offset: done, epoch: self.fetched.epoch });
        let uncommitted = own.max(self.carried_over);
        let committed = self.committed.map(|committed| committed.offset);
        uncommitted
            .filter(|uncommitted| Some(uncommitted.offset) > committed && self.phase < Phase::Ended)
    }

    fn end(&mut self, phase: Phase) {
        self.phase = self.phase.max(phase);
        // Discard the buffered records. Freeing buffer space normally lets the leader send more
        // records, but not here, because the fetcher is aborted below.
        self.queue.clear();
        if let Some(fetcher) = self.fetcher.take() {
            fetcher.abort();
        }
    }
}

impl Sink for Arc<Cursor> {
    fn put(&self, chunk: Chunk) {
        let Chunk { high_watermark, next, records, read } = chunk;
        let mut state = self.state.locked();
        if state.phase != Phase::Delivering {
            return;
        }
        match records {
            Ok(records) => {
                state.high_watermark = Some(high_watermark);
                state.fetched = next;
                if records.is_empty() {
                    return state.skip();
                }
                let records = records.into_iter();
                state.queue.push_back(Entry::Records { records, _read: read });
            }
            Err(error) => {
                state.retry = error.is_retriable();
                state.queue.push_back(Entry::Failure(error.into()));
            }
        }
        self.notify(&mut state);
    }

    fn advance(&self, high_watermark: Offset, next: FetchPosition) {
        let mut state = self.state.locked();
        if state.phase == Phase::Delivering {
            (state.high_watermark, state.fetched) = (Some(high_watermark), next);
            state.skip();
        }
    }
}

impl fmt::Debug for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Cursor")
            .field("partition", &self.partition)
            .field("granted_epoch", &self.granted_epoch)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use tidelog_types::{PartitionId, TopicName};

    use super::*;

    fn partition() -> TopicPartition {
        TopicPartition { topic: TopicName::new("orders").unwrap(), partition: PartitionId(0) }
    }

    /// Returns an empty chunk that ends at `next`, as if compaction had removed all its records.
    fn hole(next: u64) -> Chunk {
        let (high_watermark, next) = (Offset(next), Offset(next).into());
        Chunk {
            high_watermark,
            next,
            records: Ok(Vec::new()),
            read: Reservation::none(partition()),
        }
    }

    fn begun(cursor: Cursor, start: u64) -> Arc<Cursor> {
        cursor.begin(Offset(start).into(), || {
            tokio::spawn(std::future::pending::<()>()).abort_handle()
        });
        Arc::new(cursor)
    }

    #[tokio::test]
    async fn compacted_offsets_are_committed_but_a_seek_alone_is_not() {
        let committed = Some(Offset(100).into());
        let first = Cursor::new(partition(), String::new(), 1, committed, Notifier::Stream);
        let first = begun(first, 100);
        first.put(hole(110));
        assert_eq!((first.lag(), first.uncommitted()), (Some(0), Some(Offset(110).into())));
        first.set_committed(Offset(110).into());
        let after_seek = begun(first.again(), 5_000);
        after_seek.put(hole(5_010));
        assert_eq!((after_seek.lag(), after_seek.uncommitted()), (Some(0), None));
    }
}
