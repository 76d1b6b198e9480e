//! One replica of a Raft group. Partitions, coordinators and the metadata all build on it.

mod following;
mod owed;
mod sleep;
mod succession;
mod torn_tail;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use futures_util::{StreamExt, TryFutureExt};
use openraft::errors::Fatal;
use openraft::raft::linearizable_read::LinearizerOption;
use openraft::raft::{
    AppendEntriesRequest, StreamAppendResult, TransferLeaderRequest, VoteRequest, VoteResponse,
};
use openraft::{Instant as _, Raft, RaftMetrics};
use tidelog_log::{Log, StartPoint};
use tidelog_types::{GroupId, LogIndex, LogPosition, NodeId, Term};
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::debug;

use self::following::Rounds;
pub(crate) use self::owed::Owed;
pub(crate) use self::sleep::SleepAfter;
use self::succession::Succession;
pub(crate) use self::succession::{Campaigner, call_heir};
use crate::config::{TypeConfig, Vote, log_id, position};
use crate::latest::latest;
use crate::leadership::{Leadership, Role, failure, follow_leadership, heirs};
use crate::link::refusals::Refusals;
use crate::link::server::Port;
use crate::peers::Peers;
use crate::pulse::Pulse;
use crate::quiescence::{Led, Quiescence};
use crate::store::applier::{Applier, as_snapshot};
use crate::store::machines::Progress;

/// A replica's Raft state, for diagnostics.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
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
    /// The failure that stopped openraft. `None` while it runs and after a clean shutdown.
    pub stopped: Option<String>,
}

/// The handles through which a replica reaches and observes its peers.
pub(crate) struct Others {
    pub(crate) pulse: Arc<Pulse>,
    pub(crate) peers: Arc<Peers>,
    pub(crate) campaigner: Arc<dyn Campaigner>,
    pub(crate) refusals: Arc<Refusals>,
}

/// A running openraft instance and our state around it. Clones refer to the same replica.
#[derive(Clone)]
pub(crate) struct Replica {
    pub(crate) group: GroupId,
    pub(crate) me: NodeId,
    pub(crate) raft: Raft<TypeConfig, Applier>,
    pub(crate) log: Arc<Log>,
    /// Restricts elections until the log has regained the entries that it once acked.
    owed: Arc<Owed>,
    pub(crate) leadership: watch::Receiver<Leadership>,
    /// Whether the replica is quiesced.
    pub(crate) quiescence: Arc<Quiescence>,
    pub(crate) refusals: Arc<Refusals>,
    succession: Arc<Succession>,
    rounds: Arc<Rounds>,
    /// Set to true to abort whatever openraft is waiting for, so that it can stop.
    closing: Arc<watch::Sender<bool>>,
}

impl fmt::Debug for Replica {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Replica").field("group", &self.group).finish_non_exhaustive()
    }
}

/// Why a replica rejected an operation. Nothing was written.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Refused {
    #[error("this broker is not the leader of the Raft group")]
    NotLeader(Option<NodeId>),
    #[error("{0}")]
    Other(String),
}

impl Replica {
    /// Wraps an openraft instance, and spawns a task that tracks its leadership until it stops.
    pub(crate) fn new(
        raft: Raft<TypeConfig, Applier>,
        log: Arc<Log>,
        owed: Owed,
        progress: watch::Receiver<Progress>,
        others: Others,
        closing: watch::Sender<bool>,
    ) -> Self {
        let Others { pulse, peers, campaigner, refusals } = others;
        let (me, group) = (*raft.node_id(), log.group());
        let (sender, leadership) = watch::channel(Leadership::default());
        let engine = raft.clone();
        let ticks = Box::new(move |on| engine.runtime_config().tick(on));
        let quiescence = Arc::new(Quiescence::new(pulse, ticks));
        let sleeping = Arc::clone(&quiescence);
        let following = follow_leadership(
            Arc::downgrade(&log),
            group,
            raft.clone(),
            progress,
            sleeping,
            sender,
        );
        tokio::spawn(async move {
            // If openraft fails, the node stays alive, so the peers' probes won't trigger a
            // failover.
            let orphans = following.await;
            call_heir(group, orphans, &*campaigner).await;
        });
        let (is_whole, owed) = (owed.may_stand(&log), Arc::new(owed));
        let (succession, closing) = (Arc::new(Succession::new(peers)), Arc::new(closing));
        let replica = Self {
            group,
            me,
            raft,
            log,
            owed,
            leadership,
            quiescence,
            refusals,
            succession,
            rounds: Arc::default(),
            closing,
        };
        if !is_whole {
            replica.stand_when_whole();
        }
        replica
    }

    /// Returns a copy of openraft's metrics. Holding a borrow instead would block openraft.
    pub(crate) fn metrics(&self) -> RaftMetrics<TypeConfig> {
        latest(&self.raft.metrics(), Clone::clone)
    }

    /// Waits until this node has applied everything that was committed before the call. Uses
    /// ReadIndex (Raft thesis, section 6.4): a quorum confirms the leader, which then waits to
    /// apply its commit index.
    pub(crate) async fn linearize(&self) -> Result<(), Refused> {
        use openraft::errors::{LinearizableReadError, RaftError};
        self.rouse().await;
        if !self.is_followed().await.map_err(Refused::Other)? {
            let leader = self.leadership.borrow().leader;
            return Err(Refused::NotLeader(leader.filter(|leader| *leader != self.me)));
        }
        match self.raft.ensure_linearizable(LinearizerOption::new(None, true)).await {
            Ok(_) => Ok(()),
            Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(to))) => {
                Err(Refused::NotLeader(to.leader_id))
            }
            // The quorum did not confirm in time: another leader may exist.
            Err(RaftError::APIError(_)) => Err(Refused::NotLeader(None)),
            Err(err) => Err(Refused::Other(err.to_string())),
        }
    }

    /// Returns the error that stopped openraft, if any. The leadership channel closes when it
    /// stops.
    fn failure(&self) -> Option<String> {
        let has_ended = self.leadership.has_changed().is_err();
        has_ended.then(|| failure(&self.raft)).flatten()
    }

    /// Returns the replica's Raft state, for diagnostics.
    pub(crate) fn status(&self) -> RaftStatus {
        let metrics = self.metrics();
        let at = |id: &Option<crate::config::LogId>| id.as_ref().map(position);
        let members = metrics.membership_config.membership().clone();
        let matched = metrics.replication.iter().flatten();
        let heard = metrics.heartbeat.iter().flatten();
        let silent = heard.filter_map(|(node, at)| at.map(|at| (*node, at.elapsed())));
        let silent = self.quiescence.silent().unwrap_or_else(|| silent.collect());
        RaftStatus {
            leadership: *self.leadership.borrow(),
            last: self.log.frontier().last,
            committed: at(&metrics.local_committed),
            applied: at(&metrics.last_applied),
            purged: self.log.purged(),
            voters: members.voter_ids().collect(),
            learners: members.learner_ids().collect(),
            matched: matched.map(|(node, id)| (*node, at(id).map(|at| at.index))).collect(),
            silent,
            lost: self.owed.lost(&self.log),
            stopped: metrics
                .running_state
                .err()
                .filter(|fatal| !matches!(fatal, Fatal::Stopped))
                .map(|fatal| fatal.to_string())
                .or_else(|| self.failure()),
        }
    }
}

/// The operations that the node's background tasks perform on a replica of any kind.
pub(crate) trait Member: Send + Sync + fmt::Debug {
    /// Whether this replica knows of no working leader.
    fn misses_leader(&self) -> bool;
    /// Attempts a failover. The second voter in line waits for `step` first, the third for twice
    /// that, and so on.
    fn take_over(&self, step: Duration) -> BoxFuture<'static, ()>;
    /// If this replica is the leader, transfers leadership to the most up-to-date voter in `live`.
    fn hand_over<'a>(
        &'a self,
        live: &'a std::collections::BTreeSet<NodeId>,
        campaign: &'a dyn Campaigner,
    ) -> BoxFuture<'a, ()>;
    /// If this replica is the leader, returns the voters that could succeed it, best first.
    fn heirs(&self) -> Vec<NodeId>;
    /// Resets the replication backoff for `node`, which is reachable again.
    fn peer_returned(&self, node: NodeId) -> BoxFuture<'static, ()>;
    /// Returns the voters.
    fn voters(&self) -> std::collections::BTreeSet<NodeId>;
    /// Purges the segments that are no longer needed.
    fn clean(&self) -> BoxFuture<'static, ()>;
    /// Returns the voters and learners in this replica's membership.
    fn all(&self) -> BTreeSet<NodeId>;
    /// Whether a quorum remains without `lost`. A joint membership needs a majority of both sets.
    fn has_majority(&self, lost: &BTreeSet<NodeId>) -> bool;
    /// Returns the current term and the last entry, from which an unsafe recovery would continue.
    fn foundation(&self) -> BoxFuture<'static, Result<(Term, Option<LogPosition>), String>>;
    /// Performs an unsafe recovery and waits until this replica leads. Appends and commits a
    /// membership of only this node at `at`, directly after `last`, as if `leader` had sent it.
    fn go_on_alone(
        &self,
        leader: NodeId,
        last: Option<LogPosition>,
        at: LogPosition,
    ) -> BoxFuture<'static, Result<(), String>>;
    /// Offers to quiesce if the replica has been idle for `after` and all members are in `able`,
    /// the peers that support it. Returns the state to list in the next coalesced heartbeat, if
    /// any.
    fn rest(&self, after: Option<SleepAfter>, able: &BTreeSet<NodeId>) -> Option<Led>;
    /// Records that `node` agreed to quiesce in `term`, in response to the heartbeat sent at
    /// `sent`.
    fn agreed(&self, term: Term, node: NodeId, sent: Instant);
    /// Wakes the replica, because another member is awake.
    fn wake(&self);
    /// Whether the replica is quiesced or offering to quiesce.
    fn sleeps(&self) -> bool;
    /// Whether openraft has stopped with an error.
    fn has_failed(&self) -> bool;
    /// Stops openraft and waits for the log's last flush.
    fn stop(&self) -> BoxFuture<'static, ()>;
}

impl Member for Replica {
    fn misses_leader(&self) -> bool {
        Self::misses_leader(self)
    }

    fn take_over(&self, step: Duration) -> BoxFuture<'static, ()> {
        Box::pin(self.clone().succeed(step))
    }

    fn hand_over<'a>(
        &'a self,
        live: &'a std::collections::BTreeSet<NodeId>,
        campaign: &'a dyn Campaigner,
    ) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let status = self.status();
            if status.leadership.role != Role::Leader || !status.leadership.ready {
                return;
            }
            let target = self.heirs().into_iter().find(|voter| live.contains(voter));
            let Some(target) = target else { return };
            if let Err(err) = self.transfer(target, campaign).await {
                debug!(group = %self.group, %err, "leadership transfer failed");
            }
        })
    }

    fn heirs(&self) -> Vec<NodeId> {
        if self.leadership.borrow().role != Role::Leader {
            return Vec::new();
        }
        let (mut heirs, voters) = (heirs(&self.metrics(), self.me), Vec::from_iter(self.voters()));
        heirs.retain(|heir| self.succession.peers.reachability.reaches_quorum(*heir, &voters));
        heirs
    }

    fn peer_returned(&self, node: NodeId) -> BoxFuture<'static, ()> {
        let raft = self.raft.clone();
        Box::pin(async move {
            // This fails only if openraft has stopped.
            let _ = raft.trigger().reset_backoff([node]).await;
        })
    }

    fn voters(&self) -> std::collections::BTreeSet<NodeId> {
        latest(&self.raft.metrics(), |metrics| metrics.membership_config.voter_ids().collect())
    }

    fn all(&self) -> BTreeSet<NodeId> {
        self.metrics().membership_config.membership().nodes().map(|(node, ())| *node).collect()
    }

    fn has_majority(&self, lost: &BTreeSet<NodeId>) -> bool {
        let metrics = self.metrics();
        let configs = metrics.membership_config.membership().get_joint_config();
        configs.iter().all(|voters| voters.difference(lost).count() * 2 > voters.len())
    }

    fn foundation(&self) -> BoxFuture<'static, Result<(Term, Option<LogPosition>), String>> {
        let replica = self.clone();
        Box::pin(async move {
            replica.owed.is_as_before(&replica.log)?;
            let seen = replica.raft.with_raft_state(|state| {
                let last = state.log_ids.last().map(position);
                (Term(state.vote_ref().leader_id().term), last)
            });
            seen.await.map_err(|err| err.to_string())
        })
    }

    fn go_on_alone(
        &self,
        leader: NodeId,
        last: Option<LogPosition>,
        at: LogPosition,
    ) -> BoxFuture<'static, Result<(), String>> {
        let replica = self.clone();
        Box::pin(async move { replica.lead_alone(leader, last, at).await })
    }

    fn clean(&self) -> BoxFuture<'static, ()> {
        if !self.log.has_closed() {
            return Box::pin(std::future::ready(()));
        }
        let replica = self.clone();
        Box::pin(async move {
            let due = replica
                .raft
                .with_state_machine(|applier| Box::pin(std::future::ready(applier.purge_due())))
                .await;
            if matches!(due, Ok(true))
                && let Err(err) = replica.raft.trigger().snapshot().await
            {
                debug!(group = %replica.group, %err, "cannot purge the log");
            }
        })
    }

    fn rest(&self, after: Option<SleepAfter>, able: &BTreeSet<NodeId>) -> Option<Led> {
        if self.quiescence.is_awake() && after.is_some_and(|after| self.has_idled(after)) {
            self.fall_asleep(able);
        }
        self.quiescence.told()
    }

    fn agreed(&self, term: Term, node: NodeId, sent: Instant) {
        self.quiescence.agreed(term, node, sent);
    }

    fn wake(&self) {
        if self.quiescence.wake() {
            self.settle();
        }
    }

    fn sleeps(&self) -> bool {
        !self.quiescence.is_awake()
    }

    fn has_failed(&self) -> bool {
        self.failure().is_some()
    }

    fn stop(&self) -> BoxFuture<'static, ()> {
        let raft = self.raft.clone();
        let log = Arc::clone(&self.log);
        let (group, closing) = (self.group, Arc::clone(&self.closing));
        Box::pin(async move {
            // Abort any wait for disk space or a repair, or openraft would never stop.
            log.be_patient(false);
            closing.send_replace(true);
            if let Err(err) = raft.shutdown().await {
                debug!(%group, %err, "Raft had already stopped");
            }
            // Wait for the last flush, successful or not, so that nothing writes to the files
            // afterwards.
            let (done, flushed) = tokio::sync::oneshot::channel();
            log.after_flush(Box::new(move |result| drop(done.send(result))));
            drop(flushed.await);
        })
    }
}

impl Port for Replica {
    fn append(
        &self,
        input: BoxStream<'static, AppendEntriesRequest<TypeConfig>>,
    ) -> BoxStream<'static, Result<StreamAppendResult<TypeConfig>, Fatal<TypeConfig>>> {
        let (quiescence, succession) = (Arc::clone(&self.quiescence), Arc::clone(&self.succession));
        // End the stream on close, so that it doesn't swallow requests meant for a reopened
        // replica.
        let mut closing = self.closing.subscribe();
        let closed = Box::pin(async move { drop(closing.wait_for(|closing| *closing).await) });
        // Any append, even an empty heartbeat, shows that the leader is alive and awake.
        let input = input.take_until(closed).inspect(move |_| {
            quiescence.hear();
            succession.hear();
        });
        self.raft.stream_append(input).boxed()
    }

    fn must_hold(&self, vote: Vote, acked: LogPosition) {
        if self.log.last() < Some(acked) {
            tokio::spawn(self.clone().owe(vote, acked));
        }
    }

    fn vote(
        &self,
        mut request: VoteRequest<TypeConfig>,
    ) -> BoxFuture<'static, Result<VoteResponse<TypeConfig>, String>> {
        let allowed = self.may_elect(request.last_log_id.as_ref().map(position));
        let (raft, succession) = (self.raft.clone(), Arc::clone(&self.succession));
        // If we have lost the leader too, vote without waiting for its lease to expire.
        request.leadership_transfer |= self.backs(&request);
        self.quiescence.wake();
        Box::pin(async move {
            allowed?;
            let voting = succession.vote();
            let answer = raft.vote(request).map_err(|err| err.to_string()).await?;
            if answer.vote_granted {
                voting.cast();
            }
            Ok(answer)
        })
    }

    fn pre_vote(
        &self,
        request: VoteRequest<TypeConfig>,
    ) -> BoxFuture<'static, Result<VoteResponse<TypeConfig>, String>> {
        // Read before the log, so that a leader's last entry is never older than its leadership.
        let now = *self.leadership.borrow();
        let (last, backs) = (self.log.last().map(log_id), self.backs(&request));
        if request.leadership_transfer {
            // This is a failover pre-vote from `Replica::succeed`. Respond without openraft, which
            // may be blocked on the disk. A replica with a torn tail also needs to know whether
            // `last` is a leader's.
            let leads =
                (now.role == Role::Leader).then(|| Vote::new_committed(now.term.0, self.me));
            let answer = VoteResponse::new(leads.unwrap_or(request.vote), last, backs);
            return Box::pin(std::future::ready(Ok(answer)));
        }
        let allowed = self.may_elect(request.last_log_id.as_ref().map(position));
        // openraft's lease expires while the replica is quiesced, so it would grant the pre-vote
        // even with a healthy leader. Reject it ourselves. That leader will wake when it sees that
        // the candidate is awake.
        let is_led = self.quiescence.is_led();
        if backs || !is_led {
            self.quiescence.wake();
        }
        let replica = self.clone();
        Box::pin(async move {
            allowed?;
            if is_led || backs {
                let vote = replica.held_vote().await?;
                return Ok(VoteResponse::new(vote, last, backs && request.vote >= vote));
            }
            replica.raft.pre_vote(request).map_err(|err| err.to_string()).await
        })
    }

    fn transfer(
        &self,
        request: TransferLeaderRequest<TypeConfig>,
    ) -> BoxFuture<'static, Result<(), String>> {
        let (raft, allowed) = (self.raft.clone(), self.may_stand());
        self.quiescence.wake();
        Box::pin(async move {
            allowed?;
            let answer =
                raft.handle_transfer_leader(request).await.map_err(|err| err.to_string())?;
            answer.map_err(|err| err.to_string())
        })
    }

    fn campaign(&self) -> BoxFuture<'static, Result<(), String>> {
        let replica = self.clone();
        Box::pin(async move {
            debug!(group = %replica.group, "asked to campaign");
            replica.stand_in().await
        })
    }

    fn confirm(&self) -> BoxFuture<'static, Result<Vote, String>> {
        let replica = self.clone();
        Box::pin(async move {
            replica.linearize().await.map_err(|err| err.to_string())?;
            let vote = replica.held_vote().await?;
            // A leader of a later term may have contacted us since the confirmation.
            let leads = vote.leader_id.voted_for == replica.me && vote.is_committed();
            if leads { Ok(vote) } else { Err("this broker is no longer the leader".to_owned()) }
        })
    }

    fn log(&self) -> Arc<Log> {
        Arc::clone(&self.log)
    }

    fn sleep_under(&self, leader: NodeId, term: Term, last: LogIndex, list: u64) -> bool {
        self.quiescence.follow(leader, term, list, || self.has_all_of(leader, term, last))
    }

    fn install(&self, vote: Vote, start: StartPoint) -> BoxFuture<'static, Result<Vote, String>> {
        let raft = self.raft.clone();
        self.quiescence.wake();
        Box::pin(async move {
            let snapshot = as_snapshot(start).map_err(|err| err.to_string())?;
            let snapshot = snapshot.ok_or("the snapshot covers no entries")?;
            let reply = raft.install_full_snapshot(vote, snapshot).await;
            reply.map(|reply| reply.vote).map_err(|err| err.to_string())
        })
    }
}
