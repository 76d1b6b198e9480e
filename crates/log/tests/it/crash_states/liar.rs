//! A disk that silently skips one kind of fsync.

use std::io::{self, IoSlice};
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tidelog_log::disk::{Disk, File, Open, Route};
use tidelog_log::sim::SimDisk;

use crate::support::data;

/// The kind of fsync that the disk skips.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Skipped {
    /// The fdatasync after writing entries.
    Entries,
    /// The fsync of a new segment's header.
    NewSegment,
    /// The fsync of a recycled file's new header.
    RecycledHead,
    /// The fsync of a truncated segment.
    Truncation,
    /// The fsync of the log's directory.
    Directory,
    /// The fsync of the data directory.
    DataDirectory,
    /// The fdatasync of the votes file.
    Votes,
    /// The fdatasync of the journal.
    Journal,
    /// The fsync of a checkpoint before it is renamed into place.
    Checkpoint,
}

/// A disk that, once armed, reports success for an fsync that it skipped.
#[derive(Debug)]
pub(super) struct SkippingDisk {
    pub(super) disk: SimDisk,
    pub(super) armed: Arc<AtomicBool>,
    pub(super) skipped: Skipped,
}

impl SkippingDisk {
    fn skips(&self, skipped: Skipped) -> bool {
        self.skipped == skipped && self.armed.load(Ordering::Relaxed)
    }
}

#[derive(Debug)]
pub(super) struct LyingFile {
    file: Arc<dyn File>,
    armed: Arc<AtomicBool>,
    skips_data: bool,
    /// Whether to skip the next fsync.
    skips_all: AtomicBool,
    skips_cut: bool,
}

impl Disk for SkippingDisk {
    fn open(&self, path: &Path, open: Open) -> io::Result<Arc<dyn File>> {
        let file = self.disk.open(path, open)?;
        let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        let is_log = name.ends_with(".log") && name != "votes.log";
        let made = open == Open::Create;
        let new_segment = made && is_log && self.skips(Skipped::NewSegment);
        let recycled = name.ends_with(".spare") && self.skips(Skipped::RecycledHead);
        let start = made && name.ends_with(".tmp") && self.skips(Skipped::Checkpoint);
        Ok(Arc::new(LyingFile {
            file,
            armed: Arc::clone(&self.armed),
            skips_data: is_log && self.skipped == Skipped::Entries
                || name == "votes.log" && self.skipped == Skipped::Votes
                || name.ends_with(".journal") && self.skipped == Skipped::Journal,
            skips_all: AtomicBool::new(new_segment || recycled || start),
            skips_cut: is_log && self.skipped == Skipped::Truncation,
        }))
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        self.disk.exists(path)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        self.disk.list(dir)
    }

    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        self.disk.create_dir(dir)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.disk.rename(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.disk.remove_file(path)
    }

    fn remove_dir(&self, dir: &Path) -> io::Result<()> {
        self.disk.remove_dir(dir)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        let skipped = if dir == data() { Skipped::DataDirectory } else { Skipped::Directory };
        let skipped = self.skips(skipped);
        if skipped { Ok(()) } else { self.disk.sync_dir(dir) }
    }

    fn free_bytes(&self, dir: &Path) -> io::Result<u64> {
        self.disk.free_bytes(dir)
    }
}

impl File for LyingFile {
    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        self.file.read_at(buffer, position)
    }

    fn write_at(&self, slices: &[IoSlice<'_>], position: u64) -> io::Result<()> {
        self.file.write_at(slices, position)
    }

    fn write_blocks(&self, blocks: &[u8], position: u64, route: Route) -> io::Result<()> {
        self.file.write_blocks(blocks, position, route)
    }

    fn allocate(&self, range: Range<u64>) -> io::Result<()> {
        self.file.allocate(range)
    }

    fn sync_data(&self) -> io::Result<()> {
        let skips = self.skips_data && self.armed.load(Ordering::Relaxed);
        if skips { Ok(()) } else { self.file.sync_data() }
    }

    fn sync_all(&self) -> io::Result<()> {
        let skips = self.skips_all.swap(false, Ordering::Relaxed);
        if skips { Ok(()) } else { self.file.sync_all() }
    }

    fn set_len(&self, bytes: u64) -> io::Result<()> {
        self.skips_all.fetch_or(self.skips_cut, Ordering::Relaxed);
        self.file.set_len(bytes)
    }

    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    fn links(&self) -> io::Result<u64> {
        self.file.links()
    }
}
