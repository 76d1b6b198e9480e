//! Decides when a KIP-848 consumer has released a revoked partition.
//!
//! The consumer reports the partitions that it owns, but only when they change, and without saying
//! which assignment it has seen. So a partition can be missing from a report for two reasons: the
//! consumer has released it, or has not *started* on it yet. To tell which, the coordinator's
//! leader remembers the assignments that it sent.

use std::collections::BTreeSet;
use std::time::Duration;

use tidelog_types::{CollectTree, PartitionId, TopicId};
use tokio::time::Instant;

type Partitions = BTreeSet<(TopicId, PartitionId)>;

/// How long the coordinator's leader waits for a consumer to report the partitions that it owns,
/// before it asks for such a report.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);

/// The assignments that the coordinator's leader has sent to one consumer, and the partitions that
/// the consumer has reported as owned.
#[derive(Debug)]
pub(crate) struct Delivery {
    /// The assignment in the last heartbeat response to the consumer.
    sent: Partitions,
    /// The partitions that the consumer last reported as owned.
    reported: Partitions,
    /// The partitions that the consumer may be processing. This is the union of its last report
    /// (`reported`), the last assignment sent before that report, and all assignments sent since.
    may_own: Partitions,
    /// When `sent` last changed, or the leader last asked for a report.
    since: Instant,
}

impl Delivery {
    /// Creates the state for a consumer that may already be processing the partitions in
    /// `holdings`.
    pub(crate) fn new(holdings: Partitions) -> Self {
        let (sent, reported) = Default::default();
        Self { sent, reported, may_own: holdings, since: Instant::now() }
    }

    /// The partitions that the consumer may be processing. A revoked partition that is not among
    /// them can be given to its next owner.
    pub(crate) const fn may_own(&self) -> &Partitions {
        &self.may_own
    }

    /// Records the partitions that the consumer says it owns.
    pub(crate) fn record_report(&mut self, owned: Partitions) {
        self.may_own = owned.union(&self.sent).copied().collect_tree();
        self.reported = owned;
    }

    /// Records the assignment that is sent to the consumer in a heartbeat response.
    pub(crate) fn record_sent(&mut self, assignment: &Partitions) {
        if self.sent != *assignment {
            self.may_own.extend(assignment);
            self.sent.clone_from(assignment);
            self.since = Instant::now();
        }
    }

    /// Whether to ask the consumer which partitions it owns. This is needed when the consumer
    /// missed the response that assigned it a partition, and that partition is now in `revoking`.
    /// The consumer then has nothing to release, so it would never send a report unasked.
    pub(crate) fn needs_report(&mut self, revoking: &Partitions) -> bool {
        let is_unconfirmed = |partition| {
            self.may_own.contains(partition)
                && !self.sent.contains(partition)
                && !self.reported.contains(partition)
        };
        let is_due = self.since.elapsed() > REPORT_TIMEOUT && revoking.iter().any(is_unconfirmed);
        if is_due {
            self.since = Instant::now();
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(numbers: &[u32]) -> Partitions {
        numbers.iter().map(|number| (TopicId(300), PartitionId(*number))).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn a_report_releases_a_partition_only_after_the_consumer_was_told() {
        let mut delivery = Delivery::new(set(&[]));
        delivery.record_sent(&set(&[0, 1]));
        delivery.record_report(set(&[]));
        assert_eq!(*delivery.may_own(), set(&[0, 1]), "it may be about to start");
        delivery.record_sent(&set(&[0]));
        assert_eq!(*delivery.may_own(), set(&[0, 1]));
        delivery.record_report(set(&[0]));
        assert_eq!(*delivery.may_own(), set(&[0]));
    }

    #[tokio::test(start_paused = true)]
    async fn the_leader_asks_for_a_report_if_a_grant_may_have_been_lost() {
        let mut delivery = Delivery::new(set(&[0, 1]));
        delivery.record_sent(&set(&[0]));
        assert!(!delivery.needs_report(&set(&[1])));
        tokio::time::advance(REPORT_TIMEOUT * 2).await;
        assert!(delivery.needs_report(&set(&[1])));
        assert!(!delivery.needs_report(&set(&[1])), "it has just asked");

        delivery.record_report(set(&[0, 1]));
        tokio::time::advance(REPORT_TIMEOUT * 2).await;
        assert!(!delivery.needs_report(&set(&[1])), "the consumer is only slow");
    }
}
