//! The gRPC service that receives Raft traffic, and the traits through which it reaches the node.

use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use openraft::errors::Fatal;
use openraft::raft::{AppendEntriesRequest, AppendResult, TransferLeaderRequest, VoteResponse};
use tidelog_log::{Checkpoint, Log};
use tidelog_proto::v1::raft_service_server::RaftService;
use tidelog_proto::v1::{self, ExchangeResponse};
use tidelog_types::batch::SharedBatch;
use tidelog_types::{
    BrokerId, DiskUsage, LogIndex, LogPosition, NodeId, Offset, RaftGroupId, Term, Timestamp,
};
use tokio::sync::{Semaphore, watch};
use tokio_stream::wrappers::ReceiverStream;
use tokio_stream::{Stream, StreamExt};
use tonic::metadata::MetadataValue;
use tonic::{Request, Response, Status, Streaming};
use tracing::debug;

use super::batches::batches;
use super::contact::{Claim, Verdict};
use super::demux::Demux;
use super::heartbeat_tracker::HeartbeatTracker;
use super::peer::Pace;
use super::peers::Peers;
use super::wire::Candidacy;
use super::{read_log, read_records, wire};
use crate::config::{SnapshotData, TypeConfig, Vote};
use crate::environment::executor::Executor;
use crate::follower_reads::FollowerReads;
use crate::runtime::mpsc;
use crate::store::disk_space::{DiskSpace, StorageFault};
use crate::store::log_start::LogStart;
use crate::store::space_budget::SpaceBudget;

/// The maximum size of a checkpoint received from a peer.
pub(super) const SNAPSHOT_BYTES_MAX: u64 = 256 * 1024 * 1024;

/// The maximum number of concurrent `ReadLog` calls, so that repairs cannot saturate the disk.
const LOG_READS_MAX: usize = 4;

/// The gRPC metadata key that tells a calling broker that it was declared permanently lost. That
/// broker then shuts down.
pub(super) const FENCED: &str = "tidelog-shut-out";

/// Handles the incoming requests of one Raft group.
pub(crate) trait RequestHandler: Send + Sync + fmt::Debug {
    /// Handles a stream of append requests and responds in order. The stream ends after an error.
    fn append(
        &self,
        input: BoxStream<'static, AppendEntriesRequest<TypeConfig>>,
    ) -> BoxStream<'static, Result<AppendResult<TypeConfig>, Fatal<TypeConfig>>>;
    /// Handles a single append request without entries.
    fn heartbeat(
        &self,
        request: AppendEntriesRequest<TypeConfig>,
    ) -> BoxFuture<'static, Result<AppendResult<TypeConfig>, String>>;
    /// Checks whether this replica's disk has lost data. The leader reports that this replica acked
    /// the entry at `acked`, so the log should still have that entry. `vote` holds the leader's
    /// term and node id.
    fn check_acked(&self, vote: Vote, acked: LogPosition);
    /// The state of the consumers that read from this replica.
    fn follower_reads(&self) -> &Arc<FollowerReads>;
    /// Handles a vote request.
    fn vote(
        &self,
        candidacy: Candidacy,
    ) -> BoxFuture<'static, Result<VoteResponse<TypeConfig>, String>>;
    /// Handles a pre-vote request.
    fn pre_vote(
        &self,
        candidacy: Candidacy,
    ) -> BoxFuture<'static, Result<VoteResponse<TypeConfig>, String>>;
    /// Handles a leadership transfer request (`TimeoutNow` in the Raft thesis, section 3.10).
    fn transfer(
        &self,
        request: TransferLeaderRequest<TypeConfig>,
    ) -> BoxFuture<'static, Result<(), String>>;
    /// Starts an election right away, even if the current leader was heard from recently.
    fn campaign(&self) -> BoxFuture<'static, Result<(), String>>;
    /// Installs a Raft snapshot. `vote` holds the term and node id of the
    /// leader that sent it. Returns this replica's own term and vote.
    fn install(&self, vote: Vote, data: SnapshotData) -> BoxFuture<'static, Result<Vote, String>>;
    /// Reads about `bytes_max` bytes of the committed batches at `offsets`, for another replica.
    fn read_records(
        &self,
        offsets: Range<Offset>,
        bytes_max: usize,
    ) -> BoxFuture<'static, Result<Vec<SharedBatch>, Status>>;
    /// Confirms with a quorum that this replica is the leader, and checks that its log is complete.
    /// Returns its term and node id, which openraft calls a vote. If `closed` is the only other voter,
    /// this replica is in every quorum, and need not lead.
    fn confirm(&self, closed: Option<NodeId>) -> BoxFuture<'static, Result<Vote, String>>;
    /// What the replica knows about the start of its partition.
    fn start(&self) -> &LogStart;
    /// The replica's log.
    fn log(&self) -> Arc<Log>;
    /// Handles this Raft group's part of a coalesced heartbeat. `last` is the index of the last entry,
    /// if the Raft group is idle.
    fn follow(&self, claim: Claim, last: Option<LogIndex>) -> Verdict;
    /// The term in `votes.log`. It is never below that of a vote that this replica has granted.
    fn saved_term(&self) -> Option<Term>;
}

/// The operations that the gRPC service needs from the local Raft node.
pub(crate) trait Host: Send + Sync + fmt::Debug + 'static {
    /// Returns the Raft group's request handler, or `None` if its replica is not open on this node.
    fn handler(&self, group: RaftGroupId) -> Option<Arc<dyn RequestHandler>>;

    /// Returns the log of a replica that is offline while it catches up after a power loss, if that
    /// log is open.
    fn catch_up_log(&self, group: RaftGroupId) -> Option<Arc<Log>>;

    /// The executor for log reads on behalf of peers.
    fn executor(&self) -> Arc<dyn Executor>;

    /// Reports the log positions of the local replicas, so that the caller can choose the most
    /// up-to-date replica for a recovery. The request may also tell this node to fence some lost
    /// nodes first, that is, to refuse all further traffic with them.
    fn survey(&self, asked: v1::SurveyRequest)
    -> BoxFuture<'_, Result<v1::SurveyResponse, Status>>;

    /// The state of the coalesced heartbeats, each of which covers all idle Raft groups that two
    /// nodes share.
    fn heartbeats(&self) -> &HeartbeatTracker;

    /// This node's peers.
    fn peers(&self) -> &Peers;

    /// This node's own wall clock, without any correction for skew from the other brokers' clocks.
    fn clock(&self) -> Timestamp;

    /// Whether this node's clock may be wrong. That is the case when the brokers' clocks are evenly
    /// split between an earlier and a much later time, and this node has the later time.
    fn is_clock_suspect(&self) -> bool;

    /// What is wrong with this node's storage, if anything.
    fn storage_fault(&self) -> Option<StorageFault>;

    /// The state of this node's disk.
    fn space(&self) -> DiskSpace;

    /// How full this node's disk is, if its size is known.
    fn disk_usage(&self) -> Option<DiskUsage>;

    /// The disk space for copies.
    fn budget(&self) -> &Arc<SpaceBudget>;

    /// Whether the replica is running, and is known to have all its records intact.
    fn is_complete(&self, group: RaftGroupId) -> bool;

    /// Whether this node is shutting down, or still opening its replicas.
    fn is_restarting(&self) -> bool;

    /// How much this node stalls.
    fn pace(&self) -> Pace;
}

/// Responds to handshakes, whether or not the broker has joined a cluster.
pub trait Introduce: Send + Sync + fmt::Debug + 'static {
    /// Returns this broker's identity to the broker that asks.
    fn introduce(&self, asker: &v1::IntroduceRequest) -> v1::IntroduceResponse;

    /// Notes that a member of a cluster tried to send Raft traffic before this broker joined one.
    fn notice_caller(&self, _caller: &v1::StreamHello) {}
}

/// The gRPC service for Raft traffic between brokers.
#[derive(Clone, Debug)]
pub struct RaftServer {
    /// The local node's id, its cluster's id, and the node that handles the requests. `None` until
    /// the broker has joined a cluster.
    node: Option<(NodeId, String, Arc<dyn Host>)>,
    introduce: Arc<dyn Introduce>,
    /// A random id chosen at startup, which lets peers tell a restart from a broken connection.
    run: u64,
    /// Becomes true when the node stops. The streams then close, so peers don't consider it alive.
    stopped: watch::Receiver<bool>,
    /// Limits concurrent `ReadLog` calls.
    log_reads: Arc<Semaphore>,
    /// Limits those by offset. They are short, so they wait for their turn.
    record_reads: Arc<Semaphore>,
    /// The broker that the caller has proven to be, if its connection is authenticated.
    caller: Option<BrokerId>,
}

type Responses<T> = BoxStream<'static, Result<T, Status>>;

impl RaftServer {
    /// Creates a service for a broker that has not joined a cluster. It responds to handshakes and
    /// rejects everything else.
    #[must_use]
    pub fn unformed(introduce: Arc<dyn Introduce>) -> Self {
        let (stopped, log_reads) = (watch::channel(false).1, Arc::new(Semaphore::new(0)));
        Self {
            node: None,
            introduce,
            run: 0,
            stopped,
            record_reads: Arc::clone(&log_reads),
            log_reads,
            caller: None,
        }
    }

    pub(crate) fn new(
        me: NodeId,
        cluster_id: String,
        groups: Arc<dyn Host>,
        introduce: Arc<dyn Introduce>,
        run: u64,
        stopped: watch::Receiver<bool>,
    ) -> Self {
        let log_reads = Arc::new(Semaphore::new(LOG_READS_MAX));
        Self {
            node: Some((me, cluster_id, groups)),
            introduce,
            run,
            stopped,
            log_reads,
            record_reads: Arc::new(Semaphore::new(LOG_READS_MAX)),
            caller: None,
        }
    }

    /// Returns the service for a caller that has proven to be broker `caller`. It rejects requests
    /// that claim to come from another broker. `None` means that nothing was proven.
    #[must_use]
    pub fn for_caller(self, caller: Option<BrokerId>) -> Self {
        Self { caller, ..self }
    }

    fn check_caller(&self, claimed: BrokerId) -> Result<(), Status> {
        match self.caller.filter(|caller| *caller != claimed) {
            Some(caller) => Err(Status::permission_denied(format!(
                "the caller claims to be broker {claimed}, but its certificate names broker {caller}"
            ))),
            None => Ok(()),
        }
    }

    /// Serves one `Exchange` call, the long-lived gRPC stream on which a peer sends the Raft
    /// requests of all Raft groups. `incoming` may be any stream of already decoded messages.
    ///
    /// # Errors
    /// The caller addressed another cluster or node, or is fenced, or this broker has not joined a
    /// cluster or is stopping.
    pub async fn serve_exchange(
        &self,
        mut incoming: impl Stream<Item = Result<v1::ExchangeRequest, Status>> + Send + Unpin + 'static,
    ) -> Result<Responses<ExchangeResponse>, Status> {
        let first = incoming.next().await.transpose()?;
        let hello = first.as_ref().and_then(|first| first.hello.as_ref());
        let groups = self.admit(hello)?;
        let from = NodeId::from_u64(hello.map_or(0, |hello| hello.from));

        let run = self.run;
        let mut stopped = self.stopped.clone();
        // This queue of responses needs no bound of its own, because it holds only one response per
        // outstanding request. An append stream has at most `STREAM_WINDOW` outstanding requests,
        // and all other responses are small. If the calling broker stops reading responses, its
        // liveness probes time out and it closes the connection.
        let (responses, queued) = mpsc::channel(mpsc::UNBOUNDED);
        tokio::spawn(async move {
            let mut demux = Demux::new(run, from, Arc::clone(&groups), responses);
            loop {
                let message = tokio::select! {
                    biased;
                    // This branch also fires if the node is dropped without being stopped, because
                    // that closes the `stopped` channel.
                    _ = stopped.wait_for(|stopped| *stopped) => return,
                    message = incoming.next() => message,
                };
                let Some(Ok(message)) = message else { return };
                if groups.peers().fence.is_fenced(from) {
                    return;
                }
                for request in message.requests {
                    if let Err(reason) = demux.route(request) {
                        debug!(%reason, "closing a peer's stream after a protocol violation");
                        return;
                    }
                }
            }
        });
        Ok(Box::pin(batches(queued, |_| 0).map(|responses| Ok(ExchangeResponse { responses }))))
    }

    /// Checks the caller's identity. Rejects a caller that was declared permanently lost, or that
    /// addressed another cluster or node.
    fn admit(&self, hello: Option<&v1::StreamHello>) -> Result<Arc<dyn Host>, Status> {
        let hello = hello.ok_or_else(|| {
            Status::invalid_argument(
                "the calling broker did not identify itself in its first message",
            )
        })?;
        let from = NodeId::from_u64(hello.from);
        self.check_caller(from.broker)?;
        let Some((me, cluster_id, groups)) = &self.node else {
            self.introduce.notice_caller(hello);
            return Err(Status::unavailable("this broker has not joined a cluster yet"));
        };
        if *self.stopped.borrow() {
            return Err(Status::unavailable("this broker is stopping"));
        }
        if hello.cluster_id != *cluster_id {
            return Err(Status::failed_precondition(format!(
                "the caller belongs to cluster {}, but this broker belongs to cluster {cluster_id}",
                hello.cluster_id
            )));
        }
        if hello.to != me.to_u64() {
            return Err(Status::failed_precondition(format!(
                "the caller expected node {}, but this is node {me}",
                NodeId::from_u64(hello.to)
            )));
        }
        if groups.peers().fence.is_fenced(from) {
            let mut status = Status::permission_denied(format!(
                "broker {} was declared lost for good and cannot rejoin the cluster with its old data",
                from.broker
            ));
            status.metadata_mut().insert(FENCED, MetadataValue::from_static("1"));
            return Err(status);
        }
        if !hello.address.is_empty() {
            groups.peers().record_caller(from, &hello.address);
        }
        Ok(Arc::clone(groups))
    }
}

#[tonic::async_trait]
impl RaftService for RaftServer {
    async fn introduce(
        &self,
        request: Request<v1::IntroduceRequest>,
    ) -> Result<Response<v1::IntroduceResponse>, Status> {
        self.check_caller(BrokerId(request.get_ref().broker_id))?;
        Ok(Response::new(self.introduce.introduce(request.get_ref())))
    }

    async fn exchange(
        &self,
        request: Request<Streaming<v1::ExchangeRequest>>,
    ) -> Result<Response<Responses<ExchangeResponse>>, Status> {
        self.serve_exchange(request.into_inner()).await.map(Response::new)
    }

    async fn read_log(
        &self,
        request: Request<v1::ReadLogRequest>,
    ) -> Result<Response<Responses<v1::ReadLogResponse>>, Status> {
        let request = request.into_inner();
        let groups = self.admit(request.hello.as_ref())?;
        let group = wire::group(&request.group);
        let group = group.map_err(|err| Status::invalid_argument(err.to_string()))?;
        let handler = groups.handler(group);
        if request.by_offset {
            let handler = handler.ok_or_else(|| Status::unavailable(not_here(group)))?;
            let _permit = self.record_reads.acquire().await;
            let response = read_records::serve(&*handler, groups.peers(), &request).await?;
            return Ok(Response::new(Box::pin(ReceiverStream::new(response))));
        }
        // A replica that is catching up after a power loss may serve a bounded range of entries. It
        // must not serve a request for the whole rest of the log, which only the leader can answer.
        let behind = || groups.catch_up_log(group).filter(|_| request.until.is_some());
        let log = handler.as_ref().map(|handler| handler.log()).or_else(behind);
        let log = log.ok_or_else(|| Status::unavailable(not_here(group)))?;
        // A request for the header alone reads nothing, and must work while repairs hold all permits.
        let permits = u32::from(request.until != Some(request.from));
        let permit = Arc::clone(&self.log_reads).try_acquire_many_owned(permits);
        let busy = |_| {
            Status::resource_exhausted(
                "this broker is already sending its logs to too many other replicas; retry later",
            )
        };
        let response = read_log::serve(handler, log, &*groups, permit.map_err(busy)?, &request);
        Ok(Response::new(Box::pin(ReceiverStream::new(response))))
    }

    async fn survey(
        &self,
        request: Request<v1::SurveyRequest>,
    ) -> Result<Response<v1::SurveyResponse>, Status> {
        let request = request.into_inner();
        let groups = self.admit(request.hello.as_ref())?;
        groups.survey(request).await.map(Response::new)
    }

    async fn install_snapshot(
        &self,
        request: Request<Streaming<v1::InstallSnapshotRequest>>,
    ) -> Result<Response<v1::InstallSnapshotResponse>, Status> {
        let mut incoming = request.into_inner();
        let malformed = |what: &dyn fmt::Display| Status::invalid_argument(what.to_string());
        let first = incoming.next().await.transpose()?.and_then(|first| first.header);
        let header =
            first.ok_or_else(|| malformed(&"the snapshot does not begin with a header"))?;
        let groups = self.admit(header.hello.as_ref())?;
        let group = wire::group(&header.group).map_err(|err| malformed(&err))?;
        let vote = wire::vote_in(header.vote).map_err(|err| malformed(&err))?;
        if header.bytes > SNAPSHOT_BYTES_MAX {
            return Err(malformed(&"snapshot is too large"));
        }
        let mut bytes = bytes::BytesMut::with_capacity(header.bytes as usize);
        while let Some(part) = incoming.next().await.transpose()? {
            if (bytes.len() + part.data.len()) as u64 > header.bytes {
                return Err(malformed(&"snapshot is longer than its header says"));
            }
            bytes.extend_from_slice(&part.data);
        }
        let start = Checkpoint::decode(&bytes.freeze()).map_err(|err| malformed(&err))?;
        let handler = groups.handler(group).ok_or_else(|| Status::unavailable(not_here(group)))?;
        let segments = header.segments.into_iter().map(Offset).collect();
        let data = SnapshotData { segments, segment_bytes: header.segment_bytes, ..start.into() };
        let bounds = header.start.map(wire::start_in);
        handler.start().learn(Term(vote.leader_id.term), bounds);
        // Installing an incomplete snapshot would delete this replica's copy of the missing records.
        let checked = bounds.map_or(Ok(()), |bounds| bounds.check(data.first_offset()));
        checked.map_err(|missing| malformed(&missing))?;
        let vote = handler.install(vote, data).await.map_err(Status::unavailable)?;
        Ok(Response::new(v1::InstallSnapshotResponse { vote: Some(wire::vote_out(&vote)) }))
    }
}

pub(super) fn not_here(group: RaftGroupId) -> String {
    format!("this broker has no open replica of {group}")
}
