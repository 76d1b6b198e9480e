//! Reusing a deleted segment's file for a new segment.
//!
//! Overwriting a file is cheaper than growing one: no blocks are allocated, and fdatasync writes no
//! metadata. The deleted segment's data is not erased first, because that would double the I/O.
//!
//! Each segment seeds its checksums with its own random number (its generation), so the old data
//! cannot pass for valid entries. It could still look like corruption. To prevent that, every write
//! ends with a marker that shows where the entries end. The next write overwrites the marker:
//!
//! ```text
//! | header | entries | end marker: inverted generation, 8 bytes | zeros to block end | old data |
//! ```

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::{Head, Segment};
use crate::disk::{self, Disk, File, Open, Route};
use crate::full_disk::Failure;

/// The file name extension of a deleted segment's file that is kept for reuse.
pub(crate) const RECYCLED: &str = "spare";

/// The size of the marker after the entries of a reused file.
pub(super) const END_MARK_BYTES: u64 = 8;

impl Segment {
    /// Like [`Segment::create`], but reuses the file at `source`. The file is renamed only after
    /// its new header is synced. Returns `None` if the file cannot be reused, in which case it no
    /// longer exists.
    pub(crate) fn recycle(
        disk: &Arc<dyn Disk>,
        source: &Path,
        path: PathBuf,
        head: Head,
    ) -> io::Result<Option<Self>> {
        let file = match disk.open(source, Open::Write) {
            // The file that was kept for reuse has been deleted, for example by an operator freeing
            // disk space.
            Err(err) if err.kind() == io::ErrorKind::NotFound => return Ok(None),
            opened => opened?,
        };
        // Don't overwrite a file that has other hard links: they may be a backup.
        if file.links()? > 1 {
            return disk.remove_file(source).map(|()| None);
        }
        let start = Head::BYTES as u64;
        let segment = Self::new(Arc::clone(disk), path, head, Some(Arc::clone(&file)), start);
        let bytes = file.len()?;
        segment.file_end.store(bytes, Ordering::Relaxed);
        segment.leftovers_end.store(bytes, Ordering::Relaxed);
        // A write without entries has the header and the marker.
        let named = segment
            .write(Route::Direct, |_| {})
            .and_then(|()| file.sync_all())
            .and_then(|()| disk.rename(source, &segment.path));
        match named.map_err(Failure::of_write) {
            Ok(()) => {}
            Err(Failure::Full(_)) => return disk.remove_file(source).map(|()| None),
            Err(Failure::Final(err)) => return Err(err),
        }
        disk.sync_dir(segment.path.parent().expect("a segment lies in a directory"))?;
        Ok(Some(segment))
    }

    /// Whether a read has found corruption in this file. Its blocks may be bad, so it is not
    /// recycled.
    pub(crate) fn has_shown_damage(&self) -> bool {
        self.damaged.load(Ordering::Relaxed)
    }

    /// Whether the file still holds data from before it was recycled. The caller holds the flush
    /// lock.
    pub(crate) fn holds_leftovers(&self) -> bool {
        self.has_leftovers_after(self.end())
    }

    /// Whether this is a reused file that still has a deleted segment's data after byte `position`.
    pub(super) fn has_leftovers_after(&self, position: u64) -> bool {
        position < self.leftovers_end.load(Ordering::Relaxed)
    }
}

/// Whether the bytes at `position` are the marker that separates a reused file's entries from its
/// old data.
pub(crate) fn is_end_marked(file: &dyn File, generation: u64, position: u64) -> io::Result<bool> {
    let mut found = [0; END_MARK_BYTES as usize];
    let read = disk::read(file, &mut found, position)?;
    Ok(found[..read] == end_mark(generation))
}

/// The marker that follows the entries of a reused file.
pub(crate) const fn end_mark(generation: u64) -> [u8; END_MARK_BYTES as usize] {
    (!generation).to_be_bytes()
}
