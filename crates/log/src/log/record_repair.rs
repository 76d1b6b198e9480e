//! Repairs a corrupt released segment. Other replicas may no longer have its Raft entries, so they send
//! the committed batches at the damaged offsets. The result is a merged segment.

use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use tidelog_types::batch::SharedBatch;
use tidelog_types::{LogIndex, Offset};

use super::Log;
use super::repair::{CHUNK_BYTES, replace_corrupt};
use super::rewrite::Rewrite;
use crate::disk::Route;
use crate::error::Error;
use crate::segment::{Scanned, Scanner};

/// The repair of one released segment, in progress.
#[derive(Debug)]
pub struct RecordRepair {
    log: Arc<Log>,
    rewrite: Rewrite,
    /// `None` if the file is missing.
    scanner: Option<Scanner>,
    /// The next intact entry of the corrupt file.
    intact: Option<Scanned>,
}

impl Log {
    /// Like [`Log::repair_segment`], for a segment below [`Log::first_index`]. Blocks.
    ///
    /// # Errors
    /// [`Error::Gone`] if no released segment starts at `first`, or an I/O error.
    pub fn repair_records(self: &Arc<Self>, first: LogIndex) -> Result<RecordRepair, Error> {
        let closed = self.closed_segment(first)?;
        self.uncompact(closed.segment.base_offset())?;
        let mut scanner = closed.segment.scan_if_exists(CHUNK_BYTES, Route::PageCache)?;
        let rewrite = Rewrite::begin_merge(self, closed)?;
        let intact = scanner.as_mut().and_then(Scanner::next_intact);
        let mut repair = RecordRepair { log: Arc::clone(self), rewrite, scanner, intact };
        repair.push(Vec::new())?;
        Ok(repair)
    }
}

impl RecordRepair {
    /// The offsets that the repair needs next from another replica, if any.
    #[must_use]
    pub fn wanted(&self) -> Range<Offset> {
        let Range { start, end } = self.rewrite.missing_offsets();
        start
            ..self.intact.as_ref().map_or(end, |intact| intact.envelope.header.base_offset.min(end))
    }

    /// Writes the next wanted batches, and copies the intact ones that follow them. Blocks.
    ///
    /// # Errors
    /// If a batch is corrupt or does not start at the next offset, or if a write fails.
    pub fn push(&mut self, batches: Vec<SharedBatch>) -> Result<(), Error> {
        self.rewrite.push_batches(batches)?;
        loop {
            let next = self.rewrite.missing_offsets().start;
            let reached = self.intact.take_if(|intact| intact.envelope.header.base_offset <= next);
            let Some(entry) = reached else { return Ok(()) };
            // The disk may have written an earlier entry to the wrong place.
            if entry.envelope.header.base_offset == next {
                self.rewrite.push_batches(entry.into_batches().collect())?;
            }
            self.intact = self.scanner.as_mut().and_then(Scanner::next_intact);
        }
    }

    /// Like [`SegmentRepair::finish`](super::SegmentRepair::finish). Blocks.
    ///
    /// # Errors
    /// The segment has been replaced or deleted, offsets are missing, or an I/O error.
    pub fn finish(self) -> Result<PathBuf, Error> {
        replace_corrupt(&self.log, self.rewrite)
    }
}
