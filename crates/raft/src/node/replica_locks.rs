//! A per-Raft-group lock that serializes opening, closing and deleting its replica.

use std::collections::BTreeSet;
use std::sync::Mutex;

use tidelog_types::RaftGroupId;
use tidelog_types::sync::MutexExt;
use tokio::sync::Notify;

/// The locked Raft groups. The lock ensures that a log is never open twice.
#[derive(Debug, Default)]
pub(super) struct ReplicaLocks {
    busy: Mutex<BTreeSet<RaftGroupId>>,
    freed: Notify,
}

impl ReplicaLocks {
    /// Locks `group`. Waiters are served in no particular order. Cancel safe.
    pub(super) async fn lock(&self, group: RaftGroupId) -> ReplicaGuard<'_> {
        loop {
            // Subscribe before checking, so that an unlock in between is not missed.
            let freed = self.freed.notified();
            if self.busy.locked().insert(group) {
                return ReplicaGuard { locks: self, group };
            }
            freed.await;
        }
    }
}

/// Unlocks the Raft group on drop.
#[derive(Debug)]
pub(super) struct ReplicaGuard<'a> {
    locks: &'a ReplicaLocks,
    group: RaftGroupId,
}

impl Drop for ReplicaGuard<'_> {
    fn drop(&mut self) {
        self.locks.busy.locked().remove(&self.group);
        self.locks.freed.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures_util::FutureExt;
    use tidelog_types::{PartitionId, TopicId};
    use tokio::time::timeout;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn each_raft_group_has_its_own_lock() {
        let locks = ReplicaLocks::default();
        let group = |partition| RaftGroupId::new(TopicId(1), PartitionId(partition));
        let first = locks.lock(group(0)).await;
        let other = locks.lock(group(1)).now_or_never();
        assert!(other.is_some(), "another Raft group is not blocked");
        let again = timeout(Duration::from_secs(1), locks.lock(group(0))).await;
        assert!(again.is_err());
        let (second, ()) = tokio::join!(locks.lock(group(0)), async { drop(first) });
        drop(second);
        assert!(locks.lock(group(0)).now_or_never().is_some());
    }
}
