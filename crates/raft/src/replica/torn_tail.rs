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
//!
//! A voter may be gone permanently, so the wait has a timeout. The timer runs only while the wait
//! blocks an election: a majority of the voters responds, but none of their logs reaches the
//! required position.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tidelog_types::sync::MutexExt;
use tidelog_types::{LogIndex, LogPosition, NodeId, Term};
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use super::Replica;
use crate::config::Vote;
use crate::environment::executor::{self, Executor};
use crate::environment::hooks::RecoveryEvent;
use crate::link::wire::{self, Candidacy};
use crate::store::completion;

/// The initial pause before the other voters are asked again for their last log positions. It
/// doubles each time, up to `POLL_PAUSE_MAX`.
const POLL_PAUSE_MIN: Duration = Duration::from_millis(10);
const POLL_PAUSE_MAX: Duration = Duration::from_millis(500);

/// How long a replica that discarded an incomplete write may block an election while it waits for
/// unreachable voters. The value is a multiple of the maximum election timeout, and comes to 36 s
/// by default. That is long enough for a broker to restart. If the broker never returns, the
/// Raft group still recovers within a minute.
const WAIT_ELECTION_TIMEOUTS: u32 = 8;

/// Returns the position that a candidate's log must reach to get the vote of a replica that
/// discarded an incomplete write in `term`. This position is the start of the next term. It may be
/// lowered once the other voters have reported where their logs end.
pub(crate) const fn initial_requirement(term: Term) -> LogPosition {
    LogPosition { term: Term(term.0 + 1), index: LogIndex::ZERO }
}

/// A wait that keeps a Raft group without a leader: a replica has discarded a torn tail, and only
/// voters that don't respond can tell whether it held a committed entry.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TornTailWait {
    /// The voters that don't respond.
    pub absent: Vec<NodeId>,
    /// The time until the replica gives up and votes again.
    pub remaining: Duration,
}

/// What another voter reported about its log and its role.
#[derive(Clone, Copy, Debug)]
struct Report {
    last: Option<LogPosition>,
    /// The term in which the voter leads, if it does.
    leads: Option<Term>,
}

impl Replica {
    /// Verifies that discarding an incomplete write (a torn tail) lost no committed entry. Polls
    /// the other voters until this replica's log is known to have every such entry, or the wait
    /// times out. Then removes the marker file that records the discarded write.
    pub(crate) async fn verify_torn_tail(self, term: Term, executor: Arc<dyn Executor>) {
        let mut closing = self.closing.subscribe();
        let verified = tokio::select! {
            biased;
            _ = closing.wait_for(|closing| *closing) => None,
            verified = self.reach_required_position(term) => verified,
        };
        *self.torn_tail_wait.locked() = None;
        if verified.is_none() {
            return;
        }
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

    /// Polls the other voters until this replica's log has every committed entry that the torn tail
    /// may have held, or the wait times out. Returns `None` if openraft has stopped.
    async fn reach_required_position(&self, term: Term) -> Option<()> {
        let timeout = Duration::from_millis(self.raft.config().election_timeout_max);
        let wait_max = timeout * WAIT_ELECTION_TIMEOUTS;
        let mut reports = BTreeMap::new();
        let mut blocked_since: Option<Instant> = None;
        let mut pause = POLL_PAUSE_MIN;
        loop {
            let configs = self.voter_configs().await?;
            let mut others: BTreeSet<NodeId> = configs.iter().flatten().copied().collect();
            others.remove(&self.me);
            let responses = self.poll_voters(&others).await;
            reports.extend(responses.clone());
            if let Some(position) = sufficient_position(term, &others, &reports) {
                self.barrier.lower_requirement(position);
            }
            let Some(required) = self.barrier.unmet_requirement(&self.log) else {
                info!(group = %self.group, "no committed entry is missing after discarding the incomplete write at the end of the log");
                return Some(());
            };
            let is_blocked = blocks_election(self.me, &configs, &responses, required);
            blocked_since = is_blocked.then(|| blocked_since.unwrap_or_else(Instant::now));
            let waited = blocked_since.map(|since| since.elapsed());
            others.retain(|voter| !responses.contains_key(voter));
            self.publish_wait(&others, waited, wait_max);
            if waited >= Some(wait_max) {
                let unreachable: Vec<u32> = others.iter().map(|voter| voter.broker.0).collect();
                warn!(
                    group = %self.group, ?unreachable, waited = ?wait_max,
                    "this replica discarded an incomplete write (a torn tail) at the end of its \
                     log, and timed out waiting to compare its log with the unreachable brokers; \
                     voting again without verifying a torn tail: if that write was in fact a \
                     corrupted copy of acked records that only those brokers hold, the records \
                     may be lost"
                );
                self.barrier.lower_requirement(None);
                return Some(());
            }
            sleep(pause).await;
            pause = (pause * 2).min(POLL_PAUSE_MAX);
        }
    }

    /// Publishes the torn-tail wait in the replica's status. `waited` is how long this replica has
    /// blocked an election, or `None` if it blocks none, which clears the status.
    fn publish_wait(&self, absent: &BTreeSet<NodeId>, waited: Option<Duration>, limit: Duration) {
        let wait = |waited| {
            let absent = Vec::from_iter(absent.iter().copied());
            if let Some(hooks) = self.failover.peers.hooks() {
                hooks.record(RecoveryEvent::TornTailWait {
                    group: self.group,
                    absent: absent.clone(),
                    waited,
                });
            }
            TornTailWait { absent, remaining: limit.saturating_sub(waited) }
        };
        *self.torn_tail_wait.locked() = waited.map(wait);
    }

    /// Returns the voters: one set, or two during a membership change. It queries openraft
    /// directly, because openraft's metrics are still empty just after startup.
    async fn voter_configs(&self) -> Option<Vec<BTreeSet<NodeId>>> {
        let configs = self.raft.with_raft_state(|state| {
            state.membership_state.effective().membership().get_joint_config().clone()
        });
        configs.await.ok()
    }

    /// Asks each voter for the position of its last entry, and whether it is the leader. We send a
    /// failover pre-vote for this purpose. Such a request changes nothing on the voter, and every
    /// Tidelog version includes its last position in the response.
    async fn poll_voters(&self, voters: &BTreeSet<NodeId>) -> BTreeMap<NodeId, Report> {
        let request = Candidacy { vote: Vote::new(0, self.me), last: None, overrides_lease: true };
        let poll = async |voter: NodeId| {
            let reply = self.request_pre_vote(voter, &request).await?;
            let vote = reply.vote.filter(|vote| vote.committed && vote.node == voter.to_u64());
            let leads = vote.map(|vote| Term(vote.term));
            Some((voter, Report { last: reply.last.map(wire::position_in), leads }))
        };
        join_all(voters.iter().copied().map(poll)).await.into_iter().flatten().collect()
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
        Report { last: Some(at(3, index)), leads: leads.map(Term) }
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
    fn the_timer_runs_only_while_a_majority_is_up_and_lacks_the_position() {
        let configs = [[node(1), node(2), node(3)].into()];
        let blocks = |responses| blocks_election(node(1), &configs, &responses, at(3, 9));
        assert!(!blocks(BTreeMap::new()));
        assert!(blocks([(node(2), report(8, None))].into()));
        assert!(!blocks([(node(2), report(9, None))].into()));
    }
}
