//! The follower's side of quiescence, in which an idle Raft group stops its heartbeats and timers.
//! The follower stays quiesced as long as the leader's node keeps sending coalesced heartbeats,
//! each of which covers all its idle Raft groups.

use tidelog_types::{NodeId, Term};
use tokio::time::Instant;

use super::{Phase, Quiescence};

impl Quiescence {
    /// Handles a heartbeat in which `leader` lists this Raft group as idle in `term`. If this
    /// follower agrees to be idle, it stops its timers or keeps them stopped. Otherwise this
    /// returns `false`.
    ///
    /// A follower that is still active agrees only if `may` confirms that it has the leader's whole
    /// log. `list` is the id of the heartbeat's list of idle Raft groups, which later heartbeats
    /// send in place of the list.
    pub(crate) fn follow(
        &self,
        leader: NodeId,
        term: Term,
        list: u64,
        may: impl FnOnce() -> bool,
    ) -> bool {
        let mut quiesced = false;
        self.change(|phase| match phase {
            Phase::Following { leader: known, term: since, list: last, heard } => {
                quiesced = *known == leader && *since == term;
                if quiesced {
                    (*last, *heard) = (list, Instant::now());
                }
                false
            }
            Phase::Awake { .. } if may() => {
                quiesced = true;
                *phase = Phase::Following { leader, term, list, heard: Instant::now() };
                true
            }
            Phase::Awake { .. } | Phase::Offering { .. } | Phase::Leading { .. } => false,
        });
        quiesced
    }

    /// Returns when this follower last received a coalesced heartbeat, the message that a leader's
    /// node sends for all its idle Raft groups. The time remains available after the follower
    /// wakes.
    pub(crate) fn followed(&self) -> Option<Instant> {
        match &*self.phase.borrow() {
            Phase::Awake { followed, .. } => *followed,
            Phase::Following { leader, list, heard, .. } => {
                Some(self.heard(*leader, *list, *heard))
            }
            Phase::Offering { .. } | Phase::Leading { .. } => None,
        }
    }

    /// Returns when this idle follower last heard from `leader`. `named` is when the leader last
    /// sent a full list of idle Raft groups that included this one, and `list` is that list's id. A
    /// later heartbeat that carries only the id also counts as hearing from the leader.
    pub(super) fn heard(&self, leader: NodeId, list: u64, named: Instant) -> Instant {
        self.heartbeats.heard(leader, list).map_or(named, |at| at.max(named))
    }
}
