//! Checks that the system provides enough file descriptors and memory for the configured limits.

use std::fs;

use rustix::process::{Resource, getrlimit};
use tidelog_broker::Config;
use tidelog_broker::limits::{MEMORY_PER_REPLICA, open_files_max, total_memory_bytes_max};

use super::finding::{Finding, size};
use crate::cgroup;

const FILES: &str = "open files";
const MEMORY: &str = "memory";

/// The number of replicas that a broker is assumed to host, when estimating how many open files and
/// how much memory it needs.
const REPLICAS: u64 = 1_000;

/// Checks the open file limit and the available memory.
pub(super) fn inspect(config: &Config) -> [Finding; 2] {
    // The broker raises its soft limit to the hard limit at startup.
    let files = getrlimit(Resource::Nofile).maximum;
    let meminfo = fs::read_to_string("/proc/meminfo").unwrap_or_default();
    let memory = memory_of(&meminfo, cgroup::memory_limit());
    let memory_max = total_memory_bytes_max(config) + REPLICAS * MEMORY_PER_REPLICA;
    let files_needed = open_files_max(config, REPLICAS);
    [judge_files(files, files_needed, config.limits.connections), judge_memory(memory, memory_max)]
}

fn judge_files(allowed: Option<u64>, wanted: u64, connections: u32) -> Finding {
    let what = format!("limits.connections = {connections} and {REPLICAS} replicas");
    match allowed {
        None => Finding::ok(FILES, "no limit"),
        Some(allowed) if allowed < wanted => Finding::warn(
            FILES,
            format!("the limit is {allowed} open files, but {wanted} are needed for {what}"),
            format!(
                "raise the limit to {wanted} (LimitNOFILE= in systemd, or ulimit -n), or lower \
                 limits.connections; otherwise the broker takes fewer connections, or reopens log files"
            ),
        ),
        Some(allowed) => Finding::ok(
            FILES,
            format!("the limit is {allowed} open files, and {wanted} are needed for {what}"),
        ),
    }
}

/// Returns the memory available to this process in bytes: the minimum of the machine's total and
/// its cgroup's limit.
fn memory_of(meminfo: &str, limit: Option<u64>) -> Option<u64> {
    let total = meminfo.lines().find_map(|line| line.strip_prefix("MemTotal:"));
    let total = total.and_then(|rest| rest.trim().strip_suffix(" kB")?.parse::<u64>().ok());
    limit.into_iter().chain(total.map(|kib| kib << 10)).min()
}

fn judge_memory(available: Option<u64>, at_most: u64) -> Finding {
    let Some(available) = available else {
        let advice = format!("check that at least {} is available", size(at_most));
        return Finding::note(MEMORY, "cannot determine the available memory", advice);
    };
    let seen = format!(
        "{} available; a broker with these limits and {REPLICAS} replicas uses at most {}",
        size(available),
        size(at_most)
    );
    match available < at_most {
        true => Finding::warn(
            MEMORY,
            seen,
            "the broker may be OOM-killed under full load: lower limits.client_bytes \
             or other limits (see docs/limits.md)",
        ),
        false => Finding::ok(MEMORY, seen),
    }
}

#[cfg(test)]
mod tests {
    use super::super::finding::Level;
    use super::*;

    #[test]
    fn a_limit_of_files_below_what_the_limits_allow_is_a_warning_with_the_number() {
        assert_eq!(judge_files(None, 3_000, 10).level, Level::Ok);
        assert_eq!(judge_files(Some(3_000), 3_000, 10).level, Level::Ok);
        let few = judge_files(Some(1_024), 3_000, 10);
        assert_eq!(few.level, Level::Warn);
        assert!(few.advice.unwrap().starts_with("raise the limit to 3000 "));
    }

    #[test]
    fn memory_is_the_least_of_machine_and_groups() {
        let meminfo = "MemTotal:        8000 kB\nMemFree:          100 kB\n";
        assert_eq!(memory_of(meminfo, None), Some(8_000 << 10));
        assert_eq!(memory_of(meminfo, Some(u64::MAX)), Some(8_000 << 10));
        assert_eq!(memory_of(meminfo, Some(4_096)), Some(4_096));
        assert_eq!(memory_of("", None), None);
    }

    #[test]
    fn less_memory_than_the_limits_add_up_to_is_a_warning() {
        assert_eq!(judge_memory(Some(5), 5).level, Level::Ok);
        assert_eq!(judge_memory(Some(4), 5).level, Level::Warn);
        assert_eq!(judge_memory(None, 5).level, Level::Note);
    }

    #[test]
    fn larger_limits_want_more() {
        let mut config = Config::default();
        config.limits.connections = 256;
        let wanted = |config: &Config| inspect(config).map(|finding| finding.seen);
        let before = wanted(&config);
        config.limits.connections *= 2;
        let after = wanted(&config);
        assert!(before[0] != after[0] && before[1] != after[1], "{before:?} {after:?}");
        config.tls.internal.mode = tidelog_broker::config::TlsMode::Require;
        assert_ne!(wanted(&config)[1], after[1]);
    }
}
