//! The follower's side of quiescence, in which an idle Raft group stops its heartbeats and timers.
//! The follower stays quiesced as long as the leader's node keeps sending coalesced heartbeats,
//! each of which covers all its idle Raft groups.

use tidelog_types::{NodeId, Term};
use tokio::time::Instant;

use super::{Phase, Quiescence};

impl Quiescence {
    /// Stops this follower's timers, or keeps them stopped, because a heartbeat from `leader`
    /// listed its Raft group as idle in `term`. `list` is the id of that list, which later
    /// heartbeats repeat. An awake follower agrees only if `may` confirms that it has the leader's
    /// whole log. Returns `false` if the follower declines.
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
                (self.ticks)(false);
                true
            }
            Phase::Awake { .. } | Phase::Offering { .. } | Phase::Leading { .. } => false,
        });
        quiesced
    }

    /// Returns when a follower that is or was quiesced last received a coalesced heartbeat.
    pub(crate) fn followed(&self) -> Option<Instant> {
        match &*self.phase.borrow() {
            Phase::Awake { followed, .. } => *followed,
            Phase::Following { leader, list, heard, .. } => {
                Some(self.heard(*leader, *list, *heard))
            }
            Phase::Offering { .. } | Phase::Leading { .. } => None,
        }
    }

    /// Returns when a quiesced follower last heard from its leader. `named` is when a heartbeat
    /// last named this Raft group, in a list with the id `list`. Later heartbeats that carry only
    /// that id count too.
    pub(super) fn heard(&self, leader: NodeId, list: u64, named: Instant) -> Instant {
        self.heartbeats.heard(leader, list).map_or(named, |at| at.max(named))
    }
}
