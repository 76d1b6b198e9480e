//! Unsafe recovery: a Raft group has permanently lost its majority, and one surviving replica
//! continues with the entries that it has. Like Kafka's unclean leader election, this can lose
//! acked records.
//!
//! openraft needs no special support. We simulate an append from one of the lost nodes, in a term
//! far above any known term. It commits the whole log and a membership that contains only the
//! survivor, which then elects itself.
//!
//! The lost nodes must never return. They may hold acked entries that the survivor lacks, and as a
//! majority of the old membership they could elect a second leader. So every remaining broker
//! durably fences them first. A running node whose replica is damaged is not fenced. It marks that
//! replica instead, which then opens only after a repair from the new leader.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tidelog_log::{Log, LogTail};
use tidelog_proto::v1;
use tidelog_proto::v1::raft_service_client::RaftServiceClient;
use tidelog_types::sync::MutexExt;
use tidelog_types::{
    CollectTree, LogIndex, LogPosition, NodeId, Offset, RaftGroupId, Term, Timestamp, with_sources,
};
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use tonic::Status;
use tracing::warn;

use crate::link::wire;
use crate::node::{Node, Shared};
use crate::replica::leadership::Role;

/// Why an unsafe recovery was rejected or failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct RecoverError(String);

impl From<io::Error> for RecoverError {
    fn from(err: io::Error) -> Self {
        Self(err.to_string())
    }
}

/// The log position and availability of one replica.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogStatus {
    /// The position of the replica's last entry. When replicas are compared, the replica with the
    /// highest position has every entry that any of the others knows to be committed.
    pub last: Option<LogPosition>,
    /// The offset after the last record. Reported only for a local replica.
    pub next_offset: Offset,
    /// The append time of the last entry. Reported only for a local replica.
    pub append_time: Timestamp,
    /// The term of the replica's last vote.
    pub term: Term,
    /// Whether the replica is offline. The log position of an offline replica is known only if it
    /// is catching up after a power loss (`is_behind`).
    pub is_out: bool,
    /// Whether the replica must catch up after a power loss.
    pub is_behind: bool,
    /// Whether the replica is offline until it is repaired from another one.
    pub is_damaged: bool,
    /// Whether the replica is open, but its votes are restricted because it may have lost entries.
    pub is_restricted: bool,
    /// The term in which the replica leads, if it does.
    pub leads: Option<Term>,
}

impl Node {
    /// Returns the status of the local replica, or `None` if there is none.
    #[must_use]
    pub fn log_status(&self, group: RaftGroupId) -> Option<LogStatus> {
        self.shared.log_status(group)
    }

    /// Returns the voters and learners in the local replica's membership. Empty if the replica is
    /// not open.
    #[must_use]
    pub fn members(&self, group: RaftGroupId) -> BTreeSet<NodeId> {
        self.shared.replica(group).map(|replica| replica.all()).unwrap_or_default()
    }

    /// Whether the local replica's membership still has a quorum without the `lost` nodes.
    #[must_use]
    pub fn has_majority(&self, group: RaftGroupId, lost: &BTreeSet<NodeId>) -> bool {
        self.shared.replica(group).is_some_and(|replica| replica.has_majority(lost))
    }

    /// Asks `node` for the status of its replicas of `groups`.
    ///
    /// If `fence` is set, `node` also prepares for an unsafe recovery. It permanently refuses all
    /// traffic with the `lost` nodes. It also grants this node a lock, for the duration in `fence`,
    /// that keeps other nodes from running an unsafe recovery. A zero duration releases the lock.
    ///
    /// # Errors
    /// `node` does not respond, can still reach one of `lost`, or has granted the lock to another
    /// node.
    pub async fn survey(
        &self,
        node: NodeId,
        lost: &BTreeSet<NodeId>,
        fence: Option<Duration>,
        groups: &[RaftGroupId],
    ) -> Result<BTreeMap<RaftGroupId, LogStatus>, RecoverError> {
        let request = v1::SurveyRequest {
            lost: lost.iter().map(|node| node.to_u64()).collect(),
            fence: fence.is_some(),
            hold_ms: fence.map_or(0, |held| u32::try_from(held.as_millis()).unwrap_or(u32::MAX)),
            ..Default::default()
        };
        self.request_survey(node, request, groups).await
    }

    /// Like [`Node::survey`], but `node` first marks those of the replicas that are damaged. Restored
    /// files or a disk that works again could otherwise revive their Raft groups beside the recovered ones.
    ///
    /// # Errors
    /// `node` does not respond, or its disk fails.
    pub async fn give_up_damaged(
        &self,
        node: NodeId,
        groups: &[RaftGroupId],
    ) -> Result<BTreeMap<RaftGroupId, LogStatus>, RecoverError> {
        let request = v1::SurveyRequest { gives_up_damaged: true, ..Default::default() };
        self.request_survey(node, request, groups).await
    }

    async fn request_survey(
        &self,
        node: NodeId,
        mut request: v1::SurveyRequest,
        groups: &[RaftGroupId],
    ) -> Result<BTreeMap<RaftGroupId, LogStatus>, RecoverError> {
        let peer = self.shared.peers.get(node);
        let connection = peer.connection();
        let connection =
            connection.ok_or_else(|| RecoverError(format!("no connection to node {node}")))?;
        request.hello = Some(peer.hello());
        request.groups = groups.iter().map(|group| group.to_bytes().to_vec().into()).collect();
        let mut client = RaftServiceClient::new(connection.channel);
        let response = timeout(SURVEY_TIMEOUT, client.survey(request)).await;
        let response =
            response.map_err(|_| RecoverError(format!("request to node {node} timed out")))?;
        let response = response.map_err(|status| RecoverError(status.message().to_owned()))?;
        let read = |standing: v1::GroupStanding| {
            let group =
                wire::group(&standing.group).map_err(|err| RecoverError(err.to_string()))?;
            let status = LogStatus {
                last: standing.last.map(wire::position_in),
                term: Term(standing.term),
                is_out: standing.out,
                is_behind: standing.behind,
                is_damaged: standing.damaged,
                is_restricted: standing.restricted,
                leads: standing.leader_term.map(Term),
                ..LogStatus::default()
            };
            Ok((group, status))
        };
        response.into_inner().standings.into_iter().map(read).collect()
    }

    /// Fences the `lost` nodes: this node never talks to them again, even after a restart.
    ///
    /// # Errors
    /// One of the nodes is alive or is this node, or the disk failed.
    pub async fn fence_nodes(&self, lost: &BTreeSet<NodeId>) -> Result<(), RecoverError> {
        self.shared.fence_nodes(lost).await
    }

    /// Takes this node's lock on unsafe recoveries, which expires after `within`. The lock is
    /// needed because, if two nodes recovered the same Raft group at once, both would accept
    /// writes.
    ///
    /// # Errors
    /// Another recovery holds the lock.
    pub fn lock_recovery(&self, within: Duration) -> Result<RecoveryLock, RecoverError> {
        let busy = "an unsafe recovery is already running on this broker; wait for it to finish";
        let guard = Arc::clone(&self.shared.recovery.here).try_lock_owned();
        let guard = guard.map_err(|_| RecoverError(busy.to_owned()))?;
        self.shared.lock_recovery(self.id(), within)?;
        Ok(RecoveryLock { shared: Arc::clone(&self.shared), _guard: guard })
    }

    /// Returns the nodes that were declared permanently lost, with which this node refuses all Raft
    /// traffic.
    #[must_use]
    pub fn lost(&self) -> BTreeSet<NodeId> {
        self.shared.peers.fence.nodes()
    }

    /// Returns a channel that reports when another broker refuses to talk to this node, which was
    /// declared permanently lost. The channel's value is that broker's error message.
    #[must_use]
    pub fn fenced_by_peer(&self) -> watch::Receiver<Option<String>> {
        self.shared.peers.fenced_by_peer()
    }

    /// Makes the local replica the only member of its Raft group, in a term above `above`, and
    /// waits until it is the leader. Its whole log becomes committed. Returns the position of the
    /// new membership entry.
    ///
    /// Every surviving node with a replica must have fenced the lost members
    /// ([`Node::fence_nodes`]), and no surviving replica may be more up to date than this one. The
    /// `damaged` members must have given their replicas up ([`Node::give_up_damaged`]).
    ///
    /// # Errors
    /// The replica is not open, its Raft group still has a quorum, none of its members is fenced,
    /// or the replica was recreated and has not caught up.
    pub async fn recover(
        &self,
        group: RaftGroupId,
        above: Term,
        damaged: &BTreeSet<NodeId>,
    ) -> Result<LogPosition, RecoverError> {
        let shared = &self.shared;
        let lost = &self.lost() | damaged;
        let not_here = || RecoverError(format!("this broker has no open replica of {group}"));
        let replica = shared.replica(group).ok_or_else(not_here)?;
        let members = replica.all();
        // Refuse to recover a Raft group that still has a quorum. Skip this check for an empty
        // replica that was created to replace the lost ones, since it has no membership yet.
        if !members.is_empty() && replica.has_majority(&lost) {
            return Err(RecoverError("the Raft group still has a quorum".to_owned()));
        }
        // The new term must exceed every replica's term. `above` is the highest term that the
        // caller saw, but the local term may have advanced since, so read it again.
        let (term, last) = replica.recovery_base().await.map_err(RecoverError)?;
        let term = Term(term.0.max(above.0) + TERMS_AHEAD);
        let index = last.map_or(LogIndex::ZERO, |last| last.index.next());
        let at = LogPosition { term, index };
        let of_members = members.iter().find(|node| lost.contains(node));
        let lost_leader =
            of_members.or_else(|| lost.first().filter(|_| members.is_empty())).copied();
        let lost_leader = lost_leader.ok_or_else(|| {
            RecoverError("no member of the Raft group was declared lost".to_owned())
        })?;
        shared.peers.fence.record_recovery(group, at, shared.env.clock.now()).await?;
        warn!(%group, ?last, %term, ?lost, "unsafe recovery: continuing from the local replica");
        replica.recover_alone(lost_leader, last, at).await.map_err(RecoverError)?;
        Ok(at)
    }
}

/// How long a node may take to report the status of its replicas.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(5);

/// The lock that allows only one unsafe recovery at a time.
#[derive(Debug, Default)]
pub(in crate::node) struct Recovery {
    /// Held while this node runs an unsafe recovery, so that it cannot start a second one.
    here: Arc<tokio::sync::Mutex<()>>,
    /// The node that holds the lock, possibly this one, and when the lock expires.
    holder: Mutex<Option<(NodeId, Instant)>>,
}

/// Holds the recovery lock and releases it on drop.
#[derive(Debug)]
pub struct RecoveryLock {
    shared: Arc<Shared>,
    _guard: tokio::sync::OwnedMutexGuard<()>,
}

impl Drop for RecoveryLock {
    fn drop(&mut self) {
        self.shared.unlock_recovery(self.shared.config.node);
    }
}

/// How far an unsafe recovery raises the term above the highest known one. The lost nodes may have
/// held elections that this node never saw.
const TERMS_AHEAD: u64 = 1_000;

impl Shared {
    fn log_status(&self, group: RaftGroupId) -> Option<LogStatus> {
        let record = self.votes.get(group).filter(|record| !record.deleted)?;
        let term = record.vote.map_or(Term(0), |vote| vote.term);
        let open = self.replica(group);
        let is_out = open.is_none();
        let is_restricted = open.as_ref().is_some_and(|replica| replica.may_campaign().is_err());
        // Read the role before the log, so that the position is not older than the leadership.
        let leadership = open.as_ref().map(|replica| *replica.leadership.borrow());
        let leads = leadership.filter(|now| now.role == Role::Leader).map(|now| now.term);
        let log = open.map(|replica| Arc::clone(&replica.log)).or_else(|| self.behind.find(group));
        let Some(log) = log else {
            let is_damaged = self.is_closed(group);
            return Some(LogStatus { term, is_out, is_damaged, ..LogStatus::default() });
        };
        let LogTail { last, next_offset, append_time, .. } = log.log_tail();
        let is_behind = is_out;
        Some(LogStatus {
            last,
            next_offset,
            append_time,
            term,
            is_out,
            is_behind,
            is_damaged: false,
            is_restricted,
            leads,
        })
    }

    fn lock_recovery(&self, by: NodeId, within: Duration) -> Result<(), RecoverError> {
        let now = Instant::now();
        let mut holder = self.recovery.holder.locked();
        match *holder {
            Some((other, until)) if other != by && now < until => Err(RecoverError(format!(
                "broker {} is running an unsafe recovery; wait for it to finish",
                other.broker
            ))),
            _ => {
                *holder = Some((by, now + within));
                Ok(())
            }
        }
    }

    fn unlock_recovery(&self, by: NodeId) {
        self.recovery.holder.locked().take_if(|(node, _)| *node == by);
    }

    async fn fence_nodes(&self, lost: &BTreeSet<NodeId>) -> Result<(), RecoverError> {
        self.reject_live_nodes(lost)?;
        self.peers.fence.add(lost, self.env.clock.now()).await?;
        self.peers.disconnect_fenced();
        Ok(())
    }

    fn reject_live_nodes(&self, lost: &BTreeSet<NodeId>) -> Result<(), RecoverError> {
        let live = self.peers.live();
        match lost.intersection(&live).next() {
            None => Ok(()),
            Some(node) => Err(RecoverError(format!(
                "broker {} is not lost: broker {} can still reach it; stop it first",
                node.broker, self.config.node.broker
            ))),
        }
    }

    pub(in crate::node) async fn serve_survey(
        &self,
        asked: v1::SurveyRequest,
    ) -> Result<v1::SurveyResponse, Status> {
        let lost = asked.lost.iter().map(|node| NodeId::from_u64(*node)).collect_tree();
        let rejected = |err: RecoverError| Status::failed_precondition(err.to_string());
        let by = NodeId::from_u64(asked.hello.map_or(0, |hello| hello.from));
        if asked.fence && asked.hold_ms == 0 {
            self.unlock_recovery(by);
        } else if asked.fence {
            self.lock_recovery(by, Duration::from_millis(asked.hold_ms.into()))
                .map_err(rejected)?;
            self.fence_nodes(&lost).await.map_err(rejected)?;
        } else {
            self.reject_live_nodes(&lost).map_err(rejected)?;
        }
        let mut standings = Vec::new();
        for group in &asked.groups {
            let id = wire::group(group);
            let id = id.map_err(|err| Status::invalid_argument(err.to_string()))?;
            let _lock = match asked.gives_up_damaged {
                true => Some(self.replica_locks.lock(id).await),
                false => None,
            };
            let Some(standing) = self.log_status(id) else { continue };
            if asked.gives_up_damaged && standing.is_damaged {
                let env = self.log_env();
                let marked = self.blocking(move || Log::mark_damaged(&env, id)).await?;
                marked.map_err(|err| Status::internal(with_sources(&err)))?;
            }
            standings.push(v1::GroupStanding {
                group: group.clone(),
                last: standing.last.map(wire::position_out),
                term: standing.term.0,
                out: standing.is_out,
                behind: standing.is_behind,
                damaged: standing.is_damaged,
                restricted: standing.is_restricted,
                leader_term: standing.leads.map(|term| term.0),
            });
        }
        Ok(v1::SurveyResponse { standings })
    }
}
