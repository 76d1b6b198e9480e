//! A latency histogram with fixed buckets.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The buckets' upper bounds in microseconds, from a fast disk's fsync (250 µs) to 10 s.
const BOUNDS_US: [u64; 15] = [
    250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000, 1_000_000,
    2_500_000, 5_000_000, 10_000_000,
];

/// A latency histogram. Recording a duration takes two atomic additions and no lock.
#[derive(Debug, Default)]
pub struct Histogram {
    /// The number of durations in each bucket. The extra, last bucket counts those above the
    /// highest bound.
    buckets: [AtomicU64; BOUNDS_US.len() + 1],
    sum_us: AtomicU64,
}

/// A snapshot of a [`Histogram`].
#[derive(Clone, Debug, PartialEq)]
pub struct Distribution {
    /// The upper bounds in seconds, ascending, each with its cumulative count.
    pub buckets: Vec<(f64, u64)>,
    /// The number of recorded durations.
    pub count: u64,
    /// The sum of all recorded durations.
    pub sum: Duration,
}

impl Histogram {
    /// Records one duration.
    pub fn record(&self, took: Duration) {
        let us = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
        let bucket = BOUNDS_US.partition_point(|bound| *bound < us);
        self.buckets[bucket].fetch_add(1, Ordering::Relaxed);
        self.sum_us.fetch_add(us, Ordering::Relaxed);
    }

    /// Takes a snapshot. A duration recorded concurrently may appear in the sum but not the count,
    /// or the reverse.
    #[must_use]
    pub fn now(&self) -> Distribution {
        let mut count = 0;
        let mut buckets = Vec::with_capacity(BOUNDS_US.len());
        for (bucket, bound) in self.buckets.iter().zip(BOUNDS_US) {
            count += bucket.load(Ordering::Relaxed);
            buckets.push((bound as f64 / 1e6, count));
        }
        count += self.buckets[BOUNDS_US.len()].load(Ordering::Relaxed);
        let sum = Duration::from_micros(self.sum_us.load(Ordering::Relaxed));
        Distribution { buckets, count, sum }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_counted_up_to_and_with_each_bound() {
        let histogram = Histogram::default();
        for us in [0, 250, 251, 1_000, 9_999_999, 10_000_001] {
            histogram.record(Duration::from_micros(us));
        }
        let now = histogram.now();
        let up_to = |bound: f64| now.buckets.iter().find(|bucket| bucket.0 == bound).unwrap().1;
        assert_eq!([0.00025, 0.0005, 0.001, 0.0025, 5.0, 10.0].map(up_to), [2, 3, 4, 4, 4, 5]);
        assert_eq!((now.count, now.sum), (6, Duration::from_micros(20_001_501)));
    }
}
