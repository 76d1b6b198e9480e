//! The file system interface of the log. Tests and simulations replace it to inject faults.

mod blocks;
mod bounded;
mod lock;
mod os;
mod os_file;
mod page_cache;
mod timed;

use std::fmt::Debug;
use std::io::{self, IoSlice};
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

pub(crate) use blocks::BlockWriter;
pub use blocks::{BLOCK_BYTES, Route};
pub use bounded::BoundedDisk;
pub use lock::{DataLock, LockError};
pub use os::OsDisk;
pub use page_cache::{BOOT_FILE, page_cache_id};
pub use timed::TimedDisk;

use crate::full_disk::Failure;

/// The chunk size in which [`rewrite`] reads a file's data and writes it back in place.
const REWRITE_BYTES: usize = 1024 * 1024;

/// How a file is opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Open {
    /// Create a new file for reading and writing. Fails with `AlreadyExists` if it exists.
    Create,
    /// Open an existing file for reading and writing.
    Write,
    /// Open an existing file read-only.
    Read,
    /// Like `Read`, but reads bypass the page cache, and so show what the device holds.
    Device,
}

/// The file system operations that the log uses.
///
/// Only [`File::sync_data`], [`File::sync_all`] and [`Disk::sync_dir`] make changes durable.
pub trait Disk: Send + Sync + Debug + 'static {
    /// Opens a file.
    fn open(&self, path: &Path, open: Open) -> io::Result<Arc<dyn File>>;

    /// Whether there is a file or directory at `path`.
    fn exists(&self, path: &Path) -> io::Result<bool>;

    /// Lists the names in a directory, sorted.
    fn list(&self, dir: &Path) -> io::Result<Vec<String>>;

    /// Creates a directory, whose parent must exist. Fails with `AlreadyExists` if it exists.
    fn create_dir(&self, dir: &Path) -> io::Result<()>;

    /// Renames a file or directory. An existing file at `to` is replaced.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;

    /// Removes a file. Handles that are open stay readable.
    fn remove_file(&self, path: &Path) -> io::Result<()>;

    /// Removes an empty directory.
    fn remove_dir(&self, dir: &Path) -> io::Result<()>;

    /// Fsyncs a directory, which makes the creations, renames and removals in it durable.
    fn sync_dir(&self, dir: &Path) -> io::Result<()>;

    /// The free space available to this process on the file system of `dir`, in bytes.
    fn free_bytes(&self, dir: &Path) -> io::Result<u64>;

    /// Like [`Disk::free_bytes`], with the file system's size and identity if they are known. A wrapper
    /// should forward this call.
    fn measure(&self, dir: &Path) -> io::Result<Measurement> {
        Ok(Measurement {
            free: self.free_bytes(dir)?,
            used: None,
            free_inodes: None,
            file_system: 0,
        })
    }
}

/// The space on a file system.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Measurement {
    /// The bytes that this process may still write.
    pub free: u64,
    /// The bytes in use, if known.
    pub used: Option<u64>,
    /// The files and folders that this process may still create, if their number is limited.
    pub free_inodes: Option<u64>,
    /// Equal for processes that share the file system, or 0 if that is unknown.
    pub file_system: u64,
}

/// Where a read found its bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Source {
    /// All of them were in memory.
    Cache,
    /// The read may have waited for the disk.
    Disk,
}

/// An open file. Positions are absolute: there is no cursor. The kernel does not read ahead in a real
/// one, so a long scan should make large reads.
pub trait File: Send + Sync + Debug {
    /// Reads up to `buffer.len()` bytes; fewer only at the end of the file.
    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize>;

    /// Like [`File::read_at`], into a new buffer of up to `bytes` bytes. A real file does not zero
    /// that buffer first, so a wrapper should forward this call.
    fn read_new(&self, bytes: usize, position: u64) -> io::Result<Vec<u8>> {
        let mut buffer = vec![0; bytes];
        let read = self.read_at(&mut buffer, position)?;
        buffer.truncate(read);
        Ok(buffer)
    }

    /// Like [`File::read_new`], and tells whether the page cache had the bytes. A wrapper should
    /// forward this call.
    fn read_traced(&self, bytes: usize, position: u64) -> io::Result<(Vec<u8>, Source)> {
        Ok((self.read_new(bytes, position)?, Source::Disk))
    }

    /// Starts reading a range into the page cache, without waiting for it. A wrapper should forward
    /// this call.
    fn read_ahead(&self, _range: Range<u64>) {}

    /// Writes all the slices consecutively. After an error, any part may have been written.
    fn write_at(&self, slices: &[IoSlice<'_>], position: u64) -> io::Result<()>;

    /// Like [`File::write_at`], for whole blocks. The address, the length and the position of
    /// `blocks` must be multiples of [`BLOCK_BYTES`].
    fn write_blocks(&self, blocks: &[u8], position: u64, route: Route) -> io::Result<()>;

    /// Extends the file over `range`, which starts at its end, and reserves the disk space. The new
    /// bytes read as zeros. After an error, the file may have grown by any part of `range`.
    fn allocate(&self, range: Range<u64>) -> io::Result<()>;

    /// Makes the file's data and length durable (fdatasync).
    fn sync_data(&self) -> io::Result<()>;

    /// Makes the file's data and all its metadata durable (fsync).
    fn sync_all(&self) -> io::Result<()>;

    /// Truncates the file, or extends it with zeros.
    fn set_len(&self, bytes: u64) -> io::Result<()>;

    /// The length in bytes.
    fn len(&self) -> io::Result<u64>;

    /// The number of hard links to the file.
    fn links(&self) -> io::Result<u64>;

    /// Whether the file is empty.
    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }
}

/// Removes a file if it exists, and returns whether it existed. This saves callers from listing the
/// directory first, which is slow if it holds many segments.
pub(crate) fn remove_if_exists(disk: &dyn Disk, path: &Path) -> io::Result<bool> {
    match disk.remove_file(path) {
        Ok(()) => Ok(true),
        Err(err) if err.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(err) => Err(err),
    }
}

/// The errno of an input/output error, on every Unix.
const EIO: i32 = 5;

/// Whether a read failed with EIO: the disk has a bad sector, or the file system's own checksum
/// failed.
pub(crate) fn is_unreadable(err: &io::Error) -> bool {
    err.raw_os_error() == Some(EIO)
}

/// Runs a read-only call, and retries it once on EIO. Unreadable data counts as corrupt and takes
/// its replica out of service. Without the retry, one transient error could therefore cost a Raft
/// group its quorum.
fn retry_on_eio<T>(mut call: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    match call() {
        Err(error) if is_unreadable(&error) => {
            call().inspect(|_| tracing::warn!(%error, "disk read failed, but succeeded on retry"))
        }
        result => result,
    }
}

/// Opens a file read-only, retrying once on EIO.
pub(crate) fn open_to_read(disk: &dyn Disk, path: &Path) -> io::Result<Arc<dyn File>> {
    open_by(disk, path, Route::PageCache)
}

/// Like [`open_to_read`], for reads that take `route`.
pub(crate) fn open_by(disk: &dyn Disk, path: &Path, route: Route) -> io::Result<Arc<dyn File>> {
    let open = if route == Route::Direct { Open::Device } else { Open::Read };
    retry_on_eio(|| disk.open(path, open))
}

/// Calls [`File::read_at`], retrying once on EIO.
pub(crate) fn read(file: &dyn File, buffer: &mut [u8], position: u64) -> io::Result<usize> {
    retry_on_eio(|| file.read_at(buffer, position))
}

/// Calls [`File::read_new`], retrying once on EIO.
pub(crate) fn read_new(file: &dyn File, bytes: usize, position: u64) -> io::Result<Vec<u8>> {
    retry_on_eio(|| file.read_new(bytes, position))
}

/// Calls [`File::read_traced`], retrying once on EIO.
pub(crate) fn read_traced(
    file: &dyn File,
    bytes: usize,
    position: u64,
) -> io::Result<(Vec<u8>, Source)> {
    retry_on_eio(|| file.read_traced(bytes, position))
}

/// Reads a whole small file.
///
/// # Errors
/// The file cannot be opened or read.
pub fn read_all(disk: &dyn Disk, path: &Path) -> io::Result<Vec<u8>> {
    read_up_to(disk, path, u64::MAX)
}

/// Reads the first `bytes_max` bytes of a file, or all of a shorter one.
///
/// # Errors
/// The file cannot be opened or read.
pub fn read_up_to(disk: &dyn Disk, path: &Path, bytes_max: u64) -> io::Result<Vec<u8>> {
    read_start(&*open_to_read(disk, path)?, bytes_max)
}

/// Like [`read_all`], by `route`.
pub(crate) fn read_all_by(disk: &dyn Disk, path: &Path, route: Route) -> io::Result<Vec<u8>> {
    read_start(&*open_by(disk, path, route)?, u64::MAX)
}

fn read_start(file: &dyn File, bytes_max: u64) -> io::Result<Vec<u8>> {
    let wanted = file.len()?.min(bytes_max);
    read_new(file, usize::try_from(wanted).map_err(io::Error::other)?, 0)
}

/// Reads `range` of a file and writes it back unchanged, so that the next fsync writes it to disk.
/// After a failed fsync, the kernel treats the unwritten pages as clean, and later fsyncs skip them
/// unless they are modified again.
pub(crate) fn rewrite(file: &dyn File, range: Range<u64>) -> io::Result<()> {
    let mut position = range.start;
    let bytes_max = range.end.saturating_sub(range.start).min(REWRITE_BYTES as u64) as usize;
    let mut chunk = vec![0; bytes_max];
    while position < range.end {
        let wanted = (range.end - position).min(bytes_max as u64) as usize;
        let read = read(file, &mut chunk[..wanted], position)?;
        if read == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        file.write_at(&[IoSlice::new(&chunk[..read])], position)?;
        position += read as u64;
    }
    Ok(())
}

/// Replaces the file at `path` atomically: writes and syncs a temporary file, renames it, and syncs
/// the directory. After a crash the file has either its old or its new contents.
///
/// # Errors
/// An I/O error. The file is then unchanged, unless only the directory sync failed, in which case
/// it may have either contents.
pub fn replace(disk: &dyn Disk, path: &Path, bytes: &[u8]) -> io::Result<()> {
    try_replace(disk, path, bytes).map_err(io::Error::from)
}

/// Like [`replace`], but distinguishes a full disk from other failures.
pub(crate) fn try_replace(disk: &dyn Disk, path: &Path, bytes: &[u8]) -> Result<(), Failure> {
    let dir =
        path.parent().ok_or_else(|| io::Error::other("the file path has no parent directory"))?;
    let temporary = path.with_extension("tmp");
    remove_if_exists(disk, &temporary)?;
    write_new_file(disk, &temporary, |file| {
        file.write_at(&[IoSlice::new(bytes)], 0)?;
        file.sync_all()
    })?;
    if let Err(failure) = disk.rename(&temporary, path).map_err(Failure::of_write) {
        disk.remove_file(&temporary)?;
        return Err(failure);
    }
    Ok(disk.sync_dir(dir)?)
}

/// Creates a file and calls `write` to fill and optionally sync it. If the disk is full, the file
/// is removed. A retry then starts with a new file, so even an fsync that failed with ENOSPC is
/// safe to retry.
pub(crate) fn write_new_file(
    disk: &dyn Disk,
    path: &Path,
    write: impl FnOnce(&dyn File) -> io::Result<()>,
) -> Result<Arc<dyn File>, Failure> {
    let file = disk.open(path, Open::Create).map_err(Failure::of_write)?;
    match write(&*file).map_err(Failure::of_write) {
        Ok(()) => Ok(file),
        Err(full @ Failure::Full(_)) => {
            remove_if_exists(disk, path)?;
            Err(full)
        }
        Err(failure) => Err(failure),
    }
}

/// Removes a directory and its files, if it exists. The removal is durable once the parent is
/// synced.
pub(crate) fn remove_tree(disk: &dyn Disk, dir: &Path) -> io::Result<()> {
    if !disk.exists(dir)? {
        return Ok(());
    }
    for name in disk.list(dir)? {
        disk.remove_file(&dir.join(name))?;
    }
    disk.remove_dir(dir)
}
