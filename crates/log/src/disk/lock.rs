//! The lock that keeps two processes from using the same data directory.

use std::fs::{self, OpenOptions};
use std::io::{self, Seek, Write};
use std::path::{Path, PathBuf};

use rustix::fs::{FlockOperation, flock};

use crate::full_disk::is_full;

/// Why a data directory could not be locked.
#[derive(Debug, thiserror::Error)]
pub enum LockError {
    /// Another process holds the lock.
    #[error("data directory {} is in use by pid {pid}", data.display())]
    InUse {
        /// The data directory.
        data: PathBuf,
        /// The pid in the lock file, or `unknown` if the holder has not written it yet.
        pid: String,
    },
    /// The lock file could not be opened, locked or written.
    #[error("cannot lock data directory {}", data.display())]
    Io {
        /// The data directory.
        data: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
}

/// An exclusive `flock` on `<data>/lock`. The OS releases it when the process exits or crashes.
#[derive(Debug)]
pub struct DataLock {
    _file: fs::File,
}

impl DataLock {
    /// Locks `data`, which must exist, and writes our pid into the lock file.
    pub fn acquire(data: &Path) -> Result<Self, LockError> {
        let io = |source| LockError::Io { data: data.to_owned(), source };
        let mut file = OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .open(data.join("lock"))
            .map_err(io)?;
        try_lock(data, &mut file, FlockOperation::NonBlockingLockExclusive)?;
        file.set_len(0).map_err(io)?;
        file.rewind().map_err(io)?;
        match writeln!(file, "{}", std::process::id()) {
            // The pid is only informational, so a full disk must not prevent startup.
            Err(err) if is_full(&err) => {}
            written => written.map_err(io)?,
        }
        Ok(Self { _file: file })
    }

    /// Checks whether `data` could be locked, without creating a file or writing a pid. The check
    /// briefly takes a shared lock, so a concurrent [`DataLock::acquire`] may fail.
    pub fn check(data: &Path) -> Result<(), LockError> {
        let io = |source| LockError::Io { data: data.to_owned(), source };
        let mut file = match fs::File::open(data.join("lock")) {
            Err(err) if err.kind() == io::ErrorKind::NotFound => return Ok(()),
            file => file.map_err(io)?,
        };
        try_lock(data, &mut file, FlockOperation::NonBlockingLockShared)
    }
}

/// Locks `file`. If another process holds the lock, the error has the pid from the file.
fn try_lock(data: &Path, file: &mut fs::File, operation: FlockOperation) -> Result<(), LockError> {
    let io = |source: io::Error| LockError::Io { data: data.to_owned(), source };
    match flock(&*file, operation) {
        Err(rustix::io::Errno::WOULDBLOCK) => {}
        locked => return locked.map_err(|err| io(err.into())),
    }
    let text = io::read_to_string(file).map_err(io)?;
    let pid = if text.trim().is_empty() { "unknown" } else { text.trim() };
    Err(LockError::InUse { data: data.to_owned(), pid: pid.to_owned() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checking_a_lock_changes_nothing() {
        let dir = tempfile::tempdir().unwrap();
        DataLock::check(dir.path()).unwrap();
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
        let held = DataLock::acquire(dir.path()).unwrap();
        let seen = DataLock::check(dir.path()).unwrap_err().to_string();
        assert!(seen.ends_with(&format!("is in use by pid {}", std::process::id())), "{seen}");
        drop(held);
        DataLock::check(dir.path()).unwrap();
        DataLock::acquire(dir.path()).unwrap();
    }

    #[test]
    fn second_lock_names_the_holder() {
        let dir = tempfile::tempdir().unwrap();
        let held = DataLock::acquire(dir.path()).unwrap();
        let err = DataLock::acquire(dir.path()).unwrap_err().to_string();
        assert!(err.ends_with(&format!("is in use by pid {}", std::process::id())), "{err}");
        drop(held);
        DataLock::acquire(dir.path()).unwrap();
    }
}
