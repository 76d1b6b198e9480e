//! Guards the real data directory: keeps other users out of it, and notices when it is gone.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;
use std::time::Duration;

use tokio::time::sleep;

use crate::Core;
use crate::startup_error::RunError;

/// The permission bits of the group and of other users.
const SHARED: u32 = 0o077;

/// The sticky bit, which marks a directory that is meant for several users.
const STICKY: u32 = 0o1000;

/// The interval between checks that the directory is still there. The broker may ack records for this
/// long after a removal.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Makes the data directory private, unless it is simulated.
pub(super) async fn protect(core: &Core) -> Result<(), RunError> {
    if !core.env.lock_data_dir {
        return Ok(());
    }
    let dir = core.config.data_dir.clone();
    core.env.blocking(move || make_private(&dir)).await.flatten().map_err(|err| {
        RunError::Node(format!("cannot make {} private: {err}", core.config.data_dir.display()))
    })
}

/// Makes everything in `dir` private to the broker's user. If the directory itself is not the broker's
/// own, such as a container's volume, restricts each of the broker's entries instead. New entries are
/// private when they are created.
fn make_private(dir: &Path) -> io::Result<()> {
    let user = rustix::process::geteuid().as_raw();
    let restrict = |path: &Path, mode: u32| match mode & SHARED {
        0 => Ok(()),
        _ => fs::set_permissions(path, Permissions::from_mode(mode & !SHARED)),
    };
    let own = fs::metadata(dir)?;
    if own.uid() == user && own.mode() & STICKY == 0 {
        return restrict(dir, own.mode());
    }
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let found = entry.metadata()?;
        if found.uid() == user && !found.is_symlink() {
            restrict(&entry.path(), found.mode())?;
        }
    }
    Ok(())
}

/// Waits until the data directory is removed, moved, replaced or unmounted, stops the replicas, and
/// returns the reason. Writes to open files would still succeed, but no restart could find them.
pub(super) async fn stop_when_gone(core: &Core) -> String {
    if !core.env.lock_data_dir {
        return std::future::pending().await;
    }
    let dir = &core.config.data_dir;
    // The broker keeps the lock file open, so no other file can get its inode number.
    let mut known = None;
    loop {
        let lock = dir.join("lock");
        let found = core.env.blocking(move || fs::metadata(lock)).await.and_then(|found| found);
        let is_gone = match found.map(|found| (found.dev(), found.ino())) {
            Ok(id) => *known.get_or_insert(id) != id,
            // After other errors, the logs' own writes fail too.
            Err(err) => err.kind() == io::ErrorKind::NotFound,
        };
        if is_gone {
            // A graceful stop would ack further records while it transfers leaderships.
            core.abandon().await;
            return format!(
                "data directory {} or its lock file was removed, replaced or unmounted while the \
                 broker ran: restore the directory and start the broker, or start it with an empty \
                 one and run `tidelog cluster replace {}`",
                dir.display(),
                core.config.broker()
            );
        }
        sleep(CHECK_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mode(path: &Path) -> u32 {
        fs::metadata(path).unwrap().mode() & 0o7777
    }

    #[test]
    fn a_shared_directory_keeps_its_mode_and_the_entries_become_private() {
        let dir = tempfile::tempdir().unwrap();
        let [file, folder] = ["votes.log", "metadata"].map(|name| dir.path().join(name));
        fs::write(&file, "").unwrap();
        fs::create_dir(&folder).unwrap();
        for (path, mode) in [(dir.path(), 0o1777), (&file, 0o644), (&folder, 0o755)] {
            fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
        }
        make_private(dir.path()).unwrap();
        assert_eq!([dir.path(), &file, &folder].map(mode), [0o1777, 0o600, 0o700]);
    }
}
