//! Moves a Raft group towards a target membership, one change at a time, on its leader.
//!
//! Each step depends only on the membership in the log, so a new leader continues where the
//! previous one stopped:
//!
//! 1. Finish a joint membership that is in progress.
//! 2. Add missing nodes as learners, and wait for them to catch up (Raft thesis, section 4.2.1).
//! 3. If the leader is not in the target, transfer leadership (Raft thesis, section 4.2.2).
//! 4. Replace the voters by joint consensus (Raft paper, section 6), once a majority of the new ones
//!    has reported a complete log.
//! 5. Remove the learners that are not in the target.

use std::collections::BTreeSet;

use openraft::ChangeMembers;
use openraft::errors::{ChangeMembershipError, ClientWriteError, RaftError};
use openraft::raft::Precondition;
use tidelog_types::{CollectTree, LogIndex, LogPosition, NodeId, Term};

use super::leadership::Role;
use super::{Rejected, Replica};
use crate::config::{LeaderId, Members, StoredMembership, position};

/// The maximum number of entries that a learner may lag when it is promoted. A higher limit can
/// stall commits for longer after the promotion. A lower limit delays the promotion under load.
const LAG_ENTRIES_MAX: u64 = 1_000;

/// The result of one step towards a target membership.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MemberStep {
    /// The Raft group has exactly the target membership. This result is not stale: during the call,
    /// a quorum confirmed this leader before the leader read the membership.
    There {
        /// The position of the membership entry, which is committed.
        at: LogPosition,
        /// The voters.
        voters: Vec<NodeId>,
    },
    /// One change was made. More may be needed.
    Changed,
    /// No change is possible until a learner catches up, an earlier change commits, or enough
    /// voters are alive.
    Waiting {
        /// The lagging learners, with the number of entries that each lacks.
        learners: Vec<(NodeId, u64)>,
    },
}

/// Why a membership change failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MemberError {
    /// This node is not the leader in the given term.
    #[error(
        "this broker is not the leader of the Raft group in the term in which the membership change was planned"
    )]
    NotLeader,
    /// Another failure, described in one line. The change may still have been made.
    #[error("{0}")]
    Failed(String),
}

/// The desired membership of a Raft group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Target {
    /// The voters. Must not be empty.
    pub voters: BTreeSet<NodeId>,
    /// The learners, which replicate but don't vote.
    pub learners: BTreeSet<NodeId>,
}

/// The next action on the way to the target membership.
#[derive(Debug, PartialEq, Eq)]
enum Next {
    /// Finishes a joint membership.
    Finish,
    Learn(BTreeSet<NodeId>),
    Wait(Vec<(NodeId, u64)>),
    HandOver(NodeId),
    Vote(BTreeSet<NodeId>),
    Forget(BTreeSet<NodeId>),
    Nothing,
}

impl Next {
    /// The learners that are to become voters but have not caught up yet. Replication to them is
    /// throttled.
    fn learners(&self, target: &Target) -> BTreeSet<NodeId> {
        match self {
            Self::Learn(nodes) => nodes.intersection(&target.voters).copied().collect_tree(),
            Self::Wait(behind) => behind.iter().map(|(node, _)| *node).collect_tree(),
            _ => BTreeSet::new(),
        }
    }
}

impl Replica {
    /// Makes one membership change towards `target`. Leader only. `term` is the term in which this
    /// node was elected, and the caller must have read `target` after that election. If this call
    /// is cancelled, the next call finishes the change.
    pub(crate) async fn step_towards(
        &self,
        term: Term,
        target: &Target,
    ) -> Result<MemberStep, MemberError> {
        self.wake_leader().await;
        self.linearize().await.map_err(rejected)?;
        let now = *self.leadership.borrow();
        if now.role != Role::Leader || now.term != term {
            return Err(MemberError::NotLeader);
        }
        let metrics = self.metrics();
        let stored: &StoredMembership = &metrics.membership_config;
        let at = stored.log_id().as_ref().map(position);
        let committed = metrics.local_committed.as_ref().map(position);
        let Some(at) = at.filter(|at| committed.is_some_and(|committed| *at <= committed)) else {
            return Ok(MemberStep::Waiting { learners: Vec::new() });
        };
        let last = metrics.last_log_index.unwrap_or_default();
        let matched = |node: &NodeId| {
            let known = metrics.replication.iter().flatten().find(|(id, _)| *id == node);
            known.and_then(|(_, at)| at.as_ref()).map(|at| LogIndex(at.index))
        };
        let lag = |node: &NodeId| last.saturating_sub(matched(node).map_or(0, |at| at.0));
        // Promote a learner only once it has the membership entry that added it. Its node may have
        // had an earlier replica that acked entries and was then deleted. A learner with the
        // membership entry has all of those entries again, so its vote is safe to count.
        let has_membership =
            |node: &NodeId| matched(node).is_some_and(|matched| matched >= at.index);
        let live = |node: &NodeId| self.failover.peers.live().contains(node);
        let next = next(stored.membership(), target, self.me, lag, has_membership, live);
        // Register new learners with the rate limiter before adding them, so that replication to
        // them is throttled from the start.
        self.failover.peers.learner_throttle.set_learners(self.group, term, next.learners(target));
        let change = match next {
            Next::Nothing => {
                let voters = stored.membership().voter_ids().collect();
                return Ok(MemberStep::There { at, voters });
            }
            Next::Wait(learners) => return Ok(MemberStep::Waiting { learners }),
            Next::HandOver(to) => {
                assert_ne!(to, self.me, "a leader that is being removed cannot succeed itself");
                self.transfer(to).await.map_err(rejected)?;
                return Ok(MemberStep::Changed);
            }
            Next::Finish => ChangeMembers::AddVoterIds(BTreeSet::new()),
            Next::Learn(nodes) => {
                ChangeMembers::AddNodes(nodes.into_iter().map(|node| (node, ())).collect_tree())
            }
            Next::Vote(nodes) => {
                // A removed voter deletes its replica, which may have the last copy of some records:
                // those of a damaged object that is being repaired, or those that the others lack.
                let removed = Vec::from_iter(stored.voter_ids().filter(|id| !nodes.contains(id)));
                let feeds_repair =
                    |voter: &NodeId| live(voter) && self.start.holds_snapshot(term, voter.broker);
                if removed.iter().any(feeds_repair)
                    || !removed.is_empty()
                        && self.complete_among(nodes.clone(), LogIndex::ZERO).await.len() * 2
                            <= nodes.len()
                {
                    return Ok(MemberStep::Waiting { learners: Vec::new() });
                }
                ChangeMembers::ReplaceAllVoters(nodes)
            }
            Next::Forget(nodes) => ChangeMembers::RemoveNodes(nodes),
        };
        // Fail if the leader or the membership has changed since we chose this step.
        let as_seen = [
            Precondition::CommittedLeaderId { committed_leader_id: LeaderId::new(term.0) },
            Precondition::LastMembershipLogId { last_membership_log_id: *stored.log_id() },
        ];
        match self.raft.change_membership_if(change, false, as_seen).await {
            Ok(_) => Ok(MemberStep::Changed),
            Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(
                ChangeMembershipError::InProgress(_),
            ))) => Ok(MemberStep::Waiting { learners: Vec::new() }),
            Err(RaftError::APIError(ClientWriteError::ForwardToLeader(_))) => {
                Err(MemberError::NotLeader)
            }
            Err(err) => Err(MemberError::Failed(err.to_string())),
        }
    }
}

/// Chooses the next step for a Raft group whose committed membership is `members`.
fn next(
    members: &Members,
    target: &Target,
    me: NodeId,
    lag: impl Fn(&NodeId) -> u64,
    has_membership: impl Fn(&NodeId) -> bool,
    live: impl Fn(&NodeId) -> bool,
) -> Next {
    let configs = members.get_joint_config();
    if let Some(coming) = configs.last().filter(|_| configs.len() > 1) {
        let successor = coming.iter().filter(|node| live(node)).min_by_key(|node| lag(node));
        let successor = successor.filter(|_| !coming.contains(&me));
        return successor.map_or(Next::Finish, |successor| Next::HandOver(*successor));
    }
    let voters: BTreeSet<NodeId> = members.voter_ids().collect_tree();
    let learners: BTreeSet<NodeId> = members.non_write_voter_ids().collect_tree();
    let wanted = target.voters.union(&target.learners);
    let missing: BTreeSet<NodeId> = wanted
        .filter(|node| !voters.contains(node) && !learners.contains(node))
        .copied()
        .collect_tree();
    if !missing.is_empty() {
        return Next::Learn(missing);
    }
    if voters == target.voters {
        let strays: BTreeSet<NodeId> =
            learners.difference(&target.learners).copied().collect_tree();
        return if strays.is_empty() { Next::Nothing } else { Next::Forget(strays) };
    }
    let target = &target.voters;
    let learning = target.intersection(&learners).map(|node| (*node, lag(node)));
    let is_behind = |(node, lag): &(NodeId, u64)| *lag > LAG_ENTRIES_MAX || !has_membership(node);
    let behind: Vec<_> = learning.filter(is_behind).collect();
    if !behind.is_empty() {
        return Next::Wait(behind);
    }
    // Wait until a majority of the new voters is alive. Once the change is proposed, nothing can
    // commit without that majority, not even an entry that would undo the change.
    let can_decide = |voters: &BTreeSet<NodeId>| {
        voters.iter().filter(|node| live(node)).count() * 2 > voters.len()
    };
    if !can_decide(target) {
        return Next::Wait(Vec::new());
    }
    if target.contains(&me) {
        return Next::Vote(target.clone());
    }
    // This leader is not in the target membership, so it must transfer leadership to a voter that
    // is. Pick the voter with the least lag, because a live node may still have an offline replica
    // that never catches up.
    match voters.intersection(target).filter(|node| live(node)).min_by_key(|node| lag(node)) {
        Some(successor) => Next::HandOver(*successor),
        // No live current voter is in the target. Add the new voters to the old ones first, then
        // transfer leadership to one of them.
        None if target.is_subset(&voters) => Next::Wait(Vec::new()),
        None => {
            let all = voters.union(target).copied().collect_tree();
            if can_decide(&all) { Next::Vote(all) } else { Next::Wait(Vec::new()) }
        }
    }
}

fn rejected(rejected: Rejected) -> MemberError {
    match rejected {
        Rejected::NotLeader(_) => MemberError::NotLeader,
        Rejected::Other(reason) => MemberError::Failed(reason),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes(list: &[u32]) -> BTreeSet<NodeId> {
        list.iter().map(|broker| NodeId::new(*broker, 1)).collect()
    }

    fn node(broker: u32) -> NodeId {
        NodeId::new(broker, 1)
    }

    fn voting(list: &[u32]) -> Target {
        Target { voters: nodes(list), ..Target::default() }
    }

    /// The next step with node 1 as the leader. The nodes in `behind` lag too much to be promoted.
    fn step(configs: &[&[u32]], learners: &[u32], target: &[u32], behind: &[u32]) -> Next {
        let configs = configs.iter().map(|config| nodes(config)).collect();
        let members = Members::new_with_defaults(configs, nodes(learners));
        let lag = |node: &NodeId| {
            if nodes(behind).contains(node) { LAG_ENTRIES_MAX + 1 } else { LAG_ENTRIES_MAX }
        };
        next(&members, &voting(target), node(1), lag, |_| true, |_| true)
    }

    #[test]
    fn the_successor_is_the_voter_with_the_least_lag() {
        assert_eq!(step(&[&[1, 2, 3]], &[4], &[2, 3, 4], &[2]), Next::HandOver(node(3)));
        assert_eq!(step(&[&[1, 2, 3], &[2, 3, 4]], &[], &[2, 3, 4], &[2]), Next::HandOver(node(3)));
    }

    #[test]
    fn each_step_follows_from_the_members_alone() {
        let three: &[&[u32]] = &[&[1, 2, 3]];
        assert_eq!(step(three, &[], &[1, 2, 3], &[]), Next::Nothing);
        // Replace one voter.
        assert_eq!(step(three, &[], &[1, 2, 4], &[]), Next::Learn(nodes(&[4])));
        assert_eq!(step(three, &[4], &[1, 2, 4], &[4]), Next::Wait(vec![(node(4), 1_001)]));
        assert_eq!(step(three, &[4], &[1, 2, 4], &[]), Next::Vote(nodes(&[1, 2, 4])));
        assert_eq!(step(&[&[1, 2, 3], &[1, 2, 4]], &[], &[1, 2, 4], &[]), Next::Finish);
        // A cancelled reassignment leaves a learner or a joint membership behind.
        assert_eq!(step(three, &[4], &[1, 2, 3], &[]), Next::Forget(nodes(&[4])));
        assert_eq!(step(&[&[1, 2, 3], &[1, 2, 4]], &[], &[1, 2, 3], &[]), Next::Finish);
        // Lower or raise the replication factor.
        assert_eq!(step(three, &[], &[1], &[]), Next::Vote(nodes(&[1])));
        assert_eq!(step(&[&[1]], &[], &[1, 2, 3], &[]), Next::Learn(nodes(&[2, 3])));
    }

    #[test]
    fn a_leader_that_is_being_removed_transfers_leadership_first() {
        let three: &[&[u32]] = &[&[1, 2, 3]];
        assert_eq!(step(three, &[], &[2, 3], &[]), Next::HandOver(node(2)));
        assert_eq!(step(three, &[4, 5, 6], &[4, 5, 6], &[5]), Next::Wait(vec![(node(5), 1_001)]));
        let all = nodes(&[1, 2, 3, 4, 5, 6]);
        assert_eq!(step(three, &[4, 5, 6], &[4, 5, 6], &[]), Next::Vote(all));
        assert_eq!(step(&[&[1, 2, 3, 4, 5, 6]], &[], &[4, 5, 6], &[]), Next::HandOver(node(4)));
        // A previous leader began the change and died.
        assert_eq!(step(&[&[1, 2, 3], &[2, 3, 4]], &[], &[2, 3, 4], &[]), Next::HandOver(node(2)));
    }

    #[test]
    fn target_learners_are_added_and_kept() {
        let target = |voters: &[u32], learners: &[u32]| Target {
            voters: nodes(voters),
            learners: nodes(learners),
        };
        let step = |voters: &[u32], learners: &[u32], target: &Target| {
            let members = Members::new_with_defaults(vec![nodes(voters)], nodes(learners));
            next(&members, target, node(1), |_| 0, |_| true, |_| true)
        };
        let first = target(&[1, 2, 3], &[4]);
        assert_eq!(step(&[1, 2, 3], &[], &first), Next::Learn(nodes(&[4])));
        assert_eq!(step(&[1, 2, 3], &[4], &first), Next::Nothing);
        let five = target(&[1, 2, 3, 4, 5], &[]);
        assert_eq!(step(&[1, 2, 3], &[4], &five), Next::Learn(nodes(&[5])));
        assert_eq!(step(&[1, 2, 3], &[4, 5], &five), Next::Vote(nodes(&[1, 2, 3, 4, 5])));
        // To demote a voter, remove it and then add it as a learner.
        let fewer = target(&[1, 2, 3], &[4, 5]);
        assert_eq!(step(&[1, 2, 3, 4, 5], &[], &fewer), Next::Vote(nodes(&[1, 2, 3])));
        assert_eq!(step(&[1, 2, 3], &[], &fewer), Next::Learn(nodes(&[4, 5])));
    }

    /// In a short log, a learner that has no entries at all is still within the lag limit.
    #[test]
    fn a_learner_is_promoted_only_after_it_has_the_entry_that_added_it() {
        let members = Members::new_with_defaults(vec![nodes(&[1, 2, 3])], nodes(&[4]));
        let next =
            |whole: bool| next(&members, &voting(&[1, 2, 4]), node(1), |_| 9, |_| whole, |_| true);
        assert_eq!(next(false), Next::Wait(vec![(node(4), 9)]));
        assert_eq!(next(true), Next::Vote(nodes(&[1, 2, 4])));
    }

    /// The next step with node 1 as the leader, when only the nodes in `live` are alive.
    fn step_among(live: &[u32], learners: &[u32], target: &[u32]) -> Next {
        let members = Members::new_with_defaults(vec![nodes(&[1, 2, 3])], nodes(learners));
        let live = |node: &NodeId| live.contains(&node.broker.0);
        next(&members, &voting(target), node(1), |_| 0, |_| true, live)
    }

    #[test]
    fn leadership_is_not_transferred_to_a_dead_voter() {
        assert_eq!(step_among(&[1, 3, 4], &[4], &[2, 3, 4]), Next::HandOver(node(3)));
    }

    #[test]
    fn new_voters_need_a_live_majority() {
        let waits = Next::Wait(Vec::new());
        assert_eq!(step_among(&[1, 3], &[], &[1, 2]), waits);
        assert_eq!(step_among(&[1, 2], &[], &[1, 2]), Next::Vote(nodes(&[1, 2])));
        assert_eq!(step_among(&[1, 2, 3, 4], &[4, 5, 6], &[4, 5, 6]), waits);
        // Dead voters can be removed as long as the new voters have a live majority.
        assert_eq!(step_among(&[1, 2, 4], &[4], &[1, 2, 4]), Next::Vote(nodes(&[1, 2, 4])));
        assert_eq!(step_among(&[1, 2], &[], &[1]), Next::Vote(nodes(&[1])));
    }
}
