//! Tracks a replica's role, its current leader, and whether it may serve clients.

use std::cmp::Reverse;
use std::sync::{Arc, Weak};
use std::time::Duration;

use openraft::async_runtime::watch::{RecvError, WatchReceiver};
use openraft::errors::Fatal;
use openraft::type_config::alias::WatchReceiverOf;
use openraft::{Raft, RaftMetrics, ServerState};
use tidelog_log::Log;
use tidelog_types::partitioner::partition_for_key;
use tidelog_types::{NodeId, RaftGroupId, Term, canary};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};
use tracing::info;

use super::election_timer::ElectionTimer;
use super::heartbeat::HeartbeatTimer;
use super::liveness::{Assessment, Confirmation, Coverage, Liveness};
use super::metrics::latest;
use crate::config::TypeConfig;
use crate::store::applier::Applier;
use crate::store::machines::Progress;

/// A replica's current role in its Raft group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Role {
    /// Proposes entries and replicates them.
    Leader,
    /// Accepts entries from the leader and votes in elections.
    #[default]
    Follower,
    /// Is campaigning to become the leader.
    Candidate,
    /// Accepts entries from the leader but does not vote.
    Learner,
}

/// The leadership of a Raft group, as one replica sees it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Leadership {
    /// The replica's term.
    pub term: Term,
    /// The leader of that term, when known.
    pub leader: Option<NodeId>,
    /// This replica's role.
    pub role: Role,
    /// Whether this replica is the leader, has applied an entry of its own term, and has heard from
    /// a quorum in the last 2 s. Only a ready leader may serve clients: until then, its high
    /// watermark could be below one that consumers have already seen.
    pub ready: bool,
}

/// A leader stops serving after its quorum has been silent for this long. openraft's leader never
/// steps down by itself when it loses its quorum.
pub(super) const QUORUM_SILENCE_MAX: Duration = Duration::from_secs(2);

/// How often a leader that has lost its quorum checks whether the quorum responds again. It is also
/// the shortest interval at which a ready leader checks that it still has one.
const QUORUM_CHECK: Duration = Duration::from_millis(250);

/// How often a newly elected leader checks whether it can serve clients yet. If it is still not
/// ready after `QUORUM_SILENCE_MAX`, the interval grows to `QUORUM_CHECK`.
const READY_CHECK: Duration = Duration::from_millis(10);

type ServerMetrics = openraft::metrics::RaftServerMetrics<TypeConfig>;

/// Publishes leadership changes, and runs the heartbeat and election timers, until openraft
/// stops. If openraft failed while this replica was the leader, returns the other voters so that
/// one of them can be asked to take over. The most up-to-date voter comes first.
pub(super) async fn track_leadership(
    log: Weak<Log>,
    group: RaftGroupId,
    raft: Raft<TypeConfig, Applier>,
    mut progress: watch::Receiver<Progress>,
    liveness: Arc<Liveness>,
    election: Arc<ElectionTimer>,
    sender: watch::Sender<Leadership>,
) -> Vec<NodeId> {
    let mut server = raft.server_metrics();
    let (mut since, mut heartbeats) = (Instant::now(), HeartbeatTimer::new(&raft));
    let mut membership = None;
    loop {
        let observed = latest(&server, Clone::clone);
        let mut now = observe(&observed);
        let leads = now.role == Role::Leader;
        let members = &observed.membership_config;
        liveness.contact.set_leadership(leads.then_some(now.term), |node| {
            members.membership().get_node(node).is_some()
        });
        let is_new_membership = std::mem::replace(&mut membership, *members.log_id()) != membership;
        if is_new_membership {
            liveness.contact.set_voters(members.membership().get_joint_config().clone());
        }
        let Assessment { coverage, quorum_silence, member_silence } = liveness.assess(&raft, now);
        liveness.set_applied(coverage);
        let has_quorum = canary!(DeposedLeaderServes) || quorum_silence < QUORUM_SILENCE_MAX;
        now.ready = leads && progress.borrow().term() == Some(now.term) && has_quorum;
        let before = *sender.borrow();
        debug_assert!(now.term >= before.term, "the term of {group} moved back");
        if now != before {
            sender.send_replace(now);
            if (now.term, now.leader, now.role) != (before.term, before.leader, before.role) {
                since = Instant::now();
            }
            if now.role == Role::Leader && before.role != Role::Leader {
                info!(%group, epoch = now.term.0, "became leader");
            } else if before.role == Role::Leader && now.role != Role::Leader {
                info!(%group, epoch = now.term.0, "lost leadership");
            }
        }
        if is_new_membership || now != before {
            liveness.tracker.record_change();
        }
        let timer_starts = election.set_awake(coverage != Coverage::Following);
        if let Some(log) = log.upgrade() {
            // Consumers and followers read from the leader, so its entries stay cached longer.
            log.expect_readers(leads);
        }
        let mut next_check = Instant::now() + check_delay(now, quorum_silence, since.elapsed());
        // While openraft is blocked on the disk, requests for heartbeats would pile up in its queue.
        match member_silence.filter(|_| !liveness.disk_wait.is_waiting()) {
            Some(silence) => next_check = next_check.min(heartbeats.tick(&raft, silence).await),
            None => heartbeats.stop(),
        }
        tokio::select! {
            biased;
            changed = server_changed(&mut server, &observed) => if changed.is_err() { break },
            // Watch the applied state, because a new leader can serve clients only after it has
            // applied an entry of its own term.
            changed = progress.changed(), if leads && !now.ready => if changed.is_err() { break },
            () = sleep_until(next_check), if must_poll(coverage, now) => {}
            () = sleep_until(timer_starts.unwrap_or(next_check)), if timer_starts.is_some() => {}
            () = liveness.contact.recheck.notified() => {}
        }
    }
    let was_leader = sender.borrow().role == Role::Leader;
    sender.send_modify(|now| *now = Leadership { term: now.term, ..Leadership::default() });
    // The node's coalesced heartbeats must stop reporting this replica as healthy.
    liveness.contact.set_leadership(None, |_| false);
    liveness.set_applied(Coverage::Unlisted);
    liveness.tracker.record_change();
    // Wait for openraft to close its metrics channel. Only then can we read why it stopped.
    while server.changed().await.is_ok() {}
    if was_leader && failure(&raft).is_some() {
        latest(&raft.metrics(), |metrics| successors(metrics, group))
    } else {
        Vec::new()
    }
}

/// Waits until the vote, role, leader or membership differs from `observed`. The metrics also hold
/// the time of the leader's last message, so on a follower they change with every entry.
async fn server_changed(
    server: &mut WatchReceiverOf<TypeConfig, ServerMetrics>,
    observed: &ServerMetrics,
) -> Result<(), RecvError> {
    let is_same = |now: &ServerMetrics| {
        (now.vote, now.state, now.current_leader)
            == (observed.vote, observed.state, observed.current_leader)
            && now.membership_config.log_id() == observed.membership_config.log_id()
    };
    loop {
        server.changed().await?;
        if !latest(server, is_same) {
            return Ok(());
        }
    }
}

/// Returns why openraft stopped, or `None` if it was shut down on request. Call it only after
/// openraft has stopped.
pub(crate) fn failure(raft: &Raft<TypeConfig, Applier>) -> Option<String> {
    match latest(&raft.metrics(), |metrics| metrics.running_state.clone()) {
        Err(Fatal::Stopped) => None,
        Err(fatal) => Some(fatal.to_string()),
        Ok(()) => Some("the Raft task panicked".to_owned()),
    }
}

/// Returns the other voters, most up-to-date first, since those can win an election.
pub(crate) fn successors(metrics: &RaftMetrics<TypeConfig>, group: RaftGroupId) -> Vec<NodeId> {
    let matched = |voter: &NodeId| *metrics.replication.as_ref()?.get(voter)?;
    let voters = metrics.membership_config.voter_ids();
    let mut successors: Vec<NodeId> = voters.filter(|voter| *voter != metrics.id).collect();
    rotate(&mut successors, group);
    successors.sort_by_key(|voter| Reverse(matched(voter)));
    successors
}

/// Rotates `nodes` in the same way on every broker, but differently for each Raft group, so that the
/// leaderships of a broker spread over its successors.
pub(super) fn rotate(nodes: &mut [NodeId], group: RaftGroupId) {
    nodes.rotate_left(scatter(group) as usize % nodes.len().max(1));
}

/// A number that is the same on every broker, and unrelated to the Raft group's placement.
pub(crate) fn scatter(group: RaftGroupId) -> u32 {
    partition_for_key(&group.to_bytes(), 1 << 30)
}

/// Whether a leader must check its quorum itself, because openraft does not signal acks. Otherwise
/// the node signals when the confirmations end or return.
fn must_poll(coverage: Coverage, now: Leadership) -> bool {
    let Coverage::Leading { quorum, sends_heartbeats } = coverage else { return false };
    let expected = if now.ready { Confirmation::Fresh } else { Confirmation::Missing };
    sends_heartbeats || quorum != expected
}

/// How soon a leader, which was elected `age` ago, must check again whether it is ready.
fn check_delay(now: Leadership, silence: Duration, age: Duration) -> Duration {
    if now.ready {
        QUORUM_SILENCE_MAX.saturating_sub(silence).max(QUORUM_CHECK)
    } else if age > QUORUM_SILENCE_MAX {
        QUORUM_CHECK
    } else {
        READY_CHECK
    }
}

fn observe(server: &ServerMetrics) -> Leadership {
    let term = Term(server.vote.leader_id.term);
    let role = match server.state {
        ServerState::Leader => Role::Leader,
        ServerState::Candidate => Role::Candidate,
        ServerState::Learner => Role::Learner,
        ServerState::Follower | ServerState::Shutdown => Role::Follower,
    };
    Leadership { term, leader: server.current_leader, role, ready: false }
}
