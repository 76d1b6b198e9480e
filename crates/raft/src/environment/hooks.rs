//! The faults and observations that a simulated disk, network and clock cannot provide.

use std::fmt;
use std::time::Duration;

use tidelog_types::{NodeId, RaftGroupId};

/// A simulator's access to a node.
pub trait SimulationHooks: Send + Sync + fmt::Debug {
    /// The delay after which the node sends its current request to a peer again, if at all.
    ///
    /// One TCP connection never duplicates a message. But a message in flight when a connection
    /// breaks can arrive after its retry on the next connection, and a proxy can deliver it twice.
    fn duplicate_after(&self) -> Option<Duration>;

    /// Whether the node acts as if it were short of CPU time. A node detects a real shortage by its
    /// timers firing late, which never happens in simulated time.
    fn is_short_of_cpu(&self) -> bool;

    /// Reports what recovery is waiting for, so that an outage can be attributed to its cause.
    fn record(&self, event: RecoveryEvent);
}

/// A node's hooks, which are `None` outside a simulation.
pub(crate) type Hooks = Option<&'static dyn SimulationHooks>;

/// A state of recovery. A replica repeats the event for as long as the state lasts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RecoveryEvent {
    /// A replica that may have lost acked entries blocks the election of a leader.
    Wait {
        /// The Raft group that has no leader.
        group: RaftGroupId,
        /// The voters that the replica waits for.
        absent: Vec<NodeId>,
    },
    /// A quarantined replica tries to copy a leader's log.
    RepairAttempt {
        /// The node of the replica.
        node: NodeId,
        /// The replica's Raft group.
        group: RaftGroupId,
    },
}
