//! Member ids that were issued with `MEMBER_ID_REQUIRED` (KIP-394) and have not joined yet.
//!
//! Unlike in Kafka, a rebalance never waits for a pending member, so a client that vanishes after
//! its first request delays no other member.

use std::collections::BTreeMap;
use std::time::Duration;

use tidelog_types::{GroupName, MemberId};
use tokio::time::Instant;

/// The most pending ids per coordinator. The client of an evicted id asks for another one.
const PENDING_MAX: usize = 4_096;

/// The pending member ids of one coordinator, each with the time at which it expires.
#[derive(Debug, Default)]
pub(crate) struct PendingMembers(BTreeMap<(GroupName, MemberId), Instant>);

impl PendingMembers {
    /// Remembers an id for `timeout`. At the limit, evicts the id that would expire first.
    pub(crate) fn insert(&mut self, group: &GroupName, member: &MemberId, timeout: Duration) {
        if self.0.len() >= PENDING_MAX {
            let first = self.0.iter().min_by_key(|(_, expires)| **expires);
            if let Some(key) = first.map(|(key, _)| key.clone()) {
                self.0.remove(&key);
            }
        }
        self.0.insert((group.clone(), member.clone()), Instant::now() + timeout);
    }

    /// Removes an id, and returns whether it was pending.
    pub(crate) fn take(&mut self, group: &GroupName, member: &MemberId) -> bool {
        self.0.remove(&(group.clone(), member.clone())).is_some()
    }

    pub(super) fn expire(&mut self) {
        let now = Instant::now();
        self.0.retain(|_, expires| *expires > now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn pending_ids_are_bounded_and_expire() {
        let group = GroupName::new("g").unwrap();
        let id = |n: usize| MemberId::new(&n.to_string()).unwrap();
        let mut pending = PendingMembers::default();
        for n in 0..=PENDING_MAX {
            pending.insert(&group, &id(n), Duration::from_secs(n as u64 + 1));
        }
        assert!(!pending.take(&group, &id(0)), "evicted");
        tokio::time::advance(Duration::from_secs(2)).await;
        pending.expire();
        assert!(!pending.take(&group, &id(1)), "expired");
        assert!(pending.take(&group, &id(2)));
        assert!(!pending.take(&group, &id(2)), "an id is used only once");
    }
}
