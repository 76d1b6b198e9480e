//! Quiescence: an idle Raft group stops its heartbeats and timers.
//!
//! Heartbeats cost CPU even without writes, which adds up over thousands of partitions. When a
//! leader has been idle for a while and every member has its whole log, it stops its timers and
//! offers to quiesce. If all members agree, the Raft group is quiesced.
//!
//! From then on, one coalesced heartbeat per pair of nodes replaces the heartbeats of all their
//! quiesced Raft groups. The leader counts as confirmed while a quorum responds. A follower that
//! stops receiving them wakes and holds an election as usual.
//!
//! Any activity wakes a replica: a proposal, a message from another member, or a peer failure. An
//! awake follower says so in its heartbeat response, which wakes the leader.
//!
//! Quiescence doesn't affect safety: openraft alone decides votes, appends and commits.

mod follower;
pub(crate) mod idle;
pub(crate) mod leader;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use tidelog_types::sync::MutexExt;
use tidelog_types::{NodeId, Term};
use tokio::sync::{Mutex, watch};
use tokio::time::Instant;

use self::leader::{IdleLeader, OFFER_TIMEOUT};
use crate::link::heartbeat_tracker::HeartbeatTracker;

/// An idle (quiesced) leader resumes its regular heartbeats if its quorum has not responded for
/// this long. This must be less than 2 s, after which a leader without a quorum stops serving
/// clients.
const CONFIRMED_MAX: Duration = Duration::from_millis(1_500);

/// A quiesced follower wakes if its leader has been silent for this long.
const SILENCE_MAX: Duration = Duration::from_secs(3);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    /// The replica is awake, and its timers run.
    Awake {
        /// Whether a quorum has responded to this leader's heartbeats since the leader woke.
        /// openraft rejects writes until such a response has renewed the leader's lease. Unused on
        /// a follower.
        lease_renewed: bool,
        /// On a leader that was quiesced: when a quorum last responded to its coalesced heartbeats.
        confirmed: Option<Instant>,
        /// On a follower that was quiesced: when the leader's last coalesced heartbeat arrived.
        followed: Option<Instant>,
    },
    /// The leader has offered to quiesce, and the members in `open` have not agreed yet.
    Offering { state: IdleLeader, since: Instant, open: BTreeSet<NodeId> },
    /// The leader is quiesced.
    Leading { state: IdleLeader },
    /// The follower is quiesced.
    Following {
        leader: NodeId,
        term: Term,
        /// The leader's heartbeats list its idle Raft groups. This is the id of the last list that
        /// included this Raft group, and `heard` is when that list arrived.
        list: u64,
        heard: Instant,
    },
}

/// The quiescence state of one replica.
pub(crate) struct Quiescence {
    phase: watch::Sender<Phase>,
    busy: std::sync::Mutex<Instant>,
    heartbeats: Arc<HeartbeatTracker>,
    /// Whether this replica has ever offered to quiesce.
    offered: AtomicBool,
    /// Held while a leader that has just woken contacts its quorum to renew its lease, so that only
    /// one task does that at a time.
    pub(crate) lease_renewal: Mutex<()>,
}

impl fmt::Debug for Quiescence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Quiescence").field("phase", &*self.phase.borrow()).finish_non_exhaustive()
    }
}

impl Quiescence {
    /// Starts in the awake state.
    pub(crate) fn new(heartbeats: Arc<HeartbeatTracker>) -> Self {
        Self {
            phase: watch::Sender::new(Phase::Awake {
                lease_renewed: true,
                confirmed: None,
                followed: None,
            }),
            busy: std::sync::Mutex::new(Instant::now()),
            heartbeats,
            offered: AtomicBool::new(false),
            lease_renewal: Mutex::new(()),
        }
    }

    /// Whether the replica is neither quiesced nor offering to quiesce.
    pub(crate) fn is_awake(&self) -> bool {
        matches!(*self.phase.borrow(), Phase::Awake { .. })
    }

    /// Whether the replica is awake and, if it is a leader, has renewed its lease.
    pub(crate) fn is_active(&self) -> bool {
        matches!(*self.phase.borrow(), Phase::Awake { lease_renewed: true, .. })
    }

    /// Subscribes to quiescing and waking.
    pub(crate) fn changes(&self) -> watch::Receiver<Phase> {
        self.phase.subscribe()
    }

    /// Records that the replica is in use, which restarts the idle time after which it may quiesce.
    pub(crate) fn touch(&self) {
        *self.busy.locked() = Instant::now();
    }

    /// The time since the last activity.
    pub(crate) fn idle(&self) -> Duration {
        self.busy.locked().elapsed()
    }

    /// Applies `change` to the replica's quiescence phase. `change` returns whether it modified the
    /// phase, and this function returns the same.
    fn change(&self, change: impl FnOnce(&mut Phase) -> bool) -> bool {
        let changed = self.phase.send_if_modified(change);
        if changed {
            self.heartbeats.record_change();
        }
        changed
    }

    /// Wakes the replica. Returns `false` if it was already awake.
    pub(crate) fn wake(&self) -> bool {
        if self.is_awake() {
            return false;
        }
        self.touch();
        self.change(|phase| {
            let (confirmed, followed) = match phase {
                Phase::Awake { .. } => return false,
                Phase::Offering { .. } => (None, None),
                Phase::Leading { state } => {
                    (state.confirmed(&self.heartbeats, Instant::now()), None)
                }
                Phase::Following { leader, list, heard, .. } => {
                    (None, Some(self.heard(*leader, *list, *heard)))
                }
            };
            *phase = Phase::Awake { lease_renewed: false, confirmed, followed };
            true
        })
    }

    /// Records that this leader, after waking from idle, has finished renewing its lease with a
    /// quorum. openraft rejects writes without that lease.
    pub(crate) fn mark_lease_renewed(&self) {
        self.phase.send_if_modified(|phase| {
            if let Phase::Awake { lease_renewed, .. } = phase {
                *lease_renewed = true;
            }
            false
        });
    }

    /// Wakes this idle replica if it has lost contact: a leader whose members have not responded in
    /// time, or a follower whose leader has been silent for too long.
    ///
    /// Otherwise, if this is a leader that is quiesced or is waiting for the members to agree to
    /// that, returns the state to include in the node's next heartbeat for idle Raft groups.
    pub(crate) fn poll(&self) -> Option<IdleLeader> {
        let now = Instant::now();
        let (state, timed_out) = match &*self.phase.borrow() {
            Phase::Awake { .. } => return None,
            Phase::Offering { state, since, .. } => {
                (Some(state.clone()), now.duration_since(*since) > OFFER_TIMEOUT)
            }
            Phase::Leading { state } => {
                let confirmed = state.confirmed(&self.heartbeats, now);
                let is_recent = confirmed.is_some_and(|at| now.duration_since(at) <= CONFIRMED_MAX);
                (Some(state.clone()), !is_recent)
            }
            Phase::Following { leader, list, heard, .. } => {
                (None, now.duration_since(self.heard(*leader, *list, *heard)) > SILENCE_MAX)
            }
        };
        if timed_out {
            self.wake();
            return None;
        }
        state
    }

    /// Whether this replica is idle (quiesced) and knows that its Raft group has a working leader:
    /// either it is the leader, or it has heard from the leader recently. If so, it must reject
    /// pre-votes.
    pub(crate) fn has_leader(&self) -> bool {
        match &*self.phase.borrow() {
            Phase::Awake { .. } => false,
            Phase::Offering { .. } | Phase::Leading { .. } => true,
            Phase::Following { leader, list, heard, .. } => {
                self.heard(*leader, *list, *heard).elapsed() < CONFIRMED_MAX
            }
        }
    }
}
