//! Segment recycling: keeps the files of deleted segments and reuses them for new segments.
//!
//! Time is counted in *rounds*: a new round starts with each of the broker's periodic cleanups of
//! the log. The log keeps at most one file for each segment that it created in the last few rounds,
//! so an idle log keeps none. A kept file is deleted after a few rounds, because deleted records
//! must eventually leave the disk.

use std::collections::VecDeque;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use super::{Log, lock};
use crate::disk;
use crate::error::Error;
use crate::full_disk::Failure;
use crate::segment::{Head, RECYCLED, Segment};

/// How long a deleted segment's file may be kept for reuse, counted in periodic log cleanups
/// (rounds). With a lower value, only the busiest logs would reuse files. With a higher value,
/// deleted records would stay on disk longer.
pub const RECYCLE_ROUNDS: usize = 6;

/// The files of deleted segments that a log keeps, so that new segments can reuse them.
#[derive(Debug, Default)]
pub(super) struct RecycledFiles {
    /// The maximum number of files to keep.
    max: usize,
    round: usize,
    /// How many segments the log created between one periodic cleanup and the next, for the last
    /// few cleanups. This is a ring buffer.
    begun: [usize; RECYCLE_ROUNDS],
    /// The files available for reuse, oldest first.
    kept: VecDeque<RecycledFile>,
    /// Set while the active segment reuses the file of a deleted segment, whose data may still be
    /// in the file. The value is the number of the periodic cleanup (`round`) in which that segment
    /// was deleted.
    taken: Option<usize>,
}

#[derive(Debug)]
struct RecycledFile {
    path: PathBuf,
    round: usize,
}

impl RecycledFiles {
    /// Forgets all files that were kept for reuse. Called after the log's directory was replaced.
    pub(super) fn clear(&mut self) {
        self.kept.clear();
        self.taken = None;
    }

    fn wants_one(&self) -> bool {
        self.kept.len() < self.max.min(self.begun.iter().sum())
    }

    fn is_overdue(&self, round: usize) -> bool {
        self.max == 0 || self.round - round >= RECYCLE_ROUNDS
    }

    fn next_overdue(&mut self) -> Option<RecycledFile> {
        let round = self.kept.front()?.round;
        self.is_overdue(round).then(|| self.kept.pop_front())?
    }

    fn is_taken_overdue(&self) -> bool {
        self.taken.is_some_and(|round| self.is_overdue(round))
    }
}

impl Log {
    /// Ages the files of deleted segments that the log keeps for reuse. Call this once per periodic
    /// cleanup of the log. Until the next call, the log keeps up to `max` such files. Before the
    /// first call, it keeps none. Does no I/O.
    ///
    /// Returns `true` if the data of a deleted segment has now been kept for too long. The caller
    /// must then call [`Log::drop_recycled`].
    pub fn age_recycled(&self, max: usize) -> bool {
        let mut state = self.state();
        // A log that has failed or was closed must not touch its files. The next recovery removes
        // the files that were kept for reuse.
        if state.poison.is_some() {
            return false;
        }
        let files = &mut state.recycled_files;
        files.max = max;
        files.round += 1;
        files.begun[files.round % RECYCLE_ROUNDS] = 0;
        let oldest = files.kept.front();
        oldest.is_some_and(|oldest| files.is_overdue(oldest.round)) || files.is_taken_overdue()
    }

    /// Removes the data of deleted segments from disk once it has been kept for [`RECYCLE_ROUNDS`]
    /// periodic cleanups. If file reuse is turned off, removes all such data. Blocks.
    ///
    /// # Errors
    /// An I/O error, which fails the log permanently.
    pub fn drop_recycled(&self) -> Result<(), Error> {
        let _maintenance = lock(&self.maintenance_lock);
        self.alive()?;
        self.remove_overdue().and_then(|()| self.truncate_leftovers()).map_err(|err| {
            let poisoned = self.poisoned_by(err);
            self.mark_behind_if_unsynced();
            poisoned
        })
    }

    /// Deletes the files that have been kept for reuse for too long. The deletion need not be
    /// synced, because startup deletes all such files anyway.
    fn remove_overdue(&self) -> io::Result<()> {
        loop {
            // Keep this a separate statement, so the state lock is released before the removal.
            let next = self.state().recycled_files.next_overdue();
            let Some(file) = next else { return Ok(()) };
            disk::remove_if_exists(&*self.env.disk, &file.path)?;
        }
    }

    fn truncate_leftovers(&self) -> io::Result<()> {
        let _flush = lock(&self.flush_lock);
        let last = {
            let mut state = self.state();
            if !state.recycled_files.is_taken_overdue() {
                return Ok(());
            }
            state.recycled_files.taken = None;
            Arc::clone(state.last())
        };
        // The active segment reuses a file. Cut off the deleted segment's data that follows its
        // entries, and sync the new length right away. Rolling the segment would not sync the
        // length, because a roll does that only if it shortens the file itself.
        if last.holds_leftovers() {
            self.store_late()?;
            last.truncate_file()?;
            self.sync_segment(&last)?;
        }
        Ok(())
    }

    /// Durably deletes a purged segment's file, or keeps it for recycling. The caller holds the
    /// maintenance lock.
    pub(super) fn discard(&self, segment: &Arc<Segment>) -> io::Result<()> {
        let (disk, path) = (&*self.env.disk, segment.path_with(RECYCLED));
        self.config.cache.hot.forget_segment(segment);
        // Don't recycle a file that a reader still holds: its bytes would change during the read.
        let is_fit = Arc::strong_count(segment) == 1 && !segment.has_shown_damage();
        let is_wanted = is_fit && self.state().recycled_files.wants_one();
        let is_kept = is_wanted
            && match disk.rename(&segment.path, &path).map_err(Failure::of_write) {
                Ok(()) => true,
                Err(Failure::Full(_)) => false,
                Err(Failure::Final(err)) => return Err(err),
            };
        if !is_kept {
            disk.remove_file(&segment.path)?;
        }
        // Make the rename or removal durable before the file is reused. Otherwise a crash could
        // bring back the deleted segment's name on a file with another segment's data.
        disk.sync_dir(&self.dir)?;
        if is_kept {
            let files = &mut self.state().recycled_files;
            files.kept.push_back(RecycledFile { path, round: files.round });
        }
        Ok(())
    }

    /// Creates the next segment, recycling a file if one is available. The caller holds the flush
    /// lock.
    pub(super) fn next_file(&self, path: PathBuf, head: Head) -> Result<Segment, Failure> {
        // Reuse the most recently kept file. If the log keeps more files than it needs, the oldest
        // ones then stay unused until they expire and are deleted.
        let file = self.state().recycled_files.kept.pop_back();
        let recycled = match &file {
            Some(file) => Segment::recycle(&self.env.disk, &file.path, path.clone(), head)?,
            None => None,
        };
        let (segment, taken) = match recycled {
            Some(segment) => (segment, file.map(|file| file.round)),
            None => (Segment::create(&self.env.disk, path, head)?, None),
        };
        let files = &mut self.state().recycled_files;
        files.begun[files.round % RECYCLE_ROUNDS] += 1;
        files.taken = taken;
        Ok(segment)
    }
}
