//! Checks the type and free space of the data directory's file system.

use std::path::Path;

use tidelog_log::disk::{Disk, OsDisk};

use super::finding::{Finding, size};

const KIND: &str = "file system";
const SPACE: &str = "free space";

/// File system types whose storage is on another machine.
const NETWORK: &[&str] = &[
    "9p",
    "afs",
    "beegfs",
    "ceph",
    "cifs",
    "fuse.ceph",
    "fuse.glusterfs",
    "fuse.s3fs",
    "fuse.sshfs",
    "gfs2",
    "glusterfs",
    "gpfs",
    "lustre",
    "ncpfs",
    "nfs",
    "nfs4",
    "ocfs2",
    "smb3",
    "smbfs",
    "virtiofs",
];

/// Checks the file system that holds `dir`, which must exist.
pub(super) fn inspect(dir: &Path, free_min: u64) -> [Finding; 2] {
    let mounts = std::fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
    let dir = std::fs::canonicalize(dir).unwrap_or_else(|_| dir.to_owned());
    let free = OsDisk.free_bytes(&dir);
    [judge_kind(kind_of(&mounts, &dir)), judge_space(free.map_err(|err| err.to_string()), free_min)]
}

/// Returns the type of the file system that holds `dir`. `mounts` is the text of
/// `/proc/self/mountinfo`. This picks the deepest mount point that contains `dir`. If several file
/// systems are mounted there, it picks the last, which hides the others.
fn kind_of(mounts: &str, dir: &Path) -> Option<String> {
    let mut nearest: Option<(usize, &str)> = None;
    for line in mounts.lines() {
        let Some((left, right)) = line.split_once(" - ") else { continue };
        let Some(point) = left.split(' ').nth(4).map(unescape) else { continue };
        let Some(kind) = right.split(' ').next() else { continue };
        let depth = Path::new(&point).components().count();
        if dir.starts_with(&point) && nearest.is_none_or(|(deepest, _)| depth >= deepest) {
            nearest = Some((depth, kind));
        }
    }
    nearest.map(|(_, kind)| kind.to_owned())
}

/// Decodes the octal escapes for whitespace and backslashes in a mount point.
fn unescape(point: &str) -> String {
    let blanks = [("\\040", " "), ("\\011", "\t"), ("\\012", "\n"), ("\\134", "\\")];
    blanks.iter().fold(point.to_owned(), |point, (code, blank)| point.replace(code, blank))
}

fn judge_kind(kind: Option<String>) -> Finding {
    let Some(kind) = kind else {
        return Finding::note(KIND, "unknown type", "check that data_dir is on a local disk");
    };
    match kind.as_str() {
        "tmpfs" | "ramfs" => Finding::warn(
            KIND,
            format!("{kind} stores data in memory"),
            "acked records will be lost on reboot: put data_dir on a disk",
        ),
        "overlay" | "aufs" => Finding::warn(
            KIND,
            format!("{kind} is a container's writable layer"),
            "the data will be deleted with the container: mount a volume at data_dir",
        ),
        name if NETWORK.contains(&name) => Finding::warn(
            KIND,
            format!("{kind} is a network or host-shared file system"),
            "locks and fdatasync may be unreliable: use a local disk, and rely on replication \
             for redundancy",
        ),
        name if name.starts_with("fuse") => Finding::warn(
            KIND,
            format!("{kind} is a user-space file system"),
            "fdatasync may not reach the disk: use a local file system",
        ),
        _ => Finding::ok(KIND, kind),
    }
}

fn judge_space(free: Result<u64, String>, free_min: u64) -> Finding {
    let free = match free {
        Ok(free) => free,
        Err(error) => {
            return Finding::note(SPACE, format!("unknown: {error}"), "check it with df");
        }
    };
    let seen = format!("{} free, storage.free_min is {}", size(free), size(free_min));
    match free {
        free if free <= free_min => Finding::fail(
            SPACE,
            seen,
            "the broker will reject writes: free up space, or use a larger disk",
        ),
        free if free < free_min.saturating_mul(2) => Finding::warn(
            SPACE,
            seen,
            "the broker will soon reject writes: free up space, or use a larger disk",
        ),
        _ => Finding::ok(SPACE, seen),
    }
}

#[cfg(test)]
mod tests {
    use super::super::finding::Level;
    use super::*;

    const MOUNTS: &str = "\
22 1 0:20 / / rw,relatime shared:1 - ext4 /dev/root rw
23 22 0:21 / /var/lib rw shared:2 master:1 - xfs /dev/b rw
24 22 0:22 / /tmp rw - tmpfs tmpfs rw
25 23 0:23 / /var/lib/two\\040words rw - nfs4 host:/x rw
26 22 0:24 / /tmp rw - btrfs /dev/c rw
no mount at all
";

    #[test]
    fn the_nearest_and_last_mount_decides() {
        let kind = |dir: &str| kind_of(MOUNTS, Path::new(dir));
        for (dir, expected) in [
            ("/home", "ext4"),
            ("/var/library", "ext4"),
            ("/var/lib/tidelog", "xfs"),
            ("/var/lib/two words/data", "nfs4"),
            ("/tmp/x", "btrfs"),
        ] {
            assert_eq!(kind(dir).as_deref(), Some(expected), "{dir}");
        }
        assert_eq!(kind_of("", Path::new("/home")), None);
    }

    #[test]
    fn memory_network_and_fuse_file_systems_warn() {
        let level = |kind: &str| judge_kind(Some(kind.to_owned())).level;
        for kind in ["ext4", "xfs", "btrfs", "zfs", "f2fs"] {
            assert_eq!(level(kind), Level::Ok, "{kind}");
        }
        for kind in ["tmpfs", "nfs4", "overlay", "fuse.sshfs", "fuseblk"] {
            assert_eq!(level(kind), Level::Warn, "{kind}");
        }
        assert_eq!(judge_kind(None).level, Level::Note);
    }

    #[test]
    fn space_is_judged_by_what_the_broker_wants_free() {
        let level = |free, free_min| judge_space(Ok(free), free_min).level;
        assert_eq!(level(100, 100), Level::Fail);
        assert_eq!(level(101, 100), Level::Warn);
        assert_eq!(level(200, 100), Level::Ok);
        assert_eq!(level(1, 0), Level::Ok);
        assert_eq!(level(0, 0), Level::Fail);
        assert_eq!(judge_space(Err("x".to_owned()), 0).level, Level::Note);
    }

    #[test]
    fn free_space_is_reported_on_this_machine() {
        let [_, space] = inspect(Path::new("."), 0);
        assert!(space.seen.contains("free"), "{space:?}");
    }
}
