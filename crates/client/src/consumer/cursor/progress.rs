//! What the application has done with a partition's records, and what can be committed.

use tidelog_types::Offset;
use tidelog_types::sync::MutexExt;

use super::{Cursor, Phase, State};
use crate::consumer::finished::Finished;
use crate::fetch::FetchPosition;
use crate::monitor::EventKind;
use crate::{PartitionLag, ReadPosition};

impl Cursor {
    pub(in crate::consumer) fn mark(&self, offset: Offset) {
        let mut state = self.state.locked();
        if state.phase < Phase::Ended {
            state.marks.mark(offset);
            (state.after_seek, state.has_progressed) = (false, true);
            self.release(&mut state, offset);
        }
    }

    /// Records that the application has committed `end` itself, so that no earlier record needs a mark.
    pub(in crate::consumer) fn mark_below(&self, end: Offset) {
        let mut state = self.state.locked();
        if state.committed.is_some_and(|committed| committed.offset >= end) && !state.after_seek {
            state.marks.mark_below(end);
            self.session.reporter.resolve(EventKind::CommitBlocked, Some(&self.partition));
        }
    }

    /// Records that the application has dropped a record, and so can no longer mark it.
    pub(in crate::consumer) fn abandon(&self, offset: Offset) {
        self.release(&mut self.state.locked(), offset);
    }

    fn release(&self, state: &mut State, offset: Offset) {
        state.in_use.mark(offset);
        if state.phase == Phase::Stopped {
            self.session.released.notify_waiters();
        }
    }

    /// Returns the first record that the application may still mark, unless it is already committed.
    pub(in crate::consumer) fn first_in_use(&self) -> Option<Offset> {
        let state = self.state.locked();
        let is_committed = state.committed.is_some_and(|it| it.offset >= state.marks.next());
        let is_over = state.in_use.is_done() || is_committed || state.phase == Phase::Ended;
        (!is_over).then(|| state.in_use.done())
    }

    /// Returns the first unmarked record if the application has dropped it, and whether it has marked
    /// a later one.
    pub(crate) fn abandoned(&self) -> Option<(Offset, bool)> {
        let state = self.state.locked();
        let first = state.marks.done();
        let is_in_use = !state.in_use.is_done() && state.in_use.done() == first;
        let is_committed = state.committed.is_some_and(|committed| committed.offset > first);
        let is_abandoned = !state.marks.is_done() && !is_in_use && !is_committed;
        is_abandoned.then(|| (first, state.has_progressed_past_gap()))
    }

    /// Returns the position to commit, if the application has processed records beyond the
    /// committed offset.
    pub(in crate::consumer) fn uncommitted(&self) -> Option<FetchPosition> {
        self.state.locked().uncommitted()
    }

    /// Skips the records that an earlier owner has finished.
    pub(in crate::consumer) fn inherit(&self, finished: Option<Finished>) {
        self.state.locked().inherited = finished;
    }

    /// Returns the position to commit and the finished records behind it, if there are any.
    pub(in crate::consumer) fn finished_behind_gap(&self) -> Option<(FetchPosition, Finished)> {
        let state = self.state.locked();
        let (first, next) = (state.marks.done(), state.marks.next());
        let is_usable = state.phase == Phase::Stopped
            && !state.after_seek
            && first >= state.start
            && state.committed.is_some_and(|committed| committed.offset <= first)
            && state.carried_over.is_none_or(|carried| carried.offset <= first);
        let inherited = state.inherited.as_ref();
        let epoch = state.fetched.epoch.or(inherited.map(Finished::leader_epoch))?;
        let finished = Finished::new(state.marks.unmarked(), next, epoch).extended_by(inherited);
        let position = FetchPosition { offset: first, epoch: state.fetched.epoch };
        (is_usable && finished.has_any_from(first)).then_some((position, finished))
    }

    /// Returns the first delivered record that would be unprocessed after marking `offsets`, or the
    /// next offset to deliver.
    pub(crate) fn first_unmarked(&self, offsets: &[Offset]) -> Offset {
        let mut marks = self.state.locked().marks.clone();
        offsets.iter().for_each(|offset| marks.mark(*offset));
        marks.done()
    }

    /// Returns the position to commit for `offset`.
    pub(in crate::consumer) fn position_at(&self, offset: Offset) -> FetchPosition {
        FetchPosition { offset, epoch: self.epoch_before(offset) }
    }

    /// Returns the leader epoch to commit with `offset`, or `None` if the consumer has not fetched
    /// that far.
    ///
    /// The result is the epoch of the last fetched batch. The record before `offset` may have an
    /// older epoch, but brokers can detect log truncation with the newer one too.
    pub(in crate::consumer) fn epoch_before(&self, offset: Offset) -> Option<i32> {
        let fetched = self.state.locked().fetched;
        fetched.epoch.filter(|_| offset <= fetched.offset)
    }

    pub(in crate::consumer) fn committed(&self) -> Option<FetchPosition> {
        self.state.locked().committed
    }

    /// Returns the offset that the start policy selects, given that a lookup has found `offset`.
    /// The first lookup decides, because a later one would skip the records written in between.
    pub(in crate::consumer) fn select_initial(&self, offset: Offset) -> Offset {
        *self.state.locked().initial.get_or_insert(offset)
    }

    /// Records a successful commit.
    pub(in crate::consumer) fn set_committed(&self, position: FetchPosition) {
        let mut state = self.state.locked();
        state.committed = state.committed.max(Some(position));
        self.session.released.notify_waiters();
    }

    /// Returns whether any delivered record has not been marked as processed yet.
    pub(in crate::consumer) fn is_waiting(&self) -> bool {
        let state = self.state.locked();
        state.phase == Phase::Delivering && !state.marks.is_done()
    }

    /// Returns whether the application has made progress in this partition since the last call.
    pub(in crate::consumer) fn take_progress(&self) -> bool {
        std::mem::take(&mut self.state.locked().has_progressed)
    }

    pub(in crate::consumer) fn position(&self) -> ReadPosition {
        let state = self.state.locked();
        ReadPosition {
            partition: self.partition.clone(),
            next: (state.phase > Phase::Starting).then(|| state.marks.next()),
            high_watermark: state.high_watermark.unwrap_or(Offset::ZERO),
        }
    }

    pub(in crate::consumer) fn lag(&self) -> PartitionLag {
        let state = self.state.locked();
        let end = state.high_watermark.filter(|_| state.phase > Phase::Starting);
        let behind = |offset: Offset| end.map(|end| end.0.saturating_sub(offset.0));
        let committed = state.committed.filter(|_| !state.after_seek).map(|it| it.offset);
        PartitionLag {
            partition: self.partition.clone(),
            records: behind(state.marks.next()),
            unprocessed: behind(state.marks.done().max(committed.unwrap_or_default())),
        }
    }
}

impl State {
    pub(super) fn uncommitted(&self) -> Option<FetchPosition> {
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

    fn has_progressed_past_gap(&self) -> bool {
        self.marks.highest_marked().is_some_and(|highest| highest > self.marks.done())
    }
}
