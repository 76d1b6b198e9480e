//! Tracks the coalesced heartbeats between this node and its peers.
//!
//! A coalesced heartbeat lists all idle (quiesced) Raft groups that its sender leads, and gives
//! that list an id. Until the list changes, later heartbeats carry only the id. All Raft groups
//! share this tracker, so such a heartbeat needs no work per Raft group.

use std::collections::BTreeMap;
use std::sync::RwLock;
use std::sync::atomic::{AtomicU64, Ordering};

use tidelog_types::NodeId;
use tidelog_types::sync::RwLockExt;
use tokio::time::Instant;

/// Tracks when each peer last sent or responded to a coalesced heartbeat, the one message that
/// covers all idle Raft groups. Also counts how often local replicas have gone idle (quiesced) or
/// woken.
#[derive(Debug, Default)]
pub(crate) struct HeartbeatTracker {
    answered: RwLock<BTreeMap<NodeId, Instant>>,
    heard: RwLock<BTreeMap<NodeId, Heard>>,
    change_count: AtomicU64,
}

/// The last coalesced heartbeat from one leader: the id of its list of quiesced Raft groups, and
/// when it arrived.
#[derive(Clone, Copy, Debug)]
struct Heard {
    list: u64,
    at: Instant,
    /// `Some` if every Raft group in the leader's list was also idle (quiesced) on this node. It
    /// then holds the tracker's `change_count` at the time of that check, to show whether a local
    /// replica has quiesced or woken since.
    quiesced: Option<u64>,
}

impl HeartbeatTracker {
    /// Records that a local replica has quiesced (gone idle and stopped its timers) or woken.
    pub(crate) fn record_change(&self) {
        self.change_count.fetch_add(1, Ordering::SeqCst);
    }

    /// The number of times that a local replica has quiesced or woken.
    pub(crate) fn change_count(&self) -> u64 {
        self.change_count.load(Ordering::SeqCst)
    }

    /// Records that `node` responded to the heartbeat that was sent at `sent`.
    pub(crate) fn record_response(&self, node: NodeId, sent: Instant) {
        self.answered.write_locked().insert(node, sent);
    }

    /// Returns the send time of the latest heartbeat that `node` responded to.
    pub(crate) fn last_response(&self, node: NodeId) -> Option<Instant> {
        self.answered.read_locked().get(&node).copied()
    }

    /// Records a heartbeat from `leader` that carried its full list of idle (quiesced) Raft groups.
    /// `list` is the id of that list. `all_quiesced` says whether all the listed Raft groups are
    /// quiesced on this node too. `change_count` must be the value that [`Self::change_count`]
    /// returned before the caller computed `all_quiesced`.
    pub(crate) fn record_list(
        &self,
        leader: NodeId,
        list: u64,
        all_quiesced: bool,
        change_count: u64,
    ) {
        // If a local replica has quiesced or woken since the caller's check, `all_quiesced` may
        // already be wrong, so don't rely on it.
        let quiesced =
            (all_quiesced && self.change_count() == change_count).then_some(change_count);
        let heard = Heard { list, at: Instant::now(), quiesced };
        self.heard.write_locked().insert(leader, heard);
    }

    /// Records a heartbeat in which `leader` sent only `list`, the id of its earlier list of idle
    /// (quiesced) Raft groups. Returns `false` if the leader must send the whole list again,
    /// because the id is unknown or a local replica has since quiesced or woken.
    pub(crate) fn repeat_list(&self, leader: NodeId, list: u64) -> bool {
        let mut heard = self.heard.write_locked();
        let holds =
            |heard: &&mut Heard| heard.list == list && heard.quiesced == Some(self.change_count());
        let Some(heard) = heard.get_mut(&leader).filter(holds) else { return false };
        heard.at = Instant::now();
        true
    }

    /// Returns when the last heartbeat from `leader` arrived. Returns `None` unless `list` is the
    /// id of the latest list of idle Raft groups that `leader` sent.
    pub(crate) fn heard(&self, leader: NodeId, list: u64) -> Option<Instant> {
        let heard = self.heard.read_locked();
        heard.get(&leader).filter(|heard| heard.list == list).map(|heard| heard.at)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_list_can_be_repeated_until_a_replica_changes() {
        let (heartbeats, leader) = (HeartbeatTracker::default(), NodeId::new(2, 1));
        assert!(!heartbeats.repeat_list(leader, 1), "no list was sent yet");
        heartbeats.record_list(leader, 1, true, heartbeats.change_count());
        advance(Duration::from_secs(1)).await;
        assert!(heartbeats.repeat_list(leader, 1) && !heartbeats.repeat_list(leader, 2));
        assert_eq!(heartbeats.heard(leader, 1), Some(Instant::now()));
        assert_eq!(heartbeats.heard(leader, 2), None);
        let heard = Instant::now();
        heartbeats.record_change();
        advance(Duration::from_secs(1)).await;
        assert!(!heartbeats.repeat_list(leader, 1));
        assert_eq!(heartbeats.heard(leader, 1), Some(heard));
    }

    #[tokio::test(start_paused = true)]
    async fn a_list_with_a_group_that_is_awake_or_wakes_meanwhile_is_not_repeated() {
        let (heartbeats, leader) = (HeartbeatTracker::default(), NodeId::new(2, 1));
        heartbeats.record_list(leader, 1, false, heartbeats.change_count());
        assert!(!heartbeats.repeat_list(leader, 1));
        let before = heartbeats.change_count();
        heartbeats.record_change();
        heartbeats.record_list(leader, 2, true, before);
        assert!(!heartbeats.repeat_list(leader, 2));
    }
}
