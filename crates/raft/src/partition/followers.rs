//! Decides which followers of a partition may serve consumers.

use tidelog_types::{NodeId, Offset};

use super::Partition;
use crate::follower_reads::DELAY_MAX;
use crate::replica::leadership::Role;

impl Partition {
    /// Whether this replica is a voting follower that may serve a consumer at `offset`: it hears
    /// from its leader, keeps up with it, and has the offset or may get it soon.
    ///
    /// For the next 10 s, the follower then asks its leader to send every commit at once.
    #[must_use]
    pub fn admit_follower_read(&self, offset: Offset) -> bool {
        let replica = &self.replica;
        let leadership = *replica.leadership.borrow();
        let progress = *self.progress.borrow();
        let is_admitted = leadership.role == Role::Follower
            && leadership.leader.is_some()
            && replica.heard_from_leader().is_some_and(|heard| heard.elapsed() < DELAY_MAX)
            && offset >= progress.log_start
            && replica.follower_reads.keeps_up(progress.applied.unwrap_or_default().index)
            && replica.follower_reads.may_wait_for(offset, progress.high_watermark);
        if is_admitted {
            replica.log.expect_readers(true);
        }
        is_admitted
    }

    /// On the leader: the other voters that respond, and have everything that was committed a
    /// moment ago.
    #[must_use]
    pub fn current_followers(&self) -> Vec<NodeId> {
        let mut status = self.raft_status();
        let committed = status.committed.unwrap_or_default().index;
        let needed = self.replica.follower_reads.recent_commit(committed);
        status.voters.retain(|node| {
            *node != self.replica.me
                && status.matched.get(node).copied().flatten() >= Some(needed)
                && status.silent.get(node).is_some_and(|silence| *silence < DELAY_MAX)
        });
        status.voters
    }
}
