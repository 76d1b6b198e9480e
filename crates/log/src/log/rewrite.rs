//! Rewrites a closed segment into a new file that then replaces it. Compaction and repair use this.
//!
//! The new file must hold the same entries as the old one. To verify that, the running checksum at
//! the end of the new file is compared with the one in the next segment's header. The new file gets
//! a new random id (its generation), so the old index file cannot be mistaken for an index of the
//! new file.
//!
//! A *merge* replaces one or more released segments, and keeps only their offsets. It commits by the
//! rename over the first of them. If a crash leaves the others, recovery deletes them.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use tidelog_types::batch::SharedBatch;
use tidelog_types::{LogIndex, Offset};

use super::checkpoint_backups::BACKUP;
use super::repair::CORRUPT_COPY;
use super::writer::SegmentWriter;
use super::{Log, lock, remove_files};
use crate::entry::NewEntry;
use crate::error::Error;
use crate::log_tail::LogTail;
use crate::segment::{Head, Segment};

/// The extension of the temporary file into which a segment is rewritten. The full name is `<first
/// index>.<generation>.rewritten`, where the generation is a random number. Concurrent rewrites of
/// one segment therefore use different files, but only one of them can finish.
pub(super) const REWRITTEN: &str = "rewritten";

/// The rewrite of closed segments, in progress.
#[derive(Debug)]
pub(super) struct Rewrite {
    log: Arc<Log>,
    /// The consecutive segments being replaced. Only a merge has more than one.
    old: Vec<Closed>,
    writer: SegmentWriter,
    /// Whether the temporary file has been renamed into place, so that `drop` must not remove it.
    is_in_place: bool,
}

impl Log {
    /// The closed segment that begins at `first`.
    ///
    /// # Errors
    /// [`Error::Gone`] if no segment starts there, or [`Error::Refused`] if it is the active
    /// segment.
    pub(super) fn closed_segment(&self, first: LogIndex) -> Result<Closed, Error> {
        let state = self.state();
        let at = state.segment_named(first).ok_or(Error::Gone { index: first })?;
        let Some(next) = state.segments.get(at + 1) else {
            return Err(Error::Refused {
                reason: format!("cannot rewrite segment {first}: it is still active"),
            });
        };
        let segment = &state.segments[at];
        let (segment, truncations) = (Arc::clone(segment), segment.truncations());
        Ok(Closed { segment, end: next.head.log_tail, truncations })
    }
}

/// A closed segment, as it was when it was looked up. Truncating the log may since have made it the
/// active segment again.
#[derive(Clone, Debug)]
pub(super) struct Closed {
    pub(super) segment: Arc<Segment>,
    /// The state of the log after the segment's last entry.
    pub(super) end: LogTail,
    /// How many times the segment had been truncated when it was looked up.
    truncations: usize,
}

impl Rewrite {
    /// Starts rewriting a segment by creating the temporary file. Blocks.
    pub(super) fn begin(log: &Arc<Log>, old: Closed) -> Result<Self, Error> {
        // A closed log must not create files: another `Log` may own the directory by now.
        let _maintenance = lock(&log.maintenance_lock);
        log.alive()?;
        let head = Head { generation: (log.env.generations)(), ..old.segment.head };
        let path = old.segment.path_with(&format!("{:016x}.{REWRITTEN}", head.generation));
        let writer = SegmentWriter::create(log, path, head)?;
        Ok(Self { log: Arc::clone(log), old: vec![old], writer, is_in_place: false })
    }

    /// Starts a merge with the released segment `old`. Blocks.
    pub(super) fn begin_merge(log: &Arc<Log>, old: Closed) -> Result<Self, Error> {
        let end = old.end.next_index();
        if end > log.first_index() {
            return Err(Error::Gone { index: old.segment.first_index() });
        }
        let mut merge = Self::begin(log, old)?;
        merge.writer.head.merged_end = Some(end);
        Ok(merge)
    }

    /// Adds the next released segment to a merge.
    pub(super) fn extend(&mut self, next: Closed) {
        self.old.push(next);
    }

    /// The state of the log after the segments being replaced.
    pub(super) fn end(&self) -> LogTail {
        self.old[self.old.len() - 1].end
    }

    /// The entries that have not been written yet. The range is empty when the rewrite is complete.
    pub(super) fn missing(&self) -> Range<LogIndex> {
        self.writer.log_tail.next_index()..self.end().next_index()
    }

    /// The same for the offsets of a merge.
    pub(super) fn missing_offsets(&self) -> Range<Offset> {
        self.writer.next_offset..self.end().next_offset
    }

    /// Writes the next entries to the new file. Blocks.
    ///
    /// # Errors
    /// [`Error::ChainMismatch`] or a similar error if the entries differ from the segment's, or an
    /// I/O error.
    pub(super) fn push(&mut self, entries: Vec<NewEntry>) -> Result<(), Error> {
        let mut indexes = entries.iter().map(|entry| entry.position.index);
        if let Some(index) = indexes.find(|index| !self.missing().contains(index)) {
            let reason = format!("entry {index} is already written or outside the segment");
            return Err(Error::Refused { reason });
        }
        self.writer.push(entries)
    }

    /// Writes the next batches of a merge. Blocks.
    pub(super) fn push_batches(&mut self, batches: Vec<SharedBatch>) -> Result<(), Error> {
        self.writer.push_batches(batches)
    }

    /// The current size of the new file.
    pub(super) const fn bytes(&self) -> u64 {
        self.writer.bytes
    }

    /// The size of the segments being replaced.
    pub(super) fn old_bytes(&self) -> u64 {
        self.old.iter().map(|old| old.segment.end()).sum()
    }

    /// The first segment being replaced.
    pub(super) fn segment(&self) -> &Arc<Segment> {
        &self.old[0].segment
    }

    /// Calls `prepare` under the maintenance lock, then replaces the old segments with the new one, and
    /// returns its size. Blocks.
    ///
    /// # Errors
    /// [`Error::Gone`] if a segment was purged or truncated, [`Error::Refused`] if entries are
    /// missing or differ from the original ones, or an I/O error.
    pub(super) fn finish(mut self, prepare: impl FnOnce() -> io::Result<()>) -> Result<u64, Error> {
        let (log, first) = (Arc::clone(&self.log), Arc::clone(self.segment()));
        if self.writer.head.merged_end.is_some() {
            self.writer.end_merged(self.end().next_index())?;
        }
        // Sync the new file before taking the maintenance lock: the sync is slow, and no other
        // thread uses this file yet.
        self.writer.file.sync_all().map_err(Error::io("replace segment", &first.path))?;
        let _maintenance = lock(&log.maintenance_lock);
        log.alive()?;
        let index = first.first_index();
        let is_unchanged = |old: &Closed| {
            let now = log.closed_segment(old.segment.first_index());
            now.is_ok_and(|now| {
                Arc::ptr_eq(&now.segment, &old.segment) && now.truncations == old.truncations
            })
        };
        if !self.old.iter().all(is_unchanged) {
            return Err(Error::Gone { index });
        }
        if !self.writer.head.leads_to(self.writer.log_tail, self.end()) {
            let reason = format!(
                "cannot replace segment {index}: the new entries differ from the original ones"
            );
            return Err(Error::Refused { reason });
        }
        let uncompactions = log.uncompactions();
        prepare().map_err(Error::io("replace segment", &first.path))?;
        let new = self.switch_in_memory(uncompactions);
        self.switch_on_disk(new).map_err(|err| log.poisoned_by(err))?;
        Ok(self.bytes())
    }

    /// Renames the new file over the first old one, so a crash leaves either all the old segments or
    /// the complete new one.
    fn switch_on_disk(&mut self, new: Arc<Segment>) -> io::Result<()> {
        let disk = &*self.log.env.disk;
        disk.rename(&self.writer.path, &new.path)?;
        self.is_in_place = true;
        disk.sync_dir(&self.log.dir)?;
        new.close();
        if new.is_merged() {
            remove_files(disk, &new.path, &["start", BACKUP])?;
            for old in &self.old[1..] {
                remove_files(
                    disk,
                    &old.segment.path,
                    &["log", "idx", "start", BACKUP, CORRUPT_COPY],
                )?;
            }
            // Only the merged segment marks those files as obsolete, and retention may delete it next.
            disk.sync_dir(&self.log.dir)?;
        }
        // A flush job writes the new index file once there is disk space.
        self.log.state().unindexed.push_back(new);
        self.log.submit();
        Ok(())
    }

    /// Readers can use the new file at once, because it is already open.
    fn switch_in_memory(&self, uncompactions: u64) -> Arc<Segment> {
        let (log, first) = (&self.log, self.segment());
        let SegmentWriter { head, file, bytes, index, .. } = &self.writer;
        let file = Some(Arc::clone(file));
        let new = Arc::new(Segment::new(
            Arc::clone(&log.env.disk),
            first.path.clone(),
            *head,
            file,
            *bytes,
        ));
        new.set_index(index.clone());
        let freed = {
            let mut state = log.state();
            // A pass that began since a repair reset the progress has still read the old segment.
            state.uncompactions += u64::from(state.uncompactions != uncompactions);
            if first.has_checkpoint() && !new.is_merged() {
                new.set_has_checkpoint();
            }
            let at = state.segment_named(first.first_index()).expect("the log holds the segment");
            // Mark the old segments as deleted before unlocking the log's state. A reader that is
            // still using one then gets `Error::Gone`, and retries with the new one.
            state.segments.drain(at..at + self.old.len()).for_each(|old| old.kill());
            state.segments.insert(at, Arc::clone(&new));
            assert!(
                !new.is_merged() || self.end().next_index() <= state.first_index(),
                "only released segments are merged"
            );
            // Evict the segment's entries from the cache. The cached copies may still hold records
            // that compaction has removed from the new file.
            state.evict(self.end().next_index()) + state.reread.clear()
        };
        log.config.cache.give_back(freed);
        new
    }
}

impl Drop for Rewrite {
    fn drop(&mut self) {
        if !self.is_in_place {
            // If the temporary file cannot be removed now, recovery removes it at the next startup.
            let _ = self.log.env.disk.remove_file(&self.writer.path);
        }
    }
}
