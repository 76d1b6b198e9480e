//! File handles whose descriptors can be closed and reopened, and the choice of which one to close.

use std::io::{self, IoSlice};
use std::ops::Range;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use tidelog_types::sync::MutexExt;

use super::table::{HandleId, Table};
use crate::disk::{Disk, File, Open, Route, Source};

/// How many open files are examined when one must be closed to free a descriptor. The search looks
/// for a file that is synced and was not used recently. If it finds none, it closes any file that
/// has no operation in progress.
const SEARCH_MAX: usize = 64;

/// The state that all handles of one [`BoundedDisk`](super::BoundedDisk) share.
#[derive(derive_more::Debug)]
// The table of handles would make the output very long.
#[debug("Pool {{ open_files_max: {open_files_max}, .. }}")]
pub(super) struct Pool {
    pub(super) disk: Arc<dyn Disk>,
    pub(super) table: Table,
    open_files_max: usize,
    next_id: AtomicU64,
    has_warned: AtomicBool,
}

/// Which files may be closed to free a file descriptor.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Victim {
    /// A file that is synced and has not been used since it was last considered for closing (the
    /// CLOCK algorithm).
    Idle,
    /// Any file with no operation in progress.
    Unused,
}

impl Pool {
    pub(super) fn new(disk: Arc<dyn Disk>, open_files_max: usize) -> Self {
        let (table, next_id, has_warned) = Default::default();
        Self { disk, table, open_files_max, next_id, has_warned }
    }

    /// Closes files until the number of open files is below the limit, or until none can be closed.
    fn close_excess_files(&self) {
        while self.table.open_files() >= self.open_files_max {
            if !self.has_warned.swap(true, Ordering::Relaxed) {
                tracing::warn!(
                    log_files_max = self.open_files_max,
                    "open file limit reached: closing idle log files; raise the limit to avoid reopening them"
                );
            }
            let all = self.table.open_files();
            if !self.close_one(Victim::Idle, SEARCH_MAX) && !self.close_one(Victim::Unused, all) {
                return;
            }
        }
    }

    fn close_one(&self, victim: Victim, tries: usize) -> bool {
        let mut candidates = std::iter::from_fn(|| self.table.next_open()).take(tries);
        candidates.any(|handle| handle.try_close(self, victim))
    }
}

/// A file that a caller has opened. Its descriptor may be closed while the file is not in use, and
/// is reopened on demand.
#[derive(Debug)]
pub(super) struct Handle {
    pub(super) id: HandleId,
    reopen: Open,
    state: Mutex<State>,
}

/// The mutable state of a file handle.
///
/// Invariant: a file is synced before its descriptor is closed. So while `file` is `None`, either
/// `writes_synced == writes` or `sync_failure` is set.
#[derive(Debug, Default)]
struct State {
    /// The open file, or `None` while its descriptor is closed. Every operation in progress holds a
    /// clone of the `Arc`, which keeps the descriptor from being closed.
    file: Option<Arc<dyn File>>,
    recently_used: bool,
    /// The number of completed writes and truncations of this file, including failed ones.
    writes: u64,
    /// How many of the `writes` a successful sync has covered.
    writes_synced: u64,
    /// The error of the sync that ran before the descriptor was closed, if that sync failed.
    sync_failure: Option<io::Error>,
}

impl Handle {
    /// Returns the file, reopening it if its descriptor was closed. The descriptor stays open while
    /// the caller holds the result.
    pub(super) fn file(self: &Arc<Self>, pool: &Pool) -> io::Result<Arc<dyn File>> {
        self.file_locked(&mut self.state.locked(), pool, self.reopen)
    }

    fn file_locked(
        self: &Arc<Self>,
        state: &mut State,
        pool: &Pool,
        open: Open,
    ) -> io::Result<Arc<dyn File>> {
        state.recently_used = true;
        if let Some(file) = &state.file {
            return Ok(Arc::clone(file));
        }
        let path = pool.table.path(self.id).ok_or(io::ErrorKind::NotFound)?;
        pool.close_excess_files();
        let file = pool.disk.open(&path, open)?;
        pool.table.opened(self);
        Ok(Arc::clone(state.file.insert(file)))
    }

    /// Returns the file to sync, and the number of completed writes that the sync will cover.
    fn file_to_sync(self: &Arc<Self>, pool: &Pool) -> io::Result<(Arc<dyn File>, u64)> {
        let mut state = self.state.locked();
        if let Some(failure) = &state.sync_failure {
            return Err(duplicate(failure));
        }
        Ok((self.file_locked(&mut state, pool, self.reopen)?, state.writes))
    }

    fn try_close(&self, pool: &Pool, victim: Victim) -> bool {
        let Ok(mut state) = self.state.try_lock() else { return false };
        let is_synced = state.writes_synced == state.writes;
        let recently_used = std::mem::take(&mut state.recently_used);
        if victim == Victim::Idle && (recently_used || !is_synced) {
            return false;
        }
        let can_close = |file: &mut Arc<dyn File>| {
            Arc::strong_count(file) == 1 && pool.table.path(self.id).is_some()
        };
        let Some(file) = state.file.take_if(can_close) else { return false };
        if !is_synced && state.sync_failure.is_none() {
            match file.sync_all() {
                Ok(()) => state.writes_synced = state.writes,
                Err(err) => state.sync_failure = Some(err),
            }
        }
        drop(file);
        pool.table.closed(self.id);
        true
    }
}

/// Copies an error. The copy keeps the errno, which tells a full disk from a failed disk.
fn duplicate(err: &io::Error) -> io::Error {
    match err.raw_os_error() {
        Some(errno) => io::Error::from_raw_os_error(errno),
        None => io::Error::new(err.kind(), err.to_string()),
    }
}

/// The [`File`] that callers hold. It wraps a [`Handle`] and unregisters it on drop.
#[derive(Debug)]
pub(super) struct BoundedFile {
    pool: Arc<Pool>,
    handle: Arc<Handle>,
}

impl BoundedFile {
    pub(super) fn open(pool: &Arc<Pool>, path: &Path, open: Open) -> io::Result<Self> {
        let id = HandleId(pool.next_id.fetch_add(1, Ordering::Relaxed));
        let reopen = if open == Open::Create { Open::Write } else { open };
        let handle = Arc::new(Handle { id, reopen, state: Mutex::default() });
        let file = Self { pool: Arc::clone(pool), handle: Arc::clone(&handle) };
        // Register the handle before opening its file, and hold the handle's lock for both steps,
        // so that a concurrent rename of the file waits until it is open.
        let mut state = handle.state.locked();
        pool.table.register(&handle, path);
        handle.file_locked(&mut state, pool, open)?;
        Ok(file)
    }

    fn write(&self, write: impl FnOnce(&dyn File) -> io::Result<()>) -> io::Result<()> {
        let file = self.handle.file(&self.pool)?;
        let written = write(&*file);
        // Count the write before dropping `file`, which keeps the descriptor open. Otherwise
        // another thread could see no unsynced writes, and close the descriptor without an fsync.
        self.handle.state.locked().writes += 1;
        written
    }

    fn sync(&self, sync: impl FnOnce(&dyn File) -> io::Result<()>) -> io::Result<()> {
        // Note the number of writes before the sync starts, because the sync may not cover writes
        // that complete while it runs.
        let (file, covered) = self.handle.file_to_sync(&self.pool)?;
        sync(&*file)?;
        let mut state = self.handle.state.locked();
        state.writes_synced = state.writes_synced.max(covered);
        Ok(())
    }
}

impl File for BoundedFile {
    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        self.handle.file(&self.pool)?.read_at(buffer, position)
    }

    fn read_new(&self, bytes: usize, position: u64) -> io::Result<Vec<u8>> {
        self.handle.file(&self.pool)?.read_new(bytes, position)
    }

    fn read_traced(&self, bytes: usize, position: u64) -> io::Result<(Vec<u8>, Source)> {
        self.handle.file(&self.pool)?.read_traced(bytes, position)
    }

    fn read_ahead(&self, range: Range<u64>) {
        if let Ok(file) = self.handle.file(&self.pool) {
            file.read_ahead(range);
        }
    }

    fn write_at(&self, slices: &[IoSlice<'_>], position: u64) -> io::Result<()> {
        self.write(|file| file.write_at(slices, position))
    }

    fn write_blocks(&self, blocks: &[u8], position: u64, route: Route) -> io::Result<()> {
        self.write(|file| file.write_blocks(blocks, position, route))
    }

    fn allocate(&self, range: Range<u64>) -> io::Result<()> {
        self.write(|file| file.allocate(range))
    }

    fn sync_data(&self) -> io::Result<()> {
        self.sync(|file| file.sync_data())
    }

    fn sync_all(&self) -> io::Result<()> {
        self.sync(|file| file.sync_all())
    }

    fn set_len(&self, bytes: u64) -> io::Result<()> {
        self.write(|file| file.set_len(bytes))
    }

    fn len(&self) -> io::Result<u64> {
        self.handle.file(&self.pool)?.len()
    }

    fn links(&self) -> io::Result<u64> {
        self.handle.file(&self.pool)?.links()
    }
}

impl Drop for BoundedFile {
    fn drop(&mut self) {
        self.pool.table.unregister(self.handle.id);
    }
}
