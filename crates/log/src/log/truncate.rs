//! Removing entries: truncating the end of the log, purging its start, and resetting it.

use std::io;
use std::sync::Arc;

use tidelog_types::{LogIndex, canary};

use super::checkpoint_backups::BACKUP;
use super::compacted::Compacted;
use super::create::{build, switch};
use super::flush::DiskFull;
use super::release::Released;
use super::repair::CORRUPT_COPY;
use super::{Log, lock, remove_files};
use crate::checkpoint::Checkpoint;
use crate::disk;
use crate::error::Error;
use crate::full_disk::Failure;
use crate::log_tail::LogTail;
use crate::segment::{Head, Index, Segment};

/// A planned truncation: the segment that becomes active, and its new end.
struct Truncation {
    end: LogIndex,
    segment: Arc<Segment>,
    position: u64,
    log_tail: LogTail,
    index: Index,
}

impl Log {
    /// Durably removes all entries after `last`, or all entries if it is `None`. Blocks.
    ///
    /// Pending entries are flushed first, so that their callbacks are called. Next, `votes.log` is
    /// updated so that it no longer records the removed entries as synced. Only then are the files
    /// truncated. In the opposite order, a crash could make recovery report synced entries as
    /// missing.
    ///
    /// # Errors
    /// [`Error::Full`] if pending entries cannot be written, [`Error::Refused`] if `last` was
    /// purged, corruption, or an I/O error.
    pub fn truncate_after(&self, last: Option<LogIndex>) -> Result<(), Error> {
        let _maintenance = lock(&self.maintenance_lock);
        let _flush = lock(&self.flush_lock);
        let (truncation, dropped) = loop {
            self.flush_all()?;
            let first = self.first_index();
            let end = last.map_or(first, LogIndex::next);
            if end < first {
                return Err(Error::Refused {
                    reason: format!("cannot truncate at index {end}: the log begins at {first}"),
                });
            }
            if end >= self.log_tail().next_index() {
                return Ok(());
            }
            // Drain the journal, or a replay would bring the removed entries back.
            self.env.votes.journal().release(self.group).map_err(|err| self.poisoned_by(err))?;
            self.alive()?;
            let truncation = self.plan_truncation(end)?;
            let lowered = self.env.votes.try_lower_mark(self.group, truncation.end);
            lowered.map_err(|err| self.failed(err))?;
            // If entries were appended during the I/O above, the planned truncation is stale, so go
            // around the loop again.
            if let Some(dropped) = self.truncate_memory(&truncation) {
                break (truncation, dropped);
            }
        };
        self.truncate_files(&truncation, &dropped).map_err(|err| {
            let poisoned = self.poisoned_by(err);
            self.mark_behind_if_unsynced();
            poisoned
        })?;
        let mut state = self.state();
        state.synced_end = truncation.end;
        state.assert_invariants();
        Ok(())
    }

    /// Flushes repeatedly, until every appended entry is in its segment's file. The caller holds the
    /// flush lock.
    pub(super) fn flush_all(&self) -> Result<(), Error> {
        self.store_late().map_err(|failure| self.failed(failure))?;
        while self.state().has_pending() {
            self.alive()?;
            if let Err(DiskFull) = self.flush_pending() {
                self.wait_for_space();
                return Err(Error::Full);
            }
        }
        self.alive()
    }

    fn plan_truncation(&self, end: LogIndex) -> Result<Truncation, Error> {
        let first = Arc::clone(self.state().first_unreleased());
        let (segment, position, log_tail) = if end == first.first_index() {
            let log_tail = first.head.log_tail;
            (first, Head::BYTES as u64, log_tail)
        } else {
            let last = LogIndex(end.0 - 1);
            let (segment, entry) = self.find(last)?;
            (segment, entry.end, entry.envelope.header.log_tail())
        };
        let mut index = segment.with_index(Clone::clone)?;
        index.truncate(end);
        Ok(Truncation { end, segment, position, log_tail, index })
    }

    /// Truncates the in-memory state and returns the segments to delete, or `None` if new entries
    /// are pending.
    fn truncate_memory(&self, truncation: &Truncation) -> Option<Vec<Arc<Segment>>> {
        let (freed, dropped) = {
            let mut state = self.state();
            if state.has_pending() {
                return None;
            }
            let active = state.segment_named(truncation.segment.first_index());
            let keep = active.expect("the maintenance lock keeps the segment in the log") + 1;
            let dropped: Vec<_> = state.segments.drain(keep..).collect();
            assert!(state.is_last(&truncation.segment), "the truncated segment becomes active");
            dropped.iter().for_each(|segment| segment.kill());
            truncation.segment.truncate(truncation.position);
            truncation.segment.set_index(truncation.index.clone());
            state.checkpoints.retain(|index, _| *index < truncation.end);
            state.log_tail = truncation.log_tail;
            state.written = truncation.log_tail;
            state.stored_end = truncation.end;
            state.synced_end = state.synced_end.min(truncation.end);
            state.fill = truncation.position;
            // Keep any running compaction pass from saving its progress. The truncation may have
            // made a closed segment active again. The pass would skip that segment, but still
            // record it as compacted.
            state.uncompactions += 1;
            (state.truncate_cache(truncation.end), dropped)
        };
        self.config.cache.give_back(freed);
        Some(dropped)
    }

    fn truncate_files(&self, truncation: &Truncation, dropped: &[Arc<Segment>]) -> io::Result<()> {
        let disk = &*self.env.disk;
        // Delete segments newest first and sync each time, so that a crash cannot leave a gap.
        // Delete the checkpoint first: recovery treats a checkpoint without its segment as
        // corruption.
        for segment in dropped.iter().rev() {
            if disk::remove_if_exists(disk, &segment.path_with("start"))? {
                disk.sync_dir(&self.dir)?;
            }
            disk::remove_if_exists(disk, &segment.path_with("idx"))?;
            disk.remove_file(&segment.path)?;
            disk.sync_dir(&self.dir)?;
        }
        if disk::remove_if_exists(disk, &truncation.segment.path_with("idx"))? {
            disk.sync_dir(&self.dir)?;
        }
        let file = truncation.segment.writer()?;
        file.set_len(truncation.position)?;
        file.sync_all()
    }

    /// Deletes the oldest segments whose entries are all at or below `upto`. The new first segment
    /// must have its checkpoint on disk, and the active segment is always kept. Blocks.
    ///
    /// If the log [keeps records](Log::keeps_records), segments that have any only leave the Raft log.
    pub fn purge(&self, upto: LogIndex) -> Result<(), Error> {
        let _maintenance = lock(&self.maintenance_lock);
        self.alive()?;
        let (freed, purged) = {
            let mut state = self.state();
            let may_be_first =
                |s: &Arc<Segment>| s.has_checkpoint() && s.first_index() <= upto.next();
            if let Some(at) = state.segments.iter().rposition(may_be_first) {
                state.released.end = state.released.end.max(state.segments[at].first_index());
            }
            let first = state.deletable_count();
            let one_more =
                usize::from(canary!(PurgePassesStart) && first + 1 < state.segments.len());
            let purged: Vec<_> = state.segments.drain(..first + one_more).collect();
            // Mark the segments as deleted before unlocking the log's state. A reader that is still
            // using one of them then gets `Error::Gone` and retries.
            purged.iter().for_each(|segment| segment.kill());
            let end = state.first_index();
            (state.evict(end), purged)
        };
        self.config.cache.give_back(freed);
        self.remove_oldest(&purged).map_err(|err| self.poisoned_by(err))
    }

    /// Deletes the files of the `purged` segments, oldest first, so that a crash cannot leave a
    /// gap. Each segment's checkpoint is deleted after the segment. Otherwise a crash could leave a
    /// first segment without a checkpoint, which recovery treats as corruption.
    fn remove_oldest(&self, purged: &[Arc<Segment>]) -> io::Result<()> {
        let disk = &*self.env.disk;
        for segment in purged {
            self.discard(segment)?;
            remove_files(disk, &segment.path, &["idx", "start", BACKUP, CORRUPT_COPY])?;
        }
        Ok(())
    }

    /// Installs a snapshot: replaces the log with an empty one that starts at `checkpoint`. Blocks.
    ///
    /// The new log is built in another directory and renamed into place, so a crash leaves either
    /// the old log or the new one.
    ///
    /// # Errors
    /// [`Error::Full`] if the new log or pending entries cannot be written, [`Error::Refused`] if
    /// the checkpoint is invalid, or an I/O error.
    pub fn reset(&self, checkpoint: Checkpoint) -> Result<(), Error> {
        self.replace(&checkpoint, || {
            let head = Head::new(self.group, (self.env.generations)(), checkpoint.frontier);
            Ok(vec![build(&self.env, head, &checkpoint)?])
        })
    }

    /// Replaces the log with the one that `build` leaves in `<group>.new`, whose Raft log is empty.
    pub(super) fn replace(
        &self,
        checkpoint: &Checkpoint,
        build: impl FnOnce() -> Result<Vec<Segment>, Failure>,
    ) -> Result<(), Error> {
        if checkpoint.frontier.next_index() != checkpoint.index
            || checkpoint.index == LogIndex::ZERO
        {
            return Err(Error::Refused {
                reason: format!(
                    "cannot replace the log with the snapshot at index {}: the snapshot is invalid",
                    checkpoint.index
                ),
            });
        }
        let _maintenance = lock(&self.maintenance_lock);
        let _flush = lock(&self.flush_lock);
        self.flush_all()?;
        let segments = self.reset_disk(checkpoint, build).map_err(|err| self.failed(err))?;
        {
            let mut state = self.state();
            self.clear_cache(&mut state);
            state.segments.drain(..).for_each(|segment| segment.kill());
            state.released = if segments.len() > 1 {
                Released::up_to(checkpoint.index)
            } else {
                Released::default()
            };
            state.segments.extend(segments.into_iter().map(Arc::new));
            state.planned.clear();
            state.unindexed.clear();
            state.checkpoints.clear();
            state.backed_up.clear();
            state.recycled_files.clear();
            state.log_tail = checkpoint.frontier;
            state.written = checkpoint.frontier;
            state.stored_end = checkpoint.index;
            state.synced_end = checkpoint.index;
            state.fill = Head::BYTES as u64;
            state.compacted = Compacted::default();
            state.rolls = false;
            state.uncompactions += 1;
            state.assert_invariants();
        }
        self.env.votes.raise_mark(self.group, checkpoint.index);
        Ok(())
    }

    fn reset_disk(
        &self,
        checkpoint: &Checkpoint,
        build: impl FnOnce() -> Result<Vec<Segment>, Failure>,
    ) -> Result<Vec<Segment>, Failure> {
        // First make sure that `votes.log` records no entries from the checkpoint on as synced. The
        // new log is empty, so recovery would report such entries as lost.
        self.env.votes.try_lower_mark(self.group, checkpoint.index)?;
        let segments = build()?;
        // Mark the old segments as deleted, so that readers don't open their paths. Once the
        // directory is replaced, those paths may refer to files of the new log.
        self.state().segments.iter().for_each(|segment| segment.kill());
        switch(&self.env, self.group)?;
        Ok(segments)
    }
}
