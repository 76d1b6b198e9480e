//! A disk that keeps a bounded number of file descriptors open.
//!
//! A broker may host more replicas than its limit on open files allows. So when a file must be
//! opened, [`BoundedDisk`] closes the descriptor of an idle file, and reopens that file on its next
//! use. Callers keep their file handles and notice nothing, because of two guarantees:
//!
//! - **No fsync error is lost.** The kernel reports a failed writeback only to descriptors that
//!   were open at the time. So a file with unsynced writes is synced before it is closed, and if
//!   that fails, every later sync on its handle fails too.
//! - **A handle keeps its file.** Handles follow renames of the file and of its directories. A file
//!   that is removed or replaced has no name to reopen it by, so its descriptor stays open until
//!   the handle is dropped. All renames and removals must go through this disk.
//!
//! The limit can be exceeded: if all open files are in use, one more is opened. An operation on an
//! open file takes only the lock of its own handle, and does not hold it during the I/O.
//!
//! Lock order: first a handle's lock, then the lock of the table that lists all handles. A thread
//! that holds one handle's lock takes another handle's only with `try_lock`.

mod handle;
mod table;
#[cfg(test)]
mod tests;

use std::io;
use std::path::Path;
use std::sync::Arc;

use self::handle::{BoundedFile, Pool};
use super::{Disk, File, Measurement, Open};

/// A disk that closes idle files to stay within a number of descriptors.
#[derive(Clone, Debug)]
pub struct BoundedDisk {
    pool: Arc<Pool>,
}

impl BoundedDisk {
    /// Wraps `disk`, keeping at most `open_files_max` of its files open.
    #[must_use]
    pub fn new(disk: Arc<dyn Disk>, open_files_max: usize) -> Self {
        Self { pool: Arc::new(Pool::new(disk, open_files_max)) }
    }

    /// Renames or removes the path `from` by calling `change`. `to` is the new path, or `None` for
    /// a removal. Afterwards, updates the affected file handles so that they can still find their
    /// files.
    fn change_name(
        &self,
        from: &Path,
        to: Option<&Path>,
        change: impl FnOnce() -> io::Result<()>,
    ) -> io::Result<()> {
        let handles = self.pool.table.begin_change(from, to);
        // Keep the affected files open during the rename or removal. Until it ends, their handles
        // still have the old paths and could not reopen them. If a file cannot be opened here,
        // ignore the error: the handle's owner gets one when it next uses the file.
        let _open: Vec<_> = handles.iter().map(|handle| handle.file(&self.pool)).collect();
        let changed = change();
        // After a failed rename or removal, we don't know where the affected files are, so we could
        // not reopen them. They therefore stay open until their handles are dropped.
        self.pool.table.end_change(from, to, changed.is_ok());
        changed
    }
}

impl Disk for BoundedDisk {
    fn open(&self, path: &Path, open: Open) -> io::Result<Arc<dyn File>> {
        Ok(Arc::new(BoundedFile::open(&self.pool, path, open)?))
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        self.pool.disk.exists(path)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        self.pool.disk.list(dir)
    }

    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        self.pool.disk.create_dir(dir)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.change_name(from, Some(to), || self.pool.disk.rename(from, to))
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.change_name(path, None, || self.pool.disk.remove_file(path))
    }

    fn remove_dir(&self, dir: &Path) -> io::Result<()> {
        self.pool.disk.remove_dir(dir)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.pool.disk.sync_dir(dir)
    }

    fn free_bytes(&self, dir: &Path) -> io::Result<u64> {
        self.pool.disk.free_bytes(dir)
    }

    fn measure(&self, dir: &Path) -> io::Result<Measurement> {
        self.pool.disk.measure(dir)
    }
}
