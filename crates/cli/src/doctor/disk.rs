//! Measures the disk's fdatasync latency. A broker waits for that call before it acknowledges a
//! write.

use std::fs::File;
use std::io;
use std::io::Write;
use std::time::{Duration, Instant};

use super::finding::Finding;

const CHECK: &str = "disk";

/// The bytes written before each sync, about the size of a busy partition's write.
const BYTES: usize = 64 << 10;
const ROUNDS: usize = 25;
/// Stop measuring after this long, so that a slow disk does not stall the command.
const TIME_MAX: Duration = Duration::from_secs(3);

/// A median latency above this causes a warning about slow acks.
const SLOW: Duration = Duration::from_millis(20);
/// A median latency below this suggests that the data never reached a storage device.
const TOO_FAST: Duration = Duration::from_micros(20);

/// The median and the highest latency of the measured fdatasync calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Syncs {
    median: Duration,
    worst: Duration,
}

/// Measures sync latency using the given temporary file.
pub(super) fn inspect(file: io::Result<File>) -> Finding {
    judge(file.and_then(measure).map_err(|error| error.to_string()))
}

/// Times fdatasync calls on `file`. As in a partition's log, each call follows an append, so the
/// call must also persist the new file size.
fn measure(mut file: File) -> io::Result<Syncs> {
    let bytes = vec![0xa5; BYTES];
    let began = Instant::now();
    let mut times = Vec::with_capacity(ROUNDS);
    while times.len() < ROUNDS && (times.len() < 3 || began.elapsed() < TIME_MAX) {
        file.write_all(&bytes)?;
        let before = Instant::now();
        file.sync_data()?;
        times.push(before.elapsed());
    }
    times.sort_unstable();
    Ok(Syncs { median: times[times.len() / 2], worst: times[times.len() - 1] })
}

fn judge(syncs: Result<Syncs, String>) -> Finding {
    let syncs = match syncs {
        Ok(syncs) => syncs,
        Err(error) => {
            let seen = format!("cannot write and sync 64 KiB: {error}");
            return Finding::fail(CHECK, seen, "check the system log for disk errors");
        }
    };
    let ms = |time: Duration| time.as_secs_f64() * 1e3;
    let seen = format!(
        "fdatasync of 64 KiB takes {:.3} ms (median), {:.3} ms (worst)",
        ms(syncs.median),
        ms(syncs.worst)
    );
    match syncs.median {
        median if median > SLOW => Finding::warn(
            CHECK,
            seen,
            "every ack waits at least this long: use a faster disk, or check for other processes \
             using it",
        ),
        median if median < TOO_FAST => Finding::warn(
            CHECK,
            seen,
            "this is too fast for a real disk, so a power failure may lose data: check that \
             flushes reach the device",
        ),
        _ => Finding::ok(CHECK, seen),
    }
}

#[cfg(test)]
mod tests {
    use super::super::finding::Level;
    use super::*;

    #[test]
    fn the_median_sets_the_level_and_the_worst_is_reported() {
        let judge = |median_us, worst_us| {
            let time = Duration::from_micros;
            judge(Ok(Syncs { median: time(median_us), worst: time(worst_us) }))
        };
        assert_eq!(judge(19, 900).level, Level::Warn);
        assert_eq!(judge(20, 90_000).level, Level::Ok);
        assert_eq!(judge(20_000, 20_000).level, Level::Ok);
        assert_eq!(judge(20_001, 90_000).level, Level::Warn);
        let seen = judge(1_500, 12_345).seen;
        assert_eq!(seen, "fdatasync of 64 KiB takes 1.500 ms (median), 12.345 ms (worst)");
    }

    #[test]
    fn a_write_error_fails_the_check() {
        assert_eq!(judge(Err("no space".to_owned())).level, Level::Fail);
        assert_ne!(inspect(tempfile::tempfile()).level, Level::Fail);
    }
}
