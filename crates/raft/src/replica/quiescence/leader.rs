//! The leader's side of quiescence, in which an idle Raft group stops its heartbeats and timers.
//! The leader asks its followers to quiesce, and then tracks whether a quorum still responds.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tidelog_types::{LogIndex, NodeId, Term};
use tokio::time::Instant;

use super::{Phase, Quiescence};
use crate::link::heartbeat_tracker::HeartbeatTracker;

/// How long an idle leader waits for all members to agree to stop their timers (to quiesce). The
/// leader sends no regular heartbeats in the meantime, so the wait must be short. It is shorter
/// than the interval between the heartbeats that the node sends for all its idle Raft groups.
pub(super) const OFFER_TIMEOUT: Duration = Duration::from_millis(400);

/// The term, last index and members of an idle Raft group, as its leader recorded them when it
/// offered to quiesce.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct IdleLeader {
    /// The leader's term.
    pub(crate) term: Term,
    /// The index of the last log entry. Every member has the log up to this index.
    pub(crate) last: LogIndex,
    /// All other members.
    pub(crate) others: Arc<[NodeId]>,
    /// The other members that are voters.
    pub(crate) voters: Arc<[NodeId]>,
}

impl IdleLeader {
    /// Returns the last time at which a quorum still followed this leader, judging by the voters'
    /// responses to coalesced heartbeats. Returns `None` if too few voters have responded.
    pub(super) fn confirmed(&self, heartbeats: &HeartbeatTracker, now: Instant) -> Option<Instant> {
        // The leader counts towards the majority but is not in `voters`. A majority therefore needs
        // only half of `voters`, rounded up.
        let needed = self.voters.len().div_ceil(2);
        let mut times: Vec<_> =
            self.voters.iter().filter_map(|voter| heartbeats.last_response(*voter)).collect();
        times.sort_unstable_by(|a, b| b.cmp(a));
        if needed == 0 { Some(now) } else { times.get(needed - 1).copied() }
    }
}

impl Quiescence {
    /// Stops an idle leader's timers. The node's next heartbeat for idle Raft groups then asks the
    /// followers to stop their timers too.
    pub(crate) fn offer(&self, state: IdleLeader) {
        debug_assert!(
            state.voters.iter().all(|voter| state.others.contains(voter)),
            "every voter must be asked before an idle leader stops its heartbeats"
        );
        self.change(|phase| {
            if !matches!(phase, Phase::Awake { lease_renewed: true, .. }) {
                return false;
            }
            self.offered.store(true, Ordering::Relaxed);
            let open: BTreeSet<NodeId> = state.others.iter().copied().collect();
            *phase = match open.is_empty() {
                true => Phase::Leading { state },
                false => Phase::Offering { state, since: Instant::now(), open },
            };
            true
        });
    }

    /// Records that `node` agreed to stop its timers (to quiesce) in `term`. `sent` is the send
    /// time of the heartbeat that `node` responded to. The agreement is ignored if that heartbeat
    /// predates the leader's current request to quiesce.
    pub(crate) fn record_agreement(&self, term: Term, node: NodeId, sent: Instant) {
        self.change(|phase| {
            let Phase::Offering { state, since, open } = phase else { return false };
            if state.term != term || sent < *since {
                return false;
            }
            open.remove(&node);
            if !open.is_empty() {
                return false;
            }
            *phase = Phase::Leading { state: state.clone() };
            true
        });
    }

    /// Returns when a quorum last responded to the coalesced heartbeats that cover this idle Raft
    /// group, or `None` if it has not.
    pub(crate) fn confirmed(&self) -> Option<Instant> {
        match &*self.phase.borrow() {
            Phase::Awake { confirmed, .. } => *confirmed,
            Phase::Leading { state } => state.confirmed(&self.heartbeats, Instant::now()),
            Phase::Offering { .. } | Phase::Following { .. } => None,
        }
    }

    /// On a quiesced leader, returns the time since each member last responded. Otherwise returns
    /// `None`, and the caller should take these times from openraft's metrics.
    pub(crate) fn silent(&self) -> Option<BTreeMap<NodeId, Duration>> {
        let others = match &*self.phase.borrow() {
            Phase::Leading { state } => Arc::clone(&state.others),
            _ => return None,
        };
        let silent =
            |node: &NodeId| self.heartbeats.last_response(*node).map(|at| (*node, at.elapsed()));
        Some(others.iter().filter_map(silent).collect())
    }

    /// Whether the replica has not offered to quiesce since it was opened.
    pub(crate) fn has_never_quiesced(&self) -> bool {
        !self.offered.load(Ordering::Relaxed)
    }
}
