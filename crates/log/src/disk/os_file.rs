//! An open file of the real file system.

use std::fs;
use std::io::{self, IoSlice};
use std::ops::Range;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{PoisonError, RwLock, RwLockWriteGuard};

use rustix::buffer::spare_capacity;
use rustix::fs::{FallocateFlags, OFlags};
use rustix::io::Errno;

#[cfg(target_os = "linux")]
use super::Source;
use super::blocks::AlignedBuffer;
use super::{BLOCK_BYTES, File, Route};

/// The maximum number of slices in one vectored write (`IOV_MAX` on Linux).
const SLICES_MAX: usize = 1024;

/// A traced read probes one byte at this interval to see whether its range is in the page cache.
#[cfg(target_os = "linux")]
const PROBE_EVERY_BYTES: usize = 128 * 1024;

/// The kernel cuts a larger request for read-ahead to the device's limit, which is rarely below this.
#[cfg(target_os = "linux")]
const READ_AHEAD_STEP_BYTES: u64 = 256 * 1024;

/// The status flag for direct I/O. Other systems always use their page cache.
#[cfg(target_os = "linux")]
const DIRECT: OFlags = OFlags::DIRECT;
#[cfg(not(target_os = "linux"))]
const DIRECT: OFlags = OFlags::empty();

/// One descriptor serves both routes, because a second one would halve the number of replicas that
/// fit the limit on open files.
#[derive(Debug)]
pub(super) struct OsFile {
    file: fs::File,
    /// The route of all reads.
    reads: Route,
    /// The route that the descriptor's flags select. Each read and write holds a read lock, because
    /// the kernel would reject an unaligned call if the flag changed under it.
    route: RwLock<Route>,
    /// Whether the file system has rejected direct I/O.
    lacks_direct: AtomicBool,
}

impl OsFile {
    pub(super) fn new(file: fs::File, reads: Route) -> Self {
        // Turn off the kernel's read-ahead, whose traffic no throttle sees. Every handle needs that:
        // once any read has started it, it continues for all readers of the file.
        #[cfg(target_os = "linux")]
        let _ = rustix::fs::fadvise(&file, 0, None, rustix::fs::Advice::Random);
        let route = RwLock::new(Route::PageCache);
        Self { file, reads, route, lacks_direct: AtomicBool::new(false) }
    }

    /// Runs aligned I/O by `route`, or through the page cache if the file system has no direct I/O.
    fn aligned<T>(&self, route: Route, mut io: impl FnMut() -> io::Result<T>) -> io::Result<T> {
        if route == Route::Direct && !self.lacks_direct.load(Ordering::Relaxed) {
            match self.by(Route::Direct, &mut io) {
                Err(err) if Errno::from_io_error(&err) == Some(Errno::INVAL) => {
                    self.lacks_direct.store(true, Ordering::Relaxed);
                }
                done => return done,
            }
        }
        self.by(Route::PageCache, io)
    }

    fn by<T>(&self, route: Route, io: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        let mut current = self.route.read().unwrap_or_else(PoisonError::into_inner);
        if *current != route {
            drop(current);
            let mut changing = self.route.write().unwrap_or_else(PoisonError::into_inner);
            let flags = if route == Route::Direct { DIRECT } else { OFlags::empty() };
            rustix::fs::fcntl_setfl(&self.file, flags)?;
            *changing = route;
            current = RwLockWriteGuard::downgrade(changing);
        }
        let done = io();
        drop(current);
        done
    }

    /// Reads the blocks that hold the wanted bytes, and copies those bytes to `buffer`.
    fn read_direct(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        let mut blocks = AlignedBuffer::take();
        let mut filled = 0;
        while filled < buffer.len() {
            let next = position + filled as u64;
            let skipped = (next % BLOCK_BYTES as u64) as usize;
            let wanted = (skipped + buffer.len() - filled).min(blocks.len());
            let whole = &mut blocks[..wanted.next_multiple_of(BLOCK_BYTES)];
            let read = || {
                Ok(rustix::io::retry_on_intr(|| {
                    rustix::io::pread(&self.file, &mut *whole, next - skipped as u64)
                })?)
            };
            let read = self.aligned(Route::Direct, read)?;
            let Some(found @ [_, ..]) = blocks.get(skipped..read.min(wanted)) else { break };
            buffer[filled..][..found.len()].copy_from_slice(found);
            filled += found.len();
        }
        Ok(filled)
    }

    fn read_cached(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        let mut filled = 0;
        while filled < buffer.len() {
            match self.file.read_at(&mut buffer[filled..], position + filled as u64) {
                Ok(0) => break,
                Ok(read) => filled += read,
                Err(err) if err.kind() == io::ErrorKind::Interrupted => {}
                Err(err) => return Err(err),
            }
        }
        Ok(filled)
    }

    fn read_cached_new(&self, bytes: usize, position: u64) -> io::Result<Vec<u8>> {
        let mut buffer = Vec::with_capacity(bytes);
        while buffer.len() < bytes {
            let next = position + buffer.len() as u64;
            match rustix::io::pread(&self.file, spare_capacity(&mut buffer), next) {
                Ok(0) => break,
                Ok(_) | Err(Errno::INTR) => {}
                Err(err) => return Err(err.into()),
            }
        }
        // A vector may have more capacity than was requested.
        buffer.truncate(bytes);
        Ok(buffer)
    }

    fn write_cached(&self, mut slices: &mut [IoSlice<'_>], mut position: u64) -> io::Result<()> {
        IoSlice::advance_slices(&mut slices, 0); // Skip leading empty slices.
        while !slices.is_empty() {
            let count = slices.len().min(SLICES_MAX);
            match rustix::io::pwritev(&self.file, &slices[..count], position) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(written) => {
                    position += written as u64;
                    IoSlice::advance_slices(&mut slices, written);
                }
                Err(Errno::INTR) => {}
                Err(err) => return Err(err.into()),
            }
        }
        Ok(())
    }

    /// Whether the page cache has the byte at `position`. Some file systems cannot tell, and say no.
    #[cfg(target_os = "linux")]
    fn is_cached(&self, position: u64) -> bool {
        let (mut byte, flags) = ([0], rustix::io::ReadWriteFlags::NOWAIT);
        let into = &mut [io::IoSliceMut::new(&mut byte)];
        rustix::io::preadv2(&self.file, into, position, flags).is_ok()
    }
}

impl File for OsFile {
    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        match self.reads {
            Route::Direct => self.read_direct(buffer, position),
            Route::PageCache => self.by(Route::PageCache, || self.read_cached(buffer, position)),
        }
    }

    fn read_new(&self, bytes: usize, position: u64) -> io::Result<Vec<u8>> {
        if self.reads == Route::PageCache {
            return self.by(Route::PageCache, || self.read_cached_new(bytes, position));
        }
        let mut buffer = vec![0; bytes];
        let read = self.read_direct(&mut buffer, position)?;
        buffer.truncate(read);
        Ok(buffer)
    }

    #[cfg(target_os = "linux")]
    fn read_traced(&self, bytes: usize, position: u64) -> io::Result<(Vec<u8>, Source)> {
        let mut probes = (position..position + bytes as u64).rev().step_by(PROBE_EVERY_BYTES);
        // Reading all the bytes without waiting would need a zeroed buffer, which costs more.
        let is_cached = self.by(Route::PageCache, || Ok(probes.all(|at| self.is_cached(at))))?;
        Ok((self.read_new(bytes, position)?, if is_cached { Source::Cache } else { Source::Disk }))
    }

    #[cfg(target_os = "linux")]
    fn read_ahead(&self, range: Range<u64>) {
        for start in range.clone().step_by(READ_AHEAD_STEP_BYTES as usize) {
            let bytes = std::num::NonZeroU64::new(READ_AHEAD_STEP_BYTES.min(range.end - start));
            // This is only a hint, so errors are ignored.
            let _ = rustix::fs::fadvise(&self.file, start, bytes, rustix::fs::Advice::WillNeed);
        }
    }

    fn write_at(&self, slices: &[IoSlice<'_>], position: u64) -> io::Result<()> {
        self.by(Route::PageCache, || self.write_cached(&mut slices.to_vec(), position))
    }

    fn write_blocks(&self, blocks: &[u8], position: u64, route: Route) -> io::Result<()> {
        self.aligned(route, || self.file.write_all_at(blocks, position))
    }

    fn allocate(&self, range: Range<u64>) -> io::Result<()> {
        let (start, bytes) = (range.start, range.end - range.start);
        let allocate = || rustix::fs::fallocate(&self.file, FallocateFlags::empty(), start, bytes);
        match rustix::io::retry_on_intr(allocate) {
            Err(Errno::OPNOTSUPP) => {
                self.write_at(&[IoSlice::new(&vec![0; bytes as usize])], start)
            }
            allocated => Ok(allocated?),
        }
    }

    fn sync_data(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    fn sync_all(&self) -> io::Result<()> {
        self.file.sync_all()
    }

    fn set_len(&self, bytes: u64) -> io::Result<()> {
        self.file.set_len(bytes)
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    fn links(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.nlink())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::{BlockWriter, Disk, Open, OsDisk};

    fn write(file: &dyn File, bytes: &[u8], position: u64, route: Route) {
        let mut blocks = BlockWriter::new(file, position, route);
        blocks.put(bytes);
        blocks.finish().unwrap();
    }

    #[test]
    fn every_reader_sees_a_rewritten_block_whichever_route_it_took() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("f");
        let file = OsDisk.open(&path, Open::Create).unwrap();
        let readers = [Open::Read, Open::Device].map(|open| OsDisk.open(&path, open).unwrap());
        let bytes = Vec::from_iter((0..2_500_000_u32).map(|n| (n % 251) as u8 + 1));
        let mut end = 0;
        for (number, more) in [100, 4_000, 92, 1, 1_300_000, 7, 5_000, 1_100_000].iter().enumerate()
        {
            let start = end / BLOCK_BYTES * BLOCK_BYTES;
            end += more;
            let route = if number % 3 == 2 { Route::PageCache } else { Route::Direct };
            write(&*file, &bytes[start..end], start as u64, route);
            for reader in readers.iter().chain([&file]) {
                let read = reader.read_new(usize::midpoint(end, 9_000_000), 13).unwrap();
                assert_eq!(read.len() + 13, end.next_multiple_of(BLOCK_BYTES));
                let (written, padding) = read.split_at(end - 13);
                assert!(written == &bytes[13..end] && padding.iter().all(|byte| *byte == 0));
            }
        }
    }

    #[test]
    fn more_slices_than_one_call_takes_are_written_in_order() {
        let dir = tempfile::tempdir().unwrap();
        let file = OsDisk.open(&dir.path().join("f"), Open::Create).unwrap();
        let parts: Vec<Vec<u8>> =
            (0..3000_u32).map(|n| n.to_be_bytes()[..n as usize % 5].into()).collect();
        let slices: Vec<_> = parts.iter().map(|p| IoSlice::new(p)).collect();
        file.write_at(&slices, 7).unwrap();
        let expected = parts.concat();
        let mut got = vec![0; expected.len() + 10];
        assert_eq!(file.read_at(&mut got, 7).unwrap(), expected.len());
        assert_eq!(got[..expected.len()], expected[..]);
    }

    #[test]
    fn a_read_into_a_new_buffer_is_short_only_at_the_end_of_the_file() {
        let dir = tempfile::tempdir().unwrap();
        let file = OsDisk.open(&dir.path().join("f"), Open::Create).unwrap();
        file.write_at(&[IoSlice::new(b"abcdef")], 0).unwrap();
        for (bytes, position, expected) in [(0, 0, ""), (3, 1, "bcd"), (9, 4, "ef"), (2, 7, "")] {
            assert_eq!(file.read_new(bytes, position).unwrap(), expected.as_bytes());
        }
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn a_traced_read_tells_the_page_cache_from_the_disk() {
        // `/tmp` may be a tmpfs, whose pages cannot be evicted.
        let dir = tempfile::tempdir_in(std::env::current_exe().unwrap().parent().unwrap()).unwrap();
        let file = OsDisk.open(&dir.path().join("f"), Open::Create).unwrap();
        let (bytes, mib) = (vec![7; 16 << 20], 1 << 20);
        write(&*file, &bytes, 0, Route::Direct);
        let source = |number: u64| {
            let (read, source) = file.read_traced(mib, number * mib as u64).unwrap();
            assert_eq!(read, bytes[..mib]);
            source
        };
        let other = OsDisk.open(&dir.path().join("f"), Open::Read).unwrap();
        other.read_at(&mut [0; 100], 0).unwrap();
        assert_eq!([0, 1, 2, 3].map(source), [Source::Disk; 4], "the kernel does not read ahead");
        let flags = rustix::io::ReadWriteFlags::NOWAIT;
        let raw = fs::File::open(dir.path().join("f")).unwrap();
        let probed = rustix::io::preadv2(raw, &mut [io::IoSliceMut::new(&mut [0])], 0, flags);
        let expected = if probed == Err(Errno::OPNOTSUPP) { Source::Disk } else { Source::Cache };
        assert_eq!(source(3), expected);
    }
}
