//! Flushing through the broker's [journal](crate::journal) instead of syncing the segment.

use std::io;
use std::sync::{Arc, MutexGuard};

use tidelog_types::LogIndex;

use super::Log;
use super::encode::encode;
use super::env::Done;
use super::flush::DiskFull;
use super::state::{CachedEntry, State};
use crate::flusher::Running;
use crate::full_disk::Failure;
use crate::journal::{self, Destination, Frame, Member};
use crate::segment::{Preallocation, Segment};

/// A flush whose entries are in a frame, and that waits for the journal's fdatasync. It holds the
/// log's flush lock.
pub(crate) struct JournaledFlush<'a> {
    log: &'a Log,
    done: Vec<Done>,
    /// The index up to which the log was written and synced before this flush.
    before: LogIndex,
    /// The size of the log's late entries, including this flush's.
    late_bytes: u64,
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

    /// Adds the pending entries to `frame`, which makes them [late](super::late). Returns `None` if
    /// the log needs a regular flush instead, which this submits.
    pub(crate) fn begin_journaled_flush<'a>(
        self: &'a Arc<Self>,
        frame: &mut Frame,
    ) -> Option<JournaledFlush<'a>> {
        let Some((flush, pending, segment)) = self.take_journaled() else {
            self.env.flusher.submit(Arc::clone(self) as _);
            return None;
        };
        let generation = segment.head.generation;
        let to = Destination {
            group: self.group,
            first_index: segment.first_index(),
            generation,
            position: segment.end(),
        };
        frame.push(to, |out| encode(&pending, generation, out));
        // The entries must be late before the frame is written. From then on, a drain may empty its
        // file, and stores only the late entries first.
        let state = self.note_written(&pending, &segment);
        self.segment_sync.set_has_late(true);
        state.assert_invariants();
        Some(flush)
    }

    fn take_journaled(&self) -> Option<(JournaledFlush<'_>, Vec<CachedEntry>, Arc<Segment>)> {
        // Don't wait for the lock, because all other logs in the round would wait too.
        let flush = self.flush_lock.try_lock().ok()?;
        let mut state = self.reserve_for_pending()?;
        let segment = Arc::clone(state.last());
        let flush = JournaledFlush {
            log: self,
            done: std::mem::take(&mut state.done),
            before: state.synced_end,
            late_bytes: state.fill - segment.stored_end(),
            _running: self.submitted.begin(self.env.votes.in_flight()),
            _flush: flush,
        };
        Some((flush, state.take_pending(), segment))
    }

    /// Reserves the segment's space for all pending entries, so that the disk cannot turn out to be
    /// full after their ack. Returns the locked state, or `None` if they need a regular flush.
    fn reserve_for_pending(&self) -> Option<MutexGuard<'_, State>> {
        loop {
            let state = self.state();
            // The frame gets only the pending entries, so all earlier ones must be durable already.
            if !self.may_journal(&state) || !state.is_synced() {
                return None;
            } else if state.last().has_room_to(state.fill) {
                return Some(state);
            }
            let (segment, end) = (Arc::clone(state.last()), state.fill);
            drop(state);
            match segment.preallocate(end, Preallocation::Reserved) {
                Ok(()) => {}
                Err(Failure::Full(_)) => return None,
                Err(Failure::Final(err)) => drop(self.record_poison(err)),
            }
        }
    }

    /// Syncs the late entries that have been stored. A failure stops the log.
    pub(crate) fn sync_journaled(&self) -> io::Result<()> {
        self.segment_sync.sync_journaled(self.env.votes.stats()).map_err(|err| {
            let poison = self.poison(err);
            io::Error::new(poison.kind(), poison)
        })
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
        self.log.store_late_if_due(self.late_bytes);
    }

    /// Completes the appends without the journal, by syncing the segment.
    pub(crate) fn sync_and_finish(self) {
        let log = self.log;
        match log.store_late().and_then(|()| Ok(log.sync_written()?)) {
            Ok(()) => self.finish(),
            Err(failure) => {
                if let Err(DiskFull) = log.fail_flush(failure, self.done, true) {
                    log.wait_for_space();
                }
            }
        }
    }
}
