//! Flushing through the broker's [journal](crate::journal) instead of syncing the segment.

use std::io;
use std::sync::{Arc, MutexGuard};

use tidelog_types::LogIndex;

use super::Log;
use super::env::Done;
use super::flush::DiskFull;
use super::state::{CachedEntry, State};
use crate::flusher::Running;
use crate::full_disk::Failure;
use crate::journal::{self, Destination, Frame, Member};
use crate::segment::Segment;

/// A flush whose entries are written to the segment, and that waits for the journal's fdatasync.
/// It holds the log's flush lock.
pub(crate) struct JournaledFlush<'a> {
    log: &'a Log,
    done: Vec<Done>,
    /// The index up to which the log was written and synced before this flush.
    before: LogIndex,
    _running: Running<'a>,
    _flush: MutexGuard<'a, ()>,
}

impl Log {
    /// Submits a flush for newly appended entries, unless one is already queued. It goes to the
    /// journal if the entries are small and many logs are active.
    pub(super) fn submit_entries(&self) {
        let journal = self.env.votes.journal();
        let is_small = !self.group.topic.is_internal() && self.may_journal(&self.state());
        if !is_small || !journal.count_write(&self.last_counted) {
            return self.submit();
        }
        self.submitted.submit_to(&self.me, self.env.votes.in_flight(), |log| journal.submit(log));
    }

    /// Whether the next flush only has to write a few entries to the active segment.
    fn may_journal(&self, state: &State) -> bool {
        let has_other_work = state.syncs
            || state.waits_for_space
            || !state.planned.is_empty()
            || !state.checkpoints.is_empty()
            || !state.unindexed.is_empty();
        let bytes = state.fill.saturating_sub(state.last().end());
        state.poison.is_none()
            && !has_other_work
            && !self.deferred_sync.is_wanted()
            && (1..=journal::WRITE_BYTES_MAX).contains(&bytes)
    }

    /// Writes the pending entries to the active segment, and adds a copy to `frame`. Returns `None`
    /// if that failed, or if the log needs a regular flush instead, which this submits.
    pub(crate) fn begin_journaled_flush<'a>(
        self: &'a Arc<Self>,
        frame: &mut Frame,
    ) -> Option<JournaledFlush<'a>> {
        let Some((mut flush, pending, segment)) = self.take_pending() else {
            self.env.flusher.submit(Arc::clone(self) as _);
            return None;
        };
        let Err(failure) = self.write_journaled(&pending, &segment, frame) else {
            return Some(flush);
        };
        if let Err(DiskFull) = self.fail_flush(failure, std::mem::take(&mut flush.done), false) {
            self.wait_for_space();
        }
        None
    }

    fn take_pending(&self) -> Option<(JournaledFlush<'_>, Vec<CachedEntry>, Arc<Segment>)> {
        // Don't wait for the lock, because all other logs in the round would wait too.
        let flush = self.flush_lock.try_lock().ok()?;
        let mut state = self.state();
        // The frame gets only the pending entries, so all earlier ones must be durable already.
        if !self.may_journal(&state) || !state.is_synced() {
            return None;
        }
        let flush = JournaledFlush {
            log: self,
            done: std::mem::take(&mut state.done),
            before: state.synced_end,
            _running: self.submitted.begin(self.env.votes.in_flight()),
            _flush: flush,
        };
        Some((flush, state.pending(), Arc::clone(state.last())))
    }

    fn write_journaled(
        &self,
        pending: &[CachedEntry],
        segment: &Segment,
        frame: &mut Frame,
    ) -> Result<(), Failure> {
        let to = Destination {
            group: self.group,
            first_index: segment.first_index(),
            generation: segment.head.generation,
            position: segment.end(),
        };
        let file = segment.writer()?;
        let encoded = self.write_run(pending, segment, false)?;
        self.segment_sync.note_journaled(file);
        // Leave out a reused file's end marker. A later write replaces the marker, and a replay
        // would then destroy the start of that write.
        frame.push(to, encoded.bytes, encoded.slices());
        Ok(())
    }

    /// Syncs the entries that are durable only in the journal. A failure stops the log.
    pub(crate) fn sync_journaled(&self) -> io::Result<()> {
        let segment = Arc::clone(self.state().last());
        let end = segment.end();
        if let Err(err) = self.segment_sync.sync_journaled(self.env.votes.stats()) {
            let poison = self.poison(err);
            return Err(io::Error::new(poison.kind(), poison));
        }
        self.uncache(&segment, end);
        Ok(())
    }
}

impl JournaledFlush<'_> {
    pub(crate) fn member(&self) -> Member {
        let Log { group, me, segment_sync, .. } = self.log;
        Member { group: *group, log: me.clone(), sync: Arc::clone(segment_sync) }
    }

    /// Completes the appends, once the journal is synced.
    pub(crate) fn finish(self) {
        let mut state = self.log.state();
        state.synced_end = state.written.next_index();
        drop(state);
        self.done.into_iter().for_each(|done| done(Ok(())));
        self.log.flushed((self.before, self.before));
    }

    /// Completes the appends without the journal, by syncing the segment.
    pub(crate) fn sync_and_finish(self) {
        match self.log.sync_written() {
            Ok(()) => self.finish(),
            Err(err) => {
                let poison = self.log.poison(err);
                self.done.into_iter().for_each(|done| done(Err(Arc::clone(&poison))));
            }
        }
    }
}
