//! Late and duplicated messages between brokers, which a single TCP connection never produces.

use tidelog_proto::v1::raft_request::Body as RequestBody;
use tidelog_proto::v1::raft_response::Body as ResponseBody;
use tidelog_proto::v1::raft_service_client::RaftServiceClient;
use tidelog_proto::v1::{
    AppendRequest, ExchangeRequest, RaftEntry, RaftLogId, RaftRequest, RaftVote, StreamHello,
};
use tidelog_types::{LogPosition, NodeId, Offset, Term};
use tokio::time::timeout;
use tokio_stream::StreamExt;
use tonic::transport::Endpoint;

use crate::cluster::{Cluster, TIMEOUT, Timings, batch, until};

fn wire(at: LogPosition) -> RaftLogId {
    RaftLogId { term: at.term.0, index: at.index.0 }
}

/// Builds an append request from `leader` in `term`, with one records entry after `prev`.
fn append(leader: NodeId, term: Term, prev: LogPosition, at: LogPosition, n: usize) -> RequestBody {
    let entry = RaftEntry {
        term: at.term.0,
        index: at.index.0,
        kind: 2,
        ordinal: n as u64,
        parts: vec![batch(n as i32, &[text(n)])],
        ..RaftEntry::default()
    };
    RequestBody::Append(AppendRequest {
        vote: Some(RaftVote { term: term.0, node: leader.to_u64(), committed: true }),
        prev: Some(wire(prev)),
        commit: None,
        entries: vec![entry],
        ..AppendRequest::default()
    })
}

fn text(n: usize) -> String {
    format!("record {n}")
}

/// Sends `ask` to `to` on a new connection and returns the response.
async fn ask(cluster: &Cluster, from: NodeId, to: NodeId, ask: RequestBody) -> ResponseBody {
    let (cluster_id, address) = (cluster.id(), String::new());
    let hello = StreamHello { cluster_id, from: from.to_u64(), to: to.to_u64(), address };
    let group = cluster.group.to_bytes().to_vec().into();
    let request = RaftRequest { group, stream: 1, body: Some(ask) };
    let message = ExchangeRequest { hello: Some(hello), requests: Vec::new() };
    let second = ExchangeRequest { hello: None, requests: vec![request] };
    // Keep the stream open until the response arrives.
    let messages = tokio_stream::iter([message, second]).chain(tokio_stream::pending());
    let channel = Endpoint::from_shared(cluster.address(to)).unwrap().connect().await.unwrap();
    let mut client = RaftServiceClient::new(channel);
    let mut answers = client.exchange(messages).await.unwrap().into_inner();
    let answer = timeout(TIMEOUT, answers.next()).await.unwrap().unwrap().unwrap();
    answer.responses.into_iter().next().unwrap().body.unwrap()
}

/// A reconnect can deliver an old request after newer ones.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn late_and_repeated_appends_change_nothing() {
    let cluster = Cluster::simulated(3, Timings::Patient).await;
    let old = cluster.leader().await;
    let last = |id| cluster.partition(id).raft_status().last.unwrap();
    let mut places = vec![last(old)];
    for n in 0..3 {
        cluster.produce(n, &[text(n as usize)]).await;
        places.push(last(old));
    }
    let old_term = places[3].term;
    let next = *cluster.ids().iter().find(|id| **id != old).unwrap();
    cluster.transfer_to(next).await;
    cluster.produce(3, &[text(3)]).await;
    let leader = cluster.leader().await;
    let term = last(leader).term;
    assert!(term > old_term);
    let to = *cluster.ids().iter().find(|id| **id != leader).unwrap();
    until("the follower has all", || last(to) == last(leader)).await;

    // A duplicate from the current leader must not truncate the entries that followed it.
    let repeated = append(leader, term, places[1], places[2], 1);
    let answer = ask(&cluster, leader, to, repeated).await;
    assert!(matches!(answer, ResponseBody::Append(_)), "{answer:?}");
    // An append from a deposed leader, at an index that it never wrote.
    let end = last(to);
    let behind = LogPosition { term: old_term, index: end.index.next() };
    let late = append(old, old_term, places[3], behind, 3);
    let answer = ask(&cluster, old, to, late).await;
    assert!(matches!(answer, ResponseBody::HigherVote(_)), "{answer:?}");

    assert_eq!(last(to), end);
    let all: Vec<String> = (0..4).map(text).collect();
    assert_eq!(cluster.read(to, Offset(4)).await, all);
    cluster.produce(4, &[text(4)]).await;
    assert_eq!(cluster.read(to, Offset(5)).await.len(), 5);
}
