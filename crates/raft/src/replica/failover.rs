//! Fast failover: replaces a failed leader without waiting for an election timeout.
//!
//! When the node's probes detect a failure, the live voters take turns, in an order that differs
//! between Raft groups. A voter first asks the others in a pre-vote whether they have lost
//! the leader too. If a quorum agrees, it campaigns as in a leadership transfer, which overrides
//! the old leader's lease. That is safe because no read relies on a lease.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::BoxFuture;
use openraft::raft::TransferLeaderRequest;
use openraft::vote::RaftVote;
use tidelog_proto::v1::VoteReply;
use tidelog_proto::v1::raft_request::Body as RequestBody;
use tidelog_proto::v1::raft_response::Body as ResponseBody;
use tidelog_types::sync::MutexExt;
use tidelog_types::{NodeId, Term};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};
use tracing::{debug, info};

use super::Replica;
use super::leadership::{Role, rotate};
use crate::config::Vote;
use crate::link::peer::Coalescing;
use crate::link::peers::Peers;
use crate::link::wire::{self, Candidacy};

/// The initial and maximum backoff between the pre-votes of a failover. It grows fourfold with each
/// retry. Retries are needed because other voters may notice the leader's failure later than this
/// replica does. They notice a crash within moments, but a restart only at their next liveness
/// probe.
const BACKOFF_MIN: Duration = Duration::from_millis(10);
const BACKOFF_MAX: Duration = Duration::from_secs(1);

/// How long a failover keeps retrying. After that, openraft's much slower election timer takes
/// over.
const FAILOVER_MAX: Duration = Duration::from_secs(15);

/// After voting for a candidate, how long this replica waits to hear that the candidate has won
/// before it may campaign itself. If this is too short, new leaders are deposed when many elections
/// run at once. If it is too long, a failed election is retried late.
const WINNER_TIMEOUT: Duration = Duration::from_millis(500);

/// The longest wait for a winner. A vote that waited for a full or hung disk says nothing about how slow
/// the candidate is, and this replica rejects pre-votes meanwhile.
const WINNER_TIMEOUT_MAX: Duration = Duration::from_secs(5);

/// A leader that is silent for this long counts as lost, even if its node is alive. This covers a
/// leader that has stopped leading, and a leader that this replica has not heard from since the
/// replica was opened. A healthy leader sends a heartbeat every 500 ms by default.
const SILENCE_MAX: Duration = Duration::from_secs(3);

/// The delay between the voters' turns to replace a leader that is silent after their restart. It
/// is long, because all Raft groups of the node may hold that election at once.
const RESTART_STEP: Duration = Duration::from_millis(500);

/// How long a voter may take to respond to a failover pre-vote.
const PRE_VOTE_TIMEOUT: Duration = Duration::from_millis(200);

/// A replica's failover state, which is kept outside openraft.
#[derive(Debug)]
pub(super) struct Failover {
    pub(super) peers: Arc<Peers>,
    opened: Instant,
    /// When the last append or regular heartbeat arrived from the leader.
    /// Coalesced heartbeats are tracked separately.
    heard: Mutex<Option<Instant>>,
    /// The latest leader that has sent one. openraft reports a new leader only later.
    sender: Mutex<Option<(Term, NodeId)>>,
    election: Mutex<Election>,
    /// The last term in which this replica, as the leader, began a leadership transfer.
    resigned: AtomicU64,
    /// Held while this replica attempts a failover.
    attempt: tokio::sync::Mutex<()>,
    /// Notified when a peer dies or returns, to restart the failover attempt in progress.
    retry: Notify,
}

/// The votes that this replica has recently cast, for itself or others.
#[derive(Debug, Default)]
struct Election {
    /// The number of this replica's votes that are still being written to disk.
    open: usize,
    /// When this replica last voted, and the deadline by which the winner of that election must
    /// announce itself.
    cast: Option<(Instant, Instant)>,
}

/// A vote that is being written to disk.
pub(super) struct Voting {
    failover: Arc<Failover>,
    began: Instant,
}

impl Voting {
    /// Records that the vote is durable, so its candidate may win at any moment.
    pub(super) fn cast(self) {
        // If saving our vote was slow, give the candidate more time to announce that it won. It
        // must first write to its own disk twice: its vote for itself, and then its victory.
        let wait_max = (self.began.elapsed() * 3).clamp(WINNER_TIMEOUT, WINNER_TIMEOUT_MAX);
        let now = Instant::now();
        self.failover.election.locked().cast = Some((now, now + wait_max));
    }
}

impl Drop for Voting {
    fn drop(&mut self) {
        self.failover.election.locked().open -= 1;
    }
}

impl Failover {
    pub(super) fn new(peers: Arc<Peers>) -> Self {
        Self {
            peers,
            opened: Instant::now(),
            heard: Mutex::default(),
            sender: Mutex::default(),
            election: Mutex::default(),
            resigned: AtomicU64::default(),
            attempt: tokio::sync::Mutex::default(),
            retry: Notify::new(),
        }
    }

    /// Records a message from the leader.
    pub(super) fn record_leader_message(&self, vote: &Vote) {
        let mut sender = self.sender.locked();
        *sender = (*sender).max(Some((Term(vote.leader_id.term), vote.leader_id.voted_for)));
        *self.heard.locked() = Some(Instant::now());
    }

    pub(super) fn heard(&self) -> Option<Instant> {
        *self.heard.locked()
    }

    /// Records that this replica has begun a leadership transfer in `term`.
    pub(super) fn resign(&self, term: Term) {
        self.resigned.fetch_max(term.0, Ordering::Relaxed);
    }

    /// Whether this replica, as the leader, began a leadership transfer in `term`. Such a leader
    /// rejects writes even if the target never got the transfer request. It must therefore stop
    /// sending heartbeats, so that its followers replace it.
    pub(super) fn has_resigned(&self, term: Term) -> bool {
        self.resigned.load(Ordering::Relaxed) >= term.0
    }

    /// Records that this replica is about to vote in an election. The vote counts as in progress
    /// until the returned guard is dropped.
    pub(super) fn vote(self: &Arc<Self>) -> Voting {
        self.election.locked().open += 1;
        Voting { failover: Arc::clone(self), began: Instant::now() }
    }

    /// Whether `leader` appears to have failed. `heartbeat` is the time of its last coalesced
    /// heartbeat.
    fn has_lost(&self, leader: NodeId, heartbeat: Option<Instant>) -> bool {
        let heard = self.heard().max(heartbeat);
        let is_silent = heard.unwrap_or(self.opened).elapsed() >= SILENCE_MAX;
        is_silent || self.peers.has_lost(leader, heard)
    }
}

impl Replica {
    /// Whether this replica knows of no working leader. `asker` is the node that requests its vote.
    /// If the last known leader is `asker`, it no longer leads, because a leader would not
    /// campaign. If the last known leader is this node, it counts only if it still has the leader
    /// role, which a restart ends.
    fn lacks_leader(&self, asker: NodeId) -> bool {
        let now = *self.leadership.borrow();
        let claim = self.liveness.contact.claim(now.term);
        let sender = self.failover.sender.locked().filter(|(term, _)| *term >= now.term);
        let latest = claim.as_ref().map(|claim| (claim.term, claim.leader)).max(sender);
        let leader = latest.map(|(_, leader)| leader).or(now.leader);
        let other = leader.filter(|leader| *leader != asker && *leader != self.me);
        let is_lost = |leader| self.failover.has_lost(leader, claim.map(|claim| claim.time.get()));
        now.role != Role::Leader && other.is_none_or(is_lost)
    }

    /// Whether an election that this replica voted in is still undecided.
    pub(crate) fn is_electing(&self) -> bool {
        let (heard, election) = (self.failover.heard(), self.failover.election.locked());
        let is_open =
            |(cast, until)| heard.is_none_or(|heard| heard < cast) && Instant::now() < until;
        let own = self.liveness.contact.candidacy().map(|began| (began, began + WINNER_TIMEOUT));
        election.open > 0 || election.cast.is_some_and(is_open) || own.is_some_and(is_open)
    }

    /// Checks the election first, because the winner's message ends it.
    fn needs_election(&self) -> bool {
        !self.is_electing() && self.misses_leader()
    }

    /// Whether the last pre-vote has failed, because too many voters rejected it or are down.
    pub(crate) fn pre_vote_failed(&self) -> bool {
        self.rejections.leave_no_majority(&self.voters(), &self.failover.peers.live())
    }

    /// Whether this replica knows of no working leader.
    pub(crate) fn misses_leader(&self) -> bool {
        self.lacks_leader(self.me)
    }

    /// Whether an append or a regular heartbeat arrived within the minimum election timeout.
    pub(crate) fn hears_leader(&self) -> bool {
        let timeout = Duration::from_millis(self.raft.config().election_timeout_min);
        self.failover.heard().is_some_and(|heard| heard.elapsed() < timeout)
    }

    /// Returns how many live voters should try to replace the lost leader before this node does, or
    /// `None` if this node is not a voter.
    fn rank(&self) -> Option<u32> {
        let (gone, live) = (self.leadership.borrow().leader, self.failover.peers.live());
        let voters = Vec::from_iter(self.voters());
        let after = voters.iter().position(|voter| Some(*voter) == gone).map_or(0, |at| at + 1);
        let in_line = voters.iter().cycle().skip(after).take(voters.len());
        let mut in_line =
            Vec::from_iter(in_line.copied().filter(|voter| {
                *voter == self.me || (Some(*voter) != gone && live.contains(voter))
            }));
        // Older versions take turns in id order, and all voters must agree on the order.
        if gone.is_some()
            && self
                .failover
                .peers
                .coalescing_support()
                .values()
                .all(|support| *support == Coalescing::All)
        {
            rotate(&mut in_line, self.group);
        }
        in_line.iter().position(|voter| *voter == self.me).map(|rank| rank as u32)
    }

    /// Tries to replace a lost leader. The voters take turns, so that they don't split the vote:
    /// the second in line waits for `step`, the third for twice that, and so on.
    pub(crate) fn take_over(&self, step: Duration) -> BoxFuture<'static, ()> {
        Box::pin(self.clone().fail_over(step))
    }

    /// Replaces the leader that this newly opened replica remembers, if that leader stays silent.
    ///
    /// After a restart, openraft grants that leader a new lease. If the leader has restarted too
    /// and cannot win again, the election would wait for the lease and an election timeout.
    pub(crate) async fn replace_silent_leader(self) {
        let mut closing = self.closing.subscribe();
        let is_open = timeout(SILENCE_MAX, closing.wait_for(|closing| *closing)).await.is_err();
        if is_open && self.misses_leader() {
            self.take_over(RESTART_STEP).await;
        }
    }

    /// Campaigns to replace a lost leader, once a quorum agrees that the leader is lost.
    ///
    /// If only this node is cut off from the leader, an election would be pointless, and its higher
    /// term would depose a healthy leader when they reconnect.
    async fn fail_over(self, step: Duration) {
        let Ok(_attempt) = self.failover.attempt.try_lock() else {
            self.failover.retry.notify_one();
            return;
        };
        let Some(rank) = self.rank() else { return };
        let mut until = Instant::now() + FAILOVER_MAX;
        let (mut wait, mut pause) = (step * rank, BACKOFF_MIN);
        let mut _timer_pause;
        loop {
            // The election timers of thousands of unused partitions would all bypass the slots.
            _timer_pause = (!self.has_clients()).then(|| self.election_timer.pause());
            tokio::select! {
                () = sleep(wait) => {}
                () = self.failover.retry.notified() => {
                    until = Instant::now() + FAILOVER_MAX;
                    (wait, pause) = (step * rank, BACKOFF_MIN);
                    continue;
                }
            }
            if !self.misses_leader() || Instant::now() >= until {
                return;
            }
            wait = match self.in_slot(self.hold_election()).await {
                // If the election has failed, each voter retries after a different delay, so that
                // they don't split the vote.
                Ok(true) => step * rank,
                Ok(false) => pause,
                Err(_stopped) => return,
            };
            pause = (pause * 4).min(BACKOFF_MAX);
        }
    }

    /// Returns whether this replica has campaigned, once it has waited for the result.
    async fn hold_election(&self) -> Result<bool, String> {
        let has_campaigned = self.needs_election() && self.campaign_if_supported().await?;
        if has_campaigned {
            self.wait_for_winner(WINNER_TIMEOUT).await;
        }
        Ok(has_campaigned)
    }

    /// Returns whether this replica serves clients, or follows a working leader, `within` this time.
    pub(crate) async fn wait_for_winner(&self, within: Duration) -> bool {
        let mut leadership = self.leadership.clone();
        let decided = async {
            loop {
                let now = *leadership.borrow_and_update();
                if now.ready
                    || now.role != Role::Leader && !self.misses_leader()
                    || leadership.changed().await.is_err()
                {
                    return;
                }
            }
        };
        timeout(within, decided).await.is_ok()
    }

    /// Campaigns if a quorum grants the failover pre-vote. Returns whether it was granted.
    async fn campaign_if_supported(&self) -> Result<bool, String> {
        // Read our term and vote before the pre-vote. If another leader is elected in the meantime,
        // our term and vote change. `campaign_if_vote` then fails instead of deposing that leader.
        let vote = self.current_vote().await?;
        // A new leader may have contacted this replica before it read `vote`, so check again.
        if !self.needs_election() || !self.is_supported(vote).await || !self.needs_election() {
            return Ok(false);
        }
        match self.campaign_if_vote(vote).await {
            Ok(()) => info!(group = %self.group, "campaigning to replace a failed leader"),
            // We campaign by simulating a leadership transfer from the old leader, which overrides
            // that leader's lease. openraft rejects such a transfer if this node itself was the
            // leader before it restarted. But then there is no lease to override, so start a normal
            // election.
            Err(_) if self.current_vote().await == Ok(vote) => {
                drop(self.raft.trigger().elect(true).await);
            }
            Err(err) => debug!(group = %self.group, err, "cannot start the failover election"),
        }
        Ok(true)
    }

    /// Whether a quorum agrees, in a pre-vote, that the leader is lost and that this replica may
    /// succeed it. `vote` holds this replica's current term.
    async fn is_supported(&self, vote: Vote) -> bool {
        if self.may_campaign().is_err() {
            return false;
        }
        let next = Vote::new(vote.leader_id.term + 1, self.me);
        let candidacy = &Candidacy { vote: next, last: self.log.last(), overrides_lease: true };
        let grants = |voter: NodeId| async move {
            self.request_pre_vote(voter, candidacy).await?.granted.then_some(voter)
        };
        self.quorum_agrees(grants).await
    }

    /// Sends a pre-vote to `voter`. Returns `None` if it does not respond in time.
    pub(super) async fn request_pre_vote(
        &self,
        voter: NodeId,
        candidacy: &Candidacy,
    ) -> Option<VoteReply> {
        let peer = self.failover.peers.get(voter);
        let ask = RequestBody::PreVote(wire::vote_request_out(candidacy));
        match peer.call(self.group.to_bytes().to_vec(), ask, peer.extend(PRE_VOTE_TIMEOUT)).await? {
            ResponseBody::Vote(reply) => Some(reply),
            _ => None,
        }
    }

    /// Whether to grant a failover pre-vote: this replica has lost the leader too, and the
    /// candidate's log is up to date. Granting it changes no state.
    pub(super) fn supports(&self, candidacy: &Candidacy) -> bool {
        self.may_vote_for(candidacy.last).is_ok()
            && candidacy.last >= self.log.last()
            && !self.is_electing()
            && self.lacks_leader(candidacy.vote.leader_id.voted_for)
    }

    /// Returns this replica's current term and vote. It asks openraft directly, because the copy in
    /// openraft's metrics may be stale.
    pub(super) async fn current_vote(&self) -> Result<Vote, String> {
        let vote = self.raft.with_raft_state(|state| {
            let vote = state.vote_ref();
            Vote::from_leader_id(*vote.leader_id(), vote.is_committed())
        });
        vote.await.map_err(|err| err.to_string())
    }

    /// Campaigns immediately, overriding the lease of a leader that is known to be gone. This is
    /// safe because no read relies on a lease.
    pub(super) async fn campaign_now(&self) -> Result<(), String> {
        self.may_campaign()?;
        let vote = self.current_vote().await?;
        self.campaign_if_vote(vote).await
    }

    /// Like [`Self::campaign_now`], but fails if this replica's term and vote have changed from
    /// `vote`.
    async fn campaign_if_vote(&self, vote: Vote) -> Result<(), String> {
        let voting = self.failover.vote();
        let request = TransferLeaderRequest::new(vote, self.me, None);
        let response = self.raft.handle_transfer_leader(request).await;
        response.map_err(|err| err.to_string())?.map_err(|err| err.to_string())?;
        // Wait until our vote for ourselves is on disk: openraft responds to this query only after
        // it has saved the vote.
        self.current_vote().await?;
        voting.cast();
        Ok(())
    }
}
