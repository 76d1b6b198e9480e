//! Keeps Raft groups alive at a cost per pair of nodes, instead of per Raft group.
//!
//! Each node sends each peer one *coalesced heartbeat*, which lists the Raft groups that it leads
//! there, busy or idle. Writes don't change that list.
//!
//! - A [`follower`] stops its election timer while its leader lists the Raft group. It *confirms* the
//!   leader, or responds that it is behind or not running.
//! - A [`leader`] sends heartbeats of its own only to members that are behind or not covered, and
//!   serves clients while a quorum confirms it. A stuck leader leaves the list, and is replaced.
//! - A Raft group without writes and without timers is *quiesced*.
//!
//! A confirmation is not an ack. It never reaches openraft, which alone decides votes, appends and
//! commits, and no read relies on it. A wrong one can only delay an election. So openraft's
//! [`lease`] expires between writes, and the next write renews it.

mod follower;
mod lag;
pub(crate) mod leader;
mod lease;

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use openraft::{Instant as _, Raft, RaftMetrics};
use tidelog_types::NodeId;
use tidelog_types::sync::MutexExt;
use tokio::time::Instant;

use self::lag::CommitTimes;
use self::lease::Lease;
use super::Replica;
use super::leadership::{Leadership, QUORUM_SILENCE_MAX, Role};
use super::metrics::latest;
use crate::config::TypeConfig;
use crate::link::contact::{Contact, Standing};
use crate::link::heartbeat_tracker::HeartbeatTracker;
use crate::link::peers::Peers;
use crate::store::applier::Applier;
use crate::store::log_store::DiskWait;

/// The age at which a confirmation is late. It leaves the node more than a heartbeat interval to
/// start the leader's timer before [`QUORUM_SILENCE_MAX`].
pub(crate) const LATE_AFTER: Duration = Duration::from_millis(1_250);

/// How many times longer an idle Raft group waits for a live node's late coalesced heartbeat, or for the
/// response to one. Waking thousands of them would delay the next heartbeat even more.
const IDLE_PATIENCE: u32 = 4;

/// How long a deposed leader and its followers wait for a successor, before they start a failover.
const SUCCESSOR_TIMEOUT: Duration = Duration::from_secs(1);

/// The state that decides which of a replica's timers run.
pub(crate) struct Liveness {
    pub(crate) contact: Arc<Contact>,
    pub(super) tracker: Arc<HeartbeatTracker>,
    pub(super) disk_wait: DiskWait,
    peers: Arc<Peers>,
    /// What the timers were last set for.
    applied: Mutex<Coverage>,
    /// When the replica lost its leader or its leadership, until a failover starts or it has one again.
    unlisted_since: Mutex<Option<Instant>>,
    lease: Lease,
    commits: Mutex<CommitTimes>,
}

/// How far coalesced heartbeats replace a replica's own timers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Coverage {
    /// The replica does not lead, and no leader lists it.
    #[default]
    Unlisted,
    Following,
    Leading {
        quorum: Confirmation,
        sends_heartbeats: bool,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Confirmation {
    Fresh,
    Late,
    Missing,
}

pub(super) struct Assessment {
    pub(super) coverage: Coverage,
    /// The age of the last request that a quorum has acked or confirmed.
    pub(super) quorum_silence: Duration,
    /// The longest time without an ack among the members that need heartbeats.
    pub(super) member_silence: Option<Duration>,
}

impl Liveness {
    pub(crate) fn new(
        contact: Arc<Contact>,
        tracker: Arc<HeartbeatTracker>,
        peers: Arc<Peers>,
        disk_wait: DiskWait,
    ) -> Self {
        let (applied, unlisted_since, lease, commits) = Default::default();
        Self { contact, tracker, disk_wait, peers, applied, unlisted_since, lease, commits }
    }

    /// Whether no timer runs, so that a further claim or confirmation changes nothing.
    fn is_quiet(&self) -> bool {
        matches!(
            *self.applied.locked(),
            Coverage::Following
                | Coverage::Leading { quorum: Confirmation::Fresh, sends_heartbeats: false }
        )
    }

    /// Records what the timers have been set for.
    pub(super) fn set_applied(&self, coverage: Coverage) {
        if std::mem::replace(&mut *self.applied.locked(), coverage) != coverage {
            *self.unlisted_since.locked() = (coverage == Coverage::Unlisted).then(Instant::now);
        }
    }

    pub(super) fn assess(&self, raft: &Raft<TypeConfig, Applier>, now: Leadership) -> Assessment {
        if now.role == Role::Leader {
            return latest(&raft.metrics(), |metrics| self.assess_leader(metrics));
        }
        let claim = self.contact.claim(now.term);
        let is_listed = claim.is_some_and(|claim| {
            let is_latest = || self.tracker.is_latest(claim.leader, &claim.time);
            self.discounted(claim.time.get().elapsed(), claim.leader, is_latest)
                < election_timeout(raft)
        });
        let coverage = if is_listed { Coverage::Following } else { Coverage::Unlisted };
        Assessment { coverage, quorum_silence: Duration::MAX, member_silence: None }
    }

    fn assess_leader(&self, metrics: &RaftMetrics<TypeConfig>) -> Assessment {
        let configs = metrics.membership_config.membership().get_joint_config();
        let confirmed = configs
            .iter()
            .map(|voters| self.majority_silence(voters, metrics.id))
            .max()
            .unwrap_or(Duration::MAX);
        let quorum = if confirmed < LATE_AFTER {
            Confirmation::Fresh
        } else if confirmed < QUORUM_SILENCE_MAX {
            Confirmation::Late
        } else {
            Confirmation::Missing
        };
        let silences = others(metrics).map(|node| (node, ack_age(metrics, node)));
        let member_silence = silences
            .filter(|(node, silence)| self.needs_heartbeats(*node, *silence))
            .map(|(_, silence)| silence)
            .max();
        Assessment {
            coverage: Coverage::Leading { quorum, sends_heartbeats: member_silence.is_some() },
            quorum_silence: confirmed.min(quorum_ack_age(metrics)),
            member_silence,
        }
    }

    /// The age of the last coalesced heartbeat that a majority of `voters` has confirmed.
    fn majority_silence(&self, voters: &BTreeSet<NodeId>, me: NodeId) -> Duration {
        let age = |voter: &NodeId| {
            // Extend the timeout only for a voter that still responds, so that a leader that is cut
            // off stops serving in time.
            let is_latest = || {
                self.contact.member(*voter).standing == Standing::Current
                    && self.peers.silence(*voter) < LATE_AFTER
            };
            if *voter == me {
                Duration::ZERO
            } else {
                self.discounted(self.confirmation_age(*voter), *voter, is_latest)
            }
        };
        let mut ages = Vec::from_iter(voters.iter().map(age));
        ages.sort_unstable();
        ages.get(voters.len() / 2).copied().unwrap_or(Duration::MAX)
    }

    /// Applies [`IDLE_PATIENCE`] to the `age` of a claim or confirmation that `node` has not withdrawn.
    fn discounted(
        &self,
        age: Duration,
        node: NodeId,
        is_latest: impl FnOnce() -> bool,
    ) -> Duration {
        let is_patient =
            age >= LATE_AFTER && self.contact.is_idle() && self.peers.is_live(node) && is_latest();
        if is_patient { age / IDLE_PATIENCE } else { age }
    }

    fn confirmation_age(&self, node: NodeId) -> Duration {
        self.contact.member(node).confirmed.map_or(Duration::MAX, |time| time.get().elapsed())
    }

    /// The time since a member last acked or confirmed anything, if it ever did.
    pub(super) fn silence(
        &self,
        metrics: &RaftMetrics<TypeConfig>,
        node: NodeId,
    ) -> Option<Duration> {
        Some(ack_age(metrics, node).min(self.confirmation_age(node)))
            .filter(|age| *age < Duration::MAX)
    }

    fn needs_heartbeats(&self, node: NodeId, ack_age: Duration) -> bool {
        let member = self.contact.member(node);
        match member.standing {
            Standing::Uncovered | Standing::CatchingUp => self.peers.is_live(node),
            Standing::Absent | Standing::Queued => false,
            Standing::Current => member.failed.is_some_and(|failed| ack_age > failed.elapsed()),
        }
    }
}

impl Replica {
    pub(super) fn coverage(&self) -> Coverage {
        let now = *self.leadership.borrow();
        self.liveness.assess(&self.raft, now).coverage
    }

    /// Starts or stops the replica's timers as needed. Returns whether it needs a failover: its leader
    /// has just stopped listing it, or was deposed and has no successor.
    pub(crate) fn check_timers(&self) -> bool {
        let now = self.coverage();
        let before = *self.liveness.applied.locked();
        if now != before {
            self.liveness.contact.recheck.notify_one();
        }
        let is_overdue = |since: &mut Instant| since.elapsed() >= SUCCESSOR_TIMEOUT;
        now == Coverage::Unlisted
            && (before == Coverage::Following
                || self.liveness.unlisted_since.locked().take_if(is_overdue).is_some())
    }

    /// Whether coalesced heartbeats show that the Raft group has a working leader.
    pub(crate) fn is_covered(&self) -> bool {
        !matches!(
            self.coverage(),
            Coverage::Unlisted | Coverage::Leading { quorum: Confirmation::Missing, .. }
        )
    }

    pub(crate) fn is_quiesced(&self) -> bool {
        let follows = *self.liveness.applied.locked() == Coverage::Following;
        self.liveness.is_quiet()
            && (!follows || self.confirmed_claim().is_some())
            && self.liveness.contact.is_idle()
    }
}

/// The other voters and learners.
pub(super) fn others(metrics: &RaftMetrics<TypeConfig>) -> impl Iterator<Item = NodeId> {
    let members = metrics.membership_config.membership().nodes();
    members.map(|(node, ())| *node).filter(|node| *node != metrics.id)
}

/// The age of the last request that `node` has acked.
fn ack_age(metrics: &RaftMetrics<TypeConfig>, node: NodeId) -> Duration {
    let sent = metrics.heartbeat.as_ref().and_then(|times| *times.get(&node)?);
    sent.map_or(Duration::MAX, |sent| sent.elapsed())
}

fn quorum_ack_age(metrics: &RaftMetrics<TypeConfig>) -> Duration {
    metrics.last_quorum_acked.map_or(Duration::MAX, |sent| sent.elapsed())
}

fn election_timeout(raft: &Raft<TypeConfig, Applier>) -> Duration {
    Duration::from_millis(raft.config().election_timeout_min)
}
