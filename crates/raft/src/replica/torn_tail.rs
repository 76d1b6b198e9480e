//! Elections after recovery has discarded a torn tail: an incomplete write at the end of the log.
//!
//! Raft assumes that a replica never forgets an entry that it acked. Recovery can break this
//! assumption, because a corrupted last write looks like an interrupted one. If the replica then
//! voted by its shortened log, it could elect a stale leader, which would overwrite a committed
//! entry that another replica still holds (Alagappan et al., "Protocol-Aware Recovery for
//! Consensus-Based Storage", FAST'18).
//!
//! So the replica votes only for a log that reaches a *required position*, and doesn't campaign
//! until its own log does. It still accepts entries. With `T` as its term at the restart, each of
//! these positions is enough, and the lowest known one applies:
//!
//! - The start of term `T + 1`. A leader of a later term was elected without this replica's vote,
//!   so it holds every committed entry.
//! - The last entry of a leader of term `T` or later. A later leader holds every committed entry as
//!   above, and the leader of `T` sent the entries that this replica may have lost.
//! - The highest last entry among all other voters, since one of them holds each committed entry.
//! - Any voter's last entry of term `T`, if its entries beyond this replica's log fill the discarded
//!   bytes. Both logs came from the leader of `T`, so the discarded write held no further entry.
//! - A position that so many voters *vouch* for that the rest are no majority. A voter vouches for a
//!   position if it has acked nothing beyond it, so no later entry was committed. The leader of `T`
//!   must not be absent, or it could still commit one with this replica's old ack.
//!
//! The same check lowers the position that a replica requires after its disk was rolled back.
//!
//! The check has no timeout. See [`waits`](crate::link::waits) for what else ends it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tidelog_log::NewEntry;
use tidelog_types::{CollectTree, LogIndex, LogPosition, NodeId, Term, canary};
use tokio::time::{Instant, sleep};
use tonic::Status;
use tracing::{debug, info, warn};

use super::Replica;
use crate::config::Vote;
use crate::environment::executor::{self, Executor};
use crate::link::read_log::LogStream;
use crate::link::waits::Loss;
use crate::link::wire::{self, Candidacy};
use crate::store::completion;

/// The initial pause before the other voters are asked again for their last log positions. It
/// doubles each time, up to `POLL_PAUSE_MAX`.
const POLL_PAUSE_MIN: Duration = Duration::from_millis(10);
const POLL_PAUSE_MAX: Duration = Duration::from_millis(500);

/// The timeout of the injected bug `TornTailTimesOut`.
const CANARY_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the position that a candidate's log must reach to get the vote of a replica that
/// discarded an incomplete write in `term`. This position is the start of the next term. It may be
/// lowered once the other voters have reported where their logs end.
pub(crate) const fn initial_requirement(term: Term) -> LogPosition {
    LogPosition { term: Term(term.0 + 1), index: LogIndex::ZERO }
}

/// The last term in which a replica may have acked the entries that it has lost.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LastTerm {
    pub(crate) term: Term,
    /// The leader of that term, if the replica knows it.
    pub(crate) leader: Option<NodeId>,
    pub(crate) discarded: Discarded,
}

/// The extent of the lost entries.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Discarded {
    /// They start at index `from`, and took at most `bytes` of the segment.
    Known { from: LogIndex, bytes: u64 },
    /// They were lost in an earlier run, in the journal, or without a trace.
    Unknown,
}

/// What another voter reported about its log and its role.
#[derive(Clone, Copy, Debug)]
struct Report {
    last: Option<LogPosition>,
    /// The term in which the voter leads, if it does.
    leads: Option<Term>,
    /// Whether the voter has acked nothing beyond the position in the request.
    vouches: bool,
}

impl Replica {
    /// Verifies that discarding an incomplete write (a torn tail) lost no committed entry, and then
    /// removes the marker file that records the discarded write.
    pub(crate) async fn verify_torn_tail(self, last_term: LastTerm, executor: Arc<dyn Executor>) {
        if self.verify_log(Loss::TornTail, last_term).await.is_none() {
            return;
        }
        info!(group = %self.group, "finished checking the incomplete write at the end of the log");
        // Sync the entries that replaced the torn tail before removing the marker file. Otherwise a
        // crash could lose them again, and the replica would then vote without any restriction.
        let (done, flushed) = completion::channel();
        self.log.after_flush(done);
        if flushed.await.is_err() {
            return;
        }
        let log = Arc::clone(&self.log);
        let cleared = executor::run(&*executor, move || log.clear_torn_marker()).await;
        if let Err(err) = cleared.and_then(|cleared| cleared) {
            warn!(group = %self.group, %err, "cannot remove the marker file that records a discarded incomplete write");
        }
    }

    /// Polls the other voters until this replica's log has every committed entry that `loss` may have
    /// taken. Returns `None` if the replica stops first.
    pub(super) async fn verify_log(&self, loss: Loss, last_term: LastTerm) -> Option<()> {
        let mut closing = self.closing.subscribe();
        let verified = tokio::select! {
            biased;
            _ = closing.wait_for(|closing| *closing) => None,
            verified = self.reach_required_position(loss, last_term) => verified,
        };
        self.failover.peers.waits.clear(self.group, loss);
        verified
    }

    async fn reach_required_position(&self, loss: Loss, last_term: LastTerm) -> Option<()> {
        let (peers, begun) = (&self.failover.peers, Instant::now());
        let mut reports: BTreeMap<NodeId, Report> = BTreeMap::new();
        let mut too_short = None;
        let mut pause = POLL_PAUSE_MIN;
        loop {
            let configs = self.voter_configs().await?;
            let mut others: BTreeSet<NodeId> = configs.iter().flatten().copied().collect_tree();
            others.remove(&self.me);
            let highest =
                reports.values().map(|report| report.last).fold(self.log.last(), Ord::max);
            let responses = self.poll_voters(&others, highest).await;
            reports.extend(responses.clone());
            others.retain(|voter| responses.contains_key(voter) || !peers.is_given_up(*voter));
            reports.retain(|voter, _| others.contains(voter));
            if let Some(position) = sufficient_position(last_term.term, &others, &reports) {
                self.barrier.lower_requirement(loss, position);
            }
            if is_vouched_for(self.me, last_term.leader, &configs, &responses) {
                self.barrier.lower_requirement(loss, highest);
            }
            let logs = responses.iter().filter_map(|(voter, report)| Some((report.last?, *voter)));
            if let Some((last, voter)) = logs.filter(|(last, _)| last.term == last_term.term).max()
                && Some(last) > too_short
                && self.barrier.unmet_requirement(loss, &self.log) > Some(last)
            {
                match self.covers(voter, last, last_term.discarded).await {
                    Ok(true) => self.barrier.lower_requirement(loss, Some(last)),
                    Ok(false) => too_short = Some(last),
                    Err(err) => {
                        debug!(group = %self.group, %voter, %err, "cannot read another replica's log")
                    }
                }
            }
            if canary!(TornTailTimesOut) && begun.elapsed() >= CANARY_TIMEOUT {
                self.barrier.lower_requirement(loss, None);
            }
            let Some(required) = self.barrier.unmet_requirement(loss, &self.log) else {
                return Some(());
            };
            let is_blocked = blocks_election(self.me, &configs, &responses, required);
            others.retain(|voter| is_blocked && !responses.contains_key(voter));
            peers.publish_wait(self.group, loss, others);
            sleep(pause).await;
            pause = (pause * 2).min(POLL_PAUSE_MAX);
        }
    }

    /// Whether the entries of `voter` up to `last` fill all the `discarded` bytes.
    async fn covers(
        &self,
        voter: NodeId,
        last: LogPosition,
        discarded: Discarded,
    ) -> Result<bool, Status> {
        let Discarded::Known { from, mut bytes } = discarded else { return Ok(false) };
        if last.index < from {
            return Ok(false);
        }
        let peer = self.failover.peers.get(voter);
        let mut reading = LogStream::open(&peer, self.group, from, Some(last.index.next())).await?;
        while bytes > 0
            && let Some(entries) = reading.next().await?
        {
            bytes = bytes.saturating_sub(entries.iter().map(NewEntry::stored_bytes).sum());
        }
        Ok(bytes == 0)
    }

    /// Returns the voters: one set, or two during a membership change. It queries openraft
    /// directly, because openraft's metrics are still empty just after startup.
    async fn voter_configs(&self) -> Option<Vec<BTreeSet<NodeId>>> {
        let configs = self.raft.with_raft_state(|state| {
            state.membership_state.effective().membership().get_joint_config().clone()
        });
        configs.await.ok()
    }

    /// Asks each voter for the position of its last entry, whether it is the leader, and whether it
    /// vouches for `last`. We send a failover pre-vote for this purpose, which changes nothing on the
    /// voter. A voter grants it only if `last` covers its log and all entries that it may have lost.
    async fn poll_voters(
        &self,
        voters: &BTreeSet<NodeId>,
        last: Option<LogPosition>,
    ) -> BTreeMap<NodeId, Report> {
        let request = Candidacy { vote: Vote::new(0, self.me), last, overrides_lease: true };
        let poll = async |voter: NodeId| {
            let reply = self.request_pre_vote(voter, &request).await?;
            let vote = reply.vote.filter(|vote| vote.committed && vote.node == voter.to_u64());
            let leads = vote.map(|vote| Term(vote.term));
            let last = reply.last.map(wire::position_in);
            Some((voter, Report { last, leads, vouches: reply.granted }))
        };
        join_all(voters.iter().copied().map(poll)).await.into_iter().flatten().collect_tree()
    }
}

/// Returns how far a log must reach to be sure to hold every entry that this replica helped to
/// commit in `term` or earlier. The result is the lowest such position that the other voters'
/// `reports` prove. It is `None` if the reports prove none yet, and `Some(None)` if even an empty
/// log is enough.
fn sufficient_position(
    term: Term,
    others: &BTreeSet<NodeId>,
    reports: &BTreeMap<NodeId, Report>,
) -> Option<Option<LogPosition>> {
    let leaders = reports.values().filter(|report| report.leads >= Some(term));
    let all: Option<Vec<_>> = others.iter().map(|voter| Some(reports.get(voter)?.last)).collect();
    let highest = all.map(|all| all.into_iter().max().flatten());
    leaders.map(|leader| leader.last).chain(highest).min()
}

/// Whether `responses` prove that no entry beyond the polled position was committed, or can still be
/// committed by `leader` with this replica's ack.
fn is_vouched_for(
    me: NodeId,
    leader: Option<NodeId>,
    configs: &[BTreeSet<NodeId>],
    responses: &BTreeMap<NodeId, Report>,
) -> bool {
    let may_have_acked = |voter: &&NodeId| responses.get(voter).is_none_or(|it| !it.vouches);
    // During and after a membership change, a commit needs a majority of the new voters.
    let lacks_quorum = |voters: &BTreeSet<NodeId>| {
        voters.iter().filter(may_have_acked).count() * 2 <= voters.len()
    };
    leader.is_some_and(|leader| leader == me || responses.contains_key(&leader))
        && configs.last().is_some_and(lacks_quorum)
}

/// Whether only this replica's voting restriction prevents an election: a majority of the voters
/// responds, but none of their logs reaches `required`.
fn blocks_election(
    me: NodeId,
    configs: &[BTreeSet<NodeId>],
    responses: &BTreeMap<NodeId, Report>,
    required: LogPosition,
) -> bool {
    let is_up = |voter: &&NodeId| **voter == me || responses.contains_key(voter);
    configs.iter().all(|voters| voters.iter().filter(is_up).count() * 2 > voters.len())
        && responses.values().all(|report| report.last < Some(required))
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn node(broker: u32) -> NodeId {
        NodeId::new(broker, 1)
    }

    const fn at(term: u64, index: u64) -> LogPosition {
        LogPosition { term: Term(term), index: LogIndex(index) }
    }

    fn report(index: u64, leads: Option<u64>) -> Report {
        Report { last: Some(at(3, index)), leads: leads.map(Term), vouches: false }
    }

    fn vouching(brokers: &[u32]) -> BTreeMap<NodeId, Report> {
        brokers.iter().map(|id| (node(*id), Report { vouches: true, ..report(7, None) })).collect()
    }

    #[test]
    fn followers_prove_nothing_until_all_have_reported() {
        let others = [node(2), node(3)].into();
        let mut reports = BTreeMap::from([(node(2), report(7, None))]);
        assert_eq!(sufficient_position(Term(3), &others, &reports), None);
        reports.insert(node(3), report(9, None));
        assert_eq!(sufficient_position(Term(3), &others, &reports), Some(Some(at(3, 9))));
    }

    #[test]
    fn one_leader_is_enough_unless_its_term_is_older() {
        let others = [node(2), node(3)].into();
        let reports = BTreeMap::from([(node(2), report(7, Some(3)))]);
        assert_eq!(sufficient_position(Term(3), &others, &reports), Some(Some(at(3, 7))));
        assert_eq!(sufficient_position(Term(4), &others, &reports), None);
    }

    #[test]
    fn the_only_voter_requires_nothing() {
        assert_eq!(sufficient_position(Term(3), &BTreeSet::new(), &BTreeMap::new()), Some(None));
    }

    #[test]
    fn an_entry_was_not_committed_if_those_who_may_have_acked_it_are_no_majority() {
        let is_proven = |voters: &[u32], leader: u32, responses| {
            let configs = [voters.iter().copied().map(node).collect()];
            is_vouched_for(node(1), Some(node(leader)), &configs, &responses)
        };
        assert!(is_proven(&[1, 2, 3, 4], 1, vouching(&[2, 3])));
        assert!(is_proven(&[1, 2, 3, 4], 2, vouching(&[2, 3])));
        assert!(!is_proven(&[1, 2, 3, 4], 4, vouching(&[2, 3])), "the leader may still commit it");
        assert!(!is_proven(&[1, 2, 3], 1, vouching(&[2])));
        let mut with_torn_voter = vouching(&[2]);
        with_torn_voter.insert(node(3), report(7, None));
        assert!(!is_proven(&[1, 2, 3, 4], 1, with_torn_voter));
    }

    #[test]
    fn a_voter_that_is_leaving_need_not_vouch() {
        let mut configs = [[1, 2, 3].map(node).into(), [1, 2, 4].map(node).into()];
        assert!(is_vouched_for(node(1), Some(node(1)), &configs, &vouching(&[2, 4])));
        configs.reverse();
        assert!(!is_vouched_for(node(1), Some(node(1)), &configs, &vouching(&[2, 4])));
    }

    #[test]
    fn a_replica_waits_only_while_a_majority_is_up_and_lacks_the_position() {
        let configs = [[node(1), node(2), node(3)].into()];
        let blocks = |responses| blocks_election(node(1), &configs, &responses, at(3, 9));
        assert!(!blocks(BTreeMap::new()));
        assert!(blocks([(node(2), report(8, None))].into()));
        assert!(!blocks([(node(2), report(9, None))].into()));
    }
}
