//! An ack that reaches the leader after the follower has lost the acked entries.
//!
//! Acks and heartbeat responses travel on separate streams, so the leader can learn of the loss
//! first. A scripted follower forces that order.

use std::pin::Pin;
use std::sync::{Arc, Mutex};

use futures_util::FutureExt;
use tidelog_proto::v1::raft_request::Body as RequestBody;
use tidelog_proto::v1::raft_response::Body as ResponseBody;
use tidelog_proto::v1::raft_service_server::{RaftService, RaftServiceServer};
use tidelog_proto::v1::{self, ExchangeRequest, ExchangeResponse, RaftLogId, RaftResponse};
use tidelog_types::NodeId;
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_stream::wrappers::{TcpListenerStream, UnboundedReceiverStream};
use tokio_stream::{Stream, StreamExt};
use tonic::{Request, Response, Status, Streaming};

use crate::cluster::{Cluster, TIMEOUT, Timings, until};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_ack_from_before_a_log_reversion_does_not_count_toward_the_quorum() {
    let mut cluster = Cluster::simulated(3, Timings::Patient).await;
    let leader = cluster.leader().await;
    let followers: Vec<NodeId> = cluster.ids().into_iter().filter(|id| *id != leader).collect();
    let (scripted, absent) = (followers[0], followers[1]);
    let partition = cluster.partition(leader).clone();
    let last = || partition.raft_status().last.unwrap().index.0;
    let matched = || partition.raft_status().matched[&scripted].map(|index| index.0);
    // The leader searches for the end of a follower's log eight entries at a time. With this many
    // entries, the search takes several requests, and the last one reaches past the committed ones.
    let mut sequence = 0;
    while last() < 18 {
        cluster.produce(sequence, &[format!("record {sequence}")]).await;
        sequence += 1;
    }
    let committed = last();
    until("the follower has the whole log", || matched() == Some(committed)).await;
    cluster.kill(scripted).await;
    let follower = Follower::start(&cluster, scripted, committed).await;
    cluster.kill(absent).await;
    let mut pending = cluster.enqueue(leader, sequence).await;

    follower.with(|script| (script.last, script.withholds) = (committed - 1, Some(committed + 1)));
    until("the follower has the new entry", || follower.with(|script| script.ack.is_some())).await;
    until("the leader knows of earlier entries", || matched().is_some()).await;
    follower.with(|script| script.last = 0);
    until("a heartbeat reveals that the entries are lost", || matched().is_none()).await;

    let (stream, ack) = follower.with(|script| script.ack.take()).unwrap();
    stream.send(ack).unwrap();
    let heartbeats = || follower.with(|script| script.heartbeats);
    let before = heartbeats();
    until("the leader has had time to read the ack", || heartbeats() >= before + 2).await;
    assert_eq!(partition.raft_status().committed.unwrap().index.0, committed);
    assert!((&mut pending).now_or_never().is_none(), "acked with a copy on one disk of three");

    cluster.restart(absent).await;
    timeout(TIMEOUT, pending).await.unwrap().unwrap();
}

type Responses = mpsc::UnboundedSender<RaftResponse>;

/// The state of the scripted follower. Its log is a prefix of the leader's.
#[derive(Default)]
struct Script {
    last: u64,
    /// While set, the follower accepts entries. It stops at this index, and withholds that ack.
    withholds: Option<u64>,
    ack: Option<(Responses, RaftResponse)>,
    heartbeats: u32,
}

#[derive(Clone)]
struct Follower(Arc<Mutex<Script>>);

impl Follower {
    /// Listens at the address of the stopped node `id`.
    async fn start(cluster: &Cluster, id: NodeId, last: u64) -> Self {
        let follower = Self(Arc::new(Mutex::new(Script { last, ..Script::default() })));
        let address = cluster.address(id).replace("http://", "");
        let incoming = TcpListenerStream::new(TcpListener::bind(address).await.unwrap());
        let service = RaftServiceServer::new(follower.clone());
        let server = tonic::transport::Server::builder().add_service(service);
        tokio::spawn(server.serve_with_incoming(incoming));
        follower
    }

    fn with<T>(&self, change: impl FnOnce(&mut Script) -> T) -> T {
        change(&mut self.0.lock().unwrap())
    }
}

impl Script {
    fn handle(&mut self, request: v1::RaftRequest, responses: &Responses) {
        let response = |body| RaftResponse { stream: request.stream, body: Some(body) };
        let body = match request.body {
            Some(RequestBody::Probe(_)) => ResponseBody::Probe(v1::ProbeReply::default()),
            Some(RequestBody::Append(append)) => self.append(&append),
            _ => return,
        };
        if self.withholds.take_if(|index| self.last >= *index).is_some() {
            self.ack = Some((responses.clone(), response(body)));
        } else {
            drop(responses.send(response(body)));
        }
    }

    fn append(&mut self, append: &v1::AppendRequest) -> ResponseBody {
        self.heartbeats += u32::from(append.entries.is_empty());
        if let Some(prev) = append.prev.filter(|prev| prev.index > self.last) {
            return ResponseBody::Conflict(prev);
        }
        let Some(entry) = append.entries.last() else {
            return ResponseBody::Append(v1::AppendSuccess {
                has_readers: false,
                last: append.prev,
            });
        };
        if self.withholds.is_none() {
            return ResponseBody::Unavailable("the follower takes no entries".to_owned());
        }
        self.last = self.last.max(entry.index);
        let last = Some(RaftLogId { term: entry.term, index: entry.index });
        ResponseBody::Append(v1::AppendSuccess { has_readers: false, last })
    }
}

type Replies<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

#[tonic::async_trait]
impl RaftService for Follower {
    async fn exchange(
        &self,
        request: Request<Streaming<ExchangeRequest>>,
    ) -> Result<Response<Replies<ExchangeResponse>>, Status> {
        let (follower, mut messages) = (self.clone(), request.into_inner());
        let (responses, outgoing) = mpsc::unbounded_channel();
        tokio::spawn(async move {
            while let Some(Ok(message)) = messages.next().await {
                for request in message.requests {
                    follower.with(|script| script.handle(request, &responses));
                }
            }
        });
        let outgoing = UnboundedReceiverStream::new(outgoing);
        let message = |response| Ok(ExchangeResponse { responses: vec![response] });
        Ok(Response::new(Box::pin(outgoing.map(message))))
    }
}
