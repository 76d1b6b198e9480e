//! Fast failover: replaces a failed leader without waiting for an election timeout.
//!
//! When the node's probes detect a failure, the live voters take turns, starting with the one after
//! the old leader in id order. A voter first asks the others in a pre-vote whether they have lost
//! the leader too. If a quorum agrees, it campaigns as in a leadership transfer, which overrides
//! the old leader's lease. That is safe because no read relies on a lease.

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

/// How long a leadership transfer may take before another voter is asked to campaign.
const TRANSFER_PATIENCE: Duration = Duration::from_millis(500);

/// How often the leader checks whether the target of a transfer has caught up.
const MATCHED_CHECK: Duration = Duration::from_millis(10);

/// The services that a replica needs from its node to change leaders and members.
pub(crate) trait Campaigner: Send + Sync + fmt::Debug {
    /// Asks `voter` to start an election. Returns whether it was reachable and agreed.
    fn campaign(&self, group: GroupId, voter: NodeId) -> BoxFuture<'_, bool>;

    /// Whether this node's disk has stopped responding.
    fn hangs(&self) -> bool;

    /// Whether `node` responds to probes.
    fn is_live(&self, node: NodeId) -> bool;

    /// Sets the learners whose replication is throttled, in a Raft group that this node leads.
    fn learn(&self, group: GroupId, term: Term, nodes: BTreeSet<NodeId>);
}

/// Asks the first reachable node in `heirs` to campaign, because the local leader is stopping or
/// has stopped.
pub(crate) async fn call_heir(group: GroupId, heirs: Vec<NodeId>, campaigner: &dyn Campaigner) {
    for heir in heirs {
        if campaigner.is_live(heir) && campaigner.campaign(group, heir).await {
            return;
        }
    }
}

/// The backoff between failover pre-votes, which grows fourfold up to the maximum. The other voters
/// notice a crash moments later than this one, and a restart one probe later.
const ASK_AGAIN_MIN: Duration = Duration::from_millis(10);
const ASK_AGAIN_MAX: Duration = Duration::from_secs(1);

/// How long a failover keeps retrying. After that, openraft's much slower election timer takes
/// over.
const SUCCESSION_MAX: Duration = Duration::from_secs(15);

/// How long a candidate that got our vote has to announce that it won. If this is too short, new
/// leaders are deposed when many elections run at once. If it is too long, a failed election is
/// retried late.
const ELECTION_PATIENCE: Duration = Duration::from_millis(500);

/// A leader that is silent for this long counts as lost even if its node is alive. It has stopped
/// leading, or was never heard since this replica opened. Heartbeats come every 500 ms by default.
const SILENCE_MAX: Duration = Duration::from_secs(3);

/// How long a voter may take to respond to a failover pre-vote.
const BACKING_PATIENCE: Duration = Duration::from_millis(200);

/// A replica's failover state, which is kept outside openraft.
#[derive(Debug)]
pub(super) struct Succession {
    pub(super) peers: Arc<Peers>,
    opened: Instant,
    /// When the last append or regular heartbeat arrived. Quiesced replicas also count coalesced
    /// heartbeats.
    heard: Mutex<Option<Instant>>,
    election: Mutex<Election>,
    /// The last term in which this replica, as the leader, began a leadership transfer.
    resigned: AtomicU64,
    /// Held while this replica attempts a failover.
    turn: tokio::sync::Mutex<()>,
    /// Restarts the attempt in progress when a peer dies or returns.
    news: Notify,
}

/// The votes that this replica has recently cast, for itself or others.
#[derive(Debug, Default)]
struct Election {
    /// The number of votes that are not durable yet.
    open: usize,
    /// When the last vote was cast, and the deadline for the winner to announce itself.
    cast: Option<(Instant, Instant)>,
}

/// A vote that is being written to disk.
pub(super) struct Voting {
    succession: Arc<Succession>,
    began: Instant,
}

impl Voting {
    /// Records that the vote is durable, so its candidate may win at any moment.
    pub(super) fn cast(self) {
        // Allow more time on slow disks: the winner must also save its own vote, and then its win.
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

    /// Records a message from the leader.
    pub(super) fn hear(&self) {
        *self.heard.lock().unwrap_or_else(PoisonError::into_inner) = Some(Instant::now());
    }

    fn heard(&self) -> Option<Instant> {
        *self.heard.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether this replica began a leadership transfer in `term`. It then rejects writes even if
    /// the transfer request was lost, so it must stop sending heartbeats to let the followers
    /// replace it.
    pub(super) fn has_resigned(&self, term: Term) -> bool {
        self.resigned.load(Ordering::Relaxed) >= term.0
    }

    fn election(&self) -> MutexGuard<'_, Election> {
        self.election.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records that this replica is about to vote.
    pub(super) fn vote(self: &Arc<Self>) -> Voting {
        self.election().open += 1;
        Voting { succession: Arc::clone(self), began: Instant::now() }
    }

    /// Whether an election that this replica voted in is still undecided.
    fn is_electing(&self) -> bool {
        let (heard, election) = (self.heard(), self.election());
        let is_open =
            |(cast, until)| heard.is_none_or(|heard| heard < cast) && Instant::now() < until;
        election.open > 0 || election.cast.is_some_and(is_open)
    }

    /// Whether `leader` appears to have failed. `beat` is the time of its last coalesced heartbeat.
    fn has_lost(&self, leader: NodeId, beat: Option<Instant>) -> bool {
        let heard = self.heard().max(beat);
        let is_silent = heard.unwrap_or(self.opened).elapsed() >= SILENCE_MAX;
        is_silent || self.peers.has_lost(leader, heard)
    }
}

impl Replica {
    /// Whether this replica knows of no working leader. A node that has restarted no longer leads,
    /// and neither does `asker`, since it is asking for votes.
    fn lacks_leader(&self, asker: NodeId) -> bool {
        let now = *self.leadership.borrow();
        let other = now.leader.filter(|leader| *leader != asker && *leader != self.me);
        let is_lost = |leader| self.succession.has_lost(leader, self.quiescence.followed());
        now.role != Role::Leader && other.is_none_or(is_lost)
    }

    /// Whether an election that this replica voted in is still undecided.
    pub(crate) fn is_electing(&self) -> bool {
        self.succession.is_electing()
    }

    /// Whether the last pre-vote has failed, because too many voters rejected it or are down.
    pub(crate) fn is_turned_down(&self) -> bool {
        self.refusals.leave_no_majority(&self.voters(), &self.succession.peers.live())
    }

    /// Whether this replica knows of no working leader.
    pub(super) fn misses_leader(&self) -> bool {
        self.lacks_leader(self.me)
    }

    /// Returns the number of live voters whose turn comes before this node's, or `None` if it is
    /// not a voter.
    fn rank(&self) -> Option<u32> {
        let (gone, live) = (self.leadership.borrow().leader, self.succession.peers.live());
        let voters = Vec::from_iter(self.voters());
        let after = voters.iter().position(|voter| Some(*voter) == gone).map_or(0, |at| at + 1);
        let in_line = voters.iter().cycle().skip(after).take(voters.len());
        let mut in_line = in_line
            .filter(|voter| **voter == self.me || (Some(**voter) != gone && live.contains(voter)));
        in_line.position(|voter| *voter == self.me).map(|rank| rank as u32)
    }

    /// Campaigns to replace a lost leader, once a quorum agrees that the leader is lost.
    ///
    /// If only this node is cut off from the leader, an election would be pointless, and its higher
    /// term would depose a healthy leader when they reconnect.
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
                    // Stagger the retries, in case this election fails.
                    Ok(true) => wait = ELECTION_PATIENCE + step * rank,
                    Ok(false) => {}
                    Err(_stopped) => return,
                }
            }
            pause = (pause * 4).min(ASK_AGAIN_MAX);
        }
    }

    /// Campaigns if a quorum grants the failover pre-vote. Returns whether it was granted.
    async fn stand_if_backed(&self) -> Result<bool, String> {
        // Read the vote first. If a leader is elected during the pre-vote, the vote changes and we
        // don't depose it.
        let vote = self.held_vote().await?;
        if !self.is_backed(vote).await {
            return Ok(false);
        }
        match self.stand_after(vote).await {
            Ok(()) => info!(group = %self.group, "campaigning to replace a failed leader"),
            // On a restarted leader, openraft rejects a transfer from its own old vote. It has no
            // lease to override, so a normal election works.
            Err(_) if self.held_vote().await == Ok(vote) => {
                drop(self.raft.trigger().elect(true).await);
            }
            Err(err) => debug!(group = %self.group, err, "cannot start the failover election"),
        }
        Ok(true)
    }

    /// Whether a quorum grants this replica's failover pre-vote.
    async fn is_backed(&self, vote: Vote) -> bool {
        if self.may_stand().is_err() {
            return false;
        }
        let next = Vote::new(vote.leader_id.term + 1, self.me);
        let mut request = VoteRequest::new(next, self.log.last().map(log_id));
        request.leadership_transfer = true;
        self.most_agree(|voter| self.is_backed_by(voter, &request)).await
    }

    /// Returns `voter` if it grants the pre-vote.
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

    /// Whether to grant a failover pre-vote: this replica has lost the leader too, and the
    /// candidate's log is up to date. Granting it changes no state.
    pub(super) fn backs(&self, asked: &VoteRequest<TypeConfig>) -> bool {
        let asked_last = asked.last_log_id.as_ref().map(position);
        self.may_elect(asked_last).is_ok()
            && asked_last >= self.log.last()
            && self.lacks_leader(asked.vote.leader_id.voted_for)
            && !self.succession.is_electing()
    }

    /// Transfers leadership to `to`, or to another voter if `to` does not take over in time.
    ///
    /// openraft rejects writes as soon as a transfer begins. So we begin only if the target is
    /// alive and has every entry that the log had at the time of the call.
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
            return Err(Refused::Other(format!(
                "cannot transfer leadership: node {to} is not a voter of {}",
                self.group
            )));
        }
        if !campaign.is_live(to) {
            return Err(Refused::Other(format!(
                "cannot transfer leadership: node {to} is not alive"
            )));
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
        // With a hanging disk we cannot save our vote for the new leader, so we would never see it
        // take over. If the target doesn't campaign, the followers will miss our heartbeats and
        // elect another.
        if campaign.hangs() {
            return Ok(());
        }
        // openraft never times out a transfer, and rejects writes until it completes. Ask any other
        // voter to take over.
        for voter in
            status.voters.iter().copied().filter(|voter| *voter != self.me && can_lead(*voter))
        {
            if campaign.campaign(self.group, voter).await && self.led_by_another(before.term).await
            {
                return Ok(());
            }
        }
        Err(Refused::Other(format!("no voter took over the leadership of {}", self.group)))
    }

    /// Waits until `follower` has the entry at `last`, or the transfer times out.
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
                    "cannot transfer leadership: node {follower} is {} entries behind",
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

    /// Returns openraft's current vote. The vote in its metrics may be stale.
    pub(super) async fn held_vote(&self) -> Result<Vote, String> {
        let vote = self.raft.with_raft_state(|state| {
            let vote = state.vote_ref();
            Vote::from_leader_id(*vote.leader_id(), vote.is_committed())
        });
        vote.await.map_err(|err| err.to_string())
    }

    /// Campaigns immediately, overriding the lease of a leader that is known to be gone. This is
    /// safe because no read relies on a lease.
    pub(super) async fn stand_in(&self) -> Result<(), String> {
        self.may_stand()?;
        let vote = self.held_vote().await?;
        self.stand_after(vote).await
    }

    /// Like [`Self::stand_in`], but fails if openraft's vote is no longer `vote`.
    async fn stand_after(&self, vote: Vote) -> Result<(), String> {
        self.quiescence.wake();
        let voting = self.succession.vote();
        let request = TransferLeaderRequest::new(vote, self.me, None);
        let answer = self.raft.handle_transfer_leader(request).await;
        answer.map_err(|err| err.to_string())?.map_err(|err| err.to_string())?;
        // openraft handles this query only after it has saved the new vote.
        self.held_vote().await?;
        voting.cast();
        Ok(())
    }
}

/// The number of election attempts after an unsafe recovery, and the timeout of each.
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
            return Err(format!("the replica's log or term changed during the recovery: {answer}"));
        }
        self.owed.forgive();
        let mut leadership = self.leadership.clone();
        for _ in 0..ALONE_TRIES {
            // This fails if openraft has just started an election by itself, which it will win
            // anyway.
            if let Err(err) = self.stand_in().await {
                debug!(group = %self.group, err, "cannot start the election after an unsafe recovery");
            }
            let leads = leadership
                .wait_for(|now| now.term > at.term && now.role == Role::Leader && now.ready);
            if matches!(timeout(ALONE_PATIENCE, leads).await, Ok(Ok(_))) {
                return Ok(());
            }
        }
        Err("the replica is now the only member of its Raft group, but has not become the leader yet".to_owned())
    }
}
