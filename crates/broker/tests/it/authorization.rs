//! Every public RPC is authorized on the broker where it enters.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use futures_util::stream::{self, Stream, StreamExt};
use prost::Message;
use prost_types::FileDescriptorSet;
use tidelog_broker::access::{Authorizer, Caller, Operation, Resource};
use tidelog_broker::{Broker, Environment};
use tidelog_proto::v1::group_service_client::GroupServiceClient;
use tidelog_proto::v1::log_service_client::LogServiceClient;
use tidelog_proto::v1::topic_admin_service_client::TopicAdminServiceClient;
use tidelog_proto::v1::*;
use tidelog_types::ErrorCode;
use tonic::transport::Channel;
use tonic::{Response, Status, Streaming};

use crate::cluster::Cluster;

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
    let committed = groups.commit_offsets(commit()).await.unwrap().into_inner();
    assert!(
        matches!(committed.results[0].result, Some(commit_offsets_result::Result::Committed(_))),
        "{committed:?}"
    );
    (cluster, rules)
}

fn partition() -> TopicPartition {
    TopicPartition { topic: TOPIC.into(), partition: 0 }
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

fn subscription() -> Option<Subscription> {
    Some(Subscription { topics: vec![TOPIC.into()], ..Default::default() })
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

/// The responses of the RPCs that a test has called.
#[derive(Default)]
struct Walk(BTreeSet<String>);

impl Walk {
    /// Asserts that the whole call, or its only item, was denied.
    #[track_caller]
    fn denied<T: std::fmt::Debug>(&mut self, rpc: &str, result: Result<Response<T>, Status>) {
        self.0.insert(rpc.to_owned());
        match result {
            Ok(response) => {
                let shown = format!("{:?}", response.get_ref());
                assert!(shown.contains("_AUTHORIZATION_FAILED"), "{rpc} was allowed: {shown}");
                assert!(!shown.contains("127.0.0.1"), "{rpc} reveals brokers: {shown}");
            }
            Err(status) => {
                assert_eq!(status.code(), tonic::Code::PermissionDenied, "{rpc}: {status}")
            }
        }
    }

    /// Asserts that the call returned nothing.
    #[track_caller]
    fn empty<T: Message + Default + PartialEq + std::fmt::Debug>(
        &mut self,
        rpc: &str,
        result: Result<Response<T>, Status>,
    ) {
        self.0.insert(rpc.to_owned());
        assert_eq!(result.unwrap().into_inner(), T::default(), "{rpc}");
    }

    /// The group calls that name a topic.
    async fn group_calls_with_topics(&mut self, channel: Channel) {
        let mut groups = GroupServiceClient::new(channel);
        let (group_id, partitions) = (|| GROUP.to_owned(), || vec![partition()]);
        let join = HeartbeatRequest {
            group_id: group_id(),
            member_id: "m".into(),
            subscription: subscription(),
            ..Default::default()
        };
        self.denied("Heartbeat", groups.heartbeat(join).await);
        self.denied("CommitOffsets", groups.commit_offsets(commit()).await);
        let request = FetchOffsetsRequest { group_id: group_id(), partitions: partitions() };
        self.denied("FetchOffsets", groups.fetch_offsets(request).await);
        let request = DeleteOffsetsRequest { group_id: group_id(), partitions: partitions() };
        self.denied("DeleteOffsets", groups.delete_offsets(request).await);
        let targets = vec![SeekTarget { topic: TOPIC.into(), ..Default::default() }];
        let request = SeekGroupRequest { group_id: group_id(), targets, ..Default::default() };
        self.denied("SeekGroup", groups.seek_group(request).await);
        let start = Some(OffsetBound::Earliest.into());
        let open = SubscribeOpen {
            group_id: group_id(),
            subscription: subscription(),
            start,
            ..Default::default()
        };
        let open = SubscribeRequest { request: Some(subscribe_request::Request::Open(open)) };
        self.denied("Subscribe", first(groups.subscribe(stream::iter([open])).await).await);
    }
}

/// A request or item that names `TOPIC` and leaves its other fields at their defaults.
macro_rules! of_topic {
    ($message:ident) => {
        $message { topic: TOPIC.into(), ..Default::default() }
    };
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_public_rpc_is_denied_or_empty_when_nothing_is_allowed() {
    let (mut cluster, rules) = start(1).await;
    rules.set(|_| false);
    let mut walk = Walk::default();

    let mut metadata = cluster.metadata(1).await;
    walk.denied("DescribeCluster", metadata.describe_cluster(DescribeClusterRequest {}).await);
    let request = DescribeTopicsRequest { topics: vec![TOPIC.into()], include_configs: true };
    walk.denied("DescribeTopics", metadata.describe_topics(request).await);
    walk.empty("ListTopics", metadata.list_topics(ListTopicsRequest::default()).await);

    let mut log = cluster.log(1).await;
    walk.denied("Produce", first(log.produce(produce()).await).await);
    walk.denied("Fetch", first(log.fetch(fetch()).await).await);
    walk.denied("ProduceRecords", log.produce_records(produce_records()).await);
    walk.denied("FetchRecords", log.fetch_records(of_topic!(FetchRecordsRequest)).await);
    walk.denied("InitProducer", log.init_producer(InitProducerRequest::default()).await);
    let request =
        ListOffsetsRequest { items: vec![of_topic!(ListOffsetsItem)], unconfirmed: false };
    walk.denied("ListOffsets", log.list_offsets(request).await);

    walk.group_calls_with_topics(cluster.channel(1).await).await;
    let mut groups = GroupServiceClient::new(cluster.channel(1).await);
    let request = LeaveGroupRequest { group_id: GROUP.into(), member_id: "m".into() };
    walk.denied("LeaveGroup", groups.leave_group(request).await);
    walk.denied(
        "DescribeGroup",
        groups.describe_group(DescribeGroupRequest { group_id: GROUP.into() }).await,
    );
    walk.denied(
        "DeleteGroup",
        groups.delete_group(DeleteGroupRequest { group_id: GROUP.into() }).await,
    );
    walk.empty("ListGroups", groups.list_groups(ListGroupsRequest {}).await);

    let mut topics = TopicAdminServiceClient::new(cluster.channel(1).await);
    walk.denied(
        "SetReplicationFactor",
        topics.set_replication_factor(of_topic!(SetReplicationFactorRequest)).await,
    );
    walk.denied(
        "DescribeTopicDefaults",
        topics.describe_topic_defaults(DescribeTopicDefaultsRequest {}).await,
    );
    walk.denied(
        "AlterTopicDefaults",
        topics.alter_topic_defaults(AlterTopicDefaultsRequest::default()).await,
    );

    let mut admin = cluster.admin(1).await;
    macro_rules! admin {
        ($($rpc:literal $method:ident $request:ident { $($field:ident: $value:expr)? };)*) => {$(
            #[allow(clippy::needless_update, reason = "some requests have no other field")]
            let request = $request { $($field: $value,)? ..Default::default() };
            walk.denied($rpc, admin.$method(request).await);
        )*};
    }
    let new_topic = NewTopic { name: "new".into(), ..Default::default() };
    admin! {
        "CreateTopics" create_topics CreateTopicsRequest { topics: vec![new_topic] };
        "CreatePartitions" create_partitions CreatePartitionsRequest { topics: vec![of_topic!(NewPartitions)] };
        "DeleteTopics" delete_topics DeleteTopicsRequest { topics: vec![TOPIC.into()] };
        "AlterConfigs" alter_configs AlterConfigsRequest { topics: vec![of_topic!(TopicConfigs)] };
        "TransferLeader" transfer_leader TransferLeaderRequest { items: vec![of_topic!(TransferLeaderItem)] };
        "TrimPartitions" trim_partitions TrimPartitionsRequest { items: vec![of_topic!(TrimPartitionsItem)] };
        "MovePartitions" move_partitions MovePartitionsRequest { items: vec![of_topic!(MovePartitionsItem)] };
        "DescribePartitionRaft" describe_partition_raft DescribePartitionRaftRequest { partitions: vec![partition()] };
        "ScrubPartition" scrub_partition ScrubPartitionRequest { partition: Some(partition()) };
        "ClusterHealth" cluster_health ClusterHealthRequest {};
        "UnsafeRecover" unsafe_recover UnsafeRecoverRequest {};
        "RebalancePartitions" rebalance_partitions RebalancePartitionsRequest {};
        "DrainBroker" drain_broker DrainBrokerRequest {};
        "RemoveBroker" remove_broker RemoveBrokerRequest {};
        "FinalizeUpgrade" finalize_upgrade FinalizeUpgradeRequest {};
        "DescribeReplicas" describe_replicas DescribeReplicasRequest {};
        "CanStop" can_stop CanStopRequest {};
        "DescribeConfiguration" describe_configuration DescribeConfigurationRequest {};
        "SetLogLevel" set_log_level SetLogLevelRequest {};
    }

    let files = FileDescriptorSet::decode(tidelog_proto::FILE_DESCRIPTOR_SET).unwrap().file;
    let methods =
        files.into_iter().flat_map(|file| file.service).flat_map(|service| service.method);
    let public: BTreeSet<_> = methods.map(|method| method.name().to_owned()).collect();
    assert_eq!(walk.0, public, "every RPC needs an authorization rule, and a call in this test");
    cluster.stop_all().await;
}

/// Two of the three brokers must forward to the coordinator, which trusts them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn group_calls_check_their_topics_before_they_are_forwarded() {
    let (mut cluster, rules) = start(3).await;
    rules.set(|resource| !matches!(resource, Resource::Topic(_)));
    for id in 1..=3 {
        Walk::default().group_calls_with_topics(cluster.channel(id).await).await;
        let mut groups = GroupServiceClient::new(cluster.channel(id).await);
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
