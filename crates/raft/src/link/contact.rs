//! What one replica knows about the other members from coalesced heartbeats, and when clients last
//! used it. [`liveness`](crate::replica::liveness) explains the protocol.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::time::Duration;

use tidelog_types::sync::MutexExt;
use tidelog_types::{NodeId, Term};
use tokio::sync::Notify;
use tokio::time::Instant;

use super::heartbeat_tracker::ListTime;
use super::peers::Peers;

/// How long after its last use a replica still goes first in a recovery.
const WANTED_FOR: Duration = Duration::from_secs(60);

/// A node's statement, in a coalesced heartbeat, that it leads the Raft group.
#[derive(Clone, Debug)]
pub(crate) struct Claim {
    pub(crate) leader: NodeId,
    pub(crate) term: Term,
    pub(crate) time: ListTime,
    pub(crate) is_confirmed: bool,
}

/// A replica's response to a [`Claim`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Confirmed,
    /// The replica needs requests of its own.
    Behind,
    /// The replica is not running.
    Absent,
}

/// How a leader treats another member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Standing {
    /// No coalesced heartbeat covers the member, so it gets the Raft group's own.
    #[default]
    Uncovered,
    /// The member's replica is not running. An idle leader sends it nothing.
    Absent,
    /// The member is behind, and an idle leader waits for a recovery slot.
    Queued,
    /// The member is behind, and gets entries and heartbeats.
    CatchingUp,
    /// The member needs no heartbeats.
    Current,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Member {
    pub(crate) standing: Standing,
    /// When the leader sent the last coalesced heartbeat that this member confirmed.
    pub(crate) confirmed: Option<ListTime>,
    /// When an append last failed. The member may have missed the commit index, so it gets heartbeats
    /// until it acks a later request.
    pub(crate) failed: Option<Instant>,
}

#[derive(Debug)]
pub(crate) struct Contact {
    /// `None` if the Raft group never counts as idle.
    idle_after: Option<Duration>,
    state: Mutex<State>,
    changed: Notify,
    /// Makes the task that runs the replica's timers check them.
    pub(crate) recheck: Notify,
    /// Fails the append streams that are waiting for entries, so that openraft plans them again.
    pub(crate) restart_appends: Notify,
}

#[derive(Debug, Default)]
struct State {
    used: Option<Instant>,
    wanted: Option<Instant>,
    claim: Option<Claim>,
    candidacy: Option<Instant>,
    /// The term that `members` belongs to, while this replica leads.
    led_term: Option<Term>,
    members: BTreeMap<NodeId, Member>,
    /// The sets of voters of which each needs a majority.
    voters: Vec<BTreeSet<NodeId>>,
}

impl Contact {
    pub(crate) fn new(idle_after: Option<Duration>) -> Self {
        Self {
            idle_after,
            state: Mutex::default(),
            changed: Notify::new(),
            recheck: Notify::new(),
            restart_appends: Notify::new(),
        }
    }

    /// Records a write, or other work for which the leader must reach all members.
    pub(crate) fn touch(&self) {
        let now = Instant::now();
        let before = self.state.locked().used.replace(now);
        let unused_min = self.idle_after.map_or(WANTED_FOR, |after| after.min(WANTED_FOR));
        if before.is_none_or(|before| now - before >= unused_min) {
            self.changed.notify_waiters();
        }
    }

    pub(crate) fn is_idle(&self) -> bool {
        let used = self.state.locked().used;
        self.idle_after.is_some_and(|after| used.is_none_or(|used| used.elapsed() >= after))
    }

    /// Records that a client waits for the Raft group.
    pub(crate) fn want(&self) {
        self.state.locked().wanted = Some(Instant::now());
        self.changed.notify_waiters();
    }

    /// When a client last used the Raft group or waited for it, if that was recently.
    pub(crate) fn wanted(&self) -> Option<Instant> {
        let state = self.state.locked();
        state.used.max(state.wanted).filter(|time| time.elapsed() < WANTED_FOR)
    }

    pub(crate) async fn until_wanted(&self) {
        self.until(|| self.wanted().is_some()).await;
    }

    /// The last claim, unless it is from before `term`.
    pub(crate) fn claim(&self, term: Term) -> Option<Claim> {
        self.state.locked().claim.clone().filter(|claim| claim.term >= term)
    }

    pub(crate) fn record_claim(&self, claim: Claim) {
        let mut state = self.state.locked();
        if state.claim.as_ref().is_none_or(|known| known.term <= claim.term) {
            state.claim = Some(claim);
        }
    }

    /// When this replica last requested votes.
    pub(crate) fn candidacy(&self) -> Option<Instant> {
        self.state.locked().candidacy
    }

    pub(crate) fn record_candidacy(&self) {
        self.state.locked().candidacy = Some(Instant::now());
    }

    /// Forgets the members of an earlier leadership, and those that were removed.
    pub(crate) fn set_leadership(
        &self,
        led_term: Option<Term>,
        is_member: impl Fn(&NodeId) -> bool,
    ) {
        let mut state = self.state.locked();
        let count = state.members.len();
        if std::mem::replace(&mut state.led_term, led_term) != led_term {
            state.members.clear();
        }
        state.members.retain(|node, _| is_member(node));
        if state.members.len() < count {
            self.changed.notify_waiters();
        }
    }

    pub(crate) fn set_voters(&self, voters: Vec<BTreeSet<NodeId>>) {
        self.state.locked().voters = voters;
    }

    pub(crate) fn is_learner(&self, node: NodeId) -> bool {
        let voters = &self.state.locked().voters;
        !voters.is_empty() && !voters.iter().any(|set| set.contains(&node))
    }

    /// The followers below their `free_min`, if no commit is possible without one of them. The leader
    /// then admits no records, so that these followers keep room for trims and moves.
    pub(crate) fn full_quorum(&self, peers: &Peers) -> Option<BTreeSet<NodeId>> {
        let full = peers.below_free_min();
        if full.is_empty() {
            return None;
        }
        let able = &peers.live() - &full;
        let lacks_majority = |voters: &&BTreeSet<NodeId>| {
            !voters.is_disjoint(&full) && voters.intersection(&able).count() * 2 <= voters.len()
        };
        self.state.locked().voters.iter().find(lacks_majority).map(|voters| voters & &full)
    }

    pub(crate) fn member(&self, node: NodeId) -> Member {
        self.state.locked().members.get(&node).cloned().unwrap_or_default()
    }

    /// Changes a member, if this replica still leads in `term`. Returns whether its standing changed.
    pub(crate) fn update(
        &self,
        term: Term,
        node: NodeId,
        change: impl FnOnce(&mut Member),
    ) -> bool {
        let mut state = self.state.locked();
        if state.led_term != Some(term) {
            return false;
        }
        let member = state.members.entry(node).or_default();
        let before = member.standing;
        change(member);
        if member.standing != before {
            self.changed.notify_waiters();
        }
        member.standing != before
    }

    /// A new leader presumes that a restarting node lacks the replica, until that node responds to a list.
    pub(crate) fn record_failed_append(&self, node: NodeId, is_restarting: bool) {
        let mut state = self.state.locked();
        let member = state.members.entry(node).or_default();
        if member.failed.replace(Instant::now()).is_none()
            && is_restarting
            && member.standing == Standing::Uncovered
        {
            member.standing = Standing::Absent;
        }
        self.recheck.notify_one();
    }

    /// Whether replication to `node` must wait. Otherwise every idle Raft group would keep retrying
    /// a starting broker.
    pub(crate) fn is_paused(&self, node: NodeId) -> bool {
        matches!(self.member(node).standing, Standing::Absent | Standing::Queued) && self.is_idle()
    }

    pub(crate) async fn until_resumed(&self, node: NodeId) {
        self.until(|| !self.is_paused(node)).await;
    }

    async fn until(&self, holds: impl Fn() -> bool) {
        loop {
            let changed = self.changed.notified();
            if holds() {
                return;
            }
            changed.await;
        }
    }
}
