//! Reports a partition whose retries go on for longer than a failover takes.

use std::time::Duration;

use tidelog_types::TopicPartition;
use tokio::time::Instant;

use super::{EventKind, Reporter};

/// The time before the first report, and between reports.
const INTERVAL: Duration = Duration::from_secs(5);

/// Tracks one partition's failures since its last success.
#[derive(Debug, Default)]
pub(crate) struct Stall {
    report_at: Option<Instant>,
    is_reported: bool,
}

impl Stall {
    /// Records a failure, and reports `cause` if a report is due.
    pub(crate) fn fail(
        &mut self,
        reporter: &Reporter,
        partition: &TopicPartition,
        cause: impl FnOnce() -> String,
    ) {
        let now = Instant::now();
        if now >= *self.report_at.get_or_insert(now + INTERVAL) {
            (self.report_at, self.is_reported) = (Some(now + INTERVAL), true);
            reporter.report_in(partition, EventKind::PartitionUnavailable, cause());
        }
    }

    /// When the next report is due, if the partition is failing.
    pub(crate) const fn report_at(&self) -> Option<Instant> {
        self.report_at
    }

    /// Records that nothing is being tried at the moment.
    pub(crate) const fn pause(&mut self) {
        self.report_at = None;
    }

    /// Records a success.
    pub(crate) fn end(&mut self, reporter: &Reporter, partition: &TopicPartition) {
        if std::mem::take(self).is_reported {
            reporter.resolve(EventKind::PartitionUnavailable, Some(partition));
        }
    }
}
