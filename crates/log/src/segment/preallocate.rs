//! Preallocation: zeros after a segment's last entry, so that small appends don't grow the file.
//!
//! If a file has grown, `fdatasync` must also write its metadata. On one disk, syncing a 1.2 KB
//! write took 300 µs when the file grew and 185 µs when it didn't. So a small write that grows the
//! file also writes zeros after itself. A large write doesn't, because the zeros would add to its
//! I/O. The zeros are truncated when the segment is closed, and by recovery.

use std::io::{self, IoSlice};
use std::ops::Range;
use std::sync::atomic::Ordering;

use super::Segment;
use super::recycle::is_end_marked;
use crate::disk::{self, File, Open};
use crate::envelope::ALIGN;
use crate::full_disk::Failure;

/// The most space that is preallocated at once. A segment that is smaller than this preallocates
/// only as many bytes as it already holds.
const PREALLOCATE_BYTES_MAX: u64 = 256 * 1024;

/// Space is preallocated only after writes of at most this many bytes.
const SMALL_BYTES_MAX: u64 = 32 * 1024;

/// The allocation unit of most file systems.
pub(super) const BLOCK_BYTES: u64 = 4096;

/// The read size when checking whether the rest of a file is all zeros.
const CHUNK_BYTES: u64 = 64 * 1024;

impl Segment {
    /// Preallocates space after the entries written from `start` to `end`, if that write was small
    /// and grew the file. The caller holds the flush lock.
    pub(crate) fn preallocate(&self, file: &dyn File, start: u64, end: u64) -> io::Result<()> {
        if end <= self.file_end.load(Ordering::Relaxed) {
            return Ok(());
        }
        self.ends_at(end);
        if end - start > SMALL_BYTES_MAX {
            return Ok(());
        }
        let preallocated_end = (end + end.min(PREALLOCATE_BYTES_MAX)).next_multiple_of(BLOCK_BYTES);
        let zeros = vec![0; (preallocated_end - end) as usize];
        match file.write_at(&[IoSlice::new(&zeros)], end).map_err(Failure::of_write) {
            Ok(()) => {
                self.file_end.store(preallocated_end, Ordering::Relaxed);
                Ok(())
            }
            // The disk is full, and preallocation is optional. Remove the zeros that were written,
            // so that log entries can use that space.
            Err(Failure::Full(_)) => self.truncate_file(file, end),
            Err(Failure::Final(err)) => Err(err),
        }
    }

    /// Truncates the file after its last entry. Returns whether anything was removed, in which case
    /// the file must be synced. The caller holds the flush lock.
    pub(crate) fn release_preallocated(&self) -> io::Result<bool> {
        let end = self.end();
        if self.file_end.load(Ordering::Relaxed) <= end {
            return Ok(false);
        }
        self.truncate_file(&*self.writer()?, end)?;
        Ok(true)
    }

    /// Durably overwrites the given byte ranges of the file with zeros. They must hold only the
    /// padding between entries.
    pub(crate) fn zero_padding(&self, places: &[Range<u64>]) -> io::Result<()> {
        let file = self.disk.open(&self.path, Open::Write)?;
        for place in places {
            let zeros = vec![0; (place.end - place.start) as usize];
            file.write_at(&[IoSlice::new(&zeros)], place.start)?;
        }
        file.sync_data()
    }

    /// Truncates the file to `end`, which must not cut off any entry. The caller holds the flush
    /// lock.
    pub(crate) fn truncate_file(&self, file: &dyn File, end: u64) -> io::Result<()> {
        file.set_len(end)?;
        self.ends_at(end);
        Ok(())
    }

    /// Records that the file ends at `end`, with no preallocated or recycled space after it.
    pub(super) fn ends_at(&self, end: u64) {
        self.file_end.store(end, Ordering::Relaxed);
        self.recycled.store(false, Ordering::Relaxed);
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
