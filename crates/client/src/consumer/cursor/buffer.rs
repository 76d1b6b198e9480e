//! A partition's buffer: takes chunks from the fetcher, and delivers their records.

use std::sync::Arc;
use std::task::Context;

use tidelog_types::Offset;
use tidelog_types::sync::MutexExt;
use tokio::time::Instant;

use super::{Cursor, Phase, State};
use crate::ReadRecord;
use crate::consumer::event::{Event, Notifier, Taken};
use crate::consumer::{ConsumeError, ConsumerRecord};
use crate::fetch::{Chunk, FetchPosition, Fetched, Reservation, Sink};

/// An entry in a partition's queue for the application: the records of one fetch response, or an
/// error.
#[expect(clippy::large_enum_variant, reason = "failures are rare, and records are not")]
pub(super) enum Entry {
    Records { records: Fetched, _read: Reservation },
    Failure(ConsumeError),
}

impl Cursor {
    /// Queues an error for the application, which receives it after the records that are already
    /// buffered.
    pub(in crate::consumer) fn fail(self: &Arc<Self>, error: ConsumeError) {
        let mut state = self.state.locked();
        if state.phase < Phase::Stopped {
            state.push_failure(error);
            self.notify(&mut state);
        }
    }

    /// Takes the next buffered record or error. The returned boolean is true if the consumer should
    /// move on to another partition.
    pub(in crate::consumer) fn take(self: &Arc<Self>, now: Instant) -> (Taken, bool) {
        let mut state = self.state.locked();
        match self.session.is_valid(now).then(|| state.pop()).flatten() {
            None => {
                state.listed = false;
                let ended = state.phase >= Phase::Stopped;
                (if ended { Taken::Ended } else { Taken::Nothing }, true)
            }
            Some((Ok(record), last)) => {
                self.session.reporter.count_records(1);
                let over = last && self.requeue(&mut state);
                (Taken::Record(ConsumerRecord::new(record, Arc::clone(self))), over)
            }
            Some((Err(error), _)) => (Taken::Failure(error), self.requeue(&mut state)),
        }
    }

    /// Takes up to `max` buffered records, or else an error. The consumer should then move on to
    /// another partition.
    pub(in crate::consumer) fn take_many(
        self: &Arc<Self>,
        max: usize,
    ) -> Result<Vec<ConsumerRecord>, ConsumeError> {
        let (mut state, mut records) = (self.state.locked(), Vec::new());
        if !self.session.is_valid(Instant::now()) {
            state.listed = false;
            return Ok(records);
        }
        let mut failure = None;
        while records.len() < max && failure.is_none() {
            match state.pop() {
                None => break,
                Some((Ok(record), _)) => {
                    records.push(ConsumerRecord::new(record, Arc::clone(self)))
                }
                Some((Err(error), _)) => failure = Some(error),
            }
        }
        // Records that precede an error are returned first.
        if let Some(error) = failure.take_if(|_| !records.is_empty()) {
            state.queue.push_front(Entry::Failure(error));
        }
        self.session.reporter.count_records(records.len() as u64);
        self.requeue(&mut state);
        failure.map_or(Ok(records), Err)
    }

    /// Like [`Cursor::take`], but also registers the partition stream's waker.
    pub(in crate::consumer) fn poll_take(
        self: &Arc<Self>,
        cx: &Context<'_>,
        now: Instant,
    ) -> Taken {
        // Register the waker before checking for a record. A record that arrives just after the
        // check then still wakes the stream.
        self.waker.register(cx.waker());
        self.take(now).0
    }

    /// Moves this partition to the back of the consumer's queue of partitions with buffered
    /// records, so that partitions are served round-robin.
    fn requeue(self: &Arc<Self>, state: &mut State) -> bool {
        state.listed = false;
        self.notify(state);
        true
    }

    pub(super) fn notify(self: &Arc<Self>, state: &mut State) {
        let quiet = state.queue.is_empty() || !state.may_deliver();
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
    fn may_deliver(&self) -> bool {
        self.phase <= Phase::Delivering && !self.pauses.contains(&true)
    }

    fn push_failure(&mut self, error: ConsumeError) {
        if !error.is_retriable() {
            self.failure = Some(error.clone());
        }
        self.queue.push_back(Entry::Failure(error));
    }

    /// Removes the next buffered record or error. The returned boolean is true for an error, and
    /// for the last record of a fetch response.
    fn pop(&mut self) -> Option<(Result<ReadRecord, ConsumeError>, bool)> {
        while self.may_deliver() {
            let Entry::Records { records, .. } = self.queue.front_mut()? else {
                let Some(Entry::Failure(error)) = self.queue.pop_front() else { return None };
                self.skip();
                return Some((Err(error), true));
            };
            let (next, epoch, last) = (records.next(), records.leader_epoch(), records.is_empty());
            if last {
                self.queue.pop_front();
            }
            match next {
                Some(Ok(record)) => {
                    let is_new = self.deliver(record.offset, epoch);
                    self.skip();
                    if is_new {
                        return Some((Ok(record), last));
                    }
                }
                Some(Err(error)) => {
                    // The fetcher is already past the record that cannot be decoded.
                    self.stop_fetching();
                    (self.fetched.offset, self.retry) = (self.marks.next(), false);
                    self.push_failure(error.into());
                }
                None => self.skip(),
            }
        }
        None
    }

    /// Records the delivery of `offset`. Returns `false` if an earlier owner has finished it.
    fn deliver(&mut self, offset: Offset, leader_epoch: i32) -> bool {
        self.has_progressed |= self.marks.is_done();
        self.marks.deliver(offset);
        if self.inherited.as_ref().is_some_and(|finished| finished.contains(offset, leader_epoch)) {
            self.marks.mark(offset);
            return false;
        }
        self.in_use.deliver(offset);
        true
    }

    /// Advances the delivery position to the fetch position, if all buffered records are delivered.
    /// This skips offsets that have no record, for example because of compaction.
    fn skip(&mut self) {
        if self.queue.is_empty() {
            self.marks.skip(self.fetched.offset);
        }
    }

    fn is_fetching(&self) -> bool {
        self.phase == Phase::Delivering && self.fetcher.is_some()
    }
}

impl Sink for Arc<Cursor> {
    fn put(&self, chunk: Chunk) {
        let Chunk { high_watermark, next, records, read } = chunk;
        let mut state = self.state.locked();
        if !state.is_fetching() {
            return;
        }
        match records {
            Ok(records) => {
                (state.high_watermark, state.fetched) = (Some(high_watermark), next);
                if records.is_empty() {
                    return state.skip();
                }
                state.queue.push_back(Entry::Records { records, _read: read });
            }
            Err(error) => {
                state.retry = error.is_retriable();
                state.push_failure(error.into());
            }
        }
        self.notify(&mut state);
    }

    fn advance(&self, high_watermark: Offset, next: FetchPosition) {
        let mut state = self.state.locked();
        if state.is_fetching() {
            (state.high_watermark, state.fetched) = (Some(high_watermark), next);
            state.skip();
        }
    }
}
