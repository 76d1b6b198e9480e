//! The real file system.

use std::fs::{self, OpenOptions};
use std::io::{self, IoSlice};
use std::ops::Range;
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt};
use std::path::Path;
use std::sync::{Arc, LazyLock};
use std::thread;
use std::time::Duration;

use rustix::buffer::spare_capacity;
use rustix::io::Errno;

#[cfg(target_os = "linux")]
use super::Source;
use super::{Disk, File, Measurement, Open};

/// The maximum number of slices in one vectored write (`IOV_MAX` on Linux).
const SLICES_MAX: usize = 1024;

/// The pause between attempts to open a file when file descriptors are exhausted, and the number of
/// attempts. After 10 s in total, the error is treated as a disk failure.
const HANDLE_PAUSE: Duration = Duration::from_millis(10);
const HANDLE_TRIES: u32 = 1000;

/// A traced read probes one byte at this interval to see whether its range is in the page cache.
#[cfg(target_os = "linux")]
const PROBE_EVERY_BYTES: usize = 128 * 1024;

/// The kernel cuts a larger request for read-ahead to the device's limit, which is rarely below this.
#[cfg(target_os = "linux")]
const READ_AHEAD_STEP_BYTES: u64 = 256 * 1024;

/// The real file system. Only the process's user can read what it creates. When file descriptors are
/// exhausted, it waits for one to become free.
#[derive(Clone, Copy, Debug, Default)]
pub struct OsDisk;

/// Calls `open`, retrying while file descriptors are exhausted. Otherwise a log would treat this
/// temporary error as a disk failure and stop, although its data is intact.
#[expect(clippy::disallowed_methods, reason = "there is no event for a descriptor becoming free")]
fn open<T>(mut open: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    let lacks_handles = |err: &io::Error| {
        let errno = Errno::from_io_error(err);
        matches!(errno, Some(Errno::MFILE | Errno::NFILE))
    };
    for _ in 1..HANDLE_TRIES {
        match open() {
            Err(err) if lacks_handles(&err) => thread::sleep(HANDLE_PAUSE),
            done => return done,
        }
    }
    open()
}

impl Disk for OsDisk {
    fn open(&self, path: &Path, open: Open) -> io::Result<Arc<dyn File>> {
        let mut options = OpenOptions::new();
        options.read(true).write(open != Open::Read).create_new(open == Open::Create).mode(0o600);
        let file = OsFile(self::open(|| options.open(path))?);
        // Turn off the kernel's read-ahead, whose traffic no throttle sees. Every handle needs that:
        // once any read has started it, it continues for all readers of the file.
        #[cfg(target_os = "linux")]
        let _ = rustix::fs::fadvise(&file.0, 0, None, rustix::fs::Advice::Random);
        Ok(Arc::new(file))
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        path.try_exists()
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in open(|| fs::read_dir(dir))? {
            // Tidelog only creates UTF-8 names, so other files can be ignored.
            if let Ok(name) = entry?.file_name().into_string() {
                names.push(name);
            }
        }
        names.sort_unstable();
        Ok(names)
    }

    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        fs::DirBuilder::new().mode(0o700).create(dir)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    fn remove_dir(&self, dir: &Path) -> io::Result<()> {
        fs::remove_dir(dir)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        open(|| fs::File::open(dir))?.sync_all()
    }

    fn free_bytes(&self, dir: &Path) -> io::Result<u64> {
        self.measure(dir).map(|measurement| measurement.free)
    }

    fn measure(&self, dir: &Path) -> io::Result<Measurement> {
        let stat = rustix::fs::statvfs(dir)?;
        let used = stat.f_blocks.saturating_sub(stat.f_bfree).saturating_mul(stat.f_frsize);
        let device = fs::metadata(dir)?.dev();
        Ok(Measurement {
            free: stat.f_bavail.saturating_mul(stat.f_frsize),
            // Some network file systems report no size.
            used: (stat.f_blocks > 0).then_some(used),
            free_inodes: (stat.f_files > 0).then_some(stat.f_favail),
            file_system: BOOT_ID.map_or(0, |boot| boot ^ device),
        })
    }
}

/// A random number of the running kernel. Device numbers are unique only within one kernel.
static BOOT_ID: LazyLock<Option<u64>> = LazyLock::new(|| {
    let text = fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
    u64::from_str_radix(text.replace('-', "").get(..16)?, 16).ok()
});

#[derive(Debug)]
struct OsFile(fs::File);

#[cfg(target_os = "linux")]
impl OsFile {
    /// Advises the kernel about its page cache. That is only a hint, so errors are ignored.
    fn advise(&self, range: Range<u64>, advice: rustix::fs::Advice) {
        // Skip an empty range: fadvise would take a length of zero to mean the rest of the file.
        if let Some(bytes) = std::num::NonZeroU64::new(range.end.saturating_sub(range.start)) {
            let _ = rustix::fs::fadvise(&self.0, range.start, Some(bytes), advice);
        }
    }

    /// Whether the page cache has the byte at `position`. Some file systems cannot tell, and say no.
    fn is_cached(&self, position: u64) -> bool {
        let (mut byte, flags) = ([0], rustix::io::ReadWriteFlags::NOWAIT);
        rustix::io::preadv2(&self.0, &mut [io::IoSliceMut::new(&mut byte)], position, flags).is_ok()
    }
}

impl File for OsFile {
    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        let mut filled = 0;
        while filled < buffer.len() {
            match self.0.read_at(&mut buffer[filled..], position + filled as u64) {
                Ok(0) => break,
                Ok(read) => filled += read,
                Err(err) if err.kind() == io::ErrorKind::Interrupted => {}
                Err(err) => return Err(err),
            }
        }
        Ok(filled)
    }

    fn read_new(&self, bytes: usize, position: u64) -> io::Result<Vec<u8>> {
        let mut buffer = Vec::with_capacity(bytes);
        while buffer.len() < bytes {
            let next = position + buffer.len() as u64;
            match rustix::io::pread(&self.0, spare_capacity(&mut buffer), next) {
                Ok(0) => break,
                Ok(_) | Err(Errno::INTR) => {}
                Err(err) => return Err(err.into()),
            }
        }
        // A vector may have more capacity than was requested.
        buffer.truncate(bytes);
        Ok(buffer)
    }

    #[cfg(target_os = "linux")]
    fn read_traced(&self, bytes: usize, position: u64) -> io::Result<(Vec<u8>, Source)> {
        let range = position..position + bytes as u64;
        // Reading all the bytes without waiting would need a zeroed buffer, which costs more.
        let is_cached = range.rev().step_by(PROBE_EVERY_BYTES).all(|at| self.is_cached(at));
        Ok((self.read_new(bytes, position)?, if is_cached { Source::Cache } else { Source::Disk }))
    }

    #[cfg(target_os = "linux")]
    fn read_ahead(&self, range: Range<u64>) {
        for start in range.clone().step_by(READ_AHEAD_STEP_BYTES as usize) {
            let end = range.end.min(start + READ_AHEAD_STEP_BYTES);
            self.advise(start..end, rustix::fs::Advice::WillNeed);
        }
    }

    fn write_at(&self, slices: &[IoSlice<'_>], mut position: u64) -> io::Result<()> {
        let mut slices = slices.to_vec();
        let mut rest = slices.as_mut_slice();
        IoSlice::advance_slices(&mut rest, 0); // Skip leading empty slices.
        while !rest.is_empty() {
            let count = rest.len().min(SLICES_MAX);
            match rustix::io::pwritev(&self.0, &rest[..count], position) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(written) => {
                    position += written as u64;
                    IoSlice::advance_slices(&mut rest, written);
                }
                Err(rustix::io::Errno::INTR) => {}
                Err(err) => return Err(err.into()),
            }
        }
        Ok(())
    }

    fn sync_data(&self) -> io::Result<()> {
        self.0.sync_data()
    }

    fn sync_all(&self) -> io::Result<()> {
        self.0.sync_all()
    }

    fn set_len(&self, bytes: u64) -> io::Result<()> {
        self.0.set_len(bytes)
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.len())
    }

    fn links(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.nlink())
    }

    #[cfg(target_os = "linux")]
    fn uncache(&self, range: Range<u64>) {
        self.advise(range, rustix::fs::Advice::DontNeed);
    }

    #[cfg(not(target_os = "linux"))]
    fn uncache(&self, _range: Range<u64>) {}
}

#[cfg(test)]
mod tests {
    use super::*;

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
        file.write_at(&[IoSlice::new(&bytes)], 0).unwrap();
        file.sync_all().unwrap();
        file.uncache(0..bytes.len() as u64);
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

    #[test]
    fn open_retries_while_descriptors_are_exhausted() {
        for lacks in [Errno::MFILE, Errno::NFILE] {
            let mut tries = 0;
            let opened = open(|| {
                tries += 1;
                if tries < 3 { Err(io::Error::from(lacks)) } else { Ok(tries) }
            });
            assert_eq!(opened.unwrap(), 3);
        }
        let mut tries = 0;
        let rejected = open(|| {
            tries += 1;
            Err::<(), _>(io::Error::from(Errno::ACCESS))
        });
        assert_eq!((rejected.unwrap_err().kind(), tries), (io::ErrorKind::PermissionDenied, 1));
    }

    #[test]
    fn create_rejects_an_existing_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("f");
        OsDisk.open(&path, Open::Create).unwrap();
        let err = OsDisk.open(&path, Open::Create).unwrap_err();
        assert_eq!(err.kind(), io::ErrorKind::AlreadyExists);
        assert!(OsDisk.free_bytes(dir.path()).unwrap() > 0);
    }
}
