//! Reports and ends the waits of a node's replicas for absent voters. See
//! [`waits`](crate::link::waits).

use std::collections::{BTreeMap, BTreeSet};

use tidelog_types::{BrokerId, NodeId, RaftGroupId};
use tracing::warn;

use super::Node;

impl Node {
    /// The Raft groups that a replica on this node keeps from electing a leader, each with the absent
    /// voters that may hold the only copy of an acked entry.
    #[must_use]
    pub fn waits(&self) -> BTreeMap<RaftGroupId, BTreeSet<NodeId>> {
        self.shared.peers.waits.all()
    }

    /// Ends all waits for `broker`, including those of replicas that this node has yet to open. Acked
    /// entries that only `broker` has are lost.
    pub fn stop_waiting_for(&self, broker: BrokerId) {
        warn!(%broker, "an operator has given up any acked records that only an absent broker has");
        self.shared.peers.waits.give_up(broker);
    }

    /// Sets which nodes were removed from the cluster. No replica waits for them.
    pub fn set_removed(&self, is_removed: Box<dyn Fn(NodeId) -> bool + Send>) {
        self.shared.peers.waits.set_removed(is_removed);
    }
}
