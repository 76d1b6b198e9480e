//! The real file system.

use std::fs::{self, OpenOptions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::Path;
use std::sync::{Arc, LazyLock};
use std::thread;
use std::time::Duration;

use rustix::io::Errno;

use super::os_file::OsFile;
use super::{Disk, File, Measurement, Open, Route};

/// The pause between attempts to open a file when file descriptors are exhausted, and the number of
/// attempts. After 10 s in total, the error is treated as a disk failure.
const HANDLE_PAUSE: Duration = Duration::from_millis(10);
const HANDLE_TRIES: u32 = 1000;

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
        let writes = matches!(open, Open::Create | Open::Write);
        options.read(true).write(writes).create_new(open == Open::Create).mode(0o600);
        let reads = if open == Open::Device { Route::Direct } else { Route::PageCache };
        Ok(Arc::new(OsFile::new(self::open(|| options.open(path))?, reads)))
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

#[cfg(test)]
mod tests {
    use super::*;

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
