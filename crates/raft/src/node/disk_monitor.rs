//! Monitors the disk's free space and detects a hanging disk.
//!
//! When space is low, the node rejects records so that reads, deletions, metadata changes and
//! consumer groups keep working. There are two thresholds, so that a leader stops before its
//! followers do. Below `free_min`, the node rejects batches from producers. Below half of it, the
//! node also rejects records from leaders, except for those that a commit still needs. A leader admits
//! no records while its quorum needs a follower that is below `free_min`.
//!
//! Other programs can still fill the disk. Writes that fail for lack of space then wait in memory
//! and are retried at every check.

use std::sync::Arc;
use std::time::Duration;
use tidelog_log::disk::Measurement;

use tokio::time::{Instant, timeout};
use tracing::{error, info, warn};

use super::{Node, Shared};
use crate::store::disk_space::DiskSpace;

/// The interval between checks of the disk's free space. With a longer interval, more is written
/// before low space is noticed, and writes that wait for space are retried later.
const CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// The interval between checks while there is enough space and the node is not writing. Only other
/// programs can fill the disk then.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The timeout of a free space query, which a hanging disk may never answer.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

/// The disk counts as hanging when a write or fsync takes this long. If this is too short, leaders
/// move whenever a busy disk stalls. If it is too long, their partitions stay unavailable.
const HANGS_AFTER: Duration = Duration::from_secs(5);

/// A new replica or segment takes several inodes, so a failed attempt leaves a few free.
const INODES_MIN: u64 = 16;

/// Whether the disk has bytes, but no inodes. Some file systems make inodes from their free bytes.
pub(super) fn lacks_inodes(measurement: &Measurement, free_min: u64) -> bool {
    measurement.free >= free_min.max(1 << 20)
        && measurement.free_inodes.is_some_and(|inodes| inodes < INODES_MIN)
}

/// Tracks the oldest unfinished disk flush: its id, and since when it has been the oldest.
struct Oldest {
    number: Option<u64>,
    since: Instant,
}

impl Oldest {
    /// Returns whether the disk hangs, that is, whether one flush has remained the oldest
    /// unfinished flush for `HANGS_AFTER`. `number` is the id of the flush that is the oldest now,
    /// if any.
    fn update(&mut self, number: Option<u64>) -> bool {
        if number.is_none() || number != self.number {
            *self = Self { number, since: Instant::now() };
        }
        self.since.elapsed() >= HANGS_AFTER
    }
}

/// Monitors the disk until the node stops.
pub(super) async fn monitor_disk(shared: Arc<Shared>) {
    let Shared { config, env, votes, space, ticker, .. } = &*shared;
    let (mut was_logged, mut free) = (false, u64::MAX);
    let mut oldest = Oldest { number: None, since: Instant::now() };
    let mut pending = None;
    loop {
        let idle_until = ticker.after(Instant::now(), IDLE_CHECK_INTERVAL);
        let written = votes.stats().synced_bytes();
        let query = || {
            let (disk, path) = (Arc::clone(&env.disk), config.data_dir.clone());
            let measured = shared.budget.begin_measurement();
            Box::pin(shared.blocking(move || {
                let answer = disk.measure(&path);
                // A disk that cannot be measured limits nothing.
                measured(answer.as_ref().map_or(u64::MAX, |measurement| measurement.free));
                answer
            }))
        };
        // Keep at most one query outstanding, because each one that hangs blocks a thread.
        match timeout(RESPONSE_TIMEOUT, pending.get_or_insert_with(query)).await {
            // The query timed out, so keep the previous value. A hanging disk is detected by its
            // stuck writes instead.
            Err(_) => {}
            Ok(Err(_)) => return,
            Ok(Ok(answer)) => {
                pending = None;
                match answer {
                    Ok(measurement) => {
                        (was_logged, free) = (false, measurement.free);
                        let before = shared.measured.send_replace(Some(measurement));
                        log_inodes(before.as_ref(), &measurement, config.free_min);
                    }
                    Err(err) if !was_logged => {
                        was_logged = true;
                        let dir = config.data_dir.display();
                        error!(%err, %dir, "cannot query the free disk space");
                    }
                    Err(_) => {}
                }
            }
        }
        let before = *space.borrow();
        let waiting = votes.space_waiters().waiter_count();
        let now = match oldest.update(votes.in_flight().oldest()) {
            true => DiskSpace::Hangs,
            false => level(before, free, config.free_min, waiting),
        };
        if space.send_if_modified(|known| std::mem::replace(known, now) != now) {
            log_change(before, now, free, config.free_min, waiting);
        }
        votes.journal().set_low_on_space(now != DiskSpace::Enough);
        votes.space_waiters().try_again(&*env.flusher);
        let is_idle = || {
            now == DiskSpace::Enough
                && votes.stats().synced_bytes() == written
                && shared.budget.is_idle()
                && votes.in_flight().oldest().is_none()
                && votes.space_waiters().waiter_count() == 0
        };
        let pause = async {
            ticker.tick(CHECK_INTERVAL).await;
            while is_idle() && Instant::now() < idle_until {
                ticker.tick(CHECK_INTERVAL).await;
            }
        };
        tokio::select! {
            biased;
            () = pause => {}
            () = shared.measurement_wanted.notified() => {}
        }
    }
}

impl Node {
    /// Measures the free bytes now. Returns `None` if the disk does not answer in time.
    pub async fn measure_free_bytes(&self) -> Option<u64> {
        let mut measured = self.shared.measured.subscribe();
        self.shared.measurement_wanted.notify_one();
        timeout(RESPONSE_TIMEOUT, measured.changed()).await.ok()?.ok()?;
        self.free_bytes()
    }
}

/// Classifies the disk by its `free` bytes and the number of logs `waiting` for space. To avoid
/// flapping, the state improves only when free space is 10% above the threshold.
fn level(before: DiskSpace, free: u64, free_min: u64, waiting: usize) -> DiskSpace {
    if waiting > 0 {
        return DiskSpace::Full;
    }
    let at = |bytes: u64| match bytes {
        bytes if bytes >= free_min => DiskSpace::Enough,
        bytes if bytes >= free_min / 2 => DiskSpace::Low,
        _ => DiskSpace::VeryLow,
    };
    let now = at(free);
    if now < before { at(free / 11 * 10).min(before) } else { now }
}

fn log_inodes(before: Option<&Measurement>, now: &Measurement, free_min: u64) {
    let lacked = before.is_some_and(|before| lacks_inodes(before, free_min));
    match (lacked, lacks_inodes(now, free_min)) {
        (false, true) => error!(free_inodes = now.free_inodes, "the disk is out of inodes"),
        (true, false) => info!(free_inodes = now.free_inodes, "the disk has free inodes again"),
        _ => {}
    }
}

fn log_change(before: DiskSpace, now: DiskSpace, free_bytes: u64, free_min: u64, waiting: usize) {
    match now {
        DiskSpace::Hangs => {
            error!(
                timeout = ?HANGS_AFTER,
                "the disk is not responding: a write timed out, so leadership is moving to other \
                 brokers"
            );
        }
        DiskSpace::Full => {
            error!(
                free_bytes,
                waiting, "the disk is full or out of inodes: writes are waiting for free space"
            );
        }
        DiskSpace::Enough if before == DiskSpace::Hangs => info!("the disk is responding again"),
        DiskSpace::Enough => info!(free_bytes, free_min, "the disk has enough free space again"),
        DiskSpace::Low if before == DiskSpace::Enough => {
            error!(free_bytes, free_min, "the disk is nearly full: rejecting produce requests");
        }
        DiskSpace::Low => {
            warn!(free_bytes, free_min, "free disk space has grown but is still below the minimum")
        }
        DiskSpace::VeryLow => {
            error!(
                free_bytes,
                free_min,
                "the disk is nearly full: rejecting produce requests and replicated records"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_blocked_write_marks_the_disk_as_full() {
        assert_eq!(level(DiskSpace::Enough, 5_000, 1_000, 1), DiskSpace::Full);
        assert_eq!(level(DiskSpace::Enough, 5_000, 0, 1), DiskSpace::Full);
        assert_eq!(level(DiskSpace::Full, 0, 0, 0), DiskSpace::Enough);
        assert_eq!(level(DiskSpace::Full, 1_050, 1_000, 0), DiskSpace::Low);
        assert_eq!(level(DiskSpace::Full, 5_000, 1_000, 0), DiskSpace::Enough);
    }

    #[test]
    fn the_state_worsens_immediately_and_improves_with_a_margin() {
        use DiskSpace::{Enough, Low, VeryLow};
        let steps = [
            (1_000, Enough),
            (999, Low),
            (1_000, Low),
            (1_099, Low),
            (1_100, Enough),
            (499, VeryLow),
            (549, VeryLow),
            (550, Low),
            (500, Low),
            (499, VeryLow),
            (5_000, Enough),
        ];
        let mut now = Enough;
        for (free, expected) in steps {
            now = level(now, free, 1_000, 0);
            assert_eq!(now, expected, "with {free} free");
        }
    }
}
