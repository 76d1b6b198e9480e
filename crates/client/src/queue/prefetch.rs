//! The records that a worker has leased ahead of its handlers.
//!
//! A lease takes a quorum write, which can be longer than a short job. But a record that waits here
//! could have gone to an idle worker. So a worker leases only as far ahead as it expects to work in
//! [`HORIZON`], and hands back the records that it has not started within [`WAIT_MAX`].

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

use super::Job;

/// Jobs that take longer than this are not prefetched.
const HORIZON: Duration = Duration::from_millis(200);

const WAIT_MAX: Duration = Duration::from_secs(1);

/// The leased records that wait for a handler, oldest first.
#[derive(Debug, Default)]
pub(super) struct Prefetch {
    waiting: VecDeque<(Instant, Job)>,
    /// The moving average of the handlers' durations. `None` until one has finished.
    average: Option<Duration>,
}

impl Prefetch {
    /// How many records `concurrency` handlers are expected to finish within the horizon.
    pub(super) fn target(&self, concurrency: usize) -> usize {
        let per_handler = self.average.map_or(0, |it| HORIZON.as_micros() / it.as_micros().max(1));
        concurrency.saturating_mul(per_handler as usize)
    }

    pub(super) fn len(&self) -> usize {
        self.waiting.len()
    }

    pub(super) fn push(&mut self, job: Job) {
        self.waiting.push_back((Instant::now(), job));
    }

    pub(super) fn pop(&mut self) -> Option<Job> {
        self.waiting.pop_front().map(|(_, job)| job)
    }

    pub(super) fn record_duration(&mut self, duration: Duration) {
        self.average = Some(self.average.map_or(duration, |it| (it * 7 + duration) / 8));
    }

    /// When the oldest record has waited for too long.
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.waiting.front().map(|(since, _)| *since + WAIT_MAX)
    }

    /// Removes all records, and prefetches nothing until the next handler has finished.
    pub(super) fn reset(&mut self) -> impl Iterator<Item = Job> + use<> {
        std::mem::take(self).waiting.into_iter().map(|(_, job)| job)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_short_jobs_are_prefetched() {
        let mut prefetch = Prefetch::default();
        assert_eq!(prefetch.target(4), 0);
        prefetch.record_duration(Duration::from_millis(5));
        assert_eq!(prefetch.target(4), 160);
        prefetch.record_duration(Duration::from_secs(2));
        assert_eq!(prefetch.target(4), 0);
    }
}
