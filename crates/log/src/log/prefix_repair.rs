//! Restores the oldest records of a log that has lost its first segments, while its Raft group keeps
//! running.
//!
//! Raft does not need those entries, so the records come back as one merged segment before the others.
//! The rename of that file commits the repair, and recovery deletes an unfinished one.

use std::ops::Range;
use std::sync::Arc;

use tidelog_types::batch::SharedBatch;
use tidelog_types::{LogIndex, LogPosition, Offset};

use super::rewrite::REWRITTEN;
use super::writer::SegmentWriter;
use super::{Log, file_name, lock};
use crate::error::Error;
use crate::log_tail::LogTail;
use crate::segment::{Head, Segment};

/// The repair of a log's start, in progress. All its methods and its drop may block.
#[derive(Debug)]
pub struct PrefixRepair {
    log: Arc<Log>,
    start: Offset,
    /// The header of the log's first segment.
    next: Head,
    /// Created with the first batch, which may begin before `start`.
    writer: Option<SegmentWriter>,
}

impl Log {
    /// Starts restoring the records from `start` up to the first segment. The result needs
    /// [`FeatureLevel::MERGING`](tidelog_types::FeatureLevel::MERGING).
    ///
    /// # Errors
    /// [`Error::Refused`] if the first segment has index 0, so that no file can precede it.
    pub fn repair_prefix(self: &Arc<Self>, start: Offset) -> Result<PrefixRepair, Error> {
        let next = self.state().first().head;
        if next.log_tail.next_index() == LogIndex::ZERO {
            let reason = "this replica was copied without them: move it to another broker";
            return Err(Error::Refused { reason: reason.to_owned() });
        }
        Ok(PrefixRepair { log: Arc::clone(self), start, next, writer: None })
    }
}

impl PrefixRepair {
    /// The offsets that the repair still needs from another replica.
    #[must_use]
    pub fn wanted(&self) -> Range<Offset> {
        let start = self.writer.as_ref().map_or(self.start, |writer| writer.next_offset);
        start..self.next.log_tail.next_offset
    }

    /// Writes the next wanted batches.
    ///
    /// # Errors
    /// If a batch is corrupt or does not start at the next offset, or if a write fails.
    pub fn push(&mut self, batches: Vec<SharedBatch>) -> Result<(), Error> {
        let Some(first) = batches.first() else { return Ok(()) };
        let writer = match self.writer.take() {
            Some(writer) => writer,
            None => self.create_writer(first.base_offset().min(self.start))?,
        };
        self.writer.insert(writer).push_batches(batches)
    }

    /// Adds the restored records to the log.
    ///
    /// # Errors
    /// [`Error::Gone`] if the log's start has changed, [`Error::Refused`] if offsets are missing, or an
    /// I/O error.
    pub fn finish(mut self) -> Result<(), Error> {
        let (log, wanted, end) = (Arc::clone(&self.log), self.wanted(), self.next.log_tail);
        let Some(writer) = self.writer.as_mut().filter(|_| wanted.start == wanted.end) else {
            let reason =
                format!("the restored records end at {}, not {}", wanted.start, wanted.end);
            return Err(Error::Refused { reason });
        };
        writer.end_merged(end.next_index())?;
        writer.file.sync_all().map_err(Error::io("sync segment", &writer.path))?;

        let _maintenance = lock(&log.maintenance_lock);
        log.alive()?;
        if log.state().first().head.log_tail != end {
            return Err(Error::Gone { index: end.next_index() });
        }
        let (disk, head) = (&log.env.disk, writer.head);
        let path = log.dir.join(file_name(head.log_tail.next_index(), "log"));
        // The other replica may still have records that this one has compacted away.
        let noted = log.uncompact_within(head.log_tail.next_offset);
        noted.map_err(Error::io("reset the compaction progress of", &log.dir))?;
        disk.rename(&writer.path, &path).map_err(Error::io("restore segment", &path))?;
        disk.sync_dir(&log.dir).map_err(|err| log.poisoned_by(err))?;

        let segment = Arc::new(Segment::new(Arc::clone(disk), path, head, None, writer.bytes));
        segment.set_index(writer.index.clone());
        self.writer = None;
        let mut state = log.state();
        state.released.include(end.next_index());
        state.segments.push_front(Arc::clone(&segment));
        state.unindexed.push_back(segment);
        drop(state);
        log.submit();
        Ok(())
    }

    fn create_writer(&self, start: Offset) -> Result<SegmentWriter, Error> {
        let log = &self.log;
        let _maintenance = lock(&log.maintenance_lock);
        log.alive()?;
        // The index of a merged segment only orders the files, so take the highest that is free.
        let index = LogIndex(self.next.log_tail.next_index().0 - 1);
        let last = index.0.checked_sub(1).map(LogIndex);
        let last = last.map(|index| LogPosition { index, ..LogPosition::default() });
        let log_tail = LogTail { last, next_offset: start, ..LogTail::default() };
        let head = Head::new(log.group, (log.env.generations)(), log_tail);
        let name = file_name(index, &format!("{:016x}.{REWRITTEN}", head.generation));
        SegmentWriter::create(log, log.dir.join(name), head)
    }
}

impl Drop for PrefixRepair {
    fn drop(&mut self) {
        if let Some(writer) = &self.writer {
            // If the temporary file cannot be removed now, recovery removes it at the next startup.
            let _ = self.log.env.disk.remove_file(&writer.path);
        }
    }
}
