//! The cursor of an owned partition: its buffered records, position and marks.

use std::collections::VecDeque;
use std::fmt;
use std::sync::Arc;
use std::sync::Mutex;
use std::sync::atomic::AtomicBool;
use std::task::Context;
use std::vec;

use futures_util::task::AtomicWaker;
use tidelog_types::{Offset, TopicPartition};
use tokio::task::AbortHandle;
use tokio::time::Instant;

use super::event::{Announce, Event, Taken};
use super::marks::Marks;
use super::{ConsumeError, ConsumerRecord};
use crate::cluster::locked;
use crate::fetch::{Chunk, Outlet, Place, ReadBytes};
use crate::{ReadPosition, ReadRecord};

/// The lifecycle of a cursor. It only moves forwards.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Phase {
    /// The start offset is not known yet.
    Starting,
    /// Records are being delivered.
    Reading,
    /// Delivery has stopped, but records can still be marked and committed.
    Stopped,
    /// Marks are ignored, and nothing more is committed.
    Ended,
}

/// The consumer's state for one owned partition. A seek or a new assignment epoch replaces the
/// cursor.
///
/// One lock guards both delivery and marks, so a stopped cursor never delivers another record. Each
/// record refers to its own cursor, so a record from before a seek cannot be marked in the new one.
pub(super) struct Reading {
    pub(super) partition: TopicPartition,
    pub(super) topic_id: String,
    pub(super) granted_epoch: u32,
    state: Mutex<State>,
    /// Wakes the partition's stream, if it has one.
    waker: AtomicWaker,
    /// Whether a stream for this cursor was emitted to the application.
    pub(super) has_stream: AtomicBool,
}

struct State {
    phase: Phase,
    paused: bool,
    /// Whether the cursor is already in the consumer's ready queue.
    listed: bool,
    announce: Announce,
    pieces: VecDeque<Piece>,
    marks: Marks,
    /// The offset at which the cursor started. There is nothing to commit until it advances past
    /// this.
    start: Offset,
    /// Set after a seek until the first mark, so that a seek alone does not move the committed
    /// offset.
    sought: bool,
    /// The position that was marked before a seek, and still has to be committed.
    owed: Option<Place>,
    committed: Option<Place>,
    high_watermark: Option<Offset>,
    /// The position after the last fetched record.
    fetched: Place,
    /// Whether the fetcher's last error was retriable.
    retry: bool,
    fetcher: Option<AbortHandle>,
    /// The start of the processing deadline: the last mark, or the last delivery with no other
    /// record outstanding.
    progress: Instant,
}

/// An entry in the delivery queue.
enum Piece {
    Records { records: vec::IntoIter<ReadRecord>, _read: ReadBytes },
    Failure(ConsumeError),
}

impl Reading {
    pub(super) fn new(
        partition: TopicPartition,
        topic_id: String,
        granted_epoch: u32,
        committed: Option<Place>,
        announce: Announce,
    ) -> Self {
        let state = State {
            phase: Phase::Starting,
            paused: false,
            listed: false,
            announce,
            pieces: VecDeque::new(),
            marks: Marks::new(Offset::ZERO),
            start: Offset::ZERO,
            sought: false,
            owed: None,
            committed,
            high_watermark: None,
            fetched: Offset::ZERO.into(),
            retry: false,
            fetcher: None,
            progress: Instant::now(),
        };
        let (state, waker, has_stream) = (Mutex::new(state), AtomicWaker::new(), false.into());
        Self { partition, topic_id, granted_epoch, state, waker, has_stream }
    }

    /// Ends this cursor for a seek, and returns its replacement under the same assignment epoch.
    pub(super) fn again(&self) -> Self {
        let (partition, topic_id) = (self.partition.clone(), self.topic_id.clone());
        let mut old = locked(&self.state);
        let announce = old.announce.clone();
        let new = Self::new(partition, topic_id, self.granted_epoch, old.committed, announce);
        {
            let mut state = locked(&new.state);
            (state.paused, state.sought, state.owed) = (old.paused, true, old.due());
            state.high_watermark = old.high_watermark;
        }
        old.end(Phase::Ended);
        drop(old);
        self.waker.wake();
        new
    }

    /// Starts delivery at `start`. `read` spawns the fetcher task.
    pub(super) fn begin(&self, start: Place, read: impl FnOnce() -> AbortHandle) {
        let mut state = locked(&self.state);
        if state.phase == Phase::Starting {
            state.phase = Phase::Reading;
            (state.start, state.fetched) = (start.offset, start);
            state.marks = Marks::new(start.offset);
            state.fetcher = Some(read());
        }
    }

    /// Returns the position to restart the fetcher at, if its last error was retriable.
    pub(super) fn retry(&self) -> Option<Place> {
        let mut state = locked(&self.state);
        let retry = std::mem::take(&mut state.retry) && state.phase == Phase::Reading;
        retry.then_some(state.fetched)
    }

    /// Stops delivery. Records can still be marked and committed.
    pub(super) fn stop(&self) {
        locked(&self.state).end(Phase::Stopped);
        self.waker.wake();
    }

    /// Stops delivery, and ignores marks from now on.
    pub(super) fn end(&self) {
        locked(&self.state).end(Phase::Ended);
        self.waker.wake();
    }

    pub(super) fn is_starting(&self) -> bool {
        locked(&self.state).phase == Phase::Starting
    }

    /// Returns whether a seek created this cursor and no record has been marked since.
    pub(super) fn is_sought(&self) -> bool {
        locked(&self.state).sought
    }

    pub(super) fn is_held(&self) -> bool {
        locked(&self.state).phase < Phase::Ended
    }

    pub(super) fn is_stopped(&self) -> bool {
        locked(&self.state).phase > Phase::Reading
    }

    pub(super) fn is_paused(&self) -> bool {
        locked(&self.state).paused
    }

    pub(super) fn pause(self: &Arc<Self>, paused: bool) {
        let mut state = locked(&self.state);
        state.paused = paused;
        self.announce(&mut state);
    }

    /// Changes how the cursor signals that it has records.
    pub(super) fn announce_by(self: &Arc<Self>, announce: Announce) {
        let mut state = locked(&self.state);
        (state.announce, state.listed) = (announce, false);
        self.announce(&mut state);
    }

    pub(super) fn mark(&self, offset: Offset) {
        let mut state = locked(&self.state);
        if state.phase < Phase::Ended {
            state.marks.mark(offset);
            state.sought = false;
            state.progress = Instant::now();
        }
    }

    /// Returns the position to commit, if the marks have advanced past the committed offset.
    pub(super) fn due(&self) -> Option<Place> {
        locked(&self.state).due()
    }

    /// Returns a leader epoch to commit with `offset`, or `None` if the cursor has not fetched that
    /// far. It is the epoch of the preceding record, or a later epoch of the same log.
    pub(super) fn epoch_before(&self, offset: Offset) -> Option<i32> {
        let fetched = locked(&self.state).fetched;
        fetched.epoch.filter(|_| offset <= fetched.offset)
    }

    pub(super) fn committed(&self) -> Option<Place> {
        locked(&self.state).committed
    }

    /// Records a successful commit.
    pub(super) fn set_committed(&self, place: Place) {
        let mut state = locked(&self.state);
        state.committed = state.committed.max(Some(place));
    }

    /// Returns whether any delivered record is still unmarked.
    pub(super) fn is_waiting(&self) -> bool {
        let state = locked(&self.state);
        state.phase == Phase::Reading && !state.marks.is_done()
    }

    /// Returns the time from which the processing deadline is measured.
    pub(super) fn progress(&self) -> Instant {
        locked(&self.state).progress
    }

    pub(super) fn position(&self) -> ReadPosition {
        let state = locked(&self.state);
        ReadPosition {
            partition: self.partition.clone(),
            next: (state.phase > Phase::Starting).then(|| state.marks.next()),
            high_watermark: state.high_watermark.unwrap_or(Offset::ZERO),
        }
    }

    /// Returns the number of records that are not yet delivered.
    pub(super) fn lag(&self) -> Option<u64> {
        let state = locked(&self.state);
        let next = (state.phase > Phase::Starting).then(|| state.marks.next())?;
        Some(state.high_watermark?.0.saturating_sub(next.0))
    }

    /// Queues an error behind the buffered records.
    pub(super) fn fail(self: &Arc<Self>, error: ConsumeError) {
        let mut state = locked(&self.state);
        if state.phase < Phase::Stopped {
            state.pieces.push_back(Piece::Failure(error));
            self.announce(&mut state);
        }
    }

    /// Takes the next record. The flag is true if the consumer should move on to another partition.
    pub(super) fn take(self: &Arc<Self>) -> (Taken, bool) {
        let mut state = locked(&self.state);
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

    /// Takes up to `max` buffered records. The flag is true if the consumer should move on to
    /// another partition.
    pub(super) fn take_many(
        self: &Arc<Self>,
        max: usize,
        records: &mut Vec<ConsumerRecord>,
    ) -> (Option<ConsumeError>, bool) {
        let mut state = locked(&self.state);
        loop {
            if records.len() >= max {
                return (None, self.requeue(&mut state));
            }
            if let Some(Piece::Failure(_)) = state.pieces.front()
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

    /// Like [`Reading::take`], but also registers the partition stream's waker.
    pub(super) fn poll_take(self: &Arc<Self>, cx: &Context<'_>) -> Taken {
        // Register first, so that a record that arrives after the check still wakes the stream.
        self.waker.register(cx.waker());
        self.take().0
    }

    /// Moves the cursor to the back of the ready queue, so that partitions are served round-robin.
    fn requeue(self: &Arc<Self>, state: &mut State) -> bool {
        state.listed = false;
        self.announce(state);
        true
    }

    fn announce(self: &Arc<Self>, state: &mut State) {
        let quiet = state.pieces.is_empty() || state.paused || state.phase > Phase::Reading;
        match &state.announce {
            Announce::Stream => self.waker.wake(),
            Announce::Consumer(events) if !quiet && !state.listed => {
                // The send fails only if the consumer was dropped.
                state.listed = events.send(Event::Ready(Arc::clone(self))).is_ok();
            }
            Announce::Consumer(_) => {}
        }
    }
}

impl State {
    /// Removes the next record or error. The flag is true if it was the last one in its queue
    /// entry.
    fn pop(&mut self) -> Option<(Result<ReadRecord, ConsumeError>, bool)> {
        if self.paused || self.phase > Phase::Reading {
            return None;
        }
        match self.pieces.front_mut()? {
            Piece::Records { records, .. } => {
                let record = records.next().expect("empty entries are removed from the queue");
                let last = records.as_slice().is_empty();
                if last {
                    self.pieces.pop_front();
                }
                if self.marks.is_done() {
                    self.progress = Instant::now();
                }
                self.marks.hand_out(record.offset);
                self.skip();
                Some((Ok(record), last))
            }
            Piece::Failure(_) => match self.pieces.pop_front() {
                Some(Piece::Failure(error)) => {
                    self.skip();
                    Some((Err(error), true))
                }
                _ => None,
            },
        }
    }

    /// Once the queue is empty, advances past any compacted offsets after the last record.
    fn skip(&mut self) {
        if self.pieces.is_empty() {
            self.marks.skip(self.fetched.offset);
        }
    }

    fn due(&self) -> Option<Place> {
        let done = self.marks.done();
        let own = done > self.start && self.phase > Phase::Starting && !self.sought;
        // The record before `done` may have an older epoch than the last fetched one. The newer
        // epoch also works for truncation detection, because it belongs to the same log.
        let own = own.then_some(Place { offset: done, epoch: self.fetched.epoch });
        let due = own.max(self.owed);
        let committed = self.committed.map(|committed| committed.offset);
        due.filter(|due| Some(due.offset) > committed && self.phase < Phase::Ended)
    }

    fn end(&mut self, phase: Phase) {
        self.phase = self.phase.max(phase);
        // Discard the buffered records. No new credit is granted, because the fetcher is aborted.
        self.pieces.clear();
        if let Some(fetcher) = self.fetcher.take() {
            fetcher.abort();
        }
    }
}

impl Outlet for Arc<Reading> {
    fn put(&self, chunk: Chunk) {
        let Chunk { high_watermark, next, records, read } = chunk;
        let mut state = locked(&self.state);
        if state.phase != Phase::Reading {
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
                state.pieces.push_back(Piece::Records { records, _read: read });
            }
            Err(error) => {
                state.retry = error.is_retriable();
                state.pieces.push_back(Piece::Failure(error.into()));
            }
        }
        self.announce(&mut state);
    }

    fn heard(&self, high_watermark: Offset, next: Place) {
        let mut state = locked(&self.state);
        if state.phase == Phase::Reading {
            (state.high_watermark, state.fetched) = (Some(high_watermark), next);
            state.skip();
        }
    }
}

impl fmt::Debug for Reading {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Reading")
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
        Chunk { high_watermark, next, records: Ok(Vec::new()), read: ReadBytes::none(partition()) }
    }

    fn begun(reading: Reading, start: u64) -> Arc<Reading> {
        reading.begin(Offset(start).into(), || {
            tokio::spawn(std::future::pending::<()>()).abort_handle()
        });
        Arc::new(reading)
    }

    #[tokio::test]
    async fn what_is_missing_is_passed_over_and_a_seek_alone_moves_no_group() {
        let committed = Some(Offset(100).into());
        let first = Reading::new(partition(), String::new(), 1, committed, Announce::Stream);
        let first = begun(first, 100);
        first.put(hole(110));
        assert_eq!((first.lag(), first.due()), (Some(0), Some(Offset(110).into())));
        first.set_committed(Offset(110).into());
        let sought = begun(first.again(), 5_000);
        sought.put(hole(5_010));
        assert_eq!((sought.lag(), sought.due()), (Some(0), None));
    }
}
