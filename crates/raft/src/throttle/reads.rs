//! Applies the node's rate limit for consumer reads to each partition.

use std::sync::{Arc, Mutex};

use tidelog_types::sync::MutexExt;
use tokio::time::Instant;

use super::Throttle;

/// Limits the size of a consumer's disk read to the allowed bytes per second divided by this
/// number. With a lower number, each read is larger and delays fsyncs for longer. With a higher
/// number, the pauses between reads are too short for the timers to measure.
const READS_A_SECOND: u64 = 100;

/// One partition's share of the node's rate limit for consumer reads from disk.
///
/// A read is charged after it completes, by delaying the partition's next read. That way the read's
/// cost is known, a waiting reader holds no resources, and a reader that gives up while waiting has
/// used none.
#[derive(Debug)]
pub(crate) struct ReadShare {
    all: Arc<Throttle>,
    due: Mutex<Instant>,
}

impl ReadShare {
    pub(crate) fn of(all: Arc<Throttle>) -> Self {
        Self { all, due: Mutex::new(Instant::now()) }
    }

    /// Returns when the next read may begin, or `None` if it may begin now.
    pub(crate) fn due(&self) -> Option<Instant> {
        let due = *self.due.locked();
        (due > Instant::now()).then_some(due)
    }

    /// The maximum size of one disk read for a consumer: a fixed fraction of the per-second limit.
    pub(crate) fn bytes_max(&self) -> usize {
        usize::try_from(self.all.rate.get() / READS_A_SECOND).unwrap_or(usize::MAX)
    }

    /// Counts a read of `bytes` that started at `began` against the node's rate limit, which delays
    /// this partition's next read.
    pub(crate) fn count(&self, bytes: usize, began: Instant) {
        let mut due = self.due.locked();
        *due = self.all.take(bytes, began);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::advance;

    use super::*;

    fn waits_ms(share: &ReadShare) -> Option<u128> {
        share.due().map(|due| due.duration_since(Instant::now()).as_millis())
    }

    #[tokio::test(start_paused = true)]
    async fn partitions_wait_for_their_own_reads_and_for_those_before_them() {
        let all = Arc::new(Throttle::new(1_000).unwrap());
        let [first, second, idle] = [(); 3].map(|()| ReadShare::of(Arc::clone(&all)));
        first.count(500, Instant::now());
        second.count(250, Instant::now());
        assert_eq!([&first, &second, &idle].map(waits_ms), [Some(500), Some(750), None]);
        advance(Duration::from_millis(500)).await;
        assert_eq!(waits_ms(&first), None);
        first.count(500, Instant::now());
        assert_eq!([&first, &second].map(waits_ms), [Some(750), Some(250)]);
    }

    #[tokio::test(start_paused = true)]
    async fn the_time_of_a_read_counts_and_a_pause_before_it_does_not() {
        let share = ReadShare::of(Arc::new(Throttle::new(1_000).unwrap()));
        advance(Duration::from_secs(60)).await;
        let began = Instant::now();
        advance(Duration::from_millis(100)).await;
        share.count(500, began);
        assert_eq!(waits_ms(&share), Some(400));
    }
}
