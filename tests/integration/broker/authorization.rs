//! An `Authorizer` that a program installs. `security::matrix` covers every call with ACLs.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use futures_util::stream::{self, Stream, StreamExt};
use tidelog_broker::access::{Authorizer, Caller, Operation, Resource};
use tidelog_broker::{Broker, Environment};
use tidelog_proto::v1::group_service_client::GroupServiceClient;
use tidelog_proto::v1::log_service_client::LogServiceClient;
use tidelog_proto::v1::*;
use tidelog_types::ErrorCode;
use tonic::transport::Channel;
use tonic::{Response, Status, Streaming};

use crate::cluster::{Cluster, eventually};

const TOPIC: &str = "orders";
const GROUP: &str = "billing";

type Rule = fn(Resource<'_>) -> bool;

/// An authorizer whose rule a test can change. It records the client ids that it has seen.
#[derive(Debug)]
struct Rules {
    allows: Mutex<Rule>,
    client_ids: Mutex<BTreeSet<String>>,
}

impl Rules {
    fn set(&self, rule: Rule) {
        *self.allows.lock().unwrap() = rule;
    }
}

impl Authorizer for Rules {
    fn allows(&self, caller: &Caller, _: Operation, resource: Resource<'_>) -> bool {
        self.client_ids.lock().unwrap().insert(caller.client_id.clone());
        self.allows.lock().unwrap()(resource)
    }
}

/// Starts brokers that allow everything, with one record in `TOPIC` and an offset in `GROUP`.
async fn start(brokers: u32) -> (Cluster, Arc<Rules>) {
    let rules = Arc::new(Rules { allows: Mutex::new(|_| true), client_ids: Mutex::default() });
    let mut cluster = Cluster::prepare(brokers).await;
    for seat in &mut cluster.seats {
        let env = Environment::system(&seat.config).unwrap();
        let builder = Broker::builder(seat.config.clone(), env).authorizer(rules.clone());
        seat.broker = Some(builder.start().await.unwrap());
    }
    cluster.ready().await;
    cluster.create_topic(1, TOPIC, 1, brokers).await;
    cluster.log(1).await.produce_records(produce_records()).await.unwrap();
    let mut groups = GroupServiceClient::new(cluster.channel(1).await);
    let is_elected = async || groups.commit_offsets(commit()).await.is_ok();
    eventually("the group has a coordinator", is_elected).await;
    let committed = groups.commit_offsets(commit()).await.unwrap().into_inner();
    assert!(
        matches!(committed.results[0].result, Some(commit_offsets_result::Result::Committed(_))),
        "{committed:?}"
    );
    (cluster, rules)
}

fn produce_records() -> ProduceRecordsRequest {
    ProduceRecordsRequest {
        topic: TOPIC.into(),
        records: vec![Record::default()],
        ..Default::default()
    }
}

fn commit() -> CommitOffsetsRequest {
    let offsets = vec![OffsetCommit { topic: TOPIC.into(), ..Default::default() }];
    CommitOffsetsRequest { group_id: GROUP.into(), offsets, ..Default::default() }
}

fn produce() -> impl Stream<Item = ProduceRequest> {
    stream::iter([ProduceRequest { topic: TOPIC.into(), ..Default::default() }])
}

fn fetch() -> impl Stream<Item = FetchRequest> {
    let start = Some(OffsetBound::Earliest.into());
    let open = FetchOpen { topic: TOPIC.into(), start, max_wait_ms: 100, ..Default::default() };
    stream::iter([FetchRequest { request: Some(fetch_request::Request::Open(open)) }])
        .chain(stream::pending())
}

async fn first<T>(call: Result<Response<Streaming<T>>, Status>) -> Result<Response<T>, Status> {
    Ok(Response::new(call?.into_inner().message().await?.unwrap()))
}

/// Two of the three brokers must forward to the coordinator, which trusts them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn group_calls_check_their_topics_before_they_are_forwarded() {
    let (mut cluster, rules) = start(3).await;
    rules.set(|resource| !matches!(resource, Resource::Topic(_)));
    for id in 1..=3 {
        let mut groups = GroupServiceClient::new(cluster.channel(id).await);
        let denied = groups.commit_offsets(commit()).await.unwrap_err();
        assert_eq!(denied.code(), tonic::Code::PermissionDenied);
        let all = FetchOffsetsRequest { group_id: GROUP.into(), partitions: Vec::new() };
        assert_eq!(groups.fetch_offsets(all).await.unwrap().into_inner().offsets, []);
        let described =
            groups.describe_group(DescribeGroupRequest { group_id: GROUP.into() }).await;
        assert_eq!(described.unwrap().into_inner().offsets, []);
    }
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pages_of_topics_skip_hidden_ones() {
    let (mut cluster, rules) = start(1).await;
    for name in ["a", "b-hidden", "c-hidden", "d-hidden", "e"] {
        cluster.create_topic(1, name, 1, 1).await;
    }
    rules.set(|resource| !matches!(resource, Resource::Topic(name) if name.ends_with("hidden")));
    let mut metadata = cluster.metadata(1).await;
    for (after, name, more) in [("", "a", true), ("a", "e", true), ("e", TOPIC, false)] {
        let request = ListTopicsRequest { after: after.into(), max_topics: 1 };
        let page = metadata.list_topics(request).await.unwrap().into_inner();
        let names: Vec<_> = page.topics.iter().map(|topic| topic.name.as_str()).collect();
        assert_eq!((names, page.more), (vec![name], more));
    }
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn streams_see_request_headers_and_a_revoked_permission() {
    let (mut cluster, rules) = start(1).await;
    let address = format!("http://{}", cluster.seat(1).config.listener.client.bind);
    let client = |name: &str| {
        let endpoint = Channel::from_shared(address.clone()).unwrap();
        LogServiceClient::new(endpoint.user_agent(name).unwrap().connect_lazy())
    };
    first(client("the-producer").produce(produce()).await).await.unwrap();
    let mut consumer = client("the-consumer");
    let mut responses = consumer.fetch(fetch()).await.unwrap().into_inner();
    for name in ["the-producer", "the-consumer"] {
        assert!(rules.client_ids.lock().unwrap().iter().any(|id| id.starts_with(name)), "{name}");
    }

    rules.set(|_| false);
    let status = loop {
        match responses.message().await {
            Ok(response) => assert!(response.is_some(), "the stream ended without an error"),
            Err(status) => break status,
        }
    };
    let error = Error::from_status(&status).unwrap();
    assert_eq!(error.error_code(), Ok(ErrorCode::TopicAuthorizationFailed));
    cluster.stop_all().await;
}
