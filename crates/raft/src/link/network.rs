//! Implements openraft's network traits. There is one [`Link`] for each Raft group, target node and
//! kind of traffic (appends or control messages).

use std::future::Future;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::{BoxStream, Stream, StreamExt};
use openraft::RaftNetworkFactory;
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{
    Backoff, NetBackoff, NetSnapshot, NetStreamAppend, NetTransferLeader, NetVote, RPCOption,
};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use tidelog_log::Log;
use tidelog_proto::v1;
use tidelog_proto::v1::raft_request::Body as RequestBody;
use tidelog_proto::v1::raft_response::Body as ResponseBody;
use tidelog_types::sync::MutexExt;
use tidelog_types::{LogPosition, NodeId, RaftGroupId, Term};
use tokio::time::{Instant, sleep, timeout};

use super::appends::Appends;
use super::contact::Contact;
use super::peer::{Connection, Peer, PeerStatus};
use super::peers::Peers;
use super::rejections::PreVoteRejections;
use super::session::{ConnectionLost, Session};
use super::stragglers::Stragglers;
use super::window::transit_max;
use super::wire;
use crate::config::{Snapshot, SnapshotData, TypeConfig, Vote};
use crate::store::log_start::{Bounds, LogStart};

/// The initial and maximum backoff between attempts to replicate to an unreachable follower.
/// Attempts must be infrequent, because the leader reads a full message of entries from its log
/// before each one. `Replica::peer_returned` resets the backoff when the follower is back.
const BACKOFF_MIN: Duration = Duration::from_millis(50);
const BACKOFF_MAX: Duration = Duration::from_secs(1);

/// How long the leader's append stream waits for a dead follower to return. The stream then fails
/// and openraft restarts it. The wait is bounded because a waiting stream prevents old log entries
/// from being deleted.
const DEAD_FOLLOWER_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a new leader whose log may start late delays a snapshot, so that it can first apply the
/// latest commands. It then sends the snapshot unverified, because it may need this follower to commit.
const VERIFY_TIMEOUT: Duration = Duration::from_secs(3);

/// The maximum number of snapshot bytes in one message.
const SNAPSHOT_CHUNK_BYTES: usize = 1024 * 1024;

pub(super) type RpcError = RPCError<TypeConfig>;

/// Creates the clients ([`Link`]) through which one Raft group sends requests to its peers.
#[derive(Clone, Debug)]
pub(crate) struct Network {
    pub(crate) group: RaftGroupId,
    pub(crate) peers: Arc<Peers>,
    pub(crate) rejections: Arc<PreVoteRejections>,
    pub(crate) stragglers: Arc<Stragglers>,
    pub(crate) contact: Arc<Contact>,
    pub(crate) log: Arc<Log>,
    pub(crate) start: Arc<LogStart>,
}

impl Network {
    fn link(&self, target: NodeId, lane: Lane) -> Link {
        let (peer, peers) = (self.peers.get(target), Arc::clone(&self.peers));
        let rejections = Arc::clone(&self.rejections);
        let stragglers = matches!(lane, Lane::Appends).then(|| Arc::clone(&self.stragglers));
        let acked = Mutex::default();
        let contact = Arc::clone(&self.contact);
        let (log, start) = (Arc::clone(&self.log), Arc::clone(&self.start));
        Link {
            group: self.group,
            peer,
            peers,
            contact,
            rejections,
            stragglers,
            lane,
            acked,
            throttled_until: Mutex::default(),
            log,
            start,
        }
    }
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = Link;

    async fn new_client(&mut self, target: NodeId, _node: &()) -> Link {
        self.link(target, Lane::Appends)
    }

    async fn new_heartbeat_client(&mut self, target: NodeId, _node: &()) -> Link {
        self.link(target, Lane::Control)
    }
}

/// Selects one of a connection's two gRPC streams: the one for log entries, or the one for small
/// control messages such as heartbeats and votes.
#[derive(Clone, Copy, Debug)]
enum Lane {
    Appends,
    Control,
}

/// One Raft group's client for one peer.
#[derive(Debug)]
pub(crate) struct Link {
    pub(super) group: RaftGroupId,
    pub(super) peer: Arc<Peer>,
    pub(super) peers: Arc<Peers>,
    pub(super) contact: Arc<Contact>,
    rejections: Arc<PreVoteRejections>,
    /// `None` for a link that carries only heartbeats.
    pub(super) stragglers: Option<Arc<Stragglers>>,
    lane: Lane,
    /// The last entry that the follower has acked to this leader.
    acked: Mutex<Option<LogPosition>>,
    /// The leader's term, and when the next request may be sent to a throttled learner. It outlasts a
    /// stream, or a learner whose every stream fails would use up the rate of all others.
    throttled_until: Mutex<Option<(Term, Instant)>>,
    log: Arc<Log>,
    start: Arc<LogStart>,
}

impl Link {
    fn connection(&self) -> Result<Connection, RpcError> {
        self.peer
            .connection()
            .ok_or_else(|| unreachable(format!("no connection to node {}", self.peer.node())))
    }

    /// Records that the follower has acked everything up to `last`.
    pub(super) fn record_ack(&self, last: LogPosition) {
        let mut acked = self.acked.locked();
        *acked = (*acked).max(Some(last));
    }

    /// Returns the follower's last acked position to include in the next request, or `None` if that
    /// request needn't include it. A follower that restarted compares this position with its log to
    /// detect that its disk lost acked entries. `prev` is the position just before the request's
    /// entries. `is_first` says whether the request is the first on its stream.
    pub(super) fn acked(&self, prev: Option<LogPosition>, is_first: bool) -> Option<LogPosition> {
        match self.lane {
            // Requests on the control stream are heartbeats. In a heartbeat, openraft sets `prev`
            // to the last entry that the follower acked.
            Lane::Control => prev,
            Lane::Appends if is_first => *self.acked.locked(),
            Lane::Appends => None,
        }
    }

    /// Adds what the follower needs to manage its disk space.
    pub(super) fn describe_log(
        &self,
        message: &mut v1::AppendRequest,
        term: Term,
        is_uncommitted: bool,
    ) {
        message.start = self.start.as_leader(term).map(wire::start_out);
        if message.entries.is_empty() {
            return;
        }
        if self.contact.is_learner(self.peer.node()) {
            message.log_bytes = self.log.bytes();
        } else if is_uncommitted {
            message.completes_quorum = self.contact.full_quorum(&self.peers).is_some();
        }
    }

    /// Counts the `bytes` of a request against the rate limit for learners.
    pub(super) fn charge_throttle(&self, term: Term, bytes: usize) {
        if bytes > 0 {
            let until = self.peers.learner_throttle.take(self.group, term, self.peer.node(), bytes);
            *self.throttled_until.locked() = until.map(|at| (term, at));
        }
    }

    /// Waits until the learners' rate limit allows the next request. A request is charged after it is
    /// sent, so this is the pause that the previous one has caused. Cancel safe.
    pub(super) async fn wait_for_throttle(&self) {
        let Some((term, at)) = *self.throttled_until.locked() else { return };
        self.peers.learner_throttle.wait(self.group, term, self.peer.node(), at).await;
    }

    pub(super) fn record_failure(&self) {
        if matches!(self.lane, Lane::Appends) {
            self.contact.record_failed_append(self.peer.node(), self.peer.is_restarting());
        }
    }

    pub(super) fn count_request(&self, entries: usize) {
        let counter = match (self.lane, entries) {
            (Lane::Control, _) => &self.peers.traffic.heartbeats,
            (Lane::Appends, 0) => &self.peers.traffic.commit_only,
            (Lane::Appends, _) => &self.peers.traffic.with_entries,
        };
        counter.fetch_add(1, Ordering::Relaxed);
    }

    /// Waits until the follower is neither dead nor paused. Call this before asking openraft for
    /// entries to send. Otherwise openraft would read entries for every failed attempt, and keep
    /// them in memory until the next attempt.
    pub(super) async fn wait_until_alive(&self) -> Result<(), RpcError> {
        if matches!(self.lane, Lane::Control) {
            return Ok(());
        }
        let mut status = self.peer.status();
        let lives = status.wait_for(|now| *now != PeerStatus::Dead);
        let is_alive = timeout(DEAD_FOLLOWER_TIMEOUT, lives).await.is_ok();
        self.contact.until_resumed(self.peer.node()).await;
        if is_alive || *status.borrow() != PeerStatus::Dead {
            Ok(())
        } else {
            Err(unreachable(format!("node {} is down", self.peer.node())))
        }
    }

    pub(super) fn session(&self) -> Result<Arc<Session>, RpcError> {
        let connection = self.connection()?;
        Ok(match self.lane {
            Lane::Appends => connection.appends,
            Lane::Control => connection.control,
        })
    }

    async fn call(&self, body: RequestBody, option: &RPCOption) -> Result<ResponseBody, RpcError> {
        served(self.exchange(body, option).await?)
    }

    /// Fails if the snapshot lacks records, which the follower would then lose too, or if the follower
    /// may have the last good copy of a damaged object.
    async fn verify(&self, term: Term, data: &SnapshotData) -> Result<Option<Bounds>, RpcError> {
        let check =
            |bounds: Option<Bounds>| bounds.map_or(Ok(()), |at| at.check(data.first_offset()));
        // A new leader may not know the latest trim, or the latest damage.
        let is_doubtful = |bounds: Option<Bounds>| {
            check(bounds).is_err() || bounds.is_some_and(|at| at.offset < at.required)
        };
        let applies = async {
            while is_doubtful(self.start.known()) && self.start.as_leader(term).is_none() {
                sleep(BACKOFF_MIN).await;
            }
        };
        // The next check covers a timeout.
        let _ = timeout(VERIFY_TIMEOUT, applies).await;
        if self.start.holds_snapshot(term, self.peer.node().broker) {
            return Err(unreachable("the follower may have the records of a damaged object"));
        }
        let bounds = self.start.as_leader(term);
        check(bounds).map(|()| bounds).map_err(unreachable)
    }

    async fn send_snapshot(
        &self,
        vote: Vote,
        data: &SnapshotData,
    ) -> Result<SnapshotResponse<TypeConfig>, RpcError> {
        let start = self.verify(Term(vote.leader_id.term), data).await?;
        let Connection { bulk: channel, appends, .. } = self.connection()?;
        let bytes = data.checkpoint.encode();
        let _upload = appends.window.share_with(bytes.len() as u64);
        let header = v1::SnapshotHeader {
            hello: Some(self.peer.hello()),
            group: self.group.to_bytes().to_vec().into(),
            vote: Some(wire::vote_out(&vote)),
            bytes: bytes.len() as u64,
            segments: data.segments.iter().map(|start| start.0).collect(),
            segment_bytes: data.segment_bytes,
            start: start.map(wire::start_out),
        };
        let first = v1::InstallSnapshotRequest { header: Some(header), data: Default::default() };
        let chunks = (0..bytes.len()).step_by(SNAPSHOT_CHUNK_BYTES).map(move |from| {
            let to = (from + SNAPSHOT_CHUNK_BYTES).min(bytes.len());
            v1::InstallSnapshotRequest { header: None, data: bytes.slice(from..to) }
        });
        let requests = futures_util::stream::iter(std::iter::once(first).chain(chunks));
        let mut client = v1::raft_service_client::RaftServiceClient::new(channel);
        let reply = tokio::select! {
            biased;
            reply = client.install_snapshot(requests) => reply,
            // Nothing ends a call on a silent connection, and the timeout of a snapshot is long.
            () = self.peer.disconnected(&appends) => return Err(unreachable(ConnectionLost)),
        };
        let reply = reply.map_err(|status| unreachable(status.message()))?;
        Ok(SnapshotResponse::new(wire::vote_in(reply.into_inner().vote).map_err(unreachable)?))
    }

    /// Fails only if the peer does not respond.
    async fn exchange(
        &self,
        body: RequestBody,
        option: &RPCOption,
    ) -> Result<Option<ResponseBody>, RpcError> {
        let control = self.connection()?.control;
        let call = control.call(self.group.to_bytes().to_vec(), body);
        let response = timeout(option.hard_ttl(), call)
            .await
            .map_err(|_| unreachable(format!("request to node {} timed out", self.peer.node())))?
            .map_err(unreachable)?;
        Ok(response.body)
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        if let Some(stragglers) = self.stragglers.as_ref().filter(|_| self.acked.locked().is_some())
        {
            stragglers.forget(self.peer.node());
        }
    }
}

pub(super) fn unreachable(reason: impl ToString) -> RpcError {
    RPCError::Unreachable(Unreachable::from_string(reason.to_string()))
}

/// Fails if the peer's replica did not serve the request.
fn served(response: Option<ResponseBody>) -> Result<ResponseBody, RpcError> {
    match response {
        Some(ResponseBody::Unavailable(reason)) => Err(unreachable(reason)),
        Some(response) => Ok(response),
        None => Err(unreachable("the peer sent a Raft response without a body")),
    }
}

fn vote_in(response: ResponseBody) -> Result<VoteResponse<TypeConfig>, RpcError> {
    match response {
        ResponseBody::Vote(reply) => wire::vote_reply_in(reply).map_err(unreachable),
        other => Err(unexpected(&other)),
    }
}

fn unexpected(response: &ResponseBody) -> RpcError {
    unreachable(format!("unexpected response {response:?}"))
}

impl NetBackoff<TypeConfig> for Link {
    fn backoff(&self) -> Option<Backoff> {
        let doubling = |pause: &Duration| Some((*pause * 2).min(BACKOFF_MAX));
        Some(Backoff::new(std::iter::successors(Some(BACKOFF_MIN), doubling)))
    }
}

impl NetVote<TypeConfig> for Link {
    async fn vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RpcError> {
        self.contact.record_candidacy();
        vote_in(self.call(RequestBody::Vote(wire::vote_request_out(&rpc.into())), &option).await?)
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RpcError> {
        let request = RequestBody::PreVote(wire::vote_request_out(&rpc.into()));
        let response = self.exchange(request, &option).await;
        // A replica that must not vote responds that it is unavailable, which is also a refusal.
        let has_responded = response.is_ok();
        let response = response.and_then(served).and_then(vote_in);
        if !response.as_ref().is_ok_and(|response| response.vote_granted) {
            self.rejections.record(self.peer.node());
            self.rejections.refusals.fetch_add(has_responded.into(), Ordering::Relaxed);
        }
        response
    }
}

impl NetTransferLeader<TypeConfig> for Link {
    async fn transfer_leader(
        &mut self,
        req: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RpcError> {
        let body = RequestBody::Transfer(v1::TransferRequest {
            from: Some(wire::vote_out(req.from_leader())),
            to: req.to_node_id().to_u64(),
            last: req.last_log_id().map(wire::log_id_out),
        });
        match self.call(body, &option).await? {
            ResponseBody::Transfer(reply) if reply.refusal.is_empty() => Ok(Ok(())),
            ResponseBody::Transfer(reply) => Err(unreachable(reply.refusal)),
            other => Err(unexpected(&other)),
        }
    }
}

impl NetSnapshot<TypeConfig> for Link {
    type SnapshotData = SnapshotData;

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let data = snapshot.snapshot;
        let wait_max = option.hard_ttl() + transit_max(data.checkpoint.machine.len() as u64);
        let send = async {
            loop {
                match timeout(wait_max, self.send_snapshot(vote, &data)).await {
                    Ok(sent) => return sent,
                    // The follower keeps copying the records, which can take hours.
                    Err(_) if !data.segments.is_empty() => {}
                    Err(_) => return Err(unreachable("snapshot transfer timed out")),
                }
            }
        };
        tokio::select! {
            biased;
            closed = cancel => Err(StreamingError::Closed(closed)),
            sent = send => sent.map_err(streaming),
        }
    }
}

fn streaming(err: RpcError) -> StreamingError<TypeConfig> {
    match err {
        RPCError::Unreachable(err) => StreamingError::Unreachable(err),
        other => StreamingError::Unreachable(Unreachable::from_string(other.to_string())),
    }
}

impl NetStreamAppend<TypeConfig> for Link {
    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Result<AppendResult<TypeConfig>, RpcError>>, RpcError>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin + 'static,
    {
        Box::pin(async move {
            let appends = Appends::new(self, input, option.hard_ttl());
            let responses = futures_util::stream::unfold(appends, |mut appends| async move {
                let response = appends.next().await?;
                Some((response, appends))
            });
            Ok(responses.boxed())
        })
    }
}
