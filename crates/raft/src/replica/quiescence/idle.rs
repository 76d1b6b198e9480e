//! Decides when an idle replica may quiesce, that is, stop its heartbeats and timers. Also renews a
//! leader's lease when it wakes: openraft accepts writes only if a quorum has responded recently.
//! See [`Quiescence`](super::Quiescence).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use openraft::Instant as _;
use openraft::async_runtime::watch::WatchReceiver as _;
use tidelog_types::{LogIndex, NodeId, Term};
use tokio::time::{Instant, timeout};

use super::leader::IdleLeader;
use crate::config::{LogId, position};
use crate::replica::Replica;
use crate::replica::leadership::Role;
use crate::replica::metrics::latest;

/// A leader proposes to stop its idle Raft group's heartbeats only if every member has responded
/// within this time.
const HEARD_MAX: Duration = Duration::from_secs(1);

/// How long a leader that wakes from being idle waits for a quorum to respond to its heartbeats.
/// The responses renew the leader's lease, without which openraft rejects writes.
const LEASE_RENEWAL_TIMEOUT: Duration = Duration::from_millis(500);

/// The last index of a newly bootstrapped Raft group. Index 0 is the initial membership, and index
/// 1 is the first leader's no-op.
const BOOTSTRAPPED: LogIndex = LogIndex(1);

/// How long a Raft group must be idle before it quiesces.
#[derive(Clone, Copy, Debug)]
pub(crate) struct QuiesceAfter {
    pub(crate) used: Duration,
    /// The idle time for a new Raft group that has had no writes and has never quiesced. All other
    /// Raft groups wait for `used`.
    pub(crate) unused: Duration,
}

impl Replica {
    pub(crate) fn has_idled(&self, after: QuiesceAfter) -> bool {
        let is_bootstrapped = self.log.last().is_some_and(|last| last.index == BOOTSTRAPPED);
        let is_unused = is_bootstrapped && self.quiescence.has_never_quiesced();
        self.quiescence.idle() >= if is_unused { after.unused } else { after.used }
    }

    /// Wakes a quiesced leader and waits until its lease is renewed, since openraft rejects
    /// proposals until then. Call this before any leader operation.
    pub(crate) async fn wake_leader(&self) {
        self.quiescence.touch();
        // Only a leader needs to wake. On a follower, openraft rejects the operation anyway.
        if self.quiescence.is_active() || self.leadership.borrow().role != Role::Leader {
            return;
        }
        let _one = self.quiescence.lease_renewal.lock().await;
        if self.quiescence.is_active() {
            return;
        }
        let woken = Instant::now();
        self.quiescence.wake();
        // Ignore a timeout. If no quorum has responded, openraft rejects the caller's operation, as
        // it would on any leader without a quorum.
        drop(timeout(LEASE_RENEWAL_TIMEOUT, self.renew_lease(woken)).await);
        self.quiescence.mark_lease_renewed();
    }

    async fn renew_lease(&self, since: Instant) {
        if self.voters() == BTreeSet::from([self.me]) {
            return;
        }
        let mut metrics = self.raft.metrics();
        // This fails only if openraft has stopped, and the caller's own operation then reports the
        // error.
        let _ = self.raft.trigger().heartbeat().await;
        loop {
            let is_over = latest(&metrics, |now| {
                let acked = now.last_quorum_acked.is_some_and(|at| at.elapsed() <= since.elapsed());
                acked || now.current_leader != Some(self.me)
            });
            if is_over || metrics.changed().await.is_err() {
                return;
            }
        }
    }

    pub(crate) fn spawn_wake_leader(&self) {
        let replica = self.clone();
        tokio::spawn(async move { replica.wake_leader().await });
    }

    /// If this replica is the leader and every member has its whole log, asks the members to
    /// quiesce, that is, to stop their timers. `able` holds the peers whose version supports
    /// quiescence.
    pub(crate) fn try_quiesce(&self, able: &BTreeSet<NodeId>) {
        let now = *self.leadership.borrow();
        if now.role != Role::Leader || !now.ready || self.failover.has_resigned(now.term) {
            return;
        }
        if !self.quiescence.is_active() {
            return self.spawn_wake_leader();
        }
        let Some(last) = self.log.log_tail().last.filter(|last| last.index < self.log.synced_end())
        else {
            return;
        };
        let state = latest(&self.raft.metrics(), |metrics| {
            let is_last = |at: &Option<LogId>| at.as_ref().map(position) == Some(last);
            let members = metrics.membership_config.membership();
            let others = members.nodes().map(|(node, ())| *node).filter(|node| *node != self.me);
            let others: Arc<[NodeId]> = others.collect();
            let has_all = |node| {
                let known = metrics.replication.iter().flatten().find(|(id, _)| *id == node);
                let heard = metrics.heartbeat.iter().flatten().find(|(id, _)| *id == node);
                let heard = heard.and_then(|(_, at)| at.as_ref());
                able.contains(node)
                    && known.is_some_and(|(_, at)| is_last(at))
                    // Require a recent response from the member's replica. A live node is not
                    // enough, because its replica may have stopped.
                    && heard.is_some_and(|at| at.elapsed() < HEARD_MAX)
            };
            let is_quiet = metrics.current_term == now.term.0
                && members.get_joint_config().len() == 1
                && members.voter_ids().any(|voter| voter == self.me)
                && is_last(&metrics.local_committed)
                && is_last(&metrics.last_applied)
                && others.iter().all(has_all);
            let votes = |node: &NodeId| members.voter_ids().any(|voter| voter == *node);
            let voters = others.iter().copied().filter(votes).collect();
            is_quiet.then_some(IdleLeader { term: now.term, last: last.index, others, voters })
        });
        if let Some(state) = state {
            self.quiescence.offer(state);
        }
    }

    /// Whether this replica follows `leader` in `term`, and its log ends at `last` and is fully
    /// applied.
    pub(crate) fn has_all_of(&self, leader: NodeId, term: Term, last: LogIndex) -> bool {
        let now = *self.leadership.borrow();
        let follows = matches!(now.role, Role::Follower | Role::Learner);
        let at = |at: Option<LogIndex>| at == Some(last);
        follows
            && now.leader == Some(leader)
            && now.term == term
            && at(self.log.log_tail().last.map(|last| last.index))
            && at(latest(&self.raft.metrics(), |metrics| {
                metrics.last_applied.as_ref().map(|at| position(at).index)
            }))
    }

    /// If this leader has been idle for `after`, asks the members to quiesce, that is, to stop
    /// their timers. All other members must be in `able`, the peers whose version supports
    /// quiescence.
    ///
    /// If the leader is quiesced or is waiting for the members to agree, returns the state to
    /// include in the node's next heartbeat for idle Raft groups.
    pub(crate) fn poll_quiescence(
        &self,
        after: Option<QuiesceAfter>,
        able: &BTreeSet<NodeId>,
    ) -> Option<IdleLeader> {
        if self.quiescence.is_awake() && after.is_some_and(|after| self.has_idled(after)) {
            self.try_quiesce(able);
        }
        self.quiescence.poll()
    }

    /// Restarts this idle replica's timers and, on a leader, its heartbeats. Called when another
    /// member of the Raft group is awake or needs regular heartbeats.
    pub(crate) fn wake(&self) {
        if self.quiescence.wake() {
            self.spawn_wake_leader();
        }
    }
}
