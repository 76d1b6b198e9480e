//! Reports a replica's Raft state.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::errors::Fatal;
use tidelog_types::{CollectTree, LogIndex, LogPosition, NodeId};

use super::Replica;
use super::leadership::Leadership;
use super::liveness::others;
use crate::config::{LogId, position};

/// A replica's Raft state, for diagnostics.
#[derive(Clone, Debug, Default)]
pub struct RaftStatus {
    /// The replica's term, leader and role.
    pub leadership: Leadership,
    /// The last entry of the log.
    pub last: Option<LogPosition>,
    /// The last entry known to be committed.
    pub committed: Option<LogPosition>,
    /// The last applied entry.
    pub applied: Option<LogPosition>,
    /// The entry before the first retained one.
    pub purged: Option<LogPosition>,
    /// The voting members.
    pub voters: Vec<NodeId>,
    /// The sets of voters of which each needs a majority. A joint membership has two.
    pub voter_sets: Vec<BTreeSet<NodeId>>,
    /// The entry that holds the membership, which may not be committed yet.
    pub membership_at: Option<LogPosition>,
    /// The non-voting members.
    pub learners: Vec<NodeId>,
    /// On the leader: each member's match index.
    pub matched: BTreeMap<NodeId, Option<LogIndex>>,
    /// On the leader: the time since each other member last responded. Omits members that never
    /// did.
    pub silent: BTreeMap<NodeId, Duration>,
    /// The last acked entry that this replica's disk has lost. Its votes are restricted until it
    /// has the entry again.
    pub lost: Option<LogIndex>,
    /// How often a voter has refused this replica's pre-vote, since the replica was opened.
    pub pre_votes_refused: u64,
    /// The failure that stopped openraft. `None` while it runs and after a clean shutdown.
    pub stopped: Option<String>,
}

impl Replica {
    /// Returns the replica's Raft state, for diagnostics.
    pub(crate) fn status(&self) -> RaftStatus {
        let metrics = self.metrics();
        let at = |id: &Option<LogId>| id.as_ref().map(position);
        let members = metrics.membership_config.membership().clone();
        let matched = metrics.replication.iter().flatten();
        let silent = others(&metrics)
            .filter_map(|node| Some((node, self.liveness.silence(&metrics, node)?)))
            .collect_tree();
        RaftStatus {
            leadership: *self.leadership.borrow(),
            last: self.log.log_tail().last,
            committed: at(&metrics.local_committed),
            applied: at(&metrics.last_applied),
            purged: self.log.purged(),
            voters: members.voter_ids().collect(),
            voter_sets: members.get_joint_config().clone(),
            membership_at: at(metrics.membership_config.log_id()),
            learners: members.non_write_voter_ids().collect(),
            matched: matched.map(|(node, id)| (*node, at(id).map(|at| at.index))).collect_tree(),
            silent,
            lost: self.barrier.lost(&self.log),
            pre_votes_refused: self.rejections.refusals.load(Ordering::Relaxed),
            stopped: metrics
                .running_state
                .err()
                .filter(|fatal| !matches!(fatal, Fatal::Stopped))
                .map(|fatal| fatal.to_string())
                .or_else(|| self.failure()),
        }
    }
}
