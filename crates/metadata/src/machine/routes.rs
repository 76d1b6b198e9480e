//! Answers the questions about routes that need more than the queue tables.

use tidelog_state::queue::Queue;
use tidelog_types::Timestamp;

use crate::Machine;

impl Machine {
    /// Whether a record of `queue` with this append time may have been published through AMQP, although no
    /// broker has vouched for its batch. That holds for the records of an import or of an earlier release.
    #[must_use]
    pub fn predates_vouching(&self, queue: &Queue, appended: Timestamp) -> bool {
        !self.vouches_for_routes()
            || appended <= queue.created
            || Some(appended) <= self.queues.vouching_since
    }

    /// Notes that the queues may now hold records that an earlier release has written.
    pub(crate) fn restart_vouching(&mut self, now: Timestamp) {
        if self.vouches_for_routes() && !self.queues.is_empty() {
            self.queues_mut().vouching_since = Some(now);
        }
    }
}
