//! Flushing: writing pending entries to the active segment and syncing them.
//!
//! A flusher thread takes all entries that have been appended since the last flush, so appends that
//! arrive during one `fdatasync` share the next (group commit).

use std::io;
use std::sync::{Arc, Weak};

use tidelog_types::LogIndex;

use super::env::Done;
use super::state::CachedEntry;
use super::{Log, file_name, lock};
use crate::entry::NewEntry;
use crate::flusher::FlushJob;
use crate::full_disk::Failure;
use crate::log_tail::Inspected;
use crate::segment::{Head, Segment};

impl FlushJob for Log {
    fn flush(&self) {
        let _flush = lock(&self.flush_lock);
        // Mark the flush as running before taking the pending entries, so that later appends queue
        // a new flush. Do so only after taking the flush lock. If the log's file hangs, only one
        // more flusher thread then waits for that lock, and the other threads stay free for other
        // logs.
        let _running = self.submitted.begin(self.env.votes.in_flight());
        // The order matters on a nearly full disk: log entries get the remaining space first, then
        // checkpoint files, then index files.
        let flushed = self.flush_pending().and_then(|()| self.write_checkpoints());
        match flushed {
            Ok(()) => {
                if std::mem::take(&mut self.state().waits_for_space) {
                    self.env.votes.space_waiters().leave(&self.as_job());
                }
                self.sync_if_overdue();
                self.write_indexes();
            }
            Err(DiskFull) => self.wait_for_space(),
        }
    }
}

/// The disk is full. The data that could not be written is still pending.
pub(super) struct DiskFull;

impl Log {
    /// Writes all pending entries, syncs them unless the sync is deferred, and calls their
    /// callbacks. The caller holds the flush lock.
    pub(super) fn flush_pending(&self) -> Result<(), DiskFull> {
        let (pending, done, segment, syncs, before) = {
            let mut state = self.state();
            let done = std::mem::take(&mut state.done);
            if let Some(poison) = state.poison.clone() {
                drop(state);
                done.into_iter().for_each(|done| done(Err(Arc::clone(&poison))));
                return Ok(());
            }
            let (pending, last) = (state.take_pending(), Arc::clone(state.last()));
            let before = (state.written.next_index(), state.synced_end);
            (pending, done, last, std::mem::take(&mut state.syncs), before)
        };
        let syncs = syncs || !self.may_defer_sync(&pending);

        let wrote = match self.write(&pending, segment, syncs) {
            Ok(()) => {
                debug_assert!(
                    !syncs || self.state().is_synced(),
                    "appends complete after their fsync"
                );
                done.into_iter().for_each(|done| done(Ok(())));
                Ok(())
            }
            Err(failure @ Failure::Full(_)) => self.fail_flush(failure, done, syncs),
            Err(failure @ Failure::Final(_)) => return self.fail_flush(failure, done, syncs),
        };
        drop(pending);
        self.flushed(before);
        wrote
    }

    /// Handles a failed write. `done` holds the callbacks of its entries.
    pub(super) fn fail_flush(
        &self,
        failure: Failure,
        done: Vec<Done>,
        syncs: bool,
    ) -> Result<(), DiskFull> {
        match failure {
            Failure::Full(err) => self.put_back(done, syncs, err),
            Failure::Final(err) => {
                let poison = self.poison(err);
                done.into_iter().for_each(|done| done(Err(Arc::clone(&poison))));
                self.mark_behind_if_unsynced();
                Ok(())
            }
        }
    }

    /// Writes the first entry of a log that is still being built. One fsync covers the entry and
    /// the segment header.
    pub(super) fn write_first(&self, entry: NewEntry) -> io::Result<()> {
        self.try_append(Inspected::of, vec![entry], &mut None).map_err(io::Error::other)?;
        let pending = self.state().take_pending();
        let segment = Arc::clone(self.state().last());
        self.write_run(&pending, &segment, false)?;
        self.sync_written()
    }

    /// Handles a flush that failed because the disk is full: puts its completion callbacks back at
    /// the front of the queue, to wait for a retry. If the log is set not to wait for space, it
    /// fails permanently instead, and the callbacks get the error.
    fn put_back(&self, mut done: Vec<Done>, syncs: bool, err: io::Error) -> Result<(), DiskFull> {
        let mut state = self.state();
        state.syncs |= syncs;
        done.append(&mut state.done);
        state.done = done;
        if !state.fails_when_full {
            return Err(DiskFull);
        }
        drop(state);
        self.poison(err);
        Ok(())
    }

    /// Sets whether writes wait for free space when the disk is full, which is the default.
    ///
    /// If not, a full disk fails the log permanently like any other write error, and writes that
    /// are already waiting are retried one last time. Use this when a caller is blocked on the
    /// callbacks of a log that is closing or not yet in service.
    pub fn set_wait_on_full_disk(&self, wait: bool) {
        self.state().fails_when_full = !wait;
        if !wait {
            self.submit();
        }
    }

    /// Whether pending writes are waiting for free disk space.
    #[must_use]
    pub fn waits_for_space(&self) -> bool {
        self.state().waits_for_space
    }

    /// The number of entries that are not yet synced.
    #[must_use]
    pub fn unsynced(&self) -> u64 {
        let state = self.state();
        state.log_tail.next_index().0 - state.synced_end.0
    }

    pub(super) fn wait_for_space(&self) {
        self.state().waits_for_space = true;
        self.env.votes.space_waiters().register(self.as_job());
    }

    fn as_job(&self) -> Weak<dyn FlushJob> {
        self.me.clone()
    }

    /// Finishes a flush: notifies the listeners, records how far the log is synced, and lets the
    /// cache evict entries. `before` holds the indexes up to which the log was written
    /// and synced before the flush. If neither has advanced, this does nothing. It runs after the
    /// appends' callbacks, so that it does not delay them.
    pub(super) fn flushed(&self, before: (LogIndex, LogIndex)) {
        let (written_end, synced_end, listeners) = {
            let state = self.state();
            (state.written.next_index(), state.synced_end, state.listeners.clone())
        };
        if (written_end, synced_end) == before {
            return;
        }
        listeners.iter().for_each(|listener| listener());
        if synced_end < written_end {
            self.sync_later();
        }
        self.env.votes.raise_mark(self.group, synced_end);
        self.config.cache.make_room();
    }

    /// Writes the index files of newly closed segments. The caller holds the flush lock. On a full
    /// disk, the next flush retries. Nothing waits for an index, because it can be rebuilt.
    pub(super) fn write_indexes(&self) {
        loop {
            // Keep this a separate statement, so the state lock is released before the write.
            let next = self.state().next_unindexed();
            let Some(segment) = next else { return };
            // Skip a segment that was purged or rewritten, or that a truncation made active again.
            if !self.contains_segment(&segment) || self.state().is_last(&segment) {
                continue;
            }
            match segment.write_index() {
                // The index is now on disk, so drop it from memory. Readers at the end of the log
                // use the entry cache, and other readers reload the index file.
                Ok(()) => segment.release(),
                Err(Failure::Full(_)) => {
                    self.state().unindexed.push_front(segment);
                    return;
                }
                // Ignore the failure to write the index file: the segment's entries are durable,
                // and the index can be rebuilt from them.
                Err(Failure::Final(_)) => segment.release(),
            }
        }
    }

    /// Writes entries one segment at a time. Each segment is synced before the next is created, so
    /// recovery can rely on all closed segments being durable.
    fn write(
        &self,
        mut pending: &[CachedEntry],
        mut segment: Arc<Segment>,
        syncs: bool,
    ) -> Result<(), Failure> {
        self.store_late()?;
        while let Some(first) = pending.first() {
            // Roll if this entry starts a new segment. An earlier flush may have rolled already,
            // and then found the disk full.
            if first.begins && segment.first_index() != first.header.position.index {
                segment = self.close_and_roll(&segment)?;
            }
            let run = pending[1..]
                .iter()
                .position(|cached| cached.begins)
                .map_or(pending.len(), |n| n + 1);
            let (now, later) = pending.split_at(run);
            self.write_run(now, &segment, syncs)?;
            self.submitted.note_progress(self.env.votes.in_flight());
            pending = later;
        }
        if syncs { Ok(self.sync_written()?) } else { Ok(()) }
    }

    /// Syncs and closes the active segment, and returns the planned next one.
    pub(super) fn close_and_roll(&self, active: &Segment) -> Result<Arc<Segment>, Failure> {
        self.store_late()?;
        if active.release_preallocated()? || self.segment_sync.has_journaled() {
            self.sync_segment(active)?;
        }
        self.sync_written()?;
        let new = self.roll()?;
        active.close();
        Ok(new)
    }

    /// Rolls the log: creates a new active segment, which starts with the next entry to be written.
    fn roll(&self) -> Result<Arc<Segment>, Failure> {
        let log_tail =
            *self.state().planned.front().expect("an entry that begins a segment planned it");
        let generation = (self.env.generations)();
        let path = self.dir.join(file_name(log_tail.next_index(), "log"));
        let head = Head::new(self.group, generation, log_tail);
        let segment = Arc::new(self.next_file(path, head)?);
        self.env.votes.stats().count(Head::BYTES as u64);
        let mut state = self.state();
        assert_eq!(log_tail, state.written, "a segment starts where the previous one ends");
        assert!(state.last().first_index() < segment.first_index(), "a closed segment has entries");
        assert!(state.is_synced(), "a segment is synced before the next one is created");
        state.planned.pop_front();
        let closed = Arc::clone(state.last());
        state.unindexed.push_back(closed);
        state.segments.push_back(Arc::clone(&segment));
        Ok(segment)
    }
}
