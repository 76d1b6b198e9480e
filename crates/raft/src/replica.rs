//! One group's engine on this node: what partitions and the metadata group share.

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

/// Where a replica's Raft stands, for people.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct RaftStatus {
    /// Term, leader and role.
    pub leadership: Leadership,
    /// The last entry of the log.
    pub last: Option<LogPosition>,
    /// The last entry known to be committed.
    pub committed: Option<LogPosition>,
    /// The last applied entry.
    pub applied: Option<LogPosition>,
    /// The entry before the first retained one.
    pub purged: Option<LogPosition>,
    /// Members that vote.
    pub voters: Vec<NodeId>,
    /// Members that do not.
    pub learners: Vec<NodeId>,
    /// On the leader: how far each member's log is known to match.
    pub matched: BTreeMap<NodeId, Option<LogIndex>>,
    /// On the leader: how long ago each other member answered last; without those that never did.
    pub silent: BTreeMap<NodeId, Duration>,
    /// The last entry that this replica has held and lost, while it elects nobody for the lack of it.
    pub lost: Option<LogIndex>,
    /// The failure that stopped the engine. `None` while it runs and after an orderly shutdown.
    pub stopped: Option<String>,
}

/// The way to the other nodes, and what they have answered.
pub(crate) struct Others {
    pub(crate) pulse: Arc<Pulse>,
    pub(crate) peers: Arc<Peers>,
    pub(crate) campaigner: Arc<dyn Campaigner>,
    pub(crate) refusals: Arc<Refusals>,
}

/// A group's engine. Clones share it.
#[derive(Clone)]
pub(crate) struct Replica {
    pub(crate) group: GroupId,
    pub(crate) me: NodeId,
    pub(crate) raft: Raft<TypeConfig, Applier>,
    pub(crate) log: Arc<Log>,
    /// Takes part in elections once its log goes so far: it did before.
    owed: Arc<Owed>,
    pub(crate) leadership: watch::Receiver<Leadership>,
    /// Whether the group sleeps.
    pub(crate) quiescence: Arc<Quiescence>,
    pub(crate) refusals: Arc<Refusals>,
    succession: Arc<Succession>,
    rounds: Arc<Rounds>,
    /// Told when the engine is to end, whatever it waits for.
    closing: Arc<watch::Sender<bool>>,
}

impl fmt::Debug for Replica {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Replica").field("group", &self.group).finish_non_exhaustive()
    }
}

/// Why a group did not do what was asked; nothing was written.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Refused {
    #[error("not the leader of the group")]
    NotLeader(Option<NodeId>),
    #[error("{0}")]
    Other(String),
}

impl Replica {
    /// Wraps an engine and follows its leadership until the engine stops.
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
            // An engine that fails says nothing to the others, and its node lives on.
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

    /// A copy of the engine's metrics: a borrow that is held would block the engine (H6).
    pub(crate) fn metrics(&self) -> RaftMetrics<TypeConfig> {
        latest(&self.raft.metrics(), Clone::clone)
    }

    /// Waits until everything committed before the call is applied here, by ReadIndex: what a leader knows to be committed
    /// once a majority has said that it leads still.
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

    /// Why the engine has ended by itself, if it has: nobody tells who leads any more.
    fn failure(&self) -> Option<String> {
        let has_ended = self.leadership.has_changed().is_err();
        has_ended.then(|| failure(&self.raft)).flatten()
    }

    /// Where Raft stands.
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

/// What the node's liveness needs of a group, whatever its machine.
pub(crate) trait Member: Send + Sync + fmt::Debug {
    /// Whether nobody leads the group that this node hears of.
    fn misses_leader(&self) -> bool;
    /// Takes the place of a leader that is gone, if this node is in line for it. Who is second in line
    /// leaves the first so much time, and the third twice as much.
    fn take_over(&self, step: Duration) -> BoxFuture<'static, ()>;
    /// Hands leadership away if this node has it.
    fn hand_over<'a>(
        &'a self,
        live: &'a std::collections::BTreeSet<NodeId>,
        campaign: &'a dyn Campaigner,
    ) -> BoxFuture<'a, ()>;
    /// Who should lead when this replica ends, if it leads: best first.
    fn heirs(&self) -> Vec<NodeId>;
    /// Lets the followers that were unreachable be tried at once.
    fn peer_returned(&self, node: NodeId) -> BoxFuture<'static, ()>;
    /// Members that vote.
    fn voters(&self) -> std::collections::BTreeSet<NodeId>;
    /// Drops segments that nobody needs.
    fn clean(&self) -> BoxFuture<'static, ()>;
    /// Everybody who takes part, voters and learners, as far as is known here.
    fn all(&self) -> BTreeSet<NodeId>;
    /// Whether a majority is left without `lost`: of both memberships, while one is on its way.
    fn has_majority(&self, lost: &BTreeSet<NodeId>) -> bool;
    /// The term of the vote here and the last entry, on which a group could go on alone.
    fn foundation(&self) -> BoxFuture<'static, Result<(Term, Option<LogPosition>), String>>;
    /// Takes an entry behind `last`, as if `leader` had sent it in the term of `at`, by which this node is
    /// the only member and everything before is committed; then leads.
    fn go_on_alone(
        &self,
        leader: NodeId,
        last: Option<LogPosition>,
        at: LogPosition,
    ) -> BoxFuture<'static, Result<(), String>>;
    /// What the next beat has to tell of the group, if this node leads it and it sleeps; one that has been
    /// idle for long enough, if groups sleep at all, offers to sleep to the others, if all are `able`.
    fn rest(&self, after: Option<SleepAfter>, able: &BTreeSet<NodeId>) -> Option<Led>;
    /// `node` sleeps under this leader of `term`, as it was asked at `sent`.
    fn agreed(&self, term: Term, node: NodeId, sent: Instant);
    /// Somebody does not sleep, so nobody does.
    fn wake(&self);
    /// Whether the group sleeps, as far as this replica knows.
    fn sleeps(&self) -> bool;
    /// Whether its engine has ended by a failure.
    fn has_failed(&self) -> bool;
    /// Stops the engine.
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
                debug!(group = %self.group, %err, "leadership was not handed over");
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
            // A stopped engine has no backoff to reset.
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
                debug!(group = %replica.group, %err, "log was not cleaned");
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
            // The engine ends only once it has what it waits for.
            log.be_patient(false);
            closing.send_replace(true);
            if let Err(err) = raft.shutdown().await {
                debug!(%group, %err, "engine ended by itself");
            }
            // The files are at rest only once the last flush is through, well or not.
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
        // A closed replica must not take what is meant for the one that is opened after it.
        let mut closing = self.closing.subscribe();
        let closed = Box::pin(async move { drop(closing.wait_for(|closing| *closing).await) });
        // A heartbeat says no less than an entry: the leader is awake.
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
        // The lease of a leader that is gone protects nobody.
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
            // Of `Replica::succeed`, which does not wait for an engine that waits for its disk.
            // A replica with a torn tail needs to know whether `last` is a leader's.
            let leads =
                (now.role == Role::Leader).then(|| Vote::new_committed(now.term.0, self.me));
            let answer = VoteResponse::new(leads.unwrap_or(request.vote), last, backs);
            return Box::pin(std::future::ready(Ok(answer)));
        }
        let allowed = self.may_elect(request.last_log_id.as_ref().map(position));
        // The engine's lease has run out in its sleep, and it would agree. If the leader is still there, it
        // hears from who asks, which does not sleep.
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
            // A leader of a later term may have been heard of since.
            let leads = vote.leader_id.voted_for == replica.me && vote.is_committed();
            if leads { Ok(vote) } else { Err("leads no more".to_owned()) }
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
            let snapshot = snapshot.ok_or("start point of an empty log")?;
            let reply = raft.install_full_snapshot(vote, snapshot).await;
            reply.map(|reply| reply.vote).map_err(|err| err.to_string())
        })
    }
}
