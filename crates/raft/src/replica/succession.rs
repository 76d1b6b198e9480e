//! How leadership passes from one replica to another: handed over, or taken from a leader that is gone.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::future::BoxFuture;
use openraft::errors::Fatal;
use openraft::raft::{AppendEntriesRequest, TransferLeaderRequest, VoteRequest};
use openraft::vote::RaftVote;
use tidelog_proto::v1::VoteReply;
use tidelog_proto::v1::raft_request::Body as Ask;
use tidelog_proto::v1::raft_response::Body as Answer;
use tidelog_types::{GroupId, LogIndex, LogPosition, NodeId, Term};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};
use tracing::{debug, info};

use super::{Member, Refused, Replica};
use crate::config::{Entry, Members, Payload, TypeConfig, Vote, log_id, position};
use crate::leadership::Role;
use crate::link::wire;
use crate::peers::Peers;

/// How long a transfer of leadership may take before another voter is made to campaign (H14).
const TRANSFER_PATIENCE: Duration = Duration::from_millis(500);

/// How often the target of a transfer is looked at until it has caught up.
const MATCHED_CHECK: Duration = Duration::from_millis(10);

/// Makes another node campaign for a group.
pub(crate) trait Campaigner: Send + Sync + fmt::Debug {
    /// Whether `voter` was reached and agreed.
    fn campaign(&self, group: GroupId, voter: NodeId) -> BoxFuture<'_, bool>;

    /// Whether this node's disk does not answer.
    fn hangs(&self) -> bool;

    /// Whether `node` answers.
    fn is_live(&self, node: NodeId) -> bool;

    /// Tells which nodes have to be sent much before they can vote in a group that this node leads.
    fn learn(&self, group: GroupId, term: Term, nodes: BTreeSet<NodeId>);
}

/// Has the first of `heirs` that answers stand for election, in a group whose leader has ended here.
pub(crate) async fn call_heir(group: GroupId, heirs: Vec<NodeId>, campaigner: &dyn Campaigner) {
    for heir in heirs {
        if campaigner.is_live(heir) && campaigner.campaign(group, heir).await {
            return;
        }
    }
}

/// Pause before the others are asked again whether they miss the leader, too; it grows fourfold up to the longest one.
/// They notice moments later that a process has ended, and a probe later that it was replaced.
const ASK_AGAIN_MIN: Duration = Duration::from_millis(10);
const ASK_AGAIN_MAX: Duration = Duration::from_secs(1);

/// How long this is tried. Then the engine's own timers go on: they ask, too, but rarely.
const SUCCESSION_MAX: Duration = Duration::from_secs(15);

/// How long who was voted for has to say that it leads. Shorter: it is deposed where many are elected at a time. Longer: a
/// group whose election failed waits.
const ELECTION_PATIENCE: Duration = Duration::from_millis(500);

/// Silence after which a leader counts as lost though its node is well: it leads no more, or was never heard of in this
/// life. Heartbeats come every half a second.
const SILENCE_MAX: Duration = Duration::from_secs(3);

/// How long a voter may take to say that it would have this replica lead.
const BACKING_PATIENCE: Duration = Duration::from_millis(200);

/// What a replica knows of who leads it, beside its engine.
#[derive(Debug)]
pub(super) struct Succession {
    pub(super) peers: Arc<Peers>,
    opened: Instant,
    /// When the leader said something last. Groups that sleep go by its beats.
    heard: Mutex<Option<Instant>>,
    election: Mutex<Election>,
    /// The last term in which this replica, as its leader, told the engine to hand over.
    resigned: AtomicU64,
    /// Held while this replica tries to take over.
    turn: tokio::sync::Mutex<()>,
    /// Somebody has died or come back, so that it is tried again at once.
    news: Notify,
}

/// The votes that this replica gives, to itself or to others.
#[derive(Debug, Default)]
struct Election {
    /// Those that are not on disk yet.
    open: usize,
    /// When the last one was, and until when the winner may take to say so.
    cast: Option<(Instant, Instant)>,
}

/// A vote on its way to the disk.
pub(super) struct Voting {
    succession: Arc<Succession>,
    began: Instant,
}

impl Voting {
    /// It is on disk: whoever got it may lead any moment.
    pub(super) fn cast(self) {
        // The winner has to save its votes, too: its own, and that it has won.
        let patience = ELECTION_PATIENCE.max(self.began.elapsed() * 3);
        let now = Instant::now();
        self.succession.election().cast = Some((now, now + patience));
    }
}

impl Drop for Voting {
    fn drop(&mut self) {
        self.succession.election().open -= 1;
    }
}

impl Succession {
    pub(super) fn new(peers: Arc<Peers>) -> Self {
        Self {
            peers,
            opened: Instant::now(),
            heard: Mutex::default(),
            election: Mutex::default(),
            resigned: AtomicU64::default(),
            turn: tokio::sync::Mutex::default(),
            news: Notify::new(),
        }
    }

    /// The leader says something.
    pub(super) fn hear(&self) {
        *self.heard.lock().unwrap_or_else(PoisonError::into_inner) = Some(Instant::now());
    }

    fn heard(&self) -> Option<Instant> {
        *self.heard.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether this leader of `term` has begun to hand over. It serves no more then, even if nobody has heard of it: so it
    /// must fall silent, and be missed.
    pub(super) fn has_resigned(&self, term: Term) -> bool {
        self.resigned.load(Ordering::Relaxed) >= term.0
    }

    fn election(&self) -> MutexGuard<'_, Election> {
        self.election.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// This replica is about to vote.
    pub(super) fn vote(self: &Arc<Self>) -> Voting {
        self.election().open += 1;
        Voting { succession: Arc::clone(self), began: Instant::now() }
    }

    /// Whether it is still to be seen who was elected.
    fn is_electing(&self) -> bool {
        let (heard, election) = (self.heard(), self.election());
        let is_open =
            |(cast, until)| heard.is_none_or(|heard| heard < cast) && Instant::now() < until;
        election.open > 0 || election.cast.is_some_and(is_open)
    }

    /// Whether `leader` leads no more, whose last beat came at `beat`.
    fn has_lost(&self, leader: NodeId, beat: Option<Instant>) -> bool {
        let heard = self.heard().max(beat);
        let is_silent = heard.unwrap_or(self.opened).elapsed() >= SILENCE_MAX;
        is_silent || self.peers.has_lost(leader, heard)
    }
}

impl Replica {
    /// Whether nobody leads that this node hears of. A leader that has restarted leads no more, and `asker` says of itself
    /// that it does not lead.
    fn lacks_leader(&self, asker: NodeId) -> bool {
        let now = *self.leadership.borrow();
        let other = now.leader.filter(|leader| *leader != asker && *leader != self.me);
        let is_lost = |leader| self.succession.has_lost(leader, self.quiescence.followed());
        now.role != Role::Leader && other.is_none_or(is_lost)
    }

    /// Whether this replica has just voted, and it is still to be seen for a leader.
    pub(crate) fn is_electing(&self) -> bool {
        self.succession.is_electing()
    }

    /// Whether so many have refused this replica's last pre-vote, or are silent, that nothing can come of it.
    pub(crate) fn is_turned_down(&self) -> bool {
        self.refusals.leave_no_majority(&self.voters(), &self.succession.peers.live())
    }

    /// Whether nobody leads that this node hears of.
    pub(super) fn misses_leader(&self) -> bool {
        self.lacks_leader(self.me)
    }

    /// How many live voters are in line before this node; `None` when it is not.
    fn rank(&self) -> Option<u32> {
        let (gone, live) = (self.leadership.borrow().leader, self.succession.peers.live());
        let voters = Vec::from_iter(self.voters());
        let after = voters.iter().position(|voter| Some(*voter) == gone).map_or(0, |at| at + 1);
        let in_line = voters.iter().cycle().skip(after).take(voters.len());
        let mut in_line = in_line
            .filter(|voter| **voter == self.me || (Some(**voter) != gone && live.contains(voter)));
        in_line.position(|voter| *voter == self.me).map(|rank| rank as u32)
    }

    /// Takes the place of the leader that this node has lost, once a majority has lost it, too.
    ///
    /// Where only this node is cut off from it, its election would fail, or succeed for nothing, and its higher term
    /// would depose a healthy leader as soon as they hear of each other again.
    pub(super) async fn succeed(self, step: Duration) {
        let Ok(_turn) = self.succession.turn.try_lock() else {
            self.succession.news.notify_one();
            return;
        };
        let Some(rank) = self.rank() else { return };
        let mut until = Instant::now() + SUCCESSION_MAX;
        let (mut wait, mut pause) = (step * rank, ASK_AGAIN_MIN);
        loop {
            tokio::select! {
                () = sleep(wait) => {}
                () = self.succession.news.notified() => {
                    until = Instant::now() + SUCCESSION_MAX;
                    (wait, pause) = (step * rank, ASK_AGAIN_MIN);
                    continue;
                }
            }
            if !self.misses_leader() || Instant::now() >= until {
                return;
            }
            wait = pause;
            if !self.succession.is_electing() {
                match self.stand_if_backed().await {
                    // If it fails, they do not all try again at the same moment.
                    Ok(true) => wait = ELECTION_PATIENCE + step * rank,
                    Ok(false) => {}
                    Err(_stopped) => return,
                }
            }
            pause = (pause * 4).min(ASK_AGAIN_MAX);
        }
    }

    /// Stands for election if a majority would have this replica lead; whether it would.
    async fn stand_if_backed(&self) -> Result<bool, String> {
        // Whoever is elected while the others are asked is not deposed: then the vote is another one.
        let vote = self.held_vote().await?;
        if !self.is_backed(vote).await {
            return Ok(false);
        }
        match self.stand_after(vote).await {
            Ok(()) => info!(group = %self.group, "standing in for a leader that is gone"),
            // The engine of a leader that has restarted takes its own vote for another one. It has no
            // lease to wait for.
            Err(_) if self.held_vote().await == Ok(vote) => {
                drop(self.raft.trigger().elect(true).await);
            }
            Err(err) => debug!(group = %self.group, err, "take-over refused"),
        }
        Ok(true)
    }

    /// Whether a majority would have this replica lead now.
    async fn is_backed(&self, vote: Vote) -> bool {
        if self.may_stand().is_err() {
            return false;
        }
        let next = Vote::new(vote.leader_id.term + 1, self.me);
        let mut request = VoteRequest::new(next, self.log.last().map(log_id));
        request.leadership_transfer = true;
        self.most_agree(|voter| self.is_backed_by(voter, &request)).await
    }

    /// `voter`, if it agrees.
    async fn is_backed_by(&self, voter: NodeId, asked: &VoteRequest<TypeConfig>) -> Option<NodeId> {
        self.ask_pre_vote(voter, asked).await?.granted.then_some(voter)
    }

    /// Sends a pre-vote to `voter`. Returns `None` if it does not respond in time.
    pub(super) async fn ask_pre_vote(
        &self,
        voter: NodeId,
        request: &VoteRequest<TypeConfig>,
    ) -> Option<VoteReply> {
        let connection = self.succession.peers.get(voter).connection()?;
        let ask = Ask::PreVote(wire::vote_request_out(request));
        let call = connection.control.call(self.group.to_bytes().to_vec(), ask);
        match timeout(BACKING_PATIENCE, call).await.ok()?.ok()?.body {
            Some(Answer::Vote(reply)) => Some(reply),
            _ => None,
        }
    }

    /// Whether this replica would have another one lead, for both have lost their leader. It promises nothing.
    pub(super) fn backs(&self, asked: &VoteRequest<TypeConfig>) -> bool {
        let asked_last = asked.last_log_id.as_ref().map(position);
        self.may_elect(asked_last).is_ok()
            && asked_last >= self.log.last()
            && self.lacks_leader(asked.vote.leader_id.voted_for)
            && !self.succession.is_electing()
    }

    /// Hands leadership to `to`, or to another voter when that one does not take it in time.
    ///
    /// The engine refuses writes from the moment that it is asked, so it is asked only for a target
    /// that is alive and has all that the log held when the call began.
    pub(crate) async fn transfer(
        &self,
        to: NodeId,
        campaign: &dyn Campaigner,
    ) -> Result<(), Refused> {
        let before = *self.leadership.borrow();
        if before.role != Role::Leader {
            return Err(Refused::NotLeader(before.leader));
        }
        if to == self.me {
            return Ok(());
        }
        let status = self.status();
        if !status.voters.contains(&to) {
            return Err(Refused::Other(format!("node {to} is no voter of group {}", self.group)));
        }
        if !campaign.is_live(to) {
            return Err(Refused::Other(format!("node {to} is not alive, leadership stays")));
        }
        let can_lead =
            |node| self.succession.peers.reachability.reaches_quorum(node, &status.voters);
        if !can_lead(to) {
            return Err(Refused::Other(format!(
                "broker {} cannot connect to a majority of the replicas, so it cannot lead",
                to.broker
            )));
        }
        self.rouse().await;
        self.caught_up(to, status.last.map(|last| last.index)).await?;
        let now = *self.leadership.borrow();
        if now.term != before.term {
            return Err(Refused::NotLeader(now.leader));
        }
        let stopped = |err: Fatal<TypeConfig>| Refused::Other(err.to_string());
        self.raft.trigger().transfer_leader(to).await.map_err(stopped)?;
        self.succession.resigned.fetch_max(before.term.0, Ordering::Relaxed);
        if self.led_by_another(before.term).await {
            return Ok(());
        }
        // Its vote for the next leader waits for the disk, and with it all that is known here of who leads. If the
        // target does not stand, the others miss this leader's heartbeats.
        if campaign.hangs() {
            return Ok(());
        }
        // The engine refuses writes for as long as the target is silent (H14), so somebody must
        // take over: any live voter will do.
        for voter in
            status.voters.iter().copied().filter(|voter| *voter != self.me && can_lead(*voter))
        {
            if campaign.campaign(self.group, voter).await && self.led_by_another(before.term).await
            {
                return Ok(());
            }
        }
        Err(Refused::Other(format!("no voter of group {} took leadership over", self.group)))
    }

    /// Waits until `follower` is known to have the entry at `last`, for as long as a transfer may take.
    async fn caught_up(&self, follower: NodeId, last: Option<LogIndex>) -> Result<(), Refused> {
        let deadline = Instant::now() + TRANSFER_PATIENCE;
        loop {
            let matched = self.status().matched.get(&follower).copied().flatten();
            if matched >= last {
                return Ok(());
            }
            if Instant::now() >= deadline {
                let missing = |last: LogIndex| last.0 - matched.map_or(0, |matched| matched.0);
                return Err(Refused::Other(format!(
                    "node {follower} lacks {} entries, leadership stays",
                    last.map_or(0, missing)
                )));
            }
            sleep(MATCHED_CHECK).await;
        }
    }

    async fn led_by_another(&self, term: Term) -> bool {
        let mut leadership = self.leadership.clone();
        let moved = leadership.wait_for(|now| now.term > term && now.leader.is_some());
        matches!(timeout(TRANSFER_PATIENCE, moved).await, Ok(Ok(_)))
    }

    /// The vote that the engine holds now: the metrics' may be behind it.
    pub(super) async fn held_vote(&self) -> Result<Vote, String> {
        let vote = self.raft.with_raft_state(|state| {
            let vote = state.vote_ref();
            Vote::from_leader_id(*vote.leader_id(), vote.is_committed())
        });
        vote.await.map_err(|err| err.to_string())
    }

    /// Stands for election past the lease of a leader that is known to be gone, from whatever vote
    /// the engine holds. Safe, because no read here ever trusts a
    /// lease.
    pub(super) async fn stand_in(&self) -> Result<(), String> {
        self.may_stand()?;
        let vote = self.held_vote().await?;
        self.stand_after(vote).await
    }

    /// The same, unless the engine holds another vote by now.
    async fn stand_after(&self, vote: Vote) -> Result<(), String> {
        self.quiescence.wake();
        let voting = self.succession.vote();
        let request = TransferLeaderRequest::new(vote, self.me, None);
        let answer = self.raft.handle_transfer_leader(request).await;
        answer.map_err(|err| err.to_string())?.map_err(|err| err.to_string())?;
        // The engine answers once it has saved its vote.
        self.held_vote().await?;
        voting.cast();
        Ok(())
    }
}

/// How often a replica that is alone in its group stands for election, and how long each try may take.
const ALONE_TRIES: u32 = 20;
const ALONE_PATIENCE: Duration = Duration::from_millis(500);

impl Replica {
    /// See [`Member::go_on_alone`].
    pub(super) async fn lead_alone(
        &self,
        leader: NodeId,
        last: Option<LogPosition>,
        at: LogPosition,
    ) -> Result<(), String> {
        let members = Members::new_with_defaults(vec![BTreeSet::from([self.me])], []);
        let request = AppendEntriesRequest {
            vote: Vote::new_committed(at.term.0, leader),
            prev_log_id: last.map(log_id),
            leader_commit: Some(log_id(at)),
            entries: vec![Entry::at(at, Payload::Membership(members))],
        };
        let answer = self.raft.append_entries(request).await.map_err(|err| err.to_string())?;
        if !answer.is_success() {
            return Err(format!("the replica has moved on meanwhile: {answer}"));
        }
        self.owed.forgive();
        let mut leadership = self.leadership.clone();
        for _ in 0..ALONE_TRIES {
            // It may stand by itself at this very moment: then it is refused here, and leads all the same.
            if let Err(err) = self.stand_in().await {
                debug!(group = %self.group, err, "standing alone was refused");
            }
            let leads = leadership
                .wait_for(|now| now.term > at.term && now.role == Role::Leader && now.ready);
            if matches!(timeout(ALONE_PATIENCE, leads).await, Ok(Ok(_))) {
                return Ok(());
            }
        }
        Err("the replica is alone in its group, and leads it only later".to_owned())
    }
}
