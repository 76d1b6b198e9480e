//! The other end of the streams: the gRPC service, whom it lets in, and what it needs of the groups.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use openraft::errors::Fatal;
use openraft::raft::{
    AppendEntriesRequest, StreamAppendResult, TransferLeaderRequest, VoteRequest, VoteResponse,
};
use tidelog_log::{Log, StartPoint};
use tidelog_proto::v1::raft_service_server::RaftService;
use tidelog_proto::v1::{self, ExchangeResponse, RaftResponse};
use tidelog_types::{GroupId, LogIndex, LogPosition, NodeId, Term, Timestamp};
use tokio::sync::{Semaphore, mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;
use tokio_stream::{Stream, StreamExt};
use tonic::metadata::MetadataValue;
use tonic::{Request, Response, Status, Streaming};
use tracing::debug;

use super::demux::Demux;
use super::reachability::Reachability;
use super::{REQUESTS_PER_MESSAGE, reading, wire};
use crate::config::{TypeConfig, Vote};
use crate::executor::Executor;
use crate::pulse::Pulse;

/// Messages of answers handed to HTTP/2 ahead of what it has sent.
const MESSAGES_AHEAD: usize = 4;

/// The largest start point in bytes that is taken from the wire.
pub(super) const SNAPSHOT_BYTES_MAX: u64 = 256 * 1024 * 1024;

/// Calls of `ReadLog` that are answered at a time: repair must not take the disk from everybody else.
const READINGS_MAX: usize = 4;

/// What the refusal of a node that was shut out carries: on hearing it, that node ends.
pub(super) const SHUT_OUT: &str = "tidelog-shut-out";

/// One group, as the streams reach it.
pub(crate) trait Port: Send + Sync + fmt::Debug {
    /// Appends in order; answers in order; ends after an error.
    fn append(
        &self,
        input: BoxStream<'static, AppendEntriesRequest<TypeConfig>>,
    ) -> BoxStream<'static, Result<StreamAppendResult<TypeConfig>, Fatal<TypeConfig>>>;
    /// The leader by `vote` was told that the entry at `acked` is here.
    fn must_hold(&self, vote: Vote, acked: LogPosition);
    /// Answers a vote.
    fn vote(
        &self,
        request: VoteRequest<TypeConfig>,
    ) -> BoxFuture<'static, Result<VoteResponse<TypeConfig>, String>>;
    /// Answers a pre-vote.
    fn pre_vote(
        &self,
        request: VoteRequest<TypeConfig>,
    ) -> BoxFuture<'static, Result<VoteResponse<TypeConfig>, String>>;
    /// Takes leadership over from a leader that agrees.
    fn transfer(
        &self,
        request: TransferLeaderRequest<TypeConfig>,
    ) -> BoxFuture<'static, Result<(), String>>;
    /// Stands for election past the lease of the present leader.
    fn campaign(&self) -> BoxFuture<'static, Result<(), String>>;
    /// Installs a start point.
    fn install(&self, vote: Vote, start: StartPoint) -> BoxFuture<'static, Result<Vote, String>>;
    /// The vote by which this replica leads, once a quorum has confirmed that it does.
    fn confirm(&self) -> BoxFuture<'static, Result<Vote, String>>;
    /// The log.
    fn log(&self) -> Arc<Log>;
    /// Sleeps under `leader` of `term`, whose last entry is at `last` and whose `list` names the group, or sleeps on;
    /// `false` when it does not.
    fn sleep_under(&self, leader: NodeId, term: Term, last: LogIndex, list: u64) -> bool;
}

/// Finds the groups of this node.
pub(crate) trait Groups: Send + Sync + fmt::Debug + 'static {
    /// The group's port; `None` when it is not served here.
    fn port(&self, group: GroupId) -> Option<Arc<dyn Port>>;

    /// The log of a replica that is out because it has to catch up, if it is open.
    fn log_behind(&self, group: GroupId) -> Option<Arc<Log>>;

    /// A node that calls says where it listens.
    fn met(&self, node: NodeId, address: &str);

    /// Where logs are read for others.
    fn executor(&self) -> Arc<dyn Executor>;

    /// Whether `node` was declared lost for good.
    fn is_shut_out(&self, node: NodeId) -> bool;

    /// How far replicas are here, after nodes were shut out.
    fn survey(&self, asked: v1::SurveyRequest)
    -> BoxFuture<'_, Result<v1::SurveyResponse, Status>>;

    /// What is known of the beats with other nodes.
    fn pulse(&self) -> &Pulse;

    /// Which nodes cannot connect to which.
    fn reachability(&self) -> &Reachability;

    /// The wall clock.
    fn clock(&self) -> Timestamp;

    /// Whether it is far ahead of others, and nobody can tell whose is right.
    fn is_clock_in_doubt(&self) -> bool;

    /// Whether the disk is nearly full, hangs or fails.
    fn is_low_on_space(&self) -> bool;

    /// Whether there is room for more records, of whichever group.
    fn takes_records(&self) -> bool;

    /// Whether something here waits for room on the disk, the votes maybe.
    fn is_full(&self) -> bool;
}

/// Answers who this broker is, in every phase of its life.
pub trait Introduce: Send + Sync + fmt::Debug + 'static {
    /// Who this broker is, told to a broker that asks.
    fn introduce(&self, asker: &v1::IntroduceRequest) -> v1::IntroduceResponse;
}

/// The gRPC service of the streams.
#[derive(Clone, Debug)]
pub struct RaftServer {
    me: Option<(NodeId, String)>,
    groups: Option<Arc<dyn Groups>>,
    introduce: Arc<dyn Introduce>,
    /// Drawn at start; tells a restart from a broken connection.
    run: u64,
    /// Turns true when the node stops: streams end, so that no peer takes it for alive.
    stopped: watch::Receiver<bool>,
    /// Places of calls that read a log.
    reading: Arc<Semaphore>,
}

impl RaftServer {
    /// A service that introduces itself and refuses everything else: before formation.
    #[must_use]
    pub fn unformed(introduce: Arc<dyn Introduce>) -> Self {
        let (stopped, reading) = (watch::channel(false).1, Arc::new(Semaphore::new(0)));
        Self { me: None, groups: None, introduce, run: 0, stopped, reading }
    }

    pub(crate) fn new(
        me: NodeId,
        cluster_id: String,
        groups: Arc<dyn Groups>,
        introduce: Arc<dyn Introduce>,
        run: u64,
        stopped: watch::Receiver<bool>,
    ) -> Self {
        let reading = Arc::new(Semaphore::new(READINGS_MAX));
        Self { me: Some((me, cluster_id)), groups: Some(groups), introduce, run, stopped, reading }
    }

    /// Serves one call of `Exchange`, however its messages were framed.
    ///
    /// # Errors
    /// The caller means another cluster or another node, or this one serves no groups.
    pub async fn converse(
        &self,
        mut incoming: impl Stream<Item = Result<v1::ExchangeRequest, Status>> + Send + Unpin + 'static,
    ) -> Result<<Self as RaftService>::ExchangeStream, Status> {
        let first = incoming.next().await.transpose()?;
        let hello = first.as_ref().and_then(|first| first.hello.as_ref());
        let groups = self.admit(hello)?;
        let from = NodeId::from_u64(hello.map_or(0, |hello| hello.from));

        let run = self.run;
        let mut stopped = self.stopped.clone();
        let (answers, answered) = mpsc::unbounded_channel();
        let (messages, outgoing) = mpsc::channel(MESSAGES_AHEAD);
        tokio::spawn(gather(answered, messages));
        tokio::spawn(async move {
            let mut demux = Demux::new(run, from, Arc::clone(&groups), answers);
            loop {
                let message = tokio::select! {
                    biased;
                    // The sender is gone only when the node is.
                    _ = stopped.wait_for(|stopped| *stopped) => return,
                    message = incoming.next() => message,
                };
                let Some(Ok(message)) = message else { return };
                if groups.is_shut_out(from) {
                    return;
                }
                for request in message.requests {
                    if let Err(reason) = demux.take(request) {
                        debug!(%reason, "stream refused");
                        return;
                    }
                }
            }
        });
        Ok(Box::pin(ReceiverStream::new(outgoing)))
    }

    /// Refuses a caller that means another cluster or another node.
    fn admit(&self, hello: Option<&v1::StreamHello>) -> Result<Arc<dyn Groups>, Status> {
        let hello =
            hello.ok_or_else(|| Status::invalid_argument("the stream begins without hello"))?;
        let (Some((me, cluster_id)), Some(groups)) = (&self.me, &self.groups) else {
            return Err(Status::unavailable("this broker has not joined a cluster yet"));
        };
        if *self.stopped.borrow() {
            return Err(Status::unavailable("this broker is stopping"));
        }
        if hello.cluster_id != *cluster_id {
            return Err(Status::failed_precondition(format!(
                "caller belongs to cluster {}, this broker to {cluster_id}",
                hello.cluster_id
            )));
        }
        if hello.to != me.to_u64() {
            return Err(Status::failed_precondition(format!(
                "caller looks for node {}, this is node {me}",
                NodeId::from_u64(hello.to)
            )));
        }
        let from = NodeId::from_u64(hello.from);
        if groups.is_shut_out(from) {
            let mut status = Status::permission_denied(format!(
                "broker {} was declared lost for good, and the cluster goes on without it",
                from.broker
            ));
            status.metadata_mut().insert(SHUT_OUT, MetadataValue::from_static("1"));
            return Err(status);
        }
        if !hello.address.is_empty() {
            groups.met(from, &hello.address);
        }
        Ok(Arc::clone(groups))
    }
}

#[tonic::async_trait]
impl RaftService for RaftServer {
    type ExchangeStream = Pin<Box<dyn Stream<Item = Result<ExchangeResponse, Status>> + Send>>;
    type ReadLogStream = ReceiverStream<Result<v1::ReadLogResponse, Status>>;

    async fn introduce(
        &self,
        request: Request<v1::IntroduceRequest>,
    ) -> Result<Response<v1::IntroduceResponse>, Status> {
        Ok(Response::new(self.introduce.introduce(request.get_ref())))
    }

    async fn exchange(
        &self,
        request: Request<Streaming<v1::ExchangeRequest>>,
    ) -> Result<Response<Self::ExchangeStream>, Status> {
        self.converse(request.into_inner()).await.map(Response::new)
    }

    async fn read_log(
        &self,
        request: Request<v1::ReadLogRequest>,
    ) -> Result<Response<Self::ReadLogStream>, Status> {
        let request = request.into_inner();
        let groups = self.admit(request.hello.as_ref())?;
        let group = wire::group(&request.group);
        let group = group.map_err(|err| Status::invalid_argument(err.to_string()))?;
        let port = groups.port(group);
        // What a replica out of service holds is given to who asks for so much of it, and not for the leader.
        let behind = || groups.log_behind(group).filter(|_| request.until.is_some());
        let log = port.as_ref().map(|port| port.log()).or_else(behind);
        let log = log.ok_or_else(|| Status::unavailable(not_here(group)))?;
        let place = Arc::clone(&self.reading).try_acquire_owned();
        let busy = |_| Status::resource_exhausted("this broker sends enough logs already");
        let answer = reading::answer(port, log, groups.executor(), place.map_err(busy)?, &request);
        Ok(Response::new(ReceiverStream::new(answer)))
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
        let header = first.ok_or_else(|| malformed(&"the snapshot begins without header"))?;
        let groups = self.admit(header.hello.as_ref())?;
        let group = wire::group(&header.group).map_err(|err| malformed(&err))?;
        let vote = wire::vote_in(header.vote).map_err(|err| malformed(&err))?;
        if header.bytes > SNAPSHOT_BYTES_MAX {
            return Err(malformed(&"snapshot is too large"));
        }
        let mut bytes = bytes::BytesMut::with_capacity(header.bytes as usize);
        while let Some(part) = incoming.next().await.transpose()? {
            if (bytes.len() + part.data.len()) as u64 > header.bytes {
                return Err(malformed(&"snapshot is longer than announced"));
            }
            bytes.extend_from_slice(&part.data);
        }
        let start = StartPoint::decode(&bytes.freeze()).map_err(|err| malformed(&err))?;
        let port = groups.port(group).ok_or_else(|| Status::unavailable(not_here(group)))?;
        let vote = port.install(vote, start).await.map_err(Status::unavailable)?;
        Ok(Response::new(v1::InstallSnapshotResponse { vote: Some(wire::vote_out(&vote)) }))
    }
}

pub(super) fn not_here(group: GroupId) -> String {
    format!("group {group} is not served here")
}

/// Gathers answers into messages.
async fn gather(
    mut answered: mpsc::UnboundedReceiver<RaftResponse>,
    messages: mpsc::Sender<Result<ExchangeResponse, Status>>,
) {
    loop {
        let mut responses = Vec::new();
        if answered.recv_many(&mut responses, REQUESTS_PER_MESSAGE).await == 0 {
            return;
        }
        if messages.send(Ok(ExchangeResponse { responses })).await.is_err() {
            return;
        }
    }
}
