//! Leadership transfer (Raft thesis, section 3.10).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use openraft::errors::Fatal;
use tidelog_types::{LogIndex, NodeId, RaftGroupId, Term};
use tokio::time::{Instant, sleep, timeout};
use tracing::debug;

use super::leadership::{Role, successors};
use super::{Rejected, Replica};
use crate::config::TypeConfig;
use crate::link::contact::Standing;
use crate::link::peers::Peers;
use crate::store::disk_space::DiskSpace;

/// How long a leadership transfer may take before another voter is asked to campaign.
const TRANSFER_TIMEOUT: Duration = Duration::from_millis(500);

/// The same for a partition without clients. On a busy broker, a second election only adds load.
const UNUSED_TRANSFER_TIMEOUT: Duration = Duration::from_secs(2);

/// How often the leader checks whether the target of a transfer has caught up.
const MATCHED_CHECK: Duration = Duration::from_millis(10);

/// Why a leadership transfer failed or could not be confirmed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TransferError {
    /// This node is not the leader.
    #[error("this broker is not the leader")]
    NotLeader {
        /// The current leader, if known.
        hint: Option<NodeId>,
    },
    /// Another failure, described in one line.
    #[error("{0}")]
    Failed(String),
}

impl Replica {
    /// Transfers leadership to `to`, or to another voter if `to` does not take over in time.
    ///
    /// openraft rejects writes as soon as a transfer begins. So we begin only if the target is
    /// alive and has every entry that the log had at the time of the call.
    pub(crate) async fn transfer(&self, to: NodeId) -> Result<(), Rejected> {
        self.in_slot(self.transfer_now(to)).await
    }

    async fn transfer_now(&self, to: NodeId) -> Result<(), Rejected> {
        let within = if self.has_clients() { TRANSFER_TIMEOUT } else { UNUSED_TRANSFER_TIMEOUT };
        let before = *self.leadership.borrow();
        if before.role != Role::Leader {
            return Err(Rejected::NotLeader(before.leader));
        }
        if to == self.me {
            return Ok(());
        }
        let (status, peers) = (self.status(), &self.failover.peers);
        if !status.voters.contains(&to) {
            return Err(Rejected::Other(format!(
                "cannot transfer leadership: node {to} is not a voter of {}",
                self.group
            )));
        }
        if !peers.live().contains(&to) {
            return Err(Rejected::Other(format!(
                "cannot transfer leadership: node {to} is not alive"
            )));
        }
        let can_lead = |node| peers.reachability.reaches_quorum(node, &status.voters);
        if !can_lead(to) {
            return Err(Rejected::Other(format!(
                "broker {} cannot connect to a majority of the replicas, so it cannot lead",
                to.broker
            )));
        }
        self.caught_up(to, status.last.map(|last| last.index)).await?;
        let now = *self.leadership.borrow();
        if now.term != before.term {
            return Err(Rejected::NotLeader(now.leader));
        }
        let stopped = |err: Fatal<TypeConfig>| Rejected::Other(err.to_string());
        self.raft.trigger().transfer_leader(to).await.map_err(stopped)?;
        self.failover.resign(before.term);
        self.liveness.tracker.record_change();
        if self.led_by_another(before.term, within).await {
            return Ok(());
        }
        // If our disk hangs or is full, we may never see the target take over, because openraft is
        // blocked. Asking other voters to campaign would then depose one new leader after another.
        // If the target doesn't campaign, the followers notice that our heartbeats have stopped.
        if *self.space.borrow() >= DiskSpace::Full {
            return Ok(());
        }
        // The target has not taken over in time. openraft would reject writes for at least an
        // election timeout, so ask any other voter to take over.
        for &voter in &status.voters {
            if voter != self.me
                && can_lead(voter)
                && peers.ask_to_campaign(self.group, voter).await
                && self.led_by_another(before.term, within).await
            {
                return Ok(());
            }
        }
        // The voters also refuse while the target's election is open.
        let has_begun = self.leadership.borrow().term > before.term;
        if has_begun && self.led_by_another(before.term, within).await {
            return Ok(());
        }
        Err(Rejected::Other(format!("no voter took over the leadership of {}", self.group)))
    }

    /// Waits until `follower` has the entry at `last`, or the transfer times out.
    async fn caught_up(&self, follower: NodeId, last: Option<LogIndex>) -> Result<(), Rejected> {
        let deadline = Instant::now() + TRANSFER_TIMEOUT;
        loop {
            let matched = self.status().matched.get(&follower).copied().flatten();
            let is_running = self.is_running(follower);
            if matched >= last && is_running {
                return Ok(());
            }
            // Resume replication, in case it is paused.
            self.liveness.contact.touch();
            // Only the next coalesced heartbeat shows that a replica has just been opened.
            let extension = if is_running { Duration::ZERO } else { TRANSFER_TIMEOUT };
            if Instant::now() >= deadline + extension {
                if matched >= last {
                    return Err(Rejected::Other(format!(
                        "cannot transfer leadership: the replica on node {follower} is not running"
                    )));
                }
                let missing = |last: LogIndex| last.0 - matched.map_or(0, |matched| matched.0);
                return Err(Rejected::Other(format!(
                    "cannot transfer leadership: node {follower} is {} entries behind",
                    last.map_or(0, missing)
                )));
            }
            sleep(MATCHED_CHECK).await;
        }
    }

    /// A broker that has restarted is alive before it has opened this replica.
    fn is_running(&self, member: NodeId) -> bool {
        self.liveness.contact.member(member).standing != Standing::Absent
    }

    async fn led_by_another(&self, term: Term, within: Duration) -> bool {
        let mut leadership = self.leadership.clone();
        let moved = leadership.wait_for(|now| now.term > term && now.leader.is_some());
        matches!(timeout(within, moved).await, Ok(Ok(_)))
    }

    /// If this replica is the leader, transfers leadership to the most up-to-date voter in `live`.
    pub(crate) fn hand_over<'a>(&'a self, live: &'a BTreeSet<NodeId>) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            if !self.leadership.borrow().ready {
                return;
            }
            let target = self.successors().into_iter().find(|voter| live.contains(voter));
            let Some(target) = target else { return };
            if let Err(err) = self.transfer(target).await {
                debug!(group = %self.group, %err, "leadership transfer failed");
            }
        })
    }

    /// If this replica is the leader, returns the voters that could succeed it, best first.
    pub(crate) fn successors(&self) -> Vec<NodeId> {
        if self.leadership.borrow().role != Role::Leader {
            return Vec::new();
        }
        let (peers, voters) = (&self.failover.peers, Vec::from_iter(self.voters()));
        let mut successors = successors(&self.metrics(), self.group);
        successors.retain(|successor| peers.reachability.reaches_quorum(*successor, &voters));
        let unfit = peers.unfit_to_lead();
        successors
            .sort_by_key(|successor| (!self.is_running(*successor), unfit.contains(successor)));
        successors
    }
}

/// Asks the first reachable node in `successors` to campaign, because the local leader is stopping
/// or has stopped.
pub(crate) async fn ask_successor(group: RaftGroupId, successors: Vec<NodeId>, peers: &Arc<Peers>) {
    for successor in successors {
        if peers.live().contains(&successor) && peers.ask_to_campaign(group, successor).await {
            return;
        }
    }
}

impl From<Rejected> for TransferError {
    fn from(rejected: Rejected) -> Self {
        match rejected {
            Rejected::NotLeader(hint) => Self::NotLeader { hint },
            Rejected::Other(reason) => Self::Failed(reason),
        }
    }
}
