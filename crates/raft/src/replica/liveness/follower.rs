//! A follower's response to the coalesced heartbeat of its leader.

use tidelog_types::LogIndex;

use crate::config::position;
use crate::link::contact::{Claim, Verdict};
use crate::replica::Replica;
use crate::replica::metrics::latest;

impl Replica {
    /// Records the claim even if this replica is behind: it need not campaign while it waits for its
    /// turn to catch up.
    pub(in crate::replica) fn handle_claim(&self, claim: Claim, last: Option<LogIndex>) -> Verdict {
        if *self.closing.borrow() || self.leadership.has_changed().is_err() {
            return Verdict::Absent;
        }
        let now = *self.leadership.borrow();
        let is_confirmed =
            (now.leader, now.term) == (Some(claim.leader), claim.term) && self.is_current(last);
        self.liveness.contact.record_claim(Claim { is_confirmed, ..claim });
        if !self.liveness.is_quiet() {
            self.check_timers();
        }
        if is_confirmed { Verdict::Confirmed } else { Verdict::Behind }
    }

    /// A replica may have lost acked entries before it was opened. Unless it has the leader's `last`
    /// entry, only a request of its own Raft group tells it so.
    fn is_current(&self, last: Option<LogIndex>) -> bool {
        if last.is_none() {
            return self.failover.heard().is_some();
        }
        latest(&self.raft.metrics(), |metrics| {
            metrics.last_applied.as_ref().map(|applied| position(applied).index) >= last
        })
    }

    pub(in crate::replica) fn confirmed_claim(&self) -> Option<Claim> {
        let term = self.leadership.borrow().term;
        self.liveness.contact.claim(term).filter(|claim| claim.is_confirmed)
    }
}
