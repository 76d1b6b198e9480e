//! An in-memory disk that can lose power, tear writes, fail, fill up and corrupt data on demand.
//!
//! It behaves as badly as POSIX allows. A change is durable only after its own file or directory is
//! synced. Unsynced operations survive a power loss in any combination. After a failed sync the
//! data is lost, even though the next sync succeeds. A direct write is no safer than another one,
//! because the device has a volatile cache too.

mod image;
mod timeline;

use std::io::{self, IoSlice};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};

pub use image::{Image, Inode};
pub use timeline::{CrashPlan, Op, Timeline};

use crate::disk::{BLOCK_BYTES, Disk, File, Open, Route};

/// A kind of disk operation that can be made to fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Opening or creating a file.
    Open,
    /// Reading a file.
    Read,
    /// Writing or truncating a file.
    Write,
    /// Syncing a file.
    Sync,
    /// Syncing a directory.
    SyncDir,
    /// Renaming or removing.
    Rename,
}

/// An injected fault: some operations on matching paths fail with EIO or ENOSPC.
#[derive(Clone, Debug)]
pub struct Fault {
    /// The kind of operation that fails.
    pub action: Action,
    /// Only paths that contain this text are affected.
    pub path: String,
    /// The number of matching calls that succeed before the failures begin.
    pub after: u64,
    /// The number of matching calls that fail once the failures have begun.
    pub times: u64,
}

/// The errno of an input/output error.
const EIO: i32 = 5;
const ENOSPC: i32 = 28;

/// A deterministic simulated disk. Clones share the same contents.
#[derive(Clone, Debug)]
pub struct SimDisk {
    inner: Arc<Mutex<Inner>>,
}

impl Default for SimDisk {
    fn default() -> Self {
        Self::of(Image::default())
    }
}

#[derive(Debug, Default)]
struct Inner {
    /// The contents as a process sees them, including the page cache.
    now: Image,
    timeline: Timeline,
    recorded: Option<Vec<Op>>,
    /// The injected faults, each with its errno.
    faults: Vec<(Fault, i32)>,
    capacity_bytes: u64,
    next_inode: u64,
    /// Incremented on each crash, which invalidates the handles opened before it.
    epoch: u64,
    handles: usize,
    /// The file, the byte and the mask of each bit that is flipped only below the page cache.
    hidden_flips: Vec<(Inode, usize, u8)>,
    direct_bytes: u64,
    read_bytes: u64,
}

impl SimDisk {
    /// An empty disk without limits.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates a disk with these contents, all durable, as after a power loss.
    #[must_use]
    pub fn of(image: Image) -> Self {
        Self::resume(Timeline::new(image))
    }

    /// Creates a disk whose unsynced operations are visible but not durable. This is what a process
    /// finds when it starts after its predecessor was killed.
    #[must_use]
    pub fn resume(timeline: Timeline) -> Self {
        let now = timeline.crash(CrashPlan::KeepAll);
        let next_inode = now.inodes_end();
        let inner =
            Inner { now, timeline, next_inode, capacity_bytes: u64::MAX, ..Inner::default() };
        Self { inner: Arc::new(Mutex::new(inner)) }
    }

    /// Simulates a power loss. `plan` decides which unsynced operations survive, and all open
    /// handles become invalid.
    pub fn crash(&self, plan: CrashPlan) {
        let mut inner = self.lock();
        let mut image = inner.timeline.crash(plan);
        image.sweep();
        inner.now = image.clone();
        inner.timeline = Timeline::new(image);
        inner.epoch += 1;
    }

    /// Simulates killing the process. No data is lost, but all open handles become invalid.
    pub fn kill(&self) {
        self.lock().epoch += 1;
    }

    /// Simulates replacing the disk. All data is lost, and all open handles become invalid.
    pub fn wipe(&self) {
        let mut inner = self.lock();
        inner.now = Image::default();
        inner.timeline = Timeline::default();
        inner.epoch += 1;
    }

    /// Simulates replacing the disk with a copy that has these contents.
    pub fn load(&self, image: Image) {
        let mut inner = self.lock();
        inner.next_inode = image.inodes_end();
        inner.now = image.clone();
        inner.timeline = Timeline::new(image);
        inner.epoch += 1;
    }

    /// The contents, as a process sees them.
    #[must_use]
    pub fn image(&self) -> Image {
        self.lock().now.clone()
    }

    /// The durable contents, and the operations that are not durable yet.
    #[must_use]
    pub fn timeline(&self) -> Timeline {
        self.lock().timeline.clone()
    }

    /// How many files are open.
    #[must_use]
    pub fn handles(&self) -> usize {
        self.lock().handles
    }

    /// The number of bytes that were written past the page cache.
    #[must_use]
    pub fn direct_bytes(&self) -> u64 {
        self.lock().direct_bytes
    }

    /// The number of bytes that were read from files.
    #[must_use]
    pub fn read_bytes(&self) -> u64 {
        self.lock().read_bytes
    }

    /// Calls `inspect` with the contents that would survive a power loss now, without copying them.
    pub fn with_durable<T>(&self, inspect: impl FnOnce(&Image) -> T) -> T {
        inspect(self.lock().timeline.durable())
    }

    /// Starts recording all operations, for [`SimDisk::recorded`].
    pub fn record(&self) {
        self.lock().recorded.get_or_insert_default();
    }

    /// The operations since [`SimDisk::record`].
    #[must_use]
    pub fn recorded(&self) -> Vec<Op> {
        self.lock().recorded.clone().unwrap_or_default()
    }

    /// Inserts a marker into the recorded operations.
    pub fn note(&self, note: u64) {
        self.lock().perform(Op::Note(note));
    }

    /// Makes the matching calls fail with EIO.
    pub fn fail(&self, fault: Fault) {
        self.lock().faults.push((fault, EIO));
    }

    /// Makes the matching calls fail with ENOSPC. Unlike [`SimDisk::limit`], this can also fail
    /// calls that don't grow a file.
    pub fn fail_with_enospc(&self, fault: Fault) {
        self.lock().faults.push((fault, ENOSPC));
    }

    /// Removes all injected faults.
    pub fn heal(&self) {
        self.lock().faults.clear();
    }

    /// Sets the disk's capacity. Writes that would exceed it fail with ENOSPC.
    pub fn limit(&self, capacity_bytes: u64) {
        self.lock().capacity_bytes = capacity_bytes;
    }

    /// Durably flips one bit of a file, to simulate bit rot.
    pub fn flip(&self, path: &Path, bit: u64) -> io::Result<()> {
        let mut inner = self.lock();
        let file = inner.now.find(path)?;
        let (byte, mask) = ((bit / 8) as usize, 1 << (bit % 8));
        if byte >= inner.now.file(file)?.len() {
            return Err(io::ErrorKind::InvalidInput.into());
        }
        inner.now.file_mut(file)[byte] ^= mask;
        if let Some(byte) = inner.timeline.durable_mut().file_mut(file).get_mut(byte) {
            *byte ^= mask;
        }
        Ok(())
    }

    /// Flips one bit for the readers of the device, while the page cache keeps the intact page.
    pub fn flip_below_cache(&self, path: &Path, bit: u64) -> io::Result<()> {
        let mut inner = self.lock();
        let file = inner.now.find(path)?;
        inner.hidden_flips.push((file, (bit / 8) as usize, 1 << (bit % 8)));
        Ok(())
    }

    /// The length of a file.
    pub fn file_len(&self, path: &Path) -> io::Result<u64> {
        let inner = self.lock();
        let file = inner.now.find(path)?;
        Ok(inner.now.file(file)?.len() as u64)
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().expect("nothing panics under the lock of a simulated disk")
    }
}

impl Inner {
    fn perform(&mut self, op: Op) {
        self.now.apply(&op);
        self.timeline.step(&op);
        if let Some(recorded) = &mut self.recorded {
            recorded.push(op);
        }
    }

    fn check(&mut self, action: Action, path: &Path) -> io::Result<()> {
        for (fault, error) in &mut self.faults {
            if fault.action != action || !path.to_string_lossy().contains(&fault.path) {
                continue;
            }
            if fault.after > 0 {
                fault.after -= 1;
            } else if fault.times > 0 {
                fault.times -= 1;
                return Err(io::Error::from_raw_os_error(*error));
            }
        }
        Ok(())
    }

    fn sync(&mut self, action: Action, path: &Path, inode: Inode) -> io::Result<()> {
        self.check(action, path).inspect_err(|_| self.timeline.fail_sync(inode))?;
        self.perform(Op::Sync { inode });
        Ok(())
    }

    fn free_bytes(&self) -> u64 {
        match self.capacity_bytes {
            // With unlimited capacity, skip summing the file sizes. Doing that on every write would
            // slow down long simulations.
            u64::MAX => u64::MAX,
            capacity => capacity.saturating_sub(self.now.used()),
        }
    }

    fn new_inode(&mut self) -> Inode {
        let inode = Inode(self.next_inode);
        self.next_inode += 1;
        inode
    }
}

impl Disk for SimDisk {
    fn open(&self, path: &Path, open: Open) -> io::Result<Arc<dyn File>> {
        let mut inner = self.lock();
        inner.check(Action::Open, path)?;
        let file = match (inner.now.find(path), open) {
            (Ok(_), Open::Create) => return Err(io::ErrorKind::AlreadyExists.into()),
            (Ok(inode), Open::Write | Open::Read | Open::Device) => {
                inner.now.file(inode)?;
                inode
            }
            (Err(err), Open::Create) if err.kind() == io::ErrorKind::NotFound => {
                let (dir, name) = inner.now.parent(path)?;
                let file = inner.new_inode();
                inner.perform(Op::CreateFile { dir, name: name.to_owned(), file });
                file
            }
            (Err(err), _) => return Err(err),
        };
        inner.handles += 1;
        let (disk, path, epoch) = (self.clone(), path.to_owned(), inner.epoch);
        Ok(Arc::new(SimFile { disk, file, path, epoch, open }))
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        match self.lock().now.find(path) {
            Ok(_) => Ok(true),
            Err(err) if err.kind() == io::ErrorKind::NotFound => Ok(false),
            Err(err) => Err(err),
        }
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        let inner = self.lock();
        let dir = inner.now.find(dir)?;
        Ok(inner.now.dir(dir)?.keys().cloned().collect())
    }

    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        let mut inner = self.lock();
        if inner.now.find(dir).is_ok() {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        let (parent, name) = inner.now.parent(dir)?;
        let made = inner.new_inode();
        inner.perform(Op::CreateDir { dir: parent, name: name.to_owned(), made });
        Ok(())
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut inner = self.lock();
        inner.check(Action::Rename, from)?;
        let inode = inner.now.find(from)?;
        let (from, from_name) = inner.now.parent(from)?;
        if inner.now.find(to).is_ok_and(|to| inner.now.is_dir(to)) {
            return Err(io::ErrorKind::DirectoryNotEmpty.into());
        }
        let (to, to_name) = inner.now.parent(to)?;
        let (from_name, to_name) = (from_name.to_owned(), to_name.to_owned());
        inner.perform(Op::Rename { from, from_name, to, to_name, inode });
        Ok(())
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        let mut inner = self.lock();
        inner.check(Action::Rename, path)?;
        let file = inner.now.find(path)?;
        inner.now.file(file)?;
        let (dir, name) = inner.now.parent(path)?;
        inner.perform(Op::Unlink { dir, name: name.to_owned() });
        Ok(())
    }

    fn remove_dir(&self, dir: &Path) -> io::Result<()> {
        let mut inner = self.lock();
        inner.check(Action::Rename, dir)?;
        let inode = inner.now.find(dir)?;
        if !inner.now.dir(inode)?.is_empty() {
            return Err(io::ErrorKind::DirectoryNotEmpty.into());
        }
        let (dir, name) = inner.now.parent(dir)?;
        inner.perform(Op::Unlink { dir, name: name.to_owned() });
        Ok(())
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        let mut inner = self.lock();
        let inode = inner.now.find(dir)?;
        inner.sync(Action::SyncDir, dir, inode)
    }

    fn free_bytes(&self, _dir: &Path) -> io::Result<u64> {
        Ok(self.lock().free_bytes())
    }
}

#[derive(Debug)]
struct SimFile {
    disk: SimDisk,
    file: Inode,
    /// The path that the file was opened with. Injected faults select files by this path.
    path: PathBuf,
    epoch: u64,
    open: Open,
}

impl SimFile {
    fn lock(&self) -> io::Result<MutexGuard<'_, Inner>> {
        let inner = self.disk.lock();
        if inner.epoch != self.epoch {
            return Err(io::Error::other("the process that opened this file is dead"));
        }
        Ok(inner)
    }

    fn lock_to_write(&self, action: Action) -> io::Result<MutexGuard<'_, Inner>> {
        let mut inner = self.lock()?;
        if matches!(self.open, Open::Read | Open::Device) {
            return Err(io::ErrorKind::PermissionDenied.into());
        }
        inner.check(action, &self.path)?;
        Ok(inner)
    }

    fn sync(&self) -> io::Result<()> {
        self.lock()?.sync(Action::Sync, &self.path, self.file)
    }
}

impl Drop for SimFile {
    fn drop(&mut self) {
        self.disk.lock().handles -= 1;
    }
}

impl File for SimFile {
    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        let mut inner = self.lock()?;
        inner.check(Action::Read, &self.path)?;
        let bytes = inner.now.file(self.file)?;
        let start = usize::try_from(position).unwrap_or(usize::MAX).min(bytes.len());
        let read = buffer.len().min(bytes.len() - start);
        buffer[..read].copy_from_slice(&bytes[start..start + read]);
        if self.open == Open::Device {
            for (_, byte, mask) in inner.hidden_flips.iter().filter(|flip| flip.0 == self.file) {
                let found = byte.checked_sub(start).and_then(|at| buffer[..read].get_mut(at));
                found.into_iter().for_each(|byte| *byte ^= mask);
            }
        }
        inner.read_bytes += read as u64;
        Ok(read)
    }

    fn write_at(&self, slices: &[IoSlice<'_>], position: u64) -> io::Result<()> {
        let mut inner = self.lock_to_write(Action::Write)?;
        let mut bytes = slices.iter().map(|slice| &**slice).collect::<Vec<_>>().concat();
        let len = inner.now.file(self.file)?.len() as u64;
        let growth = (position + bytes.len() as u64).saturating_sub(len);
        let free = inner.free_bytes();
        let full = growth > free;
        if full {
            // The disk is too full for the whole write. Write the part that fits, as a real file
            // system does.
            bytes.truncate(bytes.len().saturating_sub((growth - free) as usize));
        }
        inner.perform(Op::Write { file: self.file, position, bytes });
        if full { Err(io::ErrorKind::StorageFull.into()) } else { Ok(()) }
    }

    fn write_blocks(&self, blocks: &[u8], position: u64, route: Route) -> io::Result<()> {
        let numbers = [blocks.as_ptr().addr(), blocks.len(), position as usize];
        assert!(numbers.iter().all(|n| n.is_multiple_of(BLOCK_BYTES)), "blocks are aligned");
        self.write_at(&[IoSlice::new(blocks)], position)?;
        if route == Route::Direct {
            self.lock()?.direct_bytes += blocks.len() as u64;
        }
        Ok(())
    }

    fn allocate(&self, range: Range<u64>) -> io::Result<()> {
        let mut inner = self.lock_to_write(Action::Write)?;
        let len = inner.now.file(self.file)?.len() as u64;
        let bytes = range.end.clamp(len, len.saturating_add(inner.free_bytes()));
        inner.perform(Op::SetLen { file: self.file, bytes });
        if bytes < range.end { Err(io::ErrorKind::StorageFull.into()) } else { Ok(()) }
    }

    fn sync_data(&self) -> io::Result<()> {
        self.sync()
    }

    fn sync_all(&self) -> io::Result<()> {
        self.sync()
    }

    fn set_len(&self, bytes: u64) -> io::Result<()> {
        let mut inner = self.lock_to_write(Action::Write)?;
        inner.perform(Op::SetLen { file: self.file, bytes });
        Ok(())
    }

    fn len(&self) -> io::Result<u64> {
        let inner = self.lock()?;
        Ok(inner.now.file(self.file)?.len() as u64)
    }

    /// The simulated disk has no hard links.
    fn links(&self) -> io::Result<u64> {
        Ok(1)
    }
}
