//! Removing entries: truncating the end of the log, purging its start, and resetting it.

use std::io;
use std::sync::Arc;

use tidelog_types::{LogIndex, canary};

use super::compacted::Compacted;
use super::create::{build, switch};
use super::flush::NoRoom;
use super::repair::ROTTEN;
use super::{Log, lock};
use crate::checkpoint::StartPoint;
use crate::disk;
use crate::error::Error;
use crate::full_disk::Failure;
use crate::log_tail::Frontier;
use crate::segment::{Head, Index, Segment};

/// A planned truncation: the segment that becomes active, and its new end.
struct Cut {
    end: LogIndex,
    segment: Arc<Segment>,
    position: u64,
    frontier: Frontier,
    index: Index,
}

impl Log {
    /// Durably removes all entries after `last`, or all entries if it is `None`. Blocks.
    ///
    /// Pending entries are flushed first, so that their callbacks are called. The durable mark is
    /// lowered before the files are truncated, so that a crash in between cannot make the log look
    /// corrupt.
    ///
    /// # Errors
    /// [`Error::Full`] if pending entries cannot be written, [`Error::Refused`] if `last` was
    /// purged, corruption, or an I/O error.
    pub fn truncate_after(&self, last: Option<LogIndex>) -> Result<(), Error> {
        let _upkeep = lock(&self.upkeep);
        let _turn = lock(&self.turn);
        let (cut, dropped) = loop {
            self.settle()?;
            let first = self.first_index();
            let end = last.map_or(first, LogIndex::next);
            if end < first {
                return Err(Error::Refused {
                    reason: format!("cannot truncate to {end}, the log begins at {first}"),
                });
            }
            if end >= self.frontier().next_index() {
                return Ok(());
            }
            let cut = self.plan_cut(end)?;
            let lowered = self.env.votes.try_lower_mark(self.group, cut.end);
            lowered.map_err(|err| self.failed(err))?;
            // Start over if entries were appended during the I/O above.
            if let Some(dropped) = self.cut_memory(&cut) {
                break (cut, dropped);
            }
        };
        self.cut_disk(&cut, &dropped).map_err(|err| {
            let poisoned = self.poisoned_by(err);
            self.forget_nothing();
            poisoned
        })?;
        self.state().synced_end = cut.end;
        Ok(())
    }

    /// Flushes until nothing is pending.
    pub(super) fn settle(&self) -> Result<(), Error> {
        while self.state().has_pending() {
            self.alive()?;
            if let Err(NoRoom) = self.flush_pending() {
                self.await_room();
                return Err(Error::Full);
            }
        }
        self.alive()
    }

    fn plan_cut(&self, end: LogIndex) -> Result<Cut, Error> {
        let first = Arc::clone(self.state().first());
        let (segment, position, frontier) = if end == first.first_index() {
            let frontier = first.head.frontier;
            (first, Head::BYTES as u64, frontier)
        } else {
            let last = LogIndex(end.0 - 1);
            let (segment, entry) = self.find(last)?;
            (segment, entry.end, entry.envelope.header.frontier())
        };
        let mut index = segment.with_index(Clone::clone)?;
        index.cut(end);
        Ok(Cut { end, segment, position, frontier, index })
    }

    /// Truncates the in-memory state and returns the segments to delete, or `None` if new entries
    /// are pending.
    fn cut_memory(&self, cut: &Cut) -> Option<Vec<Arc<Segment>>> {
        let (freed, dropped) = {
            let mut state = self.state();
            if state.has_pending() {
                return None;
            }
            let keep = state.segment_of(LogIndex(cut.end.0.saturating_sub(1))).unwrap_or(0) + 1;
            let dropped: Vec<_> = state.segments.drain(keep..).collect();
            dropped.iter().for_each(|segment| segment.kill());
            cut.segment.cut(cut.position);
            cut.segment.set_index(cut.index.clone());
            state.starts.retain(|index, _| *index < cut.end);
            state.frontier = cut.frontier;
            state.written = cut.frontier;
            state.synced_end = state.synced_end.min(cut.end);
            state.fill = cut.position;
            // A closed segment may be active again. A running compaction would skip it, so keep
            // that pass from saving its progress.
            state.uncompactions += 1;
            (state.cut_tail(cut.end), dropped)
        };
        self.config.cache.give_back(freed);
        Some(dropped)
    }

    fn cut_disk(&self, cut: &Cut, dropped: &[Arc<Segment>]) -> io::Result<()> {
        let disk = &*self.env.disk;
        // Delete segments newest first and sync each time, so that a crash cannot leave a gap.
        // Delete the checkpoint first: recovery treats a checkpoint without its segment as
        // corruption.
        for segment in dropped.iter().rev() {
            if disk::remove_if_there(disk, &segment.beside("start"))? {
                disk.sync_dir(&self.dir)?;
            }
            disk::remove_if_there(disk, &segment.beside("idx"))?;
            disk.remove_file(&segment.path)?;
            disk.sync_dir(&self.dir)?;
        }
        if disk::remove_if_there(disk, &cut.segment.beside("idx"))? {
            disk.sync_dir(&self.dir)?;
        }
        let file = cut.segment.writer()?;
        file.set_len(cut.position)?;
        file.sync_all()
    }

    /// Deletes the oldest segments whose entries are all at or below `upto`. The new first segment
    /// must have its checkpoint on disk, and the active segment is always kept. Blocks.
    pub fn purge(&self, upto: LogIndex) -> Result<(), Error> {
        let _upkeep = lock(&self.upkeep);
        self.alive()?;
        let (freed, purged) = {
            let mut state = self.state();
            let may_be_first = |s: &Arc<Segment>| s.started() && s.first_index() <= upto.next();
            let Some(first) = state.segments.iter().rposition(may_be_first) else { return Ok(()) };
            let one_more =
                usize::from(canary!(PurgePassesStart) && first + 1 < state.segments.len());
            let purged: Vec<_> = state.segments.drain(..first + one_more).collect();
            // Do this under the lock, so a reader that no longer finds a segment also sees it as
            // dead.
            purged.iter().for_each(|segment| segment.kill());
            let end = state.first_index();
            (state.evict(end), purged)
        };
        self.config.cache.give_back(freed);
        self.remove_oldest(&purged).map_err(|err| self.poisoned_by(err))
    }

    /// Deletes segments oldest first, so that a crash cannot leave a gap. Each is deleted before
    /// its checkpoint, because recovery treats a first segment without a checkpoint as corruption.
    fn remove_oldest(&self, purged: &[Arc<Segment>]) -> io::Result<()> {
        let disk = &*self.env.disk;
        for segment in purged {
            self.discard(segment)?;
            disk::remove_if_there(disk, &segment.beside("idx"))?;
            disk::remove_if_there(disk, &segment.beside("start"))?;
            disk::remove_if_there(disk, &segment.beside(ROTTEN))?;
        }
        Ok(())
    }

    /// Replaces the log with an empty one that starts at the checkpoint `start`, to install a
    /// snapshot. Blocks.
    ///
    /// The new log is built in another directory and renamed into place, so a crash leaves either
    /// the old log or the new one.
    ///
    /// # Errors
    /// [`Error::Full`] if the new log or pending entries cannot be written, [`Error::Refused`] if
    /// the checkpoint is invalid, or an I/O error.
    pub fn reset(&self, start: StartPoint) -> Result<(), Error> {
        if start.frontier.next_index() != start.index || start.index == LogIndex::ZERO {
            return Err(Error::Refused {
                reason: format!(
                    "cannot reset the log: invalid checkpoint at index {}",
                    start.index
                ),
            });
        }
        let _upkeep = lock(&self.upkeep);
        let _turn = lock(&self.turn);
        self.settle()?;
        let segment = self.reset_disk(&start).map_err(|err| self.failed(err))?;
        let freed = {
            let mut state = self.state();
            let freed = state.drop_tail();
            state.segments.drain(..).for_each(|segment| segment.kill());
            state.segments.push_back(Arc::new(segment));
            state.planned.clear();
            state.unindexed.clear();
            state.starts.clear();
            state.spares.clear();
            state.frontier = start.frontier;
            state.written = start.frontier;
            state.synced_end = start.index;
            state.fill = Head::BYTES as u64;
            state.compacted = Compacted::default();
            state.rolls = false;
            state.uncompactions += 1;
            freed
        };
        self.config.cache.give_back(freed);
        self.env.votes.raise_mark(self.group, start.index);
        Ok(())
    }

    fn reset_disk(&self, start: &StartPoint) -> Result<Segment, Failure> {
        // The new log is empty. A durable mark beyond its end would make recovery report
        // corruption.
        self.env.votes.try_lower_mark(self.group, start.index)?;
        let generation = (self.env.generations)();
        let head = Head { group: self.group, generation, frontier: start.frontier };
        let segment = build(&self.env, head, start)?;
        // After the switch, an old segment's path may refer to a file of the new log.
        self.state().segments.iter().for_each(|segment| segment.kill());
        switch(&self.env, self.group)?;
        Ok(segment)
    }
}
