//! A disk wrapper that measures fsync latency.

use std::io::{self, IoSlice};
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use super::{Disk, File, Measurement, Open, Route, Source};
use crate::Histogram;

/// A disk that records the latency of every file and directory sync.
#[derive(Clone, Debug)]
pub struct TimedDisk {
    disk: Arc<dyn Disk>,
    syncs: Arc<Histogram>,
}

impl TimedDisk {
    /// Wraps `disk`, recording the latency of its syncs in `syncs`, including failed ones.
    #[must_use]
    pub fn new(disk: Arc<dyn Disk>, syncs: Arc<Histogram>) -> Self {
        Self { disk, syncs }
    }
}

#[expect(clippy::disallowed_methods, reason = "this measures the real disk")]
fn timed<T>(syncs: &Histogram, sync: impl FnOnce() -> T) -> T {
    let began = Instant::now();
    let synced = sync();
    syncs.record(began.elapsed());
    synced
}

impl Disk for TimedDisk {
    fn open(&self, path: &Path, open: Open) -> io::Result<Arc<dyn File>> {
        let file = self.disk.open(path, open)?;
        Ok(match open {
            // A read-only file is never synced, so it needs no wrapper that measures fsyncs.
            Open::Read | Open::Device => file,
            Open::Create | Open::Write => {
                Arc::new(TimedFile { file, syncs: Arc::clone(&self.syncs) })
            }
        })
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
        timed(&self.syncs, || self.disk.sync_dir(dir))
    }

    fn free_bytes(&self, dir: &Path) -> io::Result<u64> {
        self.disk.free_bytes(dir)
    }

    fn measure(&self, dir: &Path) -> io::Result<Measurement> {
        self.disk.measure(dir)
    }
}

#[derive(Debug)]
struct TimedFile {
    file: Arc<dyn File>,
    syncs: Arc<Histogram>,
}

impl File for TimedFile {
    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        self.file.read_at(buffer, position)
    }

    fn read_new(&self, bytes: usize, position: u64) -> io::Result<Vec<u8>> {
        self.file.read_new(bytes, position)
    }

    fn read_traced(&self, bytes: usize, position: u64) -> io::Result<(Vec<u8>, Source)> {
        self.file.read_traced(bytes, position)
    }

    fn read_ahead(&self, range: Range<u64>) {
        self.file.read_ahead(range);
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
        timed(&self.syncs, || self.file.sync_data())
    }

    fn sync_all(&self) -> io::Result<()> {
        timed(&self.syncs, || self.file.sync_all())
    }

    fn set_len(&self, bytes: u64) -> io::Result<()> {
        self.file.set_len(bytes)
    }

    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    fn links(&self) -> io::Result<u64> {
        self.file.links()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::OsDisk;

    #[test]
    fn each_sync_is_recorded_and_nothing_else() {
        let dir = tempfile::tempdir().unwrap();
        let syncs = Arc::new(Histogram::default());
        let disk = TimedDisk::new(Arc::new(OsDisk), Arc::clone(&syncs));
        let path = dir.path().join("f");
        let file = disk.open(&path, Open::Create).unwrap();
        file.write_at(&[IoSlice::new(b"abc")], 0).unwrap();
        assert_eq!(syncs.now().count, 0);
        file.sync_data().unwrap();
        disk.open(&path, Open::Write).unwrap().sync_all().unwrap();
        disk.sync_dir(dir.path()).unwrap();
        assert_eq!(syncs.now().count, 3);
        assert_eq!(disk.open(&path, Open::Read).unwrap().len().unwrap(), 3);
    }
}
