//! Checks the system clock, which record timestamps and time-based retention depend on.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::SystemTime;

use tidelog_terminal::Zone;
use tidelog_types::Timestamp;

use super::finding::Finding;

const TIME: &str = "clock";
const SYNC: &str = "clock sync";

/// Checks that the time is plausible and that the clock is synchronized.
pub(super) fn inspect() -> [Finding; 2] {
    let binary = std::env::current_exe().and_then(fs::metadata).and_then(|file| file.modified());
    let timesyncd = Path::new("/run/systemd/timesync/synchronized").exists();
    let synchronized = if timesyncd { Some(true) } else { by_timedatectl() };
    [judge_time(SystemTime::now(), binary.ok()), judge_sync(synchronized)]
}

/// Asks systemd whether the kernel clock is synchronized. Returns `None` without systemd.
fn by_timedatectl() -> Option<bool> {
    let mut command = Command::new("timedatectl");
    command.args(["show", "--property=NTPSynchronized", "--value"]).stdin(Stdio::null());
    let output = command.stderr(Stdio::null()).output().ok()?;
    read_timedatectl(&String::from_utf8_lossy(&output.stdout))
}

fn read_timedatectl(answer: &str) -> Option<bool> {
    match answer.trim() {
        "yes" => Some(true),
        "no" => Some(false),
        _ => None,
    }
}

/// Reports a failed check if the system time is earlier than this binary's modification time, which
/// suggests that the clock is wrong.
fn judge_time(now: SystemTime, binary: Option<SystemTime>) -> Finding {
    let show = |time: SystemTime| {
        let since = time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        Zone::Utc.show(Timestamp(since.as_millis() as i64))
    };
    match binary {
        Some(made) if now < made => Finding::fail(
            TIME,
            format!(
                "the system time {} is earlier than this binary's modification time {}",
                show(now),
                show(made)
            ),
            "correct the clock: records would get old timestamps, and retention would delete \
             them early",
        ),
        _ => Finding::ok(TIME, show(now)),
    }
}

fn judge_sync(synchronized: Option<bool>) -> Finding {
    match synchronized {
        Some(true) => Finding::ok(SYNC, "synchronized"),
        Some(false) => Finding::warn(
            SYNC,
            "not synchronized",
            "start chrony or systemd-timesyncd: durability does not depend on the clock, but \
             record timestamps and time-based retention do",
        ),
        None => Finding::note(
            SYNC,
            "unknown: cannot query systemd",
            "check that the host's clock is synchronized",
        ),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::super::finding::Level;
    use super::*;

    #[test]
    fn a_time_before_the_program_was_made_fails() {
        let at = |seconds| SystemTime::UNIX_EPOCH + Duration::from_secs(seconds);
        assert_eq!(judge_time(at(10), Some(at(10))).level, Level::Ok);
        assert_eq!(judge_time(at(10), None).level, Level::Ok);
        let found = judge_time(at(0), Some(at(1_700_000_000)));
        assert_eq!(found.level, Level::Fail);
        let seen = "the system time 1970-01-01T00:00:00.000Z is earlier than this binary's modification \
             time 2023-11-14T22:13:20.000Z";
        assert_eq!(found.seen, seen);
    }

    #[test]
    fn only_a_clear_answer_counts() {
        assert_eq!(read_timedatectl("yes\n"), Some(true));
        assert_eq!(read_timedatectl("no\n"), Some(false));
        assert_eq!(read_timedatectl(""), None);
        let level = |synchronized| judge_sync(synchronized).level;
        assert_eq!(level(Some(true)), Level::Ok);
        assert_eq!(level(Some(false)), Level::Warn);
        assert_eq!(level(None), Level::Note);
    }
}
