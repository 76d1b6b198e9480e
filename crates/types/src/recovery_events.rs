//! Tells the simulator what recovery is waiting for, so that it can attribute an outage to its
//! cause. This module exists only in builds with `--cfg tidelog_faults`.

use std::sync::OnceLock;
use std::time::Duration;

use crate::{NodeId, RaftGroupId};

/// A state of recovery. A replica repeats the event for as long as the state lasts.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Event {
    /// A replica that discarded a torn tail blocks the election of a leader.
    TornTailWait {
        /// The Raft group that has no leader.
        group: RaftGroupId,
        /// The voters that the replica waits for.
        absent: Vec<NodeId>,
        /// How long it has blocked the election.
        waited: Duration,
    },
    /// A quarantined replica tries to copy a leader's log.
    RepairAttempt {
        /// The node of the replica.
        node: NodeId,
        /// The replica's Raft group.
        group: RaftGroupId,
    },
}

type Listener = Box<dyn Fn(Event) + Send + Sync>;

static LISTENER: OnceLock<Listener> = OnceLock::new();

/// Passes the events of all brokers in this process to `listener`.
///
/// # Panics
/// The process already has a listener.
pub fn listen(listener: impl Fn(Event) + Send + Sync + 'static) {
    assert!(LISTENER.set(Box::new(listener)).is_ok(), "a process has only one listener");
}

/// Passes `event` to the listener, if there is one.
pub fn record(event: Event) {
    if let Some(listener) = LISTENER.get() {
        listener(event);
    }
}
