//! The absent voters that this node's replicas wait for.
//!
//! A replica that may have lost acked entries keeps its Raft group from electing a leader while an
//! absent voter may hold the only copy. No timeout ends such a wait, because that would be an
//! automatic unclean election. It ends when the voter responds, or when an operator gives the voter
//! up: see [`Peers::is_given_up`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;

use tidelog_types::sync::MutexExt;
use tidelog_types::{BrokerId, NodeId, RaftGroupId};

use super::peers::Peers;
use crate::environment::hooks::RecoveryEvent;

/// How a replica may have lost entries that it acked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Loss {
    /// Recovery discarded an incomplete write.
    TornTail,
    /// The disk was rolled back, and the leader has noticed it.
    RestoredDisk,
    /// The log acks before fsync, and the page cache may be gone.
    UnsyncedWrites,
}

/// Tells whether a node was removed from the cluster.
pub(crate) type IsRemoved = Box<dyn Fn(NodeId) -> bool + Send>;

/// A node's waits, and the operator's decisions that end them.
#[derive(Default, derive_more::Debug)]
#[debug("Waits {{ .. }}")]
pub(crate) struct Waits(Mutex<State>);

#[derive(Default)]
struct State {
    /// No set is empty.
    absent: BTreeMap<(RaftGroupId, Loss), BTreeSet<NodeId>>,
    /// These stay for the life of the process, so that they also cover replicas that open later. They
    /// must not outlive it: the next crash could lose entries that the operator has not given up.
    given_up: BTreeSet<BrokerId>,
    is_removed: Option<IsRemoved>,
}

impl Waits {
    /// Returns the voters that each waiting Raft group waits for.
    pub(crate) fn all(&self) -> BTreeMap<RaftGroupId, BTreeSet<NodeId>> {
        let mut all: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
        for ((group, _), absent) in &self.0.locked().absent {
            all.entry(*group).or_default().extend(absent);
        }
        all
    }

    /// Records that the replica of `group` does not wait because of `loss`.
    pub(crate) fn clear(&self, group: RaftGroupId, loss: Loss) {
        self.0.locked().absent.remove(&(group, loss));
    }

    pub(crate) fn give_up(&self, broker: BrokerId) {
        self.0.locked().given_up.insert(broker);
    }

    pub(crate) fn set_removed(&self, is_removed: IsRemoved) {
        self.0.locked().is_removed = Some(is_removed);
    }
}

impl Peers {
    /// Whether a replica may continue without the entries that only `voter` has. That takes an
    /// operator's command, or that the voter can never return: it was declared lost, replaced or
    /// removed.
    pub(crate) fn is_given_up(&self, voter: NodeId) -> bool {
        if self.fence.is_fenced(voter) || self.is_replaced(voter) {
            return true;
        }
        let state = self.waits.0.locked();
        state.given_up.contains(&voter.broker)
            || state.is_removed.as_ref().is_some_and(|is_removed| is_removed(voter))
    }

    /// Records that the replica of `group` waits for exactly the `absent` voters because of `loss`.
    pub(crate) fn publish_wait(&self, group: RaftGroupId, loss: Loss, absent: BTreeSet<NodeId>) {
        if absent.is_empty() {
            return self.waits.clear(group, loss);
        }
        if let Some(hooks) = self.hooks() {
            hooks.record(RecoveryEvent::Wait { group, absent: absent.iter().copied().collect() });
        }
        self.waits.0.locked().absent.insert((group, loss), absent);
    }
}
