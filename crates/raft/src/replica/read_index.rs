//! Confirms with a quorum that this replica is still the leader, as every linearizable read must
//! (Raft thesis, section 6.4).
//!
//! openraft does this too, but it can mistake a late response to an older append for a response to
//! its confirmation request. So we run a round of our own.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use openraft::raft::linearizable_read::LinearizerOption;
use tidelog_proto::v1::raft_request::Body as RequestBody;
use tidelog_proto::v1::raft_response::Body as ResponseBody;
use tidelog_proto::v1::{AppendRequest, Beat, SleepingGroup};
use tidelog_types::{CollectTree, NodeId, Term, Tree, canary};
use tokio::sync::Mutex;
use tokio::time::timeout;

use super::leadership::Leadership;
use super::{Rejected, Replica};
use crate::config::Vote;
use crate::link::peer::Coalescing;
use crate::link::server::RequestHandler;
use crate::link::window::Urgency;
use crate::link::wire;

/// How long a voter may take to confirm that this replica is still the leader, including the time
/// to reconnect to that voter.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Lets concurrent reads share the work of confirming leadership, which takes one round of
/// heartbeats to the voters. Only one round runs at a time, and its result applies to every read
/// that arrived before the round began.
#[derive(Debug, Default)]
pub(super) struct Rounds {
    begun: AtomicU64,
    last: Arc<Mutex<Round>>,
}

/// The result of the last completed round of heartbeats: whether a quorum confirmed the leader.
#[derive(Debug, Default)]
struct Round {
    number: u64,
    is_confirmed: bool,
}

impl Rounds {
    /// Returns whether a quorum confirmed the leader in a round of heartbeats that began after this
    /// call. Calls `ask` to run such a round, unless a concurrent caller runs one first.
    async fn share<F: Future<Output = Result<bool, String>> + Send + 'static>(
        self: &Arc<Self>,
        ask: impl FnOnce() -> F,
    ) -> Result<bool, String> {
        let before = self.begun.load(Ordering::SeqCst);
        let mut last = Arc::clone(&self.last).lock_owned().await;
        if last.number > before {
            return Ok(last.is_confirmed);
        }
        let number = self.begun.fetch_add(1, Ordering::SeqCst) + 1;
        assert!(number > before, "a read needs a round that began after its call");
        let asked = ask();
        // Spawn the round, so that it continues for the other callers if this one is cancelled.
        let round = tokio::spawn(async move {
            let is_confirmed = asked.await?;
            *last = Round { number, is_confirmed };
            Ok(is_confirmed)
        });
        round.await.map_err(|err| err.to_string())?
    }
}

impl Replica {
    /// Waits until this node has applied everything that was committed before the call. Uses
    /// ReadIndex (Raft thesis, section 6.4): a quorum confirms the leader, which then waits to
    /// apply its commit index.
    pub(crate) async fn linearize(&self) -> Result<(), Rejected> {
        use openraft::errors::{LinearizableReadError, RaftError};
        if self.confirms_by_term().await {
            return Ok(());
        }
        self.wake_leader().await;
        if !self.is_confirmed().await.map_err(Rejected::Other)? {
            let leader = self.leadership.borrow().leader;
            return Err(Rejected::NotLeader(leader.filter(|leader| *leader != self.me)));
        }
        match self.raft.ensure_linearizable(LinearizerOption::new(None, true)).await {
            Ok(_) => Ok(()),
            Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(to))) => {
                Err(Rejected::NotLeader(to.leader_id))
            }
            // The quorum did not confirm in time: another leader may exist.
            Err(RaftError::APIError(_)) => Err(Rejected::NotLeader(None)),
            Err(err) => Err(Rejected::Other(err.to_string())),
        }
    }

    /// Confirms a read without openraft, if this leader has applied its whole log.
    ///
    /// A voter saves a term before it grants a vote in it. So if a quorum still has this leader's term
    /// after the call began, no later leader had been elected, and the log has every committed entry.
    async fn confirms_by_term(&self) -> bool {
        let Leadership { term, ready, .. } = *self.leadership.borrow();
        ready
            && !self.failover.has_resigned(term)
            && self.applied_end(term).is_some()
            && self.saved_term() == Some(term)
            && (canary!(ReadTrustsHeartbeats)
                || self.quorum_agrees(|voter| self.has_term(voter, term)).await)
    }

    /// Returns `voter` if it is in `term`. The link batches the requests of all Raft groups.
    async fn has_term(&self, voter: NodeId, term: Term) -> Option<NodeId> {
        let peer = self.failover.peers.get(voter);
        peer.supports_coalescing().filter(|support| *support == Coalescing::All)?;
        let listed =
            SleepingGroup { group: self.group.to_bytes().to_vec().into(), term: term.0, last: 0 };
        let beat = Beat { groups: vec![listed], confirms_read: true, ..Beat::default() };
        let response = peer.call(Vec::new(), RequestBody::Beat(beat), TIMEOUT).await?;
        matches!(response, ResponseBody::Beat(reply) if reply.holds).then_some(voter)
    }

    /// Whether a quorum confirms, at some time after this call began, that this replica is still
    /// the leader.
    pub(super) async fn is_confirmed(&self) -> Result<bool, String> {
        let ask = || {
            let replica = self.clone();
            async move { replica.confirm_with_quorum().await }
        };
        self.rounds.share(ask).await
    }

    async fn confirm_with_quorum(&self) -> Result<bool, String> {
        let vote = self.current_vote().await?;
        let leads = vote.is_committed() && vote.leader_id.voted_for == self.me;
        // Don't ask for confirmation once this leader has begun a leadership transfer. The request
        // would act as a heartbeat, and so keep the followers from replacing this leader.
        if !leads || self.failover.has_resigned(Term(vote.leader_id.term)) {
            return Ok(false);
        }
        Ok(self.quorum_agrees(|voter| self.is_confirmed_by(voter, &vote)).await)
    }

    /// Returns `voter` if it accepts a heartbeat from this leader.
    async fn is_confirmed_by(&self, voter: NodeId, vote: &Vote) -> Option<NodeId> {
        let heartbeat =
            AppendRequest { vote: Some(wire::vote_out(vote)), ..AppendRequest::default() };
        let response = async {
            let control = self.failover.peers.get(voter).connected().await?.control;
            let mut stream = control.stream(self.group.to_bytes().to_vec());
            stream.send(RequestBody::Append(heartbeat), 0, Urgency::Live).await.ok()?;
            stream.next_response().await.ok()
        };
        let response = timeout(TIMEOUT, response).await.ok()??;
        matches!(response.body, Some(ResponseBody::Append(_))).then_some(voter)
    }

    /// Asks each other voter with `ask`, and returns whether the voters that agree, together with
    /// this replica, form a quorum. `ask` resolves to the voter's id if it agrees, otherwise to
    /// `None`.
    pub(super) async fn quorum_agrees<F: Future<Output = Option<NodeId>>>(
        &self,
        ask: impl Fn(NodeId) -> F,
    ) -> bool {
        let (mut asked, mut agreed) =
            (BTreeSet::from_items([self.me]), BTreeSet::from_items([self.me]));
        let mut responses = FuturesUnordered::new();
        loop {
            // Read the voters again each time, since the membership may change while we wait.
            let voters = self.voters();
            if self.has_majority(&voters.difference(&agreed).copied().collect_tree()) {
                return true;
            }
            responses.extend(voters.difference(&asked).map(|voter| ask(*voter)));
            asked.extend(voters);
            match responses.next().await {
                Some(agrees) => agreed.extend(agrees),
                None => return false,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;
    use tokio::time::sleep;

    use super::*;

    /// If a round were cancelled with its caller, each waiter would restart it with less time left,
    /// and none would finish.
    #[tokio::test(start_paused = true)]
    async fn a_round_continues_when_its_caller_is_cancelled() {
        let rounds = Arc::new(Rounds::default());
        let reads = (0..60).map(async |number| {
            sleep(Duration::from_millis(100) * number).await;
            let ask = || async {
                sleep(Duration::from_millis(1_200)).await;
                Ok(true)
            };
            matches!(timeout(Duration::from_secs(2), rounds.share(ask)).await, Ok(Ok(true)))
        });
        let receiver = join_all(reads).await;
        let late = receiver[30..].iter().filter(|receiver| **receiver).count();
        assert!(late >= 15, "{receiver:?}");
    }
}
