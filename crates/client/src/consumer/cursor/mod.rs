//! A cursor is the consumer's state for one owned partition: the buffered records, the read
//! position, and which delivered records the application has marked as processed.
//!
//! This file has the cursor's life cycle. `buffer` receives and delivers records, and `progress`
//! decides what to commit.

mod buffer;
mod progress;

use std::collections::VecDeque;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};

use futures_util::task::AtomicWaker;
use tidelog_types::sync::MutexExt;
use tidelog_types::{Offset, TopicPartition};
use tokio::task::AbortHandle;
use tokio::time::Instant;

use self::buffer::Entry;
use super::ConsumeError;
use super::event::Notifier;
use super::finished::Finished;
use super::marks::Marks;
use super::session::Session;
use crate::fetch::FetchPosition;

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

/// A reason to keep a partition's records buffered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Pause {
    /// The application has paused the partition.
    Application,
    /// The callback for the partition's assignment has not returned yet.
    Assignment,
    /// A runner has enough of the partition's records waiting.
    Backlog,
}

/// The consumer's state for one owned partition. It is replaced by a new cursor after a seek, or
/// when the coordinator assigns the partition again.
///
/// Delivering a record and marking it as processed take the same lock as stopping the cursor, so a
/// stopped cursor never delivers another record. Each record points to the cursor that delivered
/// it. Marking a record from before a seek therefore does not affect the new cursor.
#[derive(derive_more::Debug)]
#[debug("Cursor {{ partition: {partition:?}, granted_epoch: {granted_epoch:?}, .. }}")]
pub(crate) struct Cursor {
    pub(crate) partition: TopicPartition,
    pub(super) topic_id: String,
    pub(super) granted_epoch: u32,
    session: Arc<Session>,
    state: Mutex<State>,
    /// Wakes the application's task that polls this partition's `PartitionStream`, if there is one.
    waker: AtomicWaker,
    /// Whether the application was already given a partition stream that reads from this cursor.
    pub(super) has_stream: AtomicBool,
}

struct State {
    phase: Phase,
    /// Whether each [`Pause`] applies.
    pauses: [bool; 3],
    /// Whether this partition is already in the consumer's queue of partitions that have records to
    /// deliver.
    listed: bool,
    notifier: Notifier,
    queue: VecDeque<Entry>,
    marks: Marks,
    /// Like `marks`, but a record that the application has dropped counts as marked too.
    in_use: Marks,
    /// The records that an earlier owner has finished. They are marked instead of delivered.
    inherited: Option<Finished>,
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
    /// The error that has stopped the partition until a seek.
    failure: Option<ConsumeError>,
    fetcher: Option<AbortHandle>,
    /// Whether the application has made progress since the last check of the processing deadline.
    /// Marking a record counts as progress. So does receiving one when all earlier ones are processed.
    has_progressed: bool,
}

impl Cursor {
    pub(super) fn new(
        partition: TopicPartition,
        topic_id: String,
        granted_epoch: u32,
        committed: Option<FetchPosition>,
        notifier: Notifier,
        session: Arc<Session>,
    ) -> Self {
        let state = State {
            phase: Phase::Starting,
            pauses: [false; 3],
            listed: false,
            notifier,
            queue: VecDeque::new(),
            marks: Marks::new(Offset::ZERO),
            in_use: Marks::new(Offset::ZERO),
            inherited: None,
            start: Offset::ZERO,
            after_seek: false,
            carried_over: None,
            committed,
            initial: None,
            high_watermark: None,
            fetched: Offset::ZERO.into(),
            retry: false,
            failure: None,
            fetcher: None,
            has_progressed: true,
        };
        let (state, waker, has_stream) = (Mutex::new(state), AtomicWaker::new(), false.into());
        Self { partition, topic_id, granted_epoch, session, state, waker, has_stream }
    }

    /// Ends this cursor because the application seeks, and returns an empty cursor to replace it.
    /// The consumer keeps its ownership of the partition.
    pub(super) fn again(&self) -> Self {
        let (partition, topic_id) = (self.partition.clone(), self.topic_id.clone());
        let mut old = self.state.locked();
        let (notifier, session) = (old.notifier.clone(), Arc::clone(&self.session));
        let new =
            Self::new(partition, topic_id, self.granted_epoch, old.committed, notifier, session);
        {
            let mut state = new.state.locked();
            (state.pauses, state.after_seek, state.carried_over) =
                (old.pauses, true, old.uncommitted());
            state.pauses[Pause::Backlog as usize] = false;
            (state.initial, state.high_watermark) = (old.initial, old.high_watermark);
        }
        old.end(Phase::Ended);
        drop(old);
        self.announce_end();
        new
    }

    /// Starts delivering records from position `start`. It calls `read` to spawn the task that
    /// fetches them from the leader.
    pub(super) fn begin(&self, start: FetchPosition, read: impl FnOnce() -> AbortHandle) {
        let mut state = self.state.locked();
        if state.phase == Phase::Starting {
            state.phase = Phase::Delivering;
            (state.start, state.fetched) = (start.offset, start);
            (state.marks, state.in_use) = (Marks::new(start.offset), Marks::new(start.offset));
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
        self.announce_end();
    }

    /// Stops delivery and commits. From now on, marking a record as processed has no effect.
    pub(super) fn end(&self) {
        self.state.locked().end(Phase::Ended);
        self.announce_end();
    }

    fn announce_end(&self) {
        self.waker.wake();
        self.session.announce_change();
    }

    pub(super) fn is_starting(&self) -> bool {
        self.state.locked().phase == Phase::Starting
    }

    /// Returns whether a seek created this cursor, and the application has marked no record as
    /// processed since.
    pub(super) fn is_after_seek(&self) -> bool {
        self.state.locked().after_seek
    }

    /// Returns whether marks still count. The session may have expired meanwhile.
    pub(crate) fn is_current(&self) -> bool {
        self.state.locked().phase < Phase::Ended
    }

    /// Returns whether no other member can own the partition now.
    pub(super) fn is_owned(&self) -> bool {
        self.is_current() && self.session.is_valid(Instant::now())
    }

    pub(crate) fn is_stopped(&self) -> bool {
        self.state.locked().phase > Phase::Delivering
    }

    pub(super) fn is_paused(&self) -> bool {
        self.state.locked().pauses[Pause::Application as usize]
    }

    /// Returns whether work on delivered records must wait, because the partition is paused or the
    /// session has expired.
    pub(crate) fn is_suspended(&self) -> bool {
        self.is_paused() || !self.session.is_valid(Instant::now())
    }

    pub(crate) fn pause(self: &Arc<Self>, reason: Pause, is_paused: bool) {
        let mut state = self.state.locked();
        state.pauses[reason as usize] = is_paused;
        self.notify(&mut state);
    }

    /// Sets what this cursor wakes when it has records: the consumer or the partition's stream.
    pub(super) fn set_notifier(self: &Arc<Self>, notifier: Notifier) {
        let mut state = self.state.locked();
        (state.notifier, state.listed) = (notifier, false);
        self.notify(&mut state);
    }

    /// Offers the buffered records again, after the session has been renewed.
    pub(super) fn wake(self: &Arc<Self>) {
        self.notify(&mut self.state.locked());
    }

    /// Returns the error that has stopped the partition until a seek, if any.
    pub(super) fn failure(&self) -> Option<ConsumeError> {
        self.state.locked().failure.clone()
    }
}

impl State {
    fn end(&mut self, phase: Phase) {
        self.phase = self.phase.max(phase);
        self.stop_fetching();
    }

    fn stop_fetching(&mut self) {
        // Discard the buffered records. Freeing buffer space normally lets the leader send more
        // records, but not here, because the fetcher is aborted below.
        self.queue.clear();
        if let Some(fetcher) = self.fetcher.take() {
            fetcher.abort();
        }
    }
}

#[cfg(test)]
mod tests {
    use tidelog_types::{PartitionId, TopicName};

    use super::*;
    use crate::fetch::Sink;
    use crate::monitor::Reporter;

    fn begun(cursor: Cursor, start: u64) -> Arc<Cursor> {
        cursor.begin(Offset(start).into(), || {
            tokio::spawn(std::future::pending::<()>()).abort_handle()
        });
        Arc::new(cursor)
    }

    #[tokio::test]
    async fn compacted_offsets_are_committed_but_a_seek_alone_is_not() {
        let partition = TopicPartition::new(TopicName::new("orders").unwrap(), PartitionId(0));
        let (committed, session) = (Some(Offset(100).into()), Session::new(Reporter::for_client()));
        let first =
            Cursor::new(partition, String::new(), 1, committed, Notifier::Stream, session.into());
        let first = begun(first, 100);
        first.advance(Offset(110), Offset(110).into());
        assert_eq!((first.lag().records, first.uncommitted()), (Some(0), Some(Offset(110).into())));
        first.set_committed(Offset(110).into());
        let after_seek = begun(first.again(), 5_000);
        after_seek.advance(Offset(5_010), Offset(5_010).into());
        assert_eq!((after_seek.lag().records, after_seek.uncommitted()), (Some(0), None));
    }
}
