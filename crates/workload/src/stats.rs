//! Progress counters that the demo's producers share, in total and per partition.

use std::sync::Mutex;
use std::sync::atomic::{AtomicI64, AtomicU32, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use tidelog_types::PartitionId;
use tokio::sync::Notify;

use crate::order::USERS;

const UNKNOWN: u32 = u32::MAX;
/// The maximum number of send errors whose messages are kept.
const FAILURES_MAX: usize = 5;

/// The progress of a load. All counters are monotonic except the in-flight counts.
#[derive(Debug)]
pub struct LoadStats {
    began: Instant,
    sent: AtomicU64,
    acked: AtomicU64,
    acked_bytes: AtomicU64,
    failed: AtomicU64,
    failures: Mutex<Vec<String>>,
    ended_producers: AtomicU64,
    partitions: Box<[Partition]>,
    /// The partition that each user id (the record key) maps to, learned from acks. This allows
    /// counting in-flight records per partition without depending on the client's partitioner.
    user_partitions: Box<[AtomicU32]>,
    changed: Notify,
}

#[derive(Debug, Default)]
struct Partition {
    in_flight: AtomicI64,
    acked: AtomicU64,
    last_ack_us: AtomicU64,
    /// The longest gap between consecutive acks, in microseconds. Gaps that ended before the time
    /// in `watched_us` don't count.
    gap_us_max: AtomicU64,
    /// When the measurement of gaps between acks started, or zero if it has not.
    watched_us: AtomicU64,
}

impl LoadStats {
    /// Creates the counters for a topic with `partitions` partitions, and starts the clock.
    #[must_use]
    pub fn new(partitions: u32) -> Self {
        Self {
            began: Instant::now(),
            sent: AtomicU64::new(0),
            acked: AtomicU64::new(0),
            acked_bytes: AtomicU64::new(0),
            failed: AtomicU64::new(0),
            failures: Mutex::default(),
            ended_producers: AtomicU64::new(0),
            partitions: (0..partitions).map(|_| Partition::default()).collect(),
            user_partitions: (0..USERS).map(|_| AtomicU32::new(UNKNOWN)).collect(),
            changed: Notify::new(),
        }
    }

    /// Microseconds since the load began.
    #[must_use]
    pub fn now_us(&self) -> u64 {
        self.began.elapsed().as_micros() as u64
    }

    /// Records sent.
    #[must_use]
    pub fn sent(&self) -> u64 {
        self.sent.load(Ordering::Relaxed)
    }

    /// Records acked.
    #[must_use]
    pub fn acked(&self) -> u64 {
        self.acked.load(Ordering::Relaxed)
    }

    /// Bytes of the keys and values of acked records.
    #[must_use]
    pub fn acked_bytes(&self) -> u64 {
        self.acked_bytes.load(Ordering::Relaxed)
    }

    /// Sends that ended with an error.
    #[must_use]
    pub fn failed(&self) -> u64 {
        self.failed.load(Ordering::Relaxed)
    }

    /// The messages of the first few send errors.
    #[must_use]
    pub fn failures(&self) -> Vec<String> {
        self.failures.lock().expect("no holder of this lock panics").clone()
    }

    /// The number of acked records in one partition.
    #[must_use]
    pub fn acked_of(&self, partition: u32) -> u64 {
        self.partitions[partition as usize].acked.load(Ordering::Relaxed)
    }

    /// The number of unacked records in one partition. Records whose partition is not yet known are
    /// not counted.
    #[must_use]
    pub fn in_flight(&self, partition: u32) -> u64 {
        let in_flight = self.partitions[partition as usize].in_flight.load(Ordering::Relaxed);
        in_flight.try_into().unwrap_or(0)
    }

    /// Starts tracking the longest gap between a partition's acks, discarding earlier gaps.
    pub fn watch(&self, partition: u32) {
        let partition = &self.partitions[partition as usize];
        partition.gap_us_max.store(0, Ordering::Relaxed);
        partition.watched_us.store(self.now_us(), Ordering::Relaxed);
    }

    /// The longest gap between a partition's consecutive acks. Only gaps that ended after the call
    /// to [`Self::watch`] count.
    #[must_use]
    pub fn longest_pause(&self, partition: u32) -> Duration {
        let longest = self.partitions[partition as usize].gap_us_max.load(Ordering::Relaxed);
        Duration::from_micros(longest)
    }

    /// The time from the start of the load to the last ack.
    #[must_use]
    pub fn last_ack(&self) -> Duration {
        let last = self.partitions.iter().map(|p| p.last_ack_us.load(Ordering::Relaxed)).max();
        Duration::from_micros(last.unwrap_or_default())
    }

    /// Waits until `reached` returns true. It is re-evaluated after every send, ack, failure and
    /// producer exit.
    pub async fn until(&self, mut reached: impl FnMut(&Self) -> bool) {
        loop {
            let changed = self.changed.notified();
            if reached(self) {
                return;
            }
            changed.await;
        }
    }

    /// The number of producers that have finished.
    #[must_use]
    pub fn ended_producers(&self) -> u64 {
        self.ended_producers.load(Ordering::Relaxed)
    }

    pub(crate) fn end_producer(&self) {
        self.ended_producers.fetch_add(1, Ordering::Relaxed);
        self.changed.notify_waiters();
    }

    /// Returns the partition that a user id (the record key) maps to. It is known once a record
    /// with that key has been acked.
    pub(crate) fn user_partition(&self, user: u32) -> Option<PartitionId> {
        let user_partition = self.user_partitions[user as usize].load(Ordering::Relaxed);
        (user_partition != UNKNOWN).then_some(PartitionId(user_partition))
    }

    pub(crate) fn send(&self, counted: Option<PartitionId>) {
        self.sent.fetch_add(1, Ordering::Relaxed);
        if let Some(partition) = counted {
            self.partitions[partition.0 as usize].in_flight.fetch_add(1, Ordering::Relaxed);
        }
        self.changed.notify_waiters();
    }

    pub(crate) fn ack(
        &self,
        user: u32,
        partition: PartitionId,
        counted: Option<PartitionId>,
        bytes: u64,
    ) {
        self.user_partitions[user as usize].store(partition.0, Ordering::Relaxed);
        self.end_in_flight(counted);
        self.acked.fetch_add(1, Ordering::Relaxed);
        self.acked_bytes.fetch_add(bytes, Ordering::Relaxed);
        self.partitions[partition.0 as usize].ack(self.now_us());
        self.changed.notify_waiters();
    }

    pub(crate) fn fail(&self, counted: Option<PartitionId>, err: &dyn std::fmt::Display) {
        self.end_in_flight(counted);
        self.failed.fetch_add(1, Ordering::Relaxed);
        let mut failures = self.failures.lock().expect("no holder of this lock panics");
        if failures.len() < FAILURES_MAX {
            failures.push(err.to_string());
        }
        self.changed.notify_waiters();
    }

    fn end_in_flight(&self, counted: Option<PartitionId>) {
        if let Some(partition) = counted {
            self.partitions[partition.0 as usize].in_flight.fetch_sub(1, Ordering::Relaxed);
        }
    }
}

impl Partition {
    fn ack(&self, now_us: u64) {
        self.acked.fetch_add(1, Ordering::Relaxed);
        // Producers run concurrently, so an earlier ack can be recorded after a later one. Use
        // `fetch_max` so that the time of the last ack never moves back.
        let before = self.last_ack_us.fetch_max(now_us, Ordering::Relaxed);
        let watched_us = self.watched_us.load(Ordering::Relaxed);
        if watched_us != 0 && now_us >= watched_us && before != 0 {
            self.gap_us_max.fetch_max(now_us.saturating_sub(before), Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn in_flight_counts_what_was_counted_and_not_acked() {
        let stats = LoadStats::new(2);
        let user_partition = PartitionId(1);
        assert_eq!(stats.user_partition(7), None);
        stats.send(None);
        stats.ack(7, user_partition, None, 10);
        assert_eq!(stats.user_partition(7), Some(user_partition));
        (0..3).for_each(|_| stats.send(Some(user_partition)));
        stats.ack(7, user_partition, Some(user_partition), 10);
        stats.fail(Some(user_partition), &"timed out");
        assert_eq!((stats.in_flight(0), stats.in_flight(1)), (0, 1));
        assert_eq!((stats.sent(), stats.acked(), stats.failed()), (4, 2, 1));
        assert_eq!((stats.acked_of(1), stats.acked_bytes()), (2, 20));
        assert_eq!(stats.failures(), ["timed out"]);
    }

    #[test]
    fn longest_pause_spans_the_start_of_the_watch() {
        let partition = Partition::default();
        for now in [100, 900] {
            partition.ack(now);
        }
        partition.watched_us.store(1_000, Ordering::Relaxed);
        for now in [1_400, 1_450] {
            partition.ack(now);
        }
        // The gap from 900 to 1400 counts. The gap from 100 to 900 ended before tracking started.
        assert_eq!(partition.gap_us_max.load(Ordering::Relaxed), 500);
    }
}
