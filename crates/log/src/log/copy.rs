//! Receives the records of another replica's snapshot.
//!
//! They are written to merged segments in `<group>.copy`, which then replaces the log's directory. Until
//! then the log is unchanged, and recovery deletes the copy.

use std::io::IoSlice;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use tidelog_types::batch::SharedBatch;
use tidelog_types::{LogIndex, LogPosition, Offset};

use super::create::sibling_dir;
use super::salvage::UNFINISHED;
use super::writer::SegmentWriter;
use super::{Log, file_name, lock};
use crate::checkpoint::Checkpoint;
use crate::disk::{self, File};
use crate::error::Error;
use crate::full_disk::Failure;
use crate::log_tail::LogTail;
use crate::segment::{Head, Segment};

/// The extension of the copy's directory.
pub(super) const COPY: &str = "copy";

/// A copy in progress. After an error, it must be dropped. All its methods and its drop may block.
#[derive(Debug)]
pub struct RecordCopy {
    writer: SegmentWriter,
    /// The header and the size of each complete segment. Their first indexes only order the files.
    complete: Vec<(Head, u64)>,
    start: Offset,
    dir: CopyDir,
}

/// A complete and durable copy. See [`CopiedLog::install`].
#[derive(Debug)]
pub struct CopiedLog {
    /// The writer has the empty active segment.
    copy: RecordCopy,
    checkpoint: Checkpoint,
}

/// The exclusive use of `<group>.copy`.
#[derive(Debug)]
struct CopyDir {
    log: Arc<Log>,
    path: PathBuf,
}

impl Log {
    /// Starts a copy of the records from offset `start` on. Blocks.
    ///
    /// # Errors
    /// Another copy exists, the log is closed, or an I/O error.
    pub fn begin_copy(self: &Arc<Self>, start: Offset) -> Result<RecordCopy, Error> {
        if self.is_copying.swap(true, Ordering::AcqRel) {
            return Err(Error::Refused {
                reason: "another snapshot is being installed".to_owned(),
            });
        }
        let dir = CopyDir { log: Arc::clone(self), path: sibling_dir(&self.env, self.group, COPY) };
        dir.change(|| {
            disk::remove_tree(&*self.env.disk, &dir.path)?;
            Ok(self.env.disk.create_dir(&dir.path)?)
        })?;
        let writer = dir.create_segment(LogTail { next_offset: start, ..LogTail::default() })?;
        Ok(RecordCopy { writer, complete: Vec::new(), start, dir })
    }

    /// Whether a copy exists that may replace this log, and may be less compacted.
    #[must_use]
    pub fn is_copying(&self) -> bool {
        self.is_copying.load(Ordering::Acquire)
    }

    /// The size of that copy so far, or 0.
    #[must_use]
    pub fn copy_bytes(&self) -> u64 {
        self.copy_bytes.load(Ordering::Relaxed)
    }
}

impl RecordCopy {
    /// The offsets that have been copied.
    #[must_use]
    pub const fn offsets(&self) -> std::ops::Range<Offset> {
        self.start..self.writer.next_offset
    }

    /// The size of the copy so far.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.writer.bytes + self.complete.iter().map(|(_, bytes)| bytes).sum::<u64>()
    }

    /// Writes the next batches.
    ///
    /// # Errors
    /// If a batch is corrupt or does not start at the next offset, or if a write fails.
    pub fn push(&mut self, batches: Vec<SharedBatch>) -> Result<(), Error> {
        self.writer.push_batches(batches)?;
        self.dir.log.copy_bytes.store(self.bytes(), Ordering::Relaxed);
        Ok(())
    }

    /// Starts the next segment, unless the current one has no offsets.
    ///
    /// # Errors
    /// The log is closed, or an I/O error.
    pub fn roll(&mut self) -> Result<(), Error> {
        let before = self.writer.head.log_tail;
        if before.next_offset == self.writer.next_offset {
            return Ok(());
        }
        self.complete_segment(before.next_index().next())?;
        let end = self.writer.log_tail;
        let last = LogPosition { index: before.next_index(), ..end.last.unwrap_or_default() };
        self.writer = self.dir.create_segment(LogTail { last: Some(last), ..end })?;
        Ok(())
    }

    /// Adds an empty Raft log that starts at `checkpoint`, and syncs the copy.
    ///
    /// # Errors
    /// The records do not end at the checkpoint, the log is closed, or an I/O error.
    pub fn finish(mut self, checkpoint: Checkpoint) -> Result<CopiedLog, Error> {
        let (end, expected) = (self.writer.next_offset, checkpoint.frontier.next_offset);
        if end != expected || checkpoint.index <= self.writer.head.log_tail.next_index() {
            let reason = format!(
                "the records up to offset {end} do not fit the snapshot at offset {expected}"
            );
            return Err(Error::Refused { reason });
        }
        self.complete_segment(checkpoint.index)?;
        self.writer = self.dir.create_segment(checkpoint.frontier)?;
        let CopyDir { log, path } = &self.dir;
        self.dir.change(|| {
            let disk = &*log.env.disk;
            self.writer.file.sync_all()?;
            // A log that is being salvaged must stay offline until it has the entries too.
            if disk.exists(&log.dir.join(UNFINISHED))? {
                disk::try_replace(disk, &path.join(UNFINISHED), b"")?;
            }
            // This also syncs the directory.
            disk::try_replace(
                disk,
                &path.join(file_name(checkpoint.index, "start")),
                &checkpoint.encode(),
            )
        })?;
        Ok(CopiedLog { copy: self, checkpoint })
    }

    fn complete_segment(&mut self, end: LogIndex) -> Result<(), Error> {
        self.writer.end_merged(end)?;
        let SegmentWriter { path, head, file, bytes, index, .. } = &self.writer;
        file.sync_all().map_err(Error::io("sync segment", path))?;
        self.complete.push((*head, *bytes));
        let index = index.encode(head.generation, *bytes);
        let write = |file: &dyn File| file.write_at(&[IoSlice::new(&index)], 0);
        self.dir.change(|| {
            disk::write_new_file(&*self.dir.log.env.disk, &path.with_extension("idx"), write)
                .map(drop)
        })
    }
}

impl CopiedLog {
    /// Like [`Log::reset`], but the new log has the copied records. Blocks.
    ///
    /// # Errors
    /// As for [`Log::reset`]. After [`Error::Full`], the call can be repeated.
    pub fn install(&self) -> Result<(), Error> {
        let RecordCopy { writer, complete, dir: CopyDir { log, path }, .. } = &self.copy;
        let disk = &log.env.disk;
        let segment = |head: Head, file, bytes| {
            let path = log.dir.join(file_name(head.log_tail.next_index(), "log"));
            Segment::new(Arc::clone(disk), path, head, file, bytes)
        };
        log.replace(&self.checkpoint, || {
            let new = sibling_dir(&log.env, log.group, "new");
            disk::remove_tree(&**disk, &new)?;
            disk.rename(path, &new).map_err(Failure::of_write)?;
            disk.sync_dir(&log.env.data)?;
            let active = segment(writer.head, Some(Arc::clone(&writer.file)), writer.bytes);
            active.set_has_checkpoint();
            Ok(complete
                .iter()
                .map(|(head, bytes)| segment(*head, None, *bytes))
                .chain([active])
                .collect())
        })
    }
}

impl CopyDir {
    /// Changes the directory, unless the log is closed: another `Log` may be using it by now.
    fn change(&self, work: impl FnOnce() -> Result<(), Failure>) -> Result<(), Error> {
        let _maintenance = lock(&self.log.maintenance_lock);
        self.log.alive()?;
        work().map_err(|failure| Error::io("copy a snapshot to", &self.path)(failure.into()))
    }

    fn create_segment(&self, log_tail: LogTail) -> Result<SegmentWriter, Error> {
        let _maintenance = lock(&self.log.maintenance_lock);
        self.log.alive()?;
        let head = Head::new(self.log.group, (self.log.env.generations)(), log_tail);
        SegmentWriter::create(
            &self.log,
            self.path.join(file_name(log_tail.next_index(), "log")),
            head,
        )
    }
}

impl Drop for CopyDir {
    fn drop(&mut self) {
        // The next copy or recovery removes what remains.
        let _ = self.change(|| Ok(disk::remove_tree(&*self.log.env.disk, &self.path)?));
        self.log.copy_bytes.store(0, Ordering::Relaxed);
        self.log.is_copying.store(false, Ordering::Release);
    }
}
