//! Reads the memory limit of this process's control group, which is that of its container.

use std::fs;
use std::path::Path;

/// The lowest memory limit of this process's cgroup and its ancestors, in bytes. Without a limit,
/// cgroup v1 reports a number that is larger than any machine's memory.
pub(crate) fn memory_limit() -> Option<u64> {
    lowest_limit(&fs::read_to_string("/proc/self/cgroup").ok()?, Path::new("/sys/fs/cgroup"))
}

/// Each line of `groups` is `ID:CONTROLLERS:PATH`. The line of cgroup v2 has no controllers.
fn lowest_limit(groups: &str, mount: &Path) -> Option<u64> {
    let limit_of = |line: &str| {
        let (controllers, path) = line.split_once(':')?.1.split_once(":/")?;
        let (root, files): (_, &[&str]) = match controllers {
            // Above `memory.high`, the kernel throttles the process almost to a halt.
            "" => (mount.to_owned(), &["memory.max", "memory.high"]),
            _ if controllers.split(',').any(|name| name == "memory") => {
                (mount.join("memory"), &["memory.limit_in_bytes"])
            }
            _ => return None,
        };
        // In a container, the path may not exist, because the container's group is mounted as the root.
        let groups = Path::new(path).ancestors().map(|group| root.join(group));
        let limits = groups.flat_map(|group| files.iter().map(move |file| group.join(file)));
        limits.filter_map(|file| fs::read_to_string(file).ok()?.trim().parse::<u64>().ok()).min()
    };
    groups.lines().filter_map(limit_of).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limit(groups: &str, files: &[(&str, &str)]) -> Option<u64> {
        let mount = tempfile::tempdir().unwrap();
        for (path, text) in files {
            let path = mount.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        lowest_limit(groups, mount.path())
    }

    #[test]
    fn the_lowest_limit_of_the_group_and_its_ancestors_counts() {
        let files =
            [("a/b/memory.max", "max\n"), ("a/memory.max", "4096\n"), ("c/memory.max", "1")];
        assert_eq!(limit("0::/a/b\n", &files), Some(4_096));
        assert_eq!(limit("0::/\n", &[("memory.max", "8192\n")]), Some(8_192));
        assert_eq!(limit("0::/\n", &[("memory.max", "max\n")]), None);
        assert_eq!(limit("0::/\n", &[("memory.max", "8192"), ("memory.high", "64")]), Some(64));
    }

    #[test]
    fn cgroup_v1_is_read_on_a_host_and_in_a_container() {
        let groups = "5:cpu,cpuacct:/other\n4:memory:/docker/abc\n0::/\n";
        let on_host = [("memory/docker/abc/memory.limit_in_bytes", "4096\n")];
        assert_eq!(limit(groups, &on_host), Some(4_096));
        assert_eq!(limit(groups, &[("memory/memory.limit_in_bytes", "8192\n")]), Some(8_192));
    }
}
