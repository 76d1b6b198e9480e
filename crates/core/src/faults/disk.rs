//! A disk wrapper that can fail an operation, delay it or kill the process during it.

use std::io::{self, IoSlice};
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use tidelog_log::disk::{Disk, File, Measurement, Open, Route, Source};
use tidelog_types::failpoint::{self, Phase};

use super::Faults;
use super::target::Target;

/// A disk that injects faults.
#[derive(Clone, Debug)]
pub struct FaultyDisk {
    disk: Arc<dyn Disk>,
    faults: Arc<Faults>,
}

impl FaultyDisk {
    /// Wraps `disk` to inject `faults`.
    #[must_use]
    pub fn new(disk: Arc<dyn Disk>, faults: Arc<Faults>) -> Self {
        Self { disk, faults }
    }
}

impl Faults {
    /// Runs the disk operation `made`, unless an error is injected instead. A test can kill the
    /// process at a failpoint just before or after the operation.
    fn step<T>(
        &self,
        target: Target,
        step: &str,
        made: impl FnOnce() -> io::Result<T>,
    ) -> io::Result<T> {
        failpoint::reached(target.name(), step, Phase::Before);
        self.check(target, step)?;
        let made = made()?;
        failpoint::reached(target.name(), step, Phase::After);
        Ok(made)
    }
}

impl Disk for FaultyDisk {
    fn open(&self, path: &Path, open: Open) -> io::Result<Arc<dyn File>> {
        let target = Target::of(path);
        let opened = || self.disk.open(path, open);
        let file = match open {
            Open::Create => self.faults.step(target, "create", opened)?,
            Open::Write | Open::Read | Open::Device => opened()?,
        };
        Ok(Arc::new(FaultyFile { file, target, faults: Arc::clone(&self.faults) }))
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        self.disk.exists(path)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        self.disk.list(dir)
    }

    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        self.faults.step(Target::Directory, "create", || self.disk.create_dir(dir))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.faults.step(Target::of(to), "rename", || self.disk.rename(from, to))
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        // Skip the failpoints for a missing file: a crash around a no-op would test nothing.
        if self.disk.open(path, Open::Read).is_err_and(|err| err.kind() == io::ErrorKind::NotFound)
        {
            return Err(io::ErrorKind::NotFound.into());
        }
        self.faults.step(Target::of(path), "remove", || self.disk.remove_file(path))
    }

    fn remove_dir(&self, dir: &Path) -> io::Result<()> {
        self.faults.step(Target::Directory, "remove", || self.disk.remove_dir(dir))
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.faults.step(Target::Directory, "sync", || self.disk.sync_dir(dir))
    }

    fn free_bytes(&self, dir: &Path) -> io::Result<u64> {
        self.disk.free_bytes(dir)
    }

    fn measure(&self, dir: &Path) -> io::Result<Measurement> {
        self.disk.measure(dir)
    }
}

#[derive(Debug)]
struct FaultyFile {
    file: Arc<dyn File>,
    /// The kind of file when it was opened. A rename does not change it.
    target: Target,
    faults: Arc<Faults>,
}

impl FaultyFile {
    fn sync(&self, sync: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        self.faults.step(self.target, "sync", || {
            self.faults.before_sync();
            sync()
        })
    }
}

impl File for FaultyFile {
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
        self.faults.step(self.target, "write", || {
            if let Some(site) = failpoint::due(self.target.name(), "write", Phase::Half) {
                let bytes: Vec<u8> =
                    slices.iter().flat_map(|slice| slice.iter().copied()).collect();
                // Write an odd number of bytes, so that the torn write never ends on a record
                // boundary.
                let half = (bytes.len() / 2) | 1;
                self.file.write_at(&[IoSlice::new(&bytes[..half.min(bytes.len())])], position)?;
                failpoint::die(site);
            }
            self.file.write_at(slices, position)
        })
    }

    fn write_blocks(&self, blocks: &[u8], position: u64, route: Route) -> io::Result<()> {
        self.faults.step(self.target, "write", || {
            if let Some(site) = failpoint::due(self.target.name(), "write", Phase::Half) {
                // The blocks start with old bytes and end with zeros, so their middle may be either.
                let torn = blocks.iter().rposition(|byte| *byte != 0).unwrap_or_default();
                self.file.write_at(&[IoSlice::new(&blocks[..torn])], position)?;
                failpoint::die(site);
            }
            self.file.write_blocks(blocks, position, route)
        })
    }

    fn allocate(&self, range: Range<u64>) -> io::Result<()> {
        self.file.allocate(range)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.sync(|| self.file.sync_data())
    }

    fn sync_all(&self) -> io::Result<()> {
        self.sync(|| self.file.sync_all())
    }

    fn set_len(&self, bytes: u64) -> io::Result<()> {
        self.faults.step(self.target, "cut", || self.file.set_len(bytes))
    }

    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    fn links(&self) -> io::Result<u64> {
        self.file.links()
    }
}
