//! Blank room behind the entries of a segment, so that they need not make its file longer.
//!
//! `fdatasync` writes a file's metadata, too, when the file has become longer: after a write of 1.2 KB it took
//! 300 µs on one disk and 185 µs where room was there. So a small write leaves zeros behind itself, for those that
//! follow; for a big one they would be one more thing to write. The room is given back when the segment takes no
//! more entries, and recovery cuts it off: zeros are no entry.

use std::io::{self, IoSlice};
use std::ops::Range;
use std::sync::atomic::Ordering;

use super::Segment;
use super::spare::is_end_marked;
use crate::disk::{self, File, Open};
use crate::envelope::ALIGN;
use crate::room::Failure;

/// Zeros that are written at once, at most: those of a young segment are as many as it has bytes.
const BLANK_BYTES_MAX: u64 = 256 * 1024;

/// A write of more bytes than this leaves no room behind itself.
const SMALL_BYTES_MAX: u64 = 32 * 1024;

/// What files grow by on most file systems.
pub(super) const BLOCK_BYTES: u64 = 4096;

/// How much is read at a time to see whether it is blank.
const CHUNK_BYTES: u64 = 64 * 1024;

impl Segment {
    /// Leaves blank room behind entries that were written from `start` to `end`, if they had none and were few.
    /// The flush lock is held.
    pub(crate) fn leave_room(&self, file: &dyn File, start: u64, end: u64) -> io::Result<()> {
        if end <= self.file_end.load(Ordering::Relaxed) {
            return Ok(());
        }
        self.ends_at(end);
        if end - start > SMALL_BYTES_MAX {
            return Ok(());
        }
        let room_end = (end + end.min(BLANK_BYTES_MAX)).next_multiple_of(BLOCK_BYTES);
        let zeros = vec![0; (room_end - end) as usize];
        match file.write_at(&[IoSlice::new(&zeros)], end).map_err(Failure::of_write) {
            Ok(()) => {
                self.file_end.store(room_end, Ordering::Relaxed);
                Ok(())
            }
            // Entries may still find some.
            Err(Failure::Full(_)) => self.cut_file(file, end),
            Err(Failure::Final(err)) => Err(err),
        }
    }

    /// Cuts the file where its entries end; whether there was anything behind them, so that it is to be synced. The
    /// flush lock is held.
    pub(crate) fn give_back_room(&self) -> io::Result<bool> {
        let end = self.end();
        if self.file_end.load(Ordering::Relaxed) <= end {
            return Ok(false);
        }
        self.cut_file(&*self.writer()?, end)?;
        Ok(true)
    }

    /// Writes zeros, durably, where nothing but padding lies.
    pub(crate) fn blank(&self, places: &[Range<u64>]) -> io::Result<()> {
        let file = self.disk.open(&self.path, Open::Write)?;
        for place in places {
            let zeros = vec![0; (place.end - place.start) as usize];
            file.write_at(&[IoSlice::new(&zeros)], place.start)?;
        }
        file.sync_data()
    }

    /// Has the file end at `end`, behind which there is no entry. The flush lock is held.
    pub(crate) fn cut_file(&self, file: &dyn File, end: u64) -> io::Result<()> {
        file.set_len(end)?;
        self.ends_at(end);
        Ok(())
    }

    /// Notes that nothing lies in the file behind `end`.
    pub(super) fn ends_at(&self, end: u64) {
        self.file_end.store(end, Ordering::Relaxed);
        self.recycled.store(false, Ordering::Relaxed);
    }
}

/// How many bytes behind the entries of a file, which end at `position`, are more than room for others; `end` is the
/// file's. Of a recycled file that is none or, since nothing tells how far a write has come, all the rest.
pub(crate) fn torn_bytes(
    file: &dyn File,
    generation: u64,
    position: u64,
    end: u64,
) -> io::Result<u64> {
    if is_end_marked(file, generation, position)? {
        return Ok(0);
    }
    Ok(blank_from(file, position, end)? - position)
}

/// Where the blank rest of a file begins, from `position` on; `end` is the file's. Up to an alignment, for entries
/// may end with a few zeros.
fn blank_from(file: &dyn File, mut position: u64, end: u64) -> io::Result<u64> {
    let mut blank_from = position;
    let mut chunk = vec![0; end.saturating_sub(position).min(CHUNK_BYTES) as usize];
    while position < end {
        let wanted = (end - position).min(CHUNK_BYTES) as usize;
        let read = disk::read(file, &mut chunk[..wanted], position)?;
        if read == 0 {
            break;
        }
        if let Some(last) = chunk[..read].iter().rposition(|byte| *byte != 0) {
            blank_from = (position + last as u64 + 1).next_multiple_of(ALIGN).min(end);
        }
        position += read as u64;
    }
    Ok(blank_from)
}
