//! Consumer groups through Kafka's wire protocol, one request at a time.

use std::time::{Duration, Instant};

use bytes::{Buf, Bytes};
use tidelog_broker::config::ports::free_ports;
use tidelog_broker::config::{HostPort, Span};
use tidelog_broker::{Broker, Environment};
use tidelog_kafka_wire::messages::consumer_group_heartbeat::TopicPartitions;
use tidelog_kafka_wire::messages::join_group::JoinGroupRequestProtocol;
use tidelog_kafka_wire::messages::offset_commit::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use tidelog_kafka_wire::messages::offset_delete::{
    OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};
use tidelog_kafka_wire::messages::offset_fetch::OffsetFetchRequestTopic;
use tidelog_kafka_wire::messages::sync_group::SyncGroupRequestAssignment;
use tidelog_kafka_wire::messages::*;
use tidelog_kafka_wire::{Call, code, decode_response, encode_request};
use tidelog_proto::v1::DescribeGroupRequest;
use tidelog_proto::v1::group_service_client::GroupServiceClient;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use crate::cluster::{Cluster, WAIT_MAX};

const GROUP: &str = "billing";

/// A consumer's subscription to `orders`, and the assignment of its partition 1.
const SUBSCRIPTION: &[u8] = b"\0\0\0\0\0\x01\0\x06orders\0\0\0\0";
const ASSIGNMENT: &[u8] = b"\0\0\0\0\0\x01\0\x06orders\0\0\0\x01\0\0\0\x01\0\0\0\0";

/// A cluster with Kafka listeners and the topic `orders`, which has two partitions.
struct Kafka {
    cluster: Cluster,
    ports: Vec<u16>,
}

impl Kafka {
    async fn start(brokers: u32) -> Self {
        let (mut cluster, ports) =
            (Cluster::prepare(brokers).await, free_ports(brokers as usize).unwrap());
        for (seat, port) in cluster.seats.iter_mut().zip(&ports) {
            seat.config.groups.coordinators = 1;
            let mut settings = seat.config.clone();
            settings.kafka.bind = Some(HostPort { host: "127.0.0.1".to_owned(), port: *port });
            settings.kafka.group_initial_rebalance_delay = Span::ms(0);
            let env = Environment::system(&seat.config).unwrap();
            seat.broker = Some(Broker::builder(settings, env).start().await.unwrap());
        }
        cluster.ready().await;
        cluster.create_topic(1, "orders", 2, brokers).await;
        Self { cluster, ports }
    }

    /// Sends a request to the group's coordinator, and retries while `error` says that it moved.
    async fn call<C: Call>(
        &self,
        version: i16,
        request: &C,
        error: impl Fn(&C::Response) -> i16,
    ) -> C::Response {
        let begun = Instant::now();
        loop {
            let port = self.coordinator().await.port as u16;
            match send(port, version, request).await {
                Some(response) if error(&response) != code::NOT_COORDINATOR => return response,
                _ => assert!(begun.elapsed() < WAIT_MAX, "the coordinator does not answer"),
            }
            sleep(Duration::from_millis(20)).await;
        }
    }

    async fn coordinator(&self) -> FindCoordinatorResponse {
        let request = FindCoordinatorRequest { key: GROUP.into(), ..Default::default() };
        let begun = Instant::now();
        for port in self.ports.iter().cycle() {
            match send(*port, 3, &request).await {
                Some(found) if found.error_code == code::NONE => return found,
                Some(found) => assert_eq!(found.error_code, code::COORDINATOR_NOT_AVAILABLE),
                None => {}
            }
            assert!(begun.elapsed() < WAIT_MAX, "the group has no coordinator");
        }
        unreachable!("the cluster has a broker")
    }

    async fn join(
        &self,
        version: i16,
        member: &str,
        instance: Option<&str>,
        session_ms: i32,
    ) -> JoinGroupResponse {
        let metadata = Bytes::from_static(SUBSCRIPTION);
        let request = JoinGroupRequest {
            group_id: GROUP.into(),
            session_timeout_ms: session_ms,
            rebalance_timeout_ms: 3_000,
            member_id: member.into(),
            group_instance_id: instance.map(Into::into),
            protocol_type: "consumer".into(),
            protocols: vec![JoinGroupRequestProtocol { name: "range".into(), metadata }],
            ..Default::default()
        };
        self.call(version, &request, |it| it.error_code).await
    }

    /// If the member leads the group, it gives every member the same assignment.
    async fn sync(&self, joined: &JoinGroupResponse) -> SyncGroupResponse {
        let assignments = joined.members.iter().map(|member| SyncGroupRequestAssignment {
            member_id: member.member_id.clone(),
            assignment: Bytes::from_static(ASSIGNMENT),
        });
        let request = SyncGroupRequest {
            group_id: GROUP.into(),
            generation_id: joined.generation_id,
            member_id: joined.member_id.clone(),
            assignments: assignments.collect(),
            ..Default::default()
        };
        self.call(5, &request, |it| it.error_code).await
    }

    async fn heartbeat(&self, joined: &JoinGroupResponse) -> i16 {
        let request = HeartbeatRequest {
            group_id: GROUP.into(),
            generation_id: joined.generation_id,
            member_id: joined.member_id.clone(),
            ..Default::default()
        };
        self.call(4, &request, |it| it.error_code).await.error_code
    }

    /// Commits an offset of `orders/1`.
    async fn commit(&self, member: &str, generation: i32, offset: i64) -> i16 {
        let partition = OffsetCommitRequestPartition {
            partition_index: 1,
            committed_offset: offset,
            committed_leader_epoch: 3,
            committed_metadata: Some("note".into()),
            ..Default::default()
        };
        let request = OffsetCommitRequest {
            group_id: GROUP.into(),
            generation_id_or_member_epoch: generation,
            member_id: member.into(),
            topics: vec![OffsetCommitRequestTopic {
                name: "orders".into(),
                partitions: vec![partition],
            }],
            ..Default::default()
        };
        let error = |it: &OffsetCommitResponse| it.topics[0].partitions[0].error_code;
        error(&self.call(9, &request, error).await)
    }

    async fn fetch(&self, topics: Option<Vec<OffsetFetchRequestTopic>>) -> OffsetFetchResponse {
        let request = OffsetFetchRequest { group_id: GROUP.into(), topics, ..Default::default() };
        self.call(7, &request, |it| it.error_code).await
    }

    /// Sends a KIP-848 heartbeat. Returns the member's epoch and its partitions.
    async fn consume(
        &self,
        member: &str,
        epoch: i32,
        owned: Option<&[TopicPartitions]>,
    ) -> (i32, Vec<TopicPartitions>) {
        let request = ConsumerGroupHeartbeatRequest {
            group_id: GROUP.into(),
            member_id: member.into(),
            member_epoch: epoch,
            subscribed_topic_names: (epoch == 0).then(|| vec!["orders".into()]),
            topic_partitions: owned.map(<[_]>::to_vec),
            ..Default::default()
        };
        let response = self.call(1, &request, |it| it.error_code).await;
        assert_eq!(response.error_code, code::NONE, "{response:?}");
        let topics = response.assignment.into_iter().flat_map(|it| it.topic_partitions);
        let topics =
            topics.map(|it| TopicPartitions { topic_id: it.topic_id, partitions: it.partitions });
        (response.member_epoch, topics.collect())
    }
}

/// Sends a request on a new connection. `None` if the broker is down.
async fn send<C: Call>(port: u16, version: i16, request: &C) -> Option<C::Response> {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).await.ok()?;
    let mut frame = encode_request(1, version, "test", request);
    stream.write_all(&frame.copy_to_bytes(frame.remaining())).await.ok()?;
    let size = timeout(WAIT_MAX, stream.read_u32()).await.unwrap().ok()?;
    let mut body = vec![0; size as usize];
    stream.read_exact(&mut body).await.ok()?;
    Some(decode_response(version, body.into()).unwrap().1)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_classic_group_and_its_offsets_survive_a_coordinator_failover() {
    let mut kafka = Kafka::start(3).await;
    let first = kafka.join(9, "", None, 30_000).await;
    assert_eq!(first.error_code, code::MEMBER_ID_REQUIRED);
    assert_eq!(kafka.join(9, "invented", None, 30_000).await.error_code, code::UNKNOWN_MEMBER_ID);
    let joined = kafka.join(9, &first.member_id, None, 30_000).await;
    assert_eq!((joined.generation_id, &joined.leader), (1, &first.member_id));
    assert_eq!(kafka.sync(&joined).await.assignment, ASSIGNMENT);
    assert_eq!(kafka.commit(&joined.member_id, 1, 42).await, code::NONE);

    let coordinator = kafka.coordinator().await.node_id as u32;
    kafka.cluster.seat(coordinator).broker.take().unwrap().abandon().await;
    assert_eq!(kafka.heartbeat(&joined).await, code::NONE);
    assert_eq!(kafka.sync(&joined).await.assignment, ASSIGNMENT);
    let fetched = kafka.fetch(None).await.topics.remove(0).partitions.remove(0);
    assert_eq!((fetched.committed_offset, fetched.committed_leader_epoch), (42, 3));
    assert_eq!(fetched.metadata.as_deref(), Some("note"));

    let mut grpc = GroupServiceClient::new(kafka.cluster.channel(coordinator % 3 + 1).await);
    let described = grpc.describe_group(DescribeGroupRequest { group_id: GROUP.into() }).await;
    let member = described.unwrap().into_inner().members.remove(0);
    assert_eq!((member.topics, member.holdings[0].partition), (vec!["orders".to_owned()], 1));
    kafka.cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_parked_member_outlives_its_session_timeout_and_an_absent_one_is_dropped() {
    let mut kafka = Kafka::start(1).await;
    let absent = kafka.join(3, "", None, 30_000).await;
    kafka.sync(&absent).await;
    let parked = kafka.join(3, "", None, 1_000).await;
    assert_eq!((parked.error_code, parked.generation_id, parked.members.len()), (code::NONE, 2, 1));
    assert_eq!(kafka.heartbeat(&absent).await, code::UNKNOWN_MEMBER_ID);
    kafka.cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_sends_heartbeats_but_no_assignment_is_removed() {
    let mut kafka = Kafka::start(1).await;
    let leader = kafka.join(3, "", None, 60_000).await;
    let begun = Instant::now();
    while kafka.heartbeat(&leader).await == code::NONE {
        assert!(begun.elapsed() < WAIT_MAX);
        sleep(Duration::from_millis(100)).await;
    }
    let describe = DescribeGroupsRequest { groups: vec![GROUP.into()], ..Default::default() };
    let described = kafka.call(5, &describe, |it| it.groups[0].error_code).await;
    assert_eq!(described.groups[0].group_state, "Empty");
    kafka.cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restarted_static_leader_is_kept_from_assigning_again() {
    let mut kafka = Kafka::start(1).await;
    let first = kafka.join(5, "", Some("a"), 30_000).await;
    kafka.sync(&first).await;
    let second = kafka.join(5, "", Some("a"), 30_000).await;
    assert_eq!((second.generation_id, &second.leader), (1, &first.member_id));
    let third = kafka.join(9, "", Some("a"), 30_000).await;
    assert_eq!((third.skip_assignment, &third.leader), (true, &third.member_id));
    assert_eq!(kafka.sync(&third).await.assignment, ASSIGNMENT);
    let fenced = kafka.join(5, &first.member_id, Some("a"), 30_000).await;
    assert_eq!(fenced.error_code, code::FENCED_INSTANCE_ID);
    kafka.cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn tools_change_offsets_only_once_the_group_is_empty() {
    let mut kafka = Kafka::start(1).await;
    let unknown = OffsetFetchRequestTopic { name: "unknown".into(), partition_indexes: vec![0] };
    let fetched = kafka.fetch(Some(vec![unknown])).await.topics.remove(0).partitions.remove(0);
    assert_eq!((fetched.committed_offset, fetched.error_code), (-1, code::NONE));

    let joined = kafka.join(3, "", None, 30_000).await;
    kafka.sync(&joined).await;
    let partitions = vec![OffsetDeleteRequestPartition { partition_index: 1 }];
    let topics = vec![OffsetDeleteRequestTopic { name: "orders".into(), partitions }];
    let delete_offsets = OffsetDeleteRequest { group_id: GROUP.into(), topics };
    let delete = DeleteGroupsRequest { groups_names: vec![GROUP.into()] };
    let attempt = async || {
        let reset = kafka.commit("", -1, 7).await;
        assert!(kafka.fetch(Some(Vec::new())).await.topics.is_empty());
        let offsets = kafka.call(0, &delete_offsets, |it| it.error_code).await;
        let group = kafka.call(2, &delete, |it| it.results[0].error_code).await;
        [reset, offsets.topics[0].partitions[0].error_code, group.results[0].error_code]
    };
    let refused = [code::UNKNOWN_MEMBER_ID, code::GROUP_SUBSCRIBED_TO_TOPIC, code::NON_EMPTY_GROUP];
    assert_eq!(attempt().await, refused);
    let leave = LeaveGroupRequest {
        group_id: GROUP.into(),
        member_id: joined.member_id,
        ..Default::default()
    };
    assert_eq!(kafka.call(1, &leave, |it| it.error_code).await.error_code, code::NONE);
    let list = ListGroupsRequest { states_filter: vec!["EMPTY".into()], ..Default::default() };
    assert_eq!(kafka.call(5, &list, |it| it.error_code).await.groups[0].protocol_type, "consumer");
    assert_eq!(attempt().await, [code::NONE; 3]);
    kafka.cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_partition_moves_only_after_its_consumer_was_told_and_released_it() {
    let mut kafka = Kafka::start(1).await;
    let (epoch, both) = kafka.consume("a", 0, Some(&[])).await;
    assert_eq!(both[0].partitions, [0, 1]);
    let (other_epoch, _) = kafka.consume("b", 0, Some(&[])).await;

    // This report is older than the revocation, so it releases nothing.
    let (_, kept) = kafka.consume("a", epoch, Some(&[])).await;
    assert_eq!(kept[0].partitions, [0]);
    assert_eq!(kafka.consume("b", other_epoch, None).await.1, []);
    assert_eq!(kafka.commit("a", epoch, 5).await, code::NONE);

    kafka.consume("a", epoch, Some(&kept)).await;
    assert_eq!(kafka.commit("a", epoch, 6).await, code::STALE_MEMBER_EPOCH);
    assert_eq!(kafka.consume("b", other_epoch, None).await.1[0].partitions, [1]);
    assert_eq!(kafka.consume("b", -1, None).await.0, -1);
    assert_eq!(kafka.consume("a", epoch, None).await.1, both);

    let describe =
        ConsumerGroupDescribeRequest { group_ids: vec![GROUP.into()], ..Default::default() };
    let group = kafka.call(1, &describe, |it| it.groups[0].error_code).await.groups.remove(0);
    assert_eq!((group.group_state.as_str(), group.members.len()), ("Stable", 1));
    kafka.cluster.stop_all().await;
}

/// Starts a mixed group. The classic member has `orders/1`, and the KIP-848 consumer `orders/0`.
async fn mixed_group(kafka: &Kafka) -> JoinGroupResponse {
    let joined = kafka.join(3, "", None, 60_000).await;
    assert_eq!(kafka.sync(&joined).await.error_code, code::NONE);
    assert_eq!(kafka.consume("new", 0, Some(&[])).await.1[0].partitions, [0]);
    joined
}

#[tokio::test(flavor = "multi_thread")]
async fn a_classic_member_of_a_mixed_group_that_never_rejoins_is_removed() {
    let mut kafka = Kafka::start(1).await;
    let joined = mixed_group(&kafka).await;
    kafka.consume("new", -1, None).await;
    let begun = Instant::now();
    while kafka.heartbeat(&joined).await == code::REBALANCE_IN_PROGRESS {
        assert!(begun.elapsed() < WAIT_MAX, "the member holds partitions that it never reads");
        sleep(Duration::from_millis(100)).await;
    }
    assert_eq!(kafka.heartbeat(&joined).await, code::UNKNOWN_MEMBER_ID);
    kafka.cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn each_join_of_a_cooperative_member_restarts_its_rebalance_timeout() {
    // Version 1 of the subscription: the member still owns both partitions.
    const OWNS_BOTH: &[u8] = b"\0\x01\0\0\0\x01\0\x06orders\0\0\0\0\
        \0\0\0\x01\0\x06orders\0\0\0\x02\0\0\0\0\0\0\0\x01";
    let mut kafka = Kafka::start(1).await;
    kafka.consume("old", 0, Some(&[])).await;
    let member = kafka.join(3, "", None, 60_000).await.member_id;
    kafka.consume("old", -1, None).await;
    assert_eq!(kafka.consume("new", 0, Some(&[])).await.1, []);
    let metadata = Bytes::from_static(OWNS_BOTH);
    let join = JoinGroupRequest {
        group_id: GROUP.into(),
        session_timeout_ms: 60_000,
        rebalance_timeout_ms: 3_000,
        member_id: member,
        protocol_type: "consumer".into(),
        protocols: vec![JoinGroupRequestProtocol { name: "range".into(), metadata }],
        ..Default::default()
    };
    let begun = Instant::now();
    while begun.elapsed() < Duration::from_secs(4) {
        let joined = kafka.call(3, &join, |it| it.error_code).await;
        assert_eq!(joined.error_code, code::NONE);
        assert_eq!(kafka.heartbeat(&joined).await, code::REBALANCE_IN_PROGRESS);
        sleep(Duration::from_millis(100)).await;
    }
    kafka.cluster.stop_all().await;
}
