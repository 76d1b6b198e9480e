//! Proof that unsynced writes have survived the process that made them.
//!
//! They are in the page cache, which ends with a reboot, but also when the file system is unmounted.
//! An ordinary unmount writes the dirty pages first. A file system that has shut down, for example
//! because its network volume was lost, drops them.

use std::path::Path;

/// The file in the data directory that holds the [`page_cache_id`] of the broker's last run. Without
/// it, the next start does not trust unsynced writes.
pub const BOOT_FILE: &str = "node.boot";

/// Returns a text that stays the same only while the machine runs and the file system of `dir` stays
/// mounted. `dir` need not exist yet. Returns `None` if the operating system cannot tell.
#[cfg(target_os = "linux")]
#[must_use]
pub fn page_cache_id(dir: &Path) -> Option<String> {
    let boot = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
    let dir = std::path::absolute(dir).ok()?;
    let dir = dir.ancestors().find(|dir| dir.exists())?;
    let mount = linux::superblock_id(dir).or_else(|| linux::mount_id(dir))?;
    Some(format!("{} {mount}", Some(boot.trim()).filter(|boot| !boot.is_empty())?))
}

/// Returns `None`, because only Linux identifies a mount.
#[cfg(not(target_os = "linux"))]
#[must_use]
pub fn page_cache_id(_dir: &Path) -> Option<String> {
    None
}

#[cfg(target_os = "linux")]
mod linux {
    use std::fs;
    use std::os::unix::fs::MetadataExt;
    use std::path::Path;

    use rustix::fs::{AtFlags, CWD, StatxFlags, major, minor, statx};

    /// `STATX_MNT_ID_UNIQUE`, from Linux 6.8. The ordinary mount id is reused after an unmount.
    const UNIQUE_MOUNT_ID: u32 = 0x4000;

    /// ext4 and XFS create a directory in sysfs when a device is mounted, and sysfs gives each new
    /// directory a new inode number. Unlike a mount id, that number survives the restart of a container
    /// or a sandboxed service, which get a new mount namespace.
    pub(super) fn superblock_id(dir: &Path) -> Option<String> {
        let device = fs::metadata(dir).ok()?.dev();
        let link = fs::read_link(format!("/sys/dev/block/{}:{}", major(device), minor(device)));
        let name = link.ok()?.file_name()?.to_str()?.to_owned();
        ["ext4", "xfs"].into_iter().find_map(|kind| {
            let inode = fs::metadata(format!("/sys/fs/{kind}/{name}")).ok()?.ino();
            Some(format!("{kind}/{name}/{inode}"))
        })
    }

    pub(super) fn mount_id(dir: &Path) -> Option<String> {
        let wanted = StatxFlags::from_bits_retain(UNIQUE_MOUNT_ID);
        let found = statx(CWD, dir, AtFlags::empty(), wanted).ok()?;
        (found.stx_mask & UNIQUE_MOUNT_ID != 0).then(|| format!("mount/{}", found.stx_mnt_id))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_has_the_same_id_before_and_after_it_is_created() {
        let parent = tempfile::tempdir().unwrap();
        let dir = parent.path().join("a/b");
        let before = page_cache_id(&dir);
        std::fs::create_dir_all(&dir).unwrap();
        assert_eq!(page_cache_id(&dir), before);
        assert!(before.is_none() || before != page_cache_id(Path::new("/proc")));
    }
}
