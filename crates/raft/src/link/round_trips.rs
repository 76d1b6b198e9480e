//! Estimates a peer's distance and load from its probes.

use std::collections::VecDeque;
use std::time::Duration;

/// With fewer samples, a busy peer looks distant. With more, a longer route is noticed later.
const SAMPLES: usize = 16;

/// A peer may be silent for this many times its slowest recent response.
const SILENCE_FACTOR: u32 = 4;

/// The largest factor by which a timeout is extended.
pub(super) const EXTENSION_MAX: u32 = 3;

/// The round trips of the latest probes.
#[derive(Debug, Default)]
pub(super) struct RoundTrips(VecDeque<Duration>);

impl RoundTrips {
    pub(super) fn record(&mut self, took: Duration) {
        self.0.truncate(SAMPLES - 1);
        self.0.push_front(took);
    }

    /// The shortest one, which has the least queueing in it.
    pub(super) fn shortest(&self) -> Option<Duration> {
        self.0.iter().min().copied()
    }

    /// Extends a timeout while either node is busy, because a failover or a retry would add load.
    pub(super) fn extend(&self, timeout: Duration) -> Duration {
        let longest = self.0.iter().max().copied().unwrap_or_default();
        (longest * SILENCE_FACTOR).clamp(timeout, timeout * EXTENSION_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_responses_extend_the_failure_timeout_for_a_while() {
        let mut round_trips = RoundTrips::default();
        let mut timeout_after = |millis| {
            round_trips.record(Duration::from_millis(millis));
            round_trips.extend(Duration::from_millis(900)).as_millis()
        };
        assert_eq!([200, 400, 1, 5_000].map(&mut timeout_after), [900, 1_600, 1_600, 2_700]);
        assert_eq!([1; SAMPLES].map(timeout_after)[SAMPLES - 2..], [2_700, 900]);
    }
}
