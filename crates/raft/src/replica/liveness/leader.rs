//! A leader's part of its node's coalesced heartbeats, and its handling of the responses.

use std::sync::Arc;

use openraft::RaftMetrics;
use tidelog_types::sync::MutexExt;
use tidelog_types::{LogIndex, NodeId, Term};
use tokio::time::Instant;

use super::{CommitTimes, ack_age, others};
use crate::config::{TypeConfig, position};
use crate::link::contact::{Standing, Verdict};
use crate::link::heartbeat_tracker::ListTime;
use crate::replica::Replica;
use crate::replica::leadership::Role;
use crate::replica::metrics::latest;

/// What the node needs to know about a Raft group that it leads.
pub(crate) struct Listing {
    pub(crate) term: Term,
    /// If not, the node must not keep the followers from replacing this leader.
    pub(crate) is_working: bool,
    /// The last entry, if the Raft group is idle and that entry is applied.
    pub(crate) last: Option<LogIndex>,
    pub(crate) others: Vec<NodeId>,
    pub(crate) lagging: Vec<NodeId>,
}

impl Replica {
    /// Returns `None` unless this replica is the leader.
    pub(crate) fn listing(&self) -> Option<Listing> {
        let now = *self.leadership.borrow();
        if now.role != Role::Leader {
            // A later leadership starts without knowing what its followers have.
            *self.liveness.commits.locked() = CommitTimes::default();
            return None;
        }
        let is_working = !self.failover.has_resigned(now.term)
            && !self.liveness.disk_wait.is_waiting()
            && !self.is_stuck();
        let last = self.applied_end(now.term).filter(|_| self.liveness.contact.is_idle());
        latest(&self.raft.metrics(), |metrics| {
            let required = metrics.local_committed.as_ref().and_then(|committed| {
                self.liveness.commits.locked().required(position(committed).index)
            });
            let votes =
                |node: &NodeId| metrics.membership_config.voter_ids().any(|voter| voter == *node);
            let lagging = others(metrics)
                .filter(|node| matched(metrics, *node) < required)
                .filter(votes)
                .collect();
            Some(Listing {
                term: now.term,
                is_working,
                last,
                others: others(metrics).collect(),
                lagging,
            })
        })
    }

    /// The index of the log's last entry, if it is from `term` and has been applied.
    pub(in crate::replica) fn applied_end(&self, term: Term) -> Option<LogIndex> {
        let last = self.log.log_tail().last.filter(|last| last.term == term)?;
        let applied =
            latest(&self.raft.metrics(), |metrics| metrics.last_applied.as_ref().map(position));
        (applied == Some(last)).then_some(last.index)
    }

    pub(crate) fn set_standing(&self, term: Term, node: NodeId, standing: Standing) {
        self.liveness.contact.update(term, node, |member| member.standing = standing);
    }

    /// Handles the response of `node` to the list that was sent at `sent`.
    pub(crate) fn record_verdict(
        self: &Arc<Self>,
        term: Term,
        node: NodeId,
        verdict: Verdict,
        sent: &ListTime,
    ) {
        let has_changed = self.liveness.contact.update(term, node, |member| match verdict {
            Verdict::Confirmed => {
                member.standing = Standing::Current;
                member.confirmed = Some(sent.clone());
            }
            Verdict::Absent => member.standing = Standing::Absent,
            Verdict::Behind if member.standing == Standing::CatchingUp => {}
            Verdict::Behind => member.standing = Standing::Queued,
        });
        if has_changed && verdict == Verdict::Behind {
            let replica = Arc::clone(self);
            tokio::spawn(async move { replica.in_slot(replica.catch_up(term, node)).await });
        }
        if has_changed || !self.liveness.is_quiet() {
            self.check_timers();
        }
    }

    /// Resumes replication to `node`. A long catch-up continues after this returns.
    async fn catch_up(&self, term: Term, node: NodeId) {
        let advance = |from, to| {
            self.liveness.contact.update(term, node, |member| {
                if member.standing == from {
                    member.standing = to;
                }
            })
        };
        if !advance(Standing::Queued, Standing::CatchingUp) {
            return;
        }
        let began = Instant::now();
        let last = self.log.last().map(|last| last.index);
        self.peer_returned(node).await;
        // The member may lack only the commit index, or entries that it has acked.
        let _ = self.raft.trigger().heartbeat().await;
        if self
            .wait_as_leader(|metrics| {
                ack_age(metrics, node) <= began.elapsed() && matched(metrics, node) >= last
            })
            .await
        {
            advance(Standing::CatchingUp, Standing::Current);
        }
        self.check_timers();
    }
}

fn matched(metrics: &RaftMetrics<TypeConfig>, node: NodeId) -> Option<LogIndex> {
    Some(position(metrics.replication.as_ref()?.get(&node)?.as_ref()?).index)
}
