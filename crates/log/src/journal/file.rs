//! Writing one journal file.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tidelog_types::canary;

use super::frame::{self, Frame, Generation, Place};
use crate::disk::{BLOCK_BYTES, BlockWriter, Disk, File, Open, Route};

/// The file name extension of journal files.
const EXTENSION: &str = ".journal";

/// The most zeros that are written ahead of the frames of a file that is used only once. If a file
/// has not grown, fdatasync need not write its metadata.
const PREALLOCATE_BYTES_MAX: u64 = 1024 * 1024;

/// A larger frame does not preallocate. The zeros would double its cost for little gain.
const PREALLOCATING_FRAME_BYTES_MAX: usize = 32 * 1024;

/// The path of the journal file with this number.
pub(super) fn path(data: &Path, number: u64) -> PathBuf {
    data.join(format!("{number:020}{EXTENSION}"))
}

/// The journal files in the data directory, oldest first.
pub(super) fn list(disk: &dyn Disk, data: &Path) -> io::Result<Vec<PathBuf>> {
    let is_number = |stem: &str| stem.len() == 20 && stem.parse::<u64>().is_ok();
    let names = disk.list(data)?.into_iter();
    let names = names.filter(|name| name.strip_suffix(EXTENSION).is_some_and(is_number));
    Ok(names.map(|name| data.join(name)).collect())
}

/// A journal file that frames are appended to. It must not be used after an error.
pub(super) struct Writer {
    file: Arc<dyn File>,
    path: PathBuf,
    /// `None` if the file is used only once.
    generation: Option<Generation>,
    /// The position of the next frame.
    end: u64,
    /// The length of the file, including preallocated zeros and old data.
    file_end: u64,
    /// The fingerprint of each block of a file that can be reused.
    fingerprints: Vec<u32>,
}

impl Writer {
    /// Durably creates an empty file in the directory `data`.
    pub(super) fn create(
        disk: &dyn Disk,
        data: &Path,
        path: PathBuf,
        generation: Option<Generation>,
    ) -> io::Result<Self> {
        let file = disk.open(&path, Open::Create)?;
        disk.sync_dir(data)?;
        Ok(Self { file, path, generation, end: 0, file_end: 0, fingerprints: Vec::new() })
    }

    /// Durably empties the file, by starting another generation in its first block.
    pub(super) fn reuse(mut self, generation: Generation) -> io::Result<Self> {
        assert!(self.is_reusable(), "the fingerprints of a reused file are known");
        (self.generation, self.end) = (Some(generation), 0);
        self.append(Frame::new()).map(|()| self)
    }

    pub(super) const fn is_reusable(&self) -> bool {
        self.generation.is_some()
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// The size of the frames that are synced.
    pub(super) const fn bytes(&self) -> u64 {
        self.end
    }

    /// The length of the file.
    pub(super) const fn file_bytes(&self) -> u64 {
        self.file_end
    }

    /// Writes and syncs a frame.
    pub(super) fn append(&mut self, frame: Frame) -> io::Result<()> {
        let bytes = frame.padded_bytes();
        let end = self.end + bytes as u64;
        let next_block = self.fingerprints.get(end as usize / BLOCK_BYTES).copied();
        let next_block = next_block.unwrap_or_else(|| frame::fingerprint(&[]));
        let place = Place { position: self.end, generation: self.generation, next_block };
        let [head, rest] = frame.finish(place);
        let mut blocks = BlockWriter::new(&*self.file, self.end, Route::Direct);
        blocks.put(&head);
        blocks.put(&rest);
        if !self.is_reusable() && end > self.file_end && bytes <= PREALLOCATING_FRAME_BYTES_MAX {
            blocks.pad_to(end + self.end.min(PREALLOCATE_BYTES_MAX));
        }
        self.file_end = self.file_end.max(blocks.position());
        blocks.finish()?;
        if self.is_reusable() {
            self.note_fingerprints(&head, &rest);
        }
        if !canary!(AckBeforeFsync) {
            self.file.sync_data()?;
        }
        self.end = end;
        Ok(())
    }

    /// Remembers the blocks of the next frame, which consists of `head` and `rest`.
    fn note_fingerprints(&mut self, head: &[u8], rest: &[u8]) {
        let first = self.end as usize / BLOCK_BYTES;
        let blocks = first..first + (head.len() + rest.len()) / BLOCK_BYTES;
        self.fingerprints.resize(self.fingerprints.len().max(blocks.end), 0);
        for (number, fingerprint) in self.fingerprints[blocks].iter_mut().enumerate() {
            let start = number * BLOCK_BYTES;
            let in_head = head.get(start..).unwrap_or_default();
            let in_rest = &rest[start.saturating_sub(head.len())..];
            *fingerprint = frame::fingerprint(in_head.iter().chain(in_rest));
        }
    }
}
