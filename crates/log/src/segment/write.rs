//! Writing entries to the active segment's file.
//!
//! A write consists of whole blocks. It repeats the entries in the last, partial block of the
//! previous write, and ends with zeros that the next write replaces:
//!
//! ```text
//!          stored end                          new stored end
//! | block | repeated | new entries | block | new entries | zeros |
//! ```
//!
//! The repeated bytes are unchanged, so a torn write leaves them intact if the device writes each
//! sector atomically. The kernel's write-back of a page has the same condition.

use std::io::{self, IoSlice};
use std::ops::Range;
use std::sync::atomic::Ordering;

use super::recycle::end_mark;
use super::{Head, Segment, lock};
use crate::disk::{self, BLOCK_BYTES, BlockWriter, File, Open, Route};

impl Segment {
    /// Writes the bytes that `encode` supplies after the stored entries, without syncing them. After
    /// a success, the caller passes their end to [`Segment::set_stored_end`].
    pub(crate) fn write(
        &self,
        route: Route,
        encode: impl FnOnce(&mut BlockWriter<'_>),
    ) -> io::Result<()> {
        let mut partial_block = lock(&self.partial_block);
        let (file, start) = (self.writer()?, self.stored_end());
        let repeated = (start % BLOCK_BYTES as u64) as usize;
        if partial_block.len() != repeated {
            *partial_block = self.read_before(&*file, start, repeated)?;
        }
        let mut blocks = BlockWriter::new(&*file, start - repeated as u64, route);
        blocks.put(&partial_block);
        encode(&mut blocks);
        let next_partial_block = blocks.partial_block().to_vec();
        if self.has_leftovers_after(blocks.position()) {
            blocks.put(&end_mark(self.head.generation));
        }
        self.file_end.fetch_max(blocks.finish()?, Ordering::Relaxed);
        *partial_block = next_partial_block;
        Ok(())
    }

    /// Lets scans read the file up to `end`.
    pub(crate) fn set_stored_end(&self, end: u64) {
        self.stored_end.store(end, Ordering::Release);
    }

    /// Durably overwrites the given byte ranges of the file with zeros. They must hold only the
    /// padding between entries.
    pub(crate) fn zero_padding(&self, places: &[Range<u64>]) -> io::Result<()> {
        // Hold up appends. The kernel would write a dirty page over their direct write to its block.
        let mut partial_block = lock(&self.partial_block);
        partial_block.clear();
        let file = self.disk.open(&self.path, Open::Write)?;
        for place in places {
            let zeros = vec![0; (place.end - place.start) as usize];
            file.write_at(&[IoSlice::new(&zeros)], place.start)?;
        }
        file.sync_data()
    }

    /// The file's `bytes` bytes before the position `end`.
    fn read_before(&self, file: &dyn File, end: u64, bytes: usize) -> io::Result<Vec<u8>> {
        if end == Head::BYTES as u64 {
            return Ok(self.head.encode().to_vec());
        }
        let mut block = vec![0; bytes];
        disk::read(file, &mut block, end - bytes as u64)?;
        Ok(block)
    }
}
