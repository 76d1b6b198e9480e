//! Estimates the distance to a peer from its probes.

use std::collections::VecDeque;
use std::time::Duration;

/// With fewer samples, a busy peer looks distant. With more, a longer route is noticed later.
const SAMPLES: usize = 16;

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
}
