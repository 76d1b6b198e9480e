//! Segments: the files that hold a log's entries, in index order.

mod head;
mod index;
mod partial;
mod preallocate;
mod read_ahead;
mod recycle;
mod scan;
mod slice;
mod timestamps;
mod write;

use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use tidelog_types::{LogIndex, Offset, Timestamp, canary};

pub(crate) use head::{Head, HeadError};
pub(crate) use index::{Index, Point};
pub(crate) use partial::FileRead;
pub(crate) use preallocate::{Preallocation, torn_bytes};
pub(crate) use recycle::{RECYCLED, end_mark, is_end_marked};
pub(crate) use scan::{ScanError, Scanned, Scanner, find_sync_proof};
pub use slice::SegmentSlice;
pub(crate) use tidelog_types::batch::newest_in_batch;

use crate::disk::{self, Disk, File, Open, Route};
use crate::entry::Header;
use crate::error::Error;
use crate::full_disk::Failure;

/// The default read size when scanning a segment.
pub(crate) const CHUNK_BYTES: usize = 64 * 1024;

/// A segment file with a valid header. The header is durable, except in a new log that has not been
/// renamed into place yet.
///
/// A closed segment's file is opened, and its index loaded, only while they are needed. So a log's
/// file descriptors and memory do not grow with its length.
#[derive(Debug)]
pub(crate) struct Segment {
    disk: Arc<dyn Disk>,
    /// The `.log` file.
    pub(crate) path: PathBuf,
    /// The segment's header.
    pub(crate) head: Head,
    /// The writable file, present only while the segment is active.
    writer: Mutex<Option<Arc<dyn File>>>,
    file: Mutex<Option<Arc<dyn File>>>,
    index: Mutex<Option<Index>>,
    /// Caches the newest record timestamp of a closed segment, after the first lookup.
    newest: Mutex<Option<Option<Timestamp>>>,
    /// The newest record timestamp, found by reading the whole closed segment. It is used if the
    /// index file has no valid timestamp.
    scanned_newest: Mutex<Option<Option<Timestamp>>>,
    /// Caches the append time of the first record, once `segment.ms` has needed it.
    pub(crate) first_record: Mutex<Option<Timestamp>>,
    /// The position at which the segment's entries end, including late ones.
    end: AtomicU64,
    /// The position at which the entries in the file end. It trails `end` while entries are late.
    stored_end: AtomicU64,
    /// The length of an active segment's file. It exceeds `end` if space is preallocated.
    file_end: AtomicU64,
    /// The position at which a recycled file's old data ends, or 0.
    leftovers_end: AtomicU64,
    /// The stored bytes after the last whole block, or nothing if they must be read again. This lock
    /// is held during a write.
    partial_block: Mutex<Vec<u8>>,
    /// The byte position up to which the latest consumer's next reads were started early.
    read_ahead_end: AtomicU64,
    /// For each truncation so far, the byte position at which the file was cut. A reader uses this
    /// to detect that the bytes that it read have since been replaced.
    truncations: Mutex<Vec<u64>>,
    /// Whether the file was deleted or replaced.
    dead: AtomicBool,
    /// Whether a read has found corruption.
    damaged: AtomicBool,
    /// Whether the segment's checkpoint is on disk, or the segment needs none.
    has_checkpoint: AtomicBool,
}

impl Segment {
    pub(crate) fn new(
        disk: Arc<dyn Disk>,
        path: PathBuf,
        head: Head,
        writer: Option<Arc<dyn File>>,
        end: u64,
    ) -> Self {
        let index = writer.is_some().then(Index::default);
        Self {
            disk,
            path,
            head,
            writer: Mutex::new(writer),
            file: Mutex::default(),
            index: Mutex::new(index),
            newest: Mutex::default(),
            scanned_newest: Mutex::default(),
            first_record: Mutex::default(),
            end: AtomicU64::new(end),
            file_end: AtomicU64::new(end),
            stored_end: AtomicU64::new(end),
            leftovers_end: AtomicU64::new(0),
            partial_block: Mutex::default(),
            read_ahead_end: AtomicU64::new(0),
            truncations: Mutex::default(),
            dead: AtomicBool::new(false),
            damaged: AtomicBool::new(false),
            has_checkpoint: AtomicBool::new(false),
        }
    }

    /// Creates a segment file, and syncs its header and its directory before any entry is written.
    /// So if recovery finds a file with entries but an invalid header, the cause must be corruption
    /// and not a crash.
    pub(crate) fn create(disk: &Arc<dyn Disk>, path: PathBuf, head: Head) -> Result<Self, Failure> {
        let dir = path
            .parent()
            .ok_or_else(|| io::Error::other("the segment's path has no parent directory"))?;
        let file = disk::write_new_file(&**disk, &path, |file| {
            head.write(file)?;
            file.sync_all()
        })?;
        if !canary!(SegmentNotInDirectory) {
            disk.sync_dir(dir)?;
        }
        Ok(Self::new(Arc::clone(disk), path, head, Some(file), Head::BYTES as u64))
    }

    pub(crate) fn first_index(&self) -> LogIndex {
        self.head.log_tail.next_index()
    }

    pub(crate) fn base_offset(&self) -> Offset {
        self.head.log_tail.next_offset
    }

    pub(crate) const fn is_merged(&self) -> bool {
        self.head.merged_end.is_some()
    }

    pub(crate) fn end(&self) -> u64 {
        self.end.load(Ordering::Acquire)
    }

    pub(crate) fn stored_end(&self) -> u64 {
        self.stored_end.load(Ordering::Acquire)
    }

    pub(crate) fn has_checkpoint(&self) -> bool {
        self.has_checkpoint.load(Ordering::Acquire)
    }

    pub(crate) fn set_has_checkpoint(&self) {
        self.has_checkpoint.store(true, Ordering::Release);
    }

    pub(crate) fn clear_has_checkpoint(&self) {
        self.has_checkpoint.store(false, Ordering::Release);
    }

    /// The path of this segment's file with another extension.
    pub(crate) fn path_with(&self, extension: &str) -> PathBuf {
        self.path.with_extension(extension)
    }

    /// Returns the file, opening it read-only if necessary. May block.
    pub(crate) fn file(&self) -> Result<Arc<dyn File>, Error> {
        for held in [&self.writer, &self.file] {
            if let Some(file) = &*lock(held) {
                return Ok(Arc::clone(file));
            }
        }
        // Open the file without holding the lock. If two readers open it at the same time, one of
        // the two handles is simply dropped.
        let opened = disk::open_to_read(&*self.disk, &self.path);
        self.alive()?;
        let file = opened.map_err(Error::io("open segment", &self.path))?;
        *lock(&self.file) = Some(Arc::clone(&file));
        Ok(file)
    }

    /// Returns the file, opened for writing.
    pub(crate) fn writer(&self) -> io::Result<Arc<dyn File>> {
        if let Some(file) = &*lock(&self.writer) {
            return Ok(Arc::clone(file));
        }
        let file = self.disk.open(&self.path, Open::Write)?;
        *lock(&self.writer) = Some(Arc::clone(&file));
        Ok(file)
    }

    /// Marks the segment as closed, so that its file and index can be released.
    pub(crate) fn close(&self) {
        let file = lock(&self.writer).take();
        *lock(&self.file) = file;
    }

    /// Releases a closed segment's file and index. They are reloaded on demand.
    pub(crate) fn release(&self) {
        if lock(&self.writer).is_some() {
            return;
        }
        *lock(&self.file) = None;
        *lock(&self.index) = None;
        // The caller may hold the log's state lock, so don't wait for a write.
        if let Ok(mut partial_block) = self.partial_block.try_lock() {
            *partial_block = Vec::new();
        }
    }

    /// Runs a lookup in the index, loading or rebuilding the index first if necessary. May block.
    pub(crate) fn with_index<T>(&self, lookup: impl FnOnce(&Index) -> T) -> Result<T, Error> {
        if let Some(index) = &*lock(&self.index) {
            return Ok(lookup(index));
        }
        let truncations = self.truncations();
        let index = self.load_index()?;
        let found = lookup(&index);
        let mut held = lock(&self.index);
        // Don't cache the loaded index if the segment was truncated meanwhile: it is stale.
        if held.is_none() && truncations == self.truncations() {
            *held = Some(index);
        }
        Ok(found)
    }

    /// About how many bytes precede the record at `offset`. `end_offset` is the offset after the
    /// segment's last record. Does no I/O: without a loaded index, it assumes records of equal size.
    pub(crate) fn bytes_before(&self, offset: Offset, end_offset: Offset) -> u64 {
        let skipped @ 1.. = offset.0.saturating_sub(self.base_offset().0) else { return 0 };
        match &*lock(&self.index) {
            Some(index) => index.by_offset(offset).map_or(0, |point| point.position),
            None => self.end() / (end_offset.0 - self.base_offset().0).max(skipped) * skipped,
        }
    }

    /// The first indexed offset after `offset`, if this segment has one. Does no I/O: without a loaded
    /// index, it assumes that every record is indexed.
    pub(crate) fn indexed_after(&self, offset: Offset) -> Option<Offset> {
        match &*lock(&self.index) {
            Some(index) => index.after_offset(offset).map(|point| point.offset),
            None => Some(Offset(offset.0 + 1).max(self.base_offset())),
        }
    }

    /// Replaces the in-memory index.
    pub(crate) fn set_index(&self, index: Index) {
        *lock(&self.index) = Some(index);
    }

    /// Adds newly written entries to the index and to the size of the segment.
    pub(crate) fn extend<'a>(
        &self,
        entries: impl Iterator<Item = (&'a Header, Option<Timestamp>, u64)>,
        every_bytes: u64,
        end: u64,
    ) {
        assert!(self.end() < end, "an append grows the segment");
        if let Some(index) = &mut *lock(&self.index) {
            for (header, max_timestamp, position) in entries {
                index.note(header, max_timestamp, position, every_bytes);
            }
        }
        self.end.store(end, Ordering::Release);
    }

    /// Reads the index file. Returns `None` if it is corrupt, missing or stale. May block.
    pub(crate) fn stored_index(&self) -> Result<Option<Index>, Error> {
        let path = self.path_with("idx");
        match disk::read_all(&*self.disk, &path) {
            Ok(bytes) => Ok(Index::decode(&bytes, self.head.generation, self.end())),
            Err(err) if err.kind() == io::ErrorKind::NotFound || disk::is_unreadable(&err) => {
                Ok(None)
            }
            Err(err) => Err(Error::io("read index", path)(err)),
        }
    }

    fn load_index(&self) -> Result<Index, Error> {
        match self.stored_index()? {
            Some(index) => Ok(index),
            // There is no usable index file, so rebuild the index by scanning the segment's
            // entries.
            None => self.rebuild_index(),
        }
    }

    fn rebuild_index(&self) -> Result<Index, Error> {
        let mut index = Index::default();
        let mut scanner = self.scan(1024 * 1024)?;
        while let Some(entry) = self.next(&mut scanner)? {
            index.note(
                &entry.envelope.header,
                entry.max_timestamp(),
                entry.position,
                crate::segment::index::REBUILD_EVERY_BYTES,
            );
        }
        Ok(index)
    }

    /// Writes a closed segment's index file. It is not synced, because it can be rebuilt.
    pub(crate) fn write_index(&self) -> Result<(), Failure> {
        let Some(bytes) =
            lock(&self.index).as_ref().map(|i| i.encode(self.head.generation, self.end()))
        else {
            return Ok(());
        };
        let path = self.path_with("idx");
        disk::remove_if_exists(&*self.disk, &path)?;
        disk::write_new_file(&*self.disk, &path, |file| {
            file.write_at(&[io::IoSlice::new(&bytes)], 0)
        })
        .map(drop)
    }

    /// Starts a scan at the entry that `lookup` picks from the sparse index, or at the first entry
    /// if it picks none. The scan reads up to `chunk` bytes at a time. May block.
    pub(crate) fn seek(
        &self,
        chunk: usize,
        lookup: impl FnOnce(&Index) -> Option<Point>,
    ) -> Result<Scanner, Error> {
        // Note the number of truncations before reading, so that any later truncation is detected.
        let truncations = self.truncations();
        let point = self.with_index(lookup)?;
        let position = point.map_or(Head::BYTES as u64, |point| point.position);
        Ok(self.scanner(position, chunk)?.since(truncations))
    }

    /// Starts a scan at the first entry. May block.
    pub(crate) fn scan(&self, chunk: usize) -> Result<Scanner, Error> {
        let truncations = self.truncations();
        Ok(self.scanner(Head::BYTES as u64, chunk)?.since(truncations))
    }

    fn scanner(&self, position: u64, chunk: usize) -> Result<Scanner, Error> {
        Ok(Scanner::new(self.file()?, self.head.generation, position, self.stored_end(), chunk))
    }

    /// Starts a scan at the first entry, or returns `None` if the file is missing. The scan opens
    /// the file separately, so it does not affect the file handle and index that are cached for
    /// other readers. May block.
    pub(crate) fn scan_if_exists(
        &self,
        chunk: usize,
        route: Route,
    ) -> Result<Option<Scanner>, Error> {
        let truncations = self.truncations();
        let file = match disk::open_by(&*self.disk, &self.path, route) {
            Err(err) if err.kind() == io::ErrorKind::NotFound => return Ok(None),
            file => file.map_err(Error::io("open segment", &self.path))?,
        };
        let (start, end) = (Head::BYTES as u64, self.stored_end());
        Ok(Some(Scanner::new(file, self.head.generation, start, end, chunk).since(truncations)))
    }

    /// Whether the header on the device still matches the one in memory. May block.
    pub(crate) fn head_is_valid(&self) -> Result<bool, Error> {
        let file = disk::open_by(&*self.disk, &self.path, Route::Direct);
        let file = file.map_err(Error::io("open segment", &self.path))?;
        let mut head = [0; Head::BYTES];
        let read = disk::read(&*file, &mut head, 0).map_err(|err| self.read_error(0, err))?;
        Ok(Head::decode(&head[..read]) == Ok(self.head))
    }

    /// The next entry of a scan of this segment.
    pub(crate) fn next(&self, scanner: &mut Scanner) -> Result<Option<Scanned>, Error> {
        scanner.next().map_err(|err| self.failed(scanner, err))
    }

    /// The header of a scan's next entry, which has its own checksum.
    pub(crate) fn peek(&self, scanner: &mut Scanner) -> Result<Header, Error> {
        scanner
            .envelope()
            .map(|(envelope, _)| envelope.header)
            .map_err(|err| self.failed(scanner, err))
    }

    /// Advances a scan to the entry `index`, skipping any corruption before it.
    pub(crate) fn skip_to(&self, scanner: &mut Scanner, index: LogIndex) -> Result<(), Error> {
        scanner.skip_to(index).map_err(|err| self.failed(scanner, err))
    }

    fn failed(&self, scanner: &Scanner, err: ScanError) -> Error {
        match (self.check_unchanged(scanner), err) {
            (Err(gone), _) => gone,
            (Ok(()), ScanError::Io(err)) => self.read_error(scanner.position(), err),
            (Ok(()), ScanError::Flaw(position, flaw)) => self.corrupt(position, flaw.to_string()),
        }
    }

    /// The error for an entry that does not follow the previous one: `Gone` if a concurrent purge
    /// or truncation explains it, and `Corrupt` otherwise.
    pub(crate) fn gap_error(&self, scanner: &Scanner, position: u64) -> Error {
        match self.check_unchanged(scanner) {
            Ok(()) => self.corrupt(position, "entry does not follow the previous one".to_owned()),
            Err(gone) => gone,
        }
    }

    /// Converts a read error. EIO in a closed segment is reported as corruption, so that the
    /// segment is repaired from another replica. The active segment cannot be repaired, so there
    /// EIO stays an I/O error: see [`Log::close_unreadable`].
    ///
    /// [`Log::close_unreadable`]: crate::Log::close_unreadable
    pub(crate) fn read_error(&self, position: u64, err: io::Error) -> Error {
        if disk::is_unreadable(&err) && lock(&self.writer).is_none() {
            return self.corrupt(position, format!("cannot be read: {err}"));
        }
        Error::io("read segment", &self.path)(err)
    }

    pub(crate) fn corrupt(&self, position: u64, reason: String) -> Error {
        self.damaged.store(true, Ordering::Relaxed);
        Error::Corrupt { path: self.path.clone(), position, reason }
    }

    /// Marks the file as deleted or replaced. A reader that still refers to an entry in it gets
    /// [`Error::Gone`].
    pub(crate) fn kill(&self) {
        self.dead.store(true, Ordering::Release);
        self.close();
        self.release();
    }

    /// Records a truncation at `end`, which also removes any preallocated space.
    pub(crate) fn truncate(&self, end: u64) {
        lock(&self.truncations).push(end);
        self.end.store(end, Ordering::Release);
        self.set_stored_end(end);
        self.ends_at(end);
        lock(&self.partial_block).clear();
        *lock(&self.first_record) = None;
        *lock(&self.newest) = None;
        *lock(&self.scanned_newest) = None;
    }

    /// The newest record timestamp according to the index. For a closed segment, only the index
    /// file's header is read. May block.
    fn indexed_newest(&self) -> Result<Option<Timestamp>, Error> {
        if let Some(index) = &*lock(&self.index) {
            return Ok(index.newest());
        }
        if let Some(newest) = *lock(&self.newest) {
            return Ok(newest);
        }
        let newest = match self.read_newest()? {
            Some(newest) => newest,
            None => self.with_index(Index::newest)?,
        };
        *lock(&self.newest) = Some(newest);
        Ok(newest)
    }

    fn read_newest(&self) -> Result<Option<Option<Timestamp>>, Error> {
        let path = self.path_with("idx");
        let file = match disk::open_to_read(&*self.disk, &path) {
            Ok(file) => file,
            Err(err) if err.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(err) => return Err(Error::io("open index", path)(err)),
        };
        let mut head = [0; Index::HEAD_BYTES];
        match disk::read(&*file, &mut head, 0) {
            Ok(_) => Ok(Index::decode_newest(&head, self.head.generation, self.end())),
            Err(err) if disk::is_unreadable(&err) => Ok(None),
            Err(err) => Err(Error::io("read index", path)(err)),
        }
    }

    /// Fails if the segment was deleted or truncated since the scan began, which invalidates the
    /// scan's results.
    pub(crate) fn check_unchanged(&self, scanner: &Scanner) -> Result<(), Error> {
        self.alive()?;
        if scanner.truncations() != self.truncations() {
            return Err(Error::Gone { index: self.first_index() });
        }
        Ok(())
    }

    /// How many times the segment has been truncated.
    pub(crate) fn truncations(&self) -> usize {
        lock(&self.truncations).len()
    }

    /// Whether the file's bytes below `end` are unchanged since a reader started using them.
    /// `truncations` is the segment's truncation count from when the reader started.
    fn intact(&self, truncations: usize, end: u64) -> bool {
        !self.dead.load(Ordering::Acquire)
            && lock(&self.truncations)[truncations..].iter().all(|cut| *cut >= end)
    }

    fn alive(&self) -> Result<(), Error> {
        if self.dead.load(Ordering::Acquire) {
            return Err(Error::Gone { index: self.first_index() });
        }
        Ok(())
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("nothing panics under a lock of a segment")
}
