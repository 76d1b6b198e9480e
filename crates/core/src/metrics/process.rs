//! Process metrics from `/proc`, under the names that Prometheus' client libraries use.

use std::fs;
use std::io;

use super::catalogue as m;
use super::page::Page;

/// The values read from `/proc/self`.
struct Process {
    cpu_seconds: f64,
    resident_bytes: u64,
    virtual_bytes: u64,
    open_fds: usize,
    /// `None`: no limit.
    fds_max: Option<u64>,
    threads: u64,
    /// `None` if the boot time is unreadable, as in some containers.
    start_seconds: Option<f64>,
}

/// Writes the process metrics, or nothing if the system has no `/proc`.
pub(super) fn show(page: &mut Page) {
    let Ok(process) = Process::read() else { return };
    page.one(&m::PROCESS_CPU, process.cpu_seconds);
    page.one(&m::PROCESS_RESIDENT, process.resident_bytes);
    page.one(&m::PROCESS_VIRTUAL, process.virtual_bytes);
    page.one(&m::PROCESS_FDS, process.open_fds);
    if let Some(most) = process.fds_max {
        page.one(&m::PROCESS_FDS_MAX, most);
    }
    page.one(&m::PROCESS_THREADS, process.threads);
    if let Some(start) = process.start_seconds {
        page.one(&m::PROCESS_START, start);
    }
}

impl Process {
    fn read() -> io::Result<Self> {
        let ticks = rustix::param::clock_ticks_per_second() as f64;
        let page = rustix::param::page_size() as u64;
        let stat = fs::read_to_string("/proc/self/stat")?;
        let stat = Stat::parse(&stat).ok_or(io::ErrorKind::InvalidData)?;
        let boot = fs::read_to_string("/proc/stat").ok().and_then(|stat| boot_seconds(&stat));
        Ok(Self {
            cpu_seconds: stat.cpu_ticks as f64 / ticks,
            resident_bytes: stat.resident_pages * page,
            virtual_bytes: stat.virtual_bytes,
            // Subtract the file descriptor that was opened to list `/proc/self/fd` itself.
            open_fds: fs::read_dir("/proc/self/fd")?.count().saturating_sub(1),
            fds_max: rustix::process::getrlimit(rustix::process::Resource::Nofile).current,
            threads: stat.threads,
            start_seconds: boot.map(|boot| boot as f64 + stat.start_ticks as f64 / ticks),
        })
    }
}

/// Fields of `/proc/self/stat`, see proc(5).
#[derive(Debug, PartialEq, Eq)]
struct Stat {
    cpu_ticks: u64,
    threads: u64,
    start_ticks: u64,
    virtual_bytes: u64,
    resident_pages: u64,
}

impl Stat {
    fn parse(text: &str) -> Option<Self> {
        // The command name may contain spaces and parentheses. Field 3 follows the last
        // parenthesis.
        let (_, rest) = text.rsplit_once(')')?;
        let fields: Vec<_> = rest.split_ascii_whitespace().collect();
        let field = |number: usize| fields.get(number - 3)?.parse::<u64>().ok();
        Some(Self {
            cpu_ticks: field(14)? + field(15)?,
            threads: field(20)?,
            start_ticks: field(22)?,
            virtual_bytes: field(23)?,
            resident_pages: field(24)?,
        })
    }
}

/// The machine's boot time, in seconds since the Unix epoch.
fn boot_seconds(stat: &str) -> Option<u64> {
    stat.lines().find_map(|line| line.strip_prefix("btime ")?.trim().parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stat_is_read_behind_a_name_with_brackets_and_blanks() {
        let text = "7 (a b) c) S 1 7 7 0 -1 4194560 1 2 3 4 50 60 7 8 20 0 9 0 1234 5000 42 18 0\n";
        let stat = Stat::parse(text).unwrap();
        let (threads, start_ticks, virtual_bytes) = (9, 1234, 5000);
        let expected =
            Stat { cpu_ticks: 110, threads, start_ticks, virtual_bytes, resident_pages: 42 };
        assert_eq!(stat, expected);
        assert_eq!(Stat::parse("7 (a) S 1"), None);
        assert_eq!(boot_seconds("cpu 1 2\nbtime 1700000000\nx 1\n"), Some(1_700_000_000));
    }

    #[test]
    #[cfg_attr(not(target_os = "linux"), ignore = "needs /proc")]
    fn this_process_is_alive() {
        let process = Process::read().unwrap();
        assert!(process.resident_bytes > 0 && process.threads > 0 && process.open_fds > 0);
        assert!(process.virtual_bytes >= process.resident_bytes);
        let start = process.start_seconds.unwrap();
        assert!(start > 1_700_000_000.0, "{start}");
    }
}
