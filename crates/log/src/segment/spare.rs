//! The file of a deleted segment, taken for a new one.
//!
//! Writing over blocks that a file has is cheaper than making it longer: nothing is allocated, and a sync writes no
//! metadata. What the file held is not erased first, which would have everything written twice. It never passes for
//! entries, for their tags and checksums are of another generation. So that it does not look like damage either, every
//! write into it ends with a mark, which the next one writes over:
//!
//! ```text
//! | head | entries | end mark: the generation, inverted, 8 bytes | zeros up to a block | what the file held |
//! ```

use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::blank::BLOCK_BYTES;
use super::{Head, Segment};
use crate::disk::{self, Disk, File, Open};
use crate::room::Failure;

/// The extension of a file that waits to be taken.
pub(crate) const SPARE: &str = "spare";

impl Segment {
    /// As [`Segment::create`], but of the file at `spare`. It gets its name once it has its new head on stable storage.
    /// `None` when it is of no use, and gone.
    pub(crate) fn recycle(
        disk: &Arc<dyn Disk>,
        spare: &Path,
        path: PathBuf,
        head: Head,
    ) -> io::Result<Option<Self>> {
        let file = match disk.open(spare, Open::Write) {
            // Somebody has made room.
            Err(err) if err.kind() == io::ErrorKind::NotFound => return Ok(None),
            opened => opened?,
        };
        // A backup by hard links would be written over.
        if file.links()? > 1 {
            return disk.remove_file(spare).map(|()| None);
        }
        let start = Head::BYTES as u64;
        let segment = Self::new(Arc::clone(disk), path, head, Some(Arc::clone(&file)), start);
        segment.file_end.store(file.len()?, Ordering::Relaxed);
        segment.recycled.store(true, Ordering::Relaxed);
        let (head, mark) = (head.encode(), segment.end_mark(start));
        let named = file
            .write_at(&[IoSlice::new(&head), IoSlice::new(&mark)], 0)
            .and_then(|()| file.sync_all())
            .and_then(|()| disk.rename(spare, &segment.path));
        match named.map_err(Failure::of_write) {
            Ok(()) => {}
            Err(Failure::Full(_)) => return disk.remove_file(spare).map(|()| None),
            Err(Failure::Final(err)) => return Err(err),
        }
        disk.sync_dir(segment.path.parent().expect("a segment lies in a directory"))?;
        Ok(Some(segment))
    }

    /// What is to be written behind entries that end at `end`: nothing, unless what the file held before lies there.
    /// The zeros spare the system reading the rest of the block. The flush lock is held.
    pub(crate) fn end_mark(&self, end: u64) -> Vec<u8> {
        let Some(file_end) = self.leftovers_behind(end) else { return Vec::new() };
        let mut mark = end_mark(self.head.generation).to_vec();
        let block_end = (end + mark.len() as u64).next_multiple_of(BLOCK_BYTES);
        mark.resize((block_end.min(file_end) - end) as usize, 0);
        mark
    }

    /// Whether a read has met damage in the file: its blocks are not to be written to again.
    pub(crate) fn has_shown_damage(&self) -> bool {
        self.damaged.load(Ordering::Relaxed)
    }

    /// Whether some of what the file held before is still in it. The flush lock is held.
    pub(crate) fn holds_leftovers(&self) -> bool {
        self.leftovers_behind(self.end()).is_some()
    }

    /// Where the file ends, if some of what it held before lies behind `position`.
    fn leftovers_behind(&self, position: u64) -> Option<u64> {
        let file_end = self.file_end.load(Ordering::Relaxed);
        (self.recycled.load(Ordering::Relaxed) && position < file_end).then_some(file_end)
    }
}

/// Whether the entries of a file are marked to end at `position`.
pub(super) fn is_end_marked(file: &dyn File, generation: u64, position: u64) -> io::Result<bool> {
    let mut found = [0; 8];
    let read = disk::read(file, &mut found, position)?;
    Ok(found[..read] == end_mark(generation))
}

const fn end_mark(generation: u64) -> [u8; 8] {
    (!generation).to_be_bytes()
}
