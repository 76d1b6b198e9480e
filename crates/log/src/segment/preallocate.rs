//! Preallocation: space after a segment's last entry, which reads as zeros. It is truncated when the
//! segment is closed, and by recovery.

use std::io;
use std::sync::atomic::Ordering;

use super::Segment;
use super::recycle::{END_MARK_BYTES, is_end_marked};
use crate::disk::{self, BLOCK_BYTES, BlockWriter, File, Route};
use crate::envelope::ALIGN;
use crate::full_disk::Failure;

/// The most space that is preallocated at once. A segment that is smaller than this preallocates
/// only as many bytes as it already holds.
const PREALLOCATE_BYTES_MAX: u64 = 256 * 1024;

/// The read size when checking whether the rest of a file is all zeros.
const CHUNK_BYTES: u64 = 64 * 1024;

/// How space is preallocated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Preallocation {
    /// By writing zeros, so that the `fdatasync` of a later write need not write the file's metadata.
    /// On one disk, syncing 1.2 kB took 300 µs when the file grew, and 185 µs when it didn't.
    Zeros,
    /// By reserving blocks, which needs no I/O. A later write then cannot find the disk full.
    Reserved,
}

impl Segment {
    /// Whether the file is long enough for a write of entries up to the position `end`.
    pub(crate) fn has_room_to(&self, end: u64) -> bool {
        (end + END_MARK_BYTES).next_multiple_of(BLOCK_BYTES as u64) <= self.file_end()
    }

    /// Extends the file beyond the position `end`, unless it has room for entries up to there. The
    /// caller holds the flush lock.
    pub(crate) fn preallocate(&self, end: u64, how: Preallocation) -> Result<(), Failure> {
        if self.has_room_to(end) {
            return Ok(());
        }
        let (file, start) = (self.writer()?, self.file_end());
        let new_end = (end + end.min(PREALLOCATE_BYTES_MAX)).next_multiple_of(BLOCK_BYTES as u64);
        let extended = match how {
            Preallocation::Zeros => {
                let start = start.next_multiple_of(BLOCK_BYTES as u64);
                let mut zeros = BlockWriter::new(&*file, start, Route::Direct);
                zeros.pad_to(new_end);
                zeros.finish().map(|_| ())
            }
            Preallocation::Reserved => file.allocate(start..new_end),
        };
        let extended = extended.map_err(Failure::of_write);
        match extended {
            Ok(()) => self.file_end.store(new_end, Ordering::Relaxed),
            // Free the part that fitted, so that entries can use that space.
            Err(Failure::Full(_)) => file.set_len(start)?,
            Err(Failure::Final(_)) => {}
        }
        extended
    }

    /// Truncates the file after its last entry. Returns whether anything was removed, in which case
    /// the file must be synced. The caller holds the flush lock.
    pub(crate) fn release_preallocated(&self) -> io::Result<bool> {
        let has_more = self.file_end() > self.end();
        if has_more {
            self.truncate_file()?;
        }
        Ok(has_more)
    }

    /// Truncates the file after its last entry. The caller holds the flush lock.
    pub(crate) fn truncate_file(&self) -> io::Result<()> {
        assert_eq!(self.stored_end(), self.end(), "late entries keep their reserved space");
        self.writer()?.set_len(self.end())?;
        self.ends_at(self.end());
        Ok(())
    }

    /// Records that the file ends at `end`, with no preallocated or recycled space after it.
    pub(super) fn ends_at(&self, end: u64) {
        self.file_end.store(end, Ordering::Relaxed);
        self.leftovers_end.store(0, Ordering::Relaxed);
    }

    fn file_end(&self) -> u64 {
        self.file_end.load(Ordering::Relaxed)
    }
}

/// Counts the bytes that an interrupted write left after the last valid entry. That entry ends at
/// `position`, and the file ends at `end`. Trailing zeros don't count.
///
/// In a reused file, the interrupted write cannot be told from the old data after it, so both are
/// counted. The result is 0 if the marker that ends a complete write is at `position`.
pub(crate) fn torn_bytes(
    file: &dyn File,
    generation: u64,
    position: u64,
    end: u64,
) -> io::Result<u64> {
    if is_end_marked(file, generation, position)? {
        return Ok(0);
    }
    Ok(zeros_from(file, position, end)? - position)
}

/// Finds where the trailing zeros start between `position` and the file's `end`. The result is
/// rounded up to the next position at which an entry could start, because an entry can itself end
/// with zeros.
fn zeros_from(file: &dyn File, mut position: u64, end: u64) -> io::Result<u64> {
    let mut zeros_from = position;
    let mut chunk = vec![0; end.saturating_sub(position).min(CHUNK_BYTES) as usize];
    while position < end {
        let wanted = (end - position).min(CHUNK_BYTES) as usize;
        let read = disk::read(file, &mut chunk[..wanted], position)?;
        if read == 0 {
            break;
        }
        if let Some(last) = chunk[..read].iter().rposition(|byte| *byte != 0) {
            zeros_from = (position + last as u64 + 1).next_multiple_of(ALIGN).min(end);
        }
        position += read as u64;
    }
    Ok(zeros_from)
}
