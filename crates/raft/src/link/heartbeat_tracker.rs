//! What a node remembers of the coalesced heartbeats that it receives.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, RwLock};
use std::time::Duration;

use tidelog_types::sync::{MutexExt, RwLockExt};
use tidelog_types::{NodeId, RaftGroupId};
use tokio::time::Instant;

/// How long a silent leader's report of lagging voters stays valid.
const REPORT_VALID_FOR: Duration = Duration::from_secs(5);

/// If no round of heartbeats has started for this long, the process has been paused or has stalled. It
/// is the default failure timeout, after which the peers replace this node's leaders.
const PAUSE_MIN: Duration = Duration::from_millis(900);

/// After a pause, a leader needs this long to learn whether it still leads.
const PAUSE_SETTLES_IN: Duration = Duration::from_secs(2);

/// The voters that lag, with their Raft groups.
pub(crate) type Lagging = BTreeSet<(RaftGroupId, NodeId)>;

/// When a list of Raft groups was last received or confirmed. All listed replicas share it, so a
/// repeated list needs no work per Raft group. A replica that leaves the list keeps the old time.
#[derive(Clone, Debug)]
pub(crate) struct ListTime(Arc<Mutex<Instant>>);

impl ListTime {
    pub(crate) fn new(time: Instant) -> Self {
        Self(Arc::new(Mutex::new(time)))
    }

    pub(crate) fn get(&self) -> Instant {
        *self.0.locked()
    }

    pub(crate) fn set(&self, time: Instant) {
        *self.0.locked() = time;
    }
}

/// The last list from each peer, and a count of the local changes that can outdate a list.
#[derive(Debug, Default)]
pub(crate) struct HeartbeatTracker {
    received: RwLock<BTreeMap<NodeId, ReceivedList>>,
    own_lagging: RwLock<Lagging>,
    change_count: AtomicU64,
    rounds: Mutex<Rounds>,
}

/// When this node last sent its heartbeats, and when it last did so after a pause.
#[derive(Debug, Default)]
struct Rounds {
    last: Option<Instant>,
    resumed: Option<Instant>,
}

impl Rounds {
    fn is_late(&self) -> bool {
        self.last.is_some_and(|last| last.elapsed() >= PAUSE_MIN)
    }
}

#[derive(Debug)]
pub(crate) struct ReceivedList {
    pub(crate) id: u64,
    pub(crate) time: ListTime,
    /// The change count from before the response was built, if only a change can outdate it.
    pub(crate) holds_at: Option<u64>,
    pub(crate) lagging: Lagging,
}

impl HeartbeatTracker {
    /// Records that a local replica has opened, stopped, or changed its leadership or members.
    pub(crate) fn record_change(&self) {
        self.change_count.fetch_add(1, Ordering::SeqCst);
    }

    pub(crate) fn change_count(&self) -> u64 {
        self.change_count.load(Ordering::SeqCst)
    }

    pub(crate) fn record_round(&self) {
        let mut rounds = self.rounds.locked();
        if rounds.is_late() {
            rounds.resumed = Some(Instant::now());
        }
        rounds.last = Some(Instant::now());
    }

    /// Whether the process has just been paused. Its leaders may have been replaced meanwhile, and the
    /// tasks that would notice may not have run yet.
    pub(crate) fn was_paused(&self) -> bool {
        let rounds = self.rounds.locked();
        rounds.is_late() || rounds.resumed.is_some_and(|at| at.elapsed() < PAUSE_SETTLES_IN)
    }

    pub(crate) fn record_list(&self, leader: NodeId, list: ReceivedList) {
        self.received.write_locked().insert(leader, list);
    }

    /// Records a heartbeat that has only the id of a list. Returns whether the last response holds.
    pub(crate) fn repeat_list(&self, leader: NodeId, id: u64) -> bool {
        let received = self.received.read_locked();
        let Some(list) = received.get(&leader).filter(|list| list.id == id) else { return false };
        list.time.set(Instant::now());
        list.holds_at == Some(self.change_count())
    }

    /// Whether `time` belongs to the last list that `leader` has sent.
    pub(crate) fn is_latest(&self, leader: NodeId, time: &ListTime) -> bool {
        self.received
            .read_locked()
            .get(&leader)
            .is_some_and(|list| Arc::ptr_eq(&list.time.0, &time.0))
    }

    /// Sets the lagging voters of the Raft groups that this node leads, and its own damaged replicas.
    pub(crate) fn set_own_lagging(&self, lagging: Lagging) {
        *self.own_lagging.write_locked() = lagging;
    }

    /// Whether the leader of `group` reports that `voter` lags, or that voter reports itself.
    pub(crate) fn is_lagging(&self, group: RaftGroupId, voter: NodeId) -> bool {
        let reports = |list: &ReceivedList| {
            list.lagging.contains(&(group, voter)) && list.time.get().elapsed() < REPORT_VALID_FOR
        };
        self.own_lagging.read_locked().contains(&(group, voter))
            || self.received.read_locked().values().any(reports)
    }

    pub(crate) fn has_lagging(&self) -> bool {
        let reports = |list: &ReceivedList| {
            !list.lagging.is_empty() && list.time.get().elapsed() < REPORT_VALID_FOR
        };
        !self.own_lagging.read_locked().is_empty()
            || self.received.read_locked().values().any(reports)
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    const GROUP: RaftGroupId = RaftGroupId::METADATA;

    fn receive(tracker: &HeartbeatTracker, leader: NodeId, id: u64) -> ListTime {
        let time = ListTime::new(Instant::now());
        let lagging = [(GROUP, NodeId::new(3, 1))].into();
        tracker.record_list(
            leader,
            ReceivedList {
                id,
                time: time.clone(),
                holds_at: Some(tracker.change_count()),
                lagging,
            },
        );
        time
    }

    #[tokio::test(start_paused = true)]
    async fn a_repeated_list_confirms_nothing_after_a_replica_has_changed() {
        let (tracker, leader) = (HeartbeatTracker::default(), NodeId::new(2, 1));
        assert!(!tracker.repeat_list(leader, 1), "no list was sent yet");
        let [old, new] = [1, 2].map(|id| receive(&tracker, leader, id));
        advance(Duration::from_secs(1)).await;
        assert!(tracker.repeat_list(leader, 2) && !tracker.repeat_list(leader, 1));
        assert!(tracker.is_latest(leader, &new) && !tracker.is_latest(leader, &old));
        assert_eq!([old, new].map(|time| time.get().elapsed().as_secs()), [1, 0]);
        tracker.record_change();
        assert!(!tracker.repeat_list(leader, 2));
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_leaders_report_of_lag_expires() {
        let tracker = HeartbeatTracker::default();
        receive(&tracker, NodeId::new(2, 1), 1);
        assert!(tracker.is_lagging(GROUP, NodeId::new(3, 1)));
        advance(REPORT_VALID_FOR).await;
        assert!(!tracker.is_lagging(GROUP, NodeId::new(3, 1)));
    }

    #[tokio::test(start_paused = true)]
    async fn a_pause_shows_before_the_next_round_and_for_a_while_after_it() {
        let tracker = HeartbeatTracker::default();
        let mut seen = Vec::new();
        for gap_ms in [500, 800, 900, 800, 800, 500] {
            tracker.record_round();
            tokio::time::advance(Duration::from_millis(gap_ms)).await;
            seen.push(tracker.was_paused());
        }
        assert_eq!(seen, [false, false, true, true, true, false]);
    }
}
