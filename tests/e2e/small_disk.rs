//! A small file system for a broker, which takes root to mount.

use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;

const INODES: u32 = 10_000;

/// A tmpfs, unmounted on drop.
pub(crate) struct SmallDisk(PathBuf);

impl SmallDisk {
    /// Mounts `mib` MiB at `path`.
    pub(crate) fn mount(path: &Path, mib: u32) -> Self {
        fs::create_dir_all(path).unwrap();
        let options = format!("size={mib}m,nr_inodes={INODES},mode=0755");
        let mut mount = Command::new("mount");
        mount.args(["-t", "tmpfs", "-o", &options, "tidelog-e2e"]).arg(path);
        let mounted = mount.output().unwrap();
        assert!(mounted.status.success(), "{mounted:?}");
        Self(path.to_owned())
    }

    pub(crate) fn free_bytes(&self) -> u64 {
        let space = rustix::fs::statvfs(&self.0).unwrap();
        space.f_bavail * space.f_frsize
    }

    /// Fills the filesystem until `left` bytes are free.
    pub(crate) fn fill_but(&self, left: u64) {
        let taken = self.free_bytes().saturating_sub(left);
        fs::write(self.filler(), vec![0; taken as usize]).unwrap();
    }

    /// Fills the filesystem completely.
    pub(crate) fn fill(&self) {
        let mut filler = File::create(self.filler()).unwrap();
        for size in [1 << 16, 1 << 12] {
            while filler.write_all(&vec![0; size]).is_ok() {}
        }
    }

    pub(crate) fn free(&self) {
        fs::remove_file(self.filler()).unwrap();
    }

    /// Creates empty files until no inode is left.
    pub(crate) fn use_up_inodes(&self) {
        fs::create_dir(self.filler()).unwrap();
        (0..INODES).for_each(|name| drop(File::create(self.filler().join(name.to_string()))));
    }

    pub(crate) fn free_inodes(&self) {
        fs::remove_dir_all(self.filler()).unwrap();
    }

    /// The path of the filler file, under a name that the broker ignores.
    fn filler(&self) -> PathBuf {
        self.0.join("filler.tmp")
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // Unmount lazily, because a broker may still have files open.
        let _ = Command::new("umount").arg("-l").arg(&self.0).status();
    }
}
