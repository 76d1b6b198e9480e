//! The state that only Kafka clients create: classic and KIP-848 groups, their commits, and topics
//! with an explicit assignment and Kafka's further configs.
//!
//! Snapshots and log entries encode this state differently, so each sample holds it twice, under
//! the names [`IN_SNAPSHOT`] and [`IN_LOG`].

use std::collections::BTreeMap;
use std::fmt::Write;

use bytes::{BufMut, Bytes, BytesMut};
use tidelog_kafka_wire::code;
use tidelog_kafka_wire::messages::consumer_group_heartbeat::TopicPartitions;
use tidelog_kafka_wire::messages::create_topics::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig,
};
use tidelog_kafka_wire::messages::join_group::JoinGroupRequestProtocol;
use tidelog_kafka_wire::messages::offset_commit::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use tidelog_kafka_wire::messages::sync_group::SyncGroupRequestAssignment;
use tidelog_kafka_wire::messages::{
    ConsumerGroupDescribeRequest, ConsumerGroupHeartbeatRequest, CreateTopicsRequest,
    DescribeGroupsRequest, FindCoordinatorRequest, JoinGroupRequest, OffsetCommitRequest,
    OffsetFetchRequest, SyncGroupRequest,
};

use super::ask;
use crate::kafka_client::KafkaClient;
use crate::stage::{Stage, until};

/// The topic, and the prefix of the groups, that are written before the last snapshots.
pub(super) const IN_SNAPSHOT: &str = "kafka-in-snapshot";
/// The topic, and the prefix of the groups, that are written after them.
pub(super) const IN_LOG: &str = "kafka-in-log";

/// The longest session timeout, so that no member expires during a test.
const SESSION_TIMEOUT_MS: i32 = 30 * 60 * 1000;

const CONFIGS: [(&str, &str); 6] = [
    ("retention.ms", "-1"),
    ("min.cleanable.dirty.ratio", "0.0001"),
    ("message.timestamp.type", "LogAppendTime"),
    ("compression.type", "zstd"),
    ("flush.ms", "1000"),
    ("leader.replication.throttled.replicas", "0:1"),
];

/// Turns on the Kafka listener of the stage's only broker, which must not be running yet. `others`
/// are further variables for the broker.
pub(super) fn enable(stage: &mut Stage, mut others: BTreeMap<String, String>) -> String {
    let address = format!("127.0.0.1:{}", tidelog::local::free_ports(1).unwrap()[0]);
    let variables = [
        ("TIDELOG_LISTENER_KAFKA_BIND", address.clone()),
        ("TIDELOG_KAFKA_GROUP_INITIAL_REBALANCE_DELAY", "0ms".to_owned()),
        ("TIDELOG_KAFKA_GROUP_SESSION_TIMEOUT", format!("{SESSION_TIMEOUT_MS}ms")),
    ];
    others.extend(variables.map(|(name, value)| (name.to_owned(), value)));
    stage.cluster.broker_mut(1).set_variables(others);
    address
}

/// The classic group and the KIP-848 group that consume `topic`.
pub(super) fn groups(topic: &str) -> [String; 2] {
    [format!("{topic}-classic"), format!("{topic}-consumer")]
}

/// Creates `topic` with two records, and its two groups with one member and one commit each.
pub(super) async fn write(stage: &Stage, address: &str, topic: &str) {
    let client = &mut KafkaClient::connect(address);
    let [classic, consumer] = groups(topic);
    create_topic(client, topic);
    ask(stage, &["produce", topic, "-p", "0"], b"first\nsecond\n");
    await_coordinator(client, &classic).await;
    let member = join_classic(client, &classic, topic);
    commit(client, &classic, member, topic);
    let member = join_consumer(client, &consumer, topic).await;
    commit(client, &consumer, member, topic);
}

/// Describes everything that [`write`] has stored under both names.
pub(super) async fn answers(stage: &Stage, address: &str) -> String {
    let client = &mut KafkaClient::connect(address);
    let mut text = String::new();
    for topic in [IN_SNAPSHOT, IN_LOG] {
        text += &ask(stage, &["topic", "config", topic], b"").stdout;
        text += &ask(stage, &["consume", topic, "--until", "end", "--json"], b"").stdout;
        let [classic, consumer] = groups(topic);
        await_coordinator(client, &classic).await;
        text += &(describe_classic(client, &classic) + &committed(client, &classic));
        text += &(describe_consumer(client, &consumer) + &committed(client, &consumer));
    }
    text
}

fn create_topic(client: &mut KafkaClient, name: &str) {
    let assign =
        |partition_index| CreatableReplicaAssignment { partition_index, broker_ids: vec![1] };
    let config = |(name, value): (&str, &str)| CreatableTopicConfig {
        name: name.to_owned(),
        value: Some(value.to_owned()),
    };
    let topic = CreatableTopic {
        name: name.to_owned(),
        num_partitions: -1,
        replication_factor: -1,
        assignments: vec![assign(0), assign(1)],
        configs: CONFIGS.map(config).into(),
    };
    let created =
        client.call(7, &CreateTopicsRequest { topics: vec![topic], ..Default::default() });
    assert_eq!(created.topics[0].error_code, code::NONE, "{created:?}");
}

/// Waits until the only coordinator serves requests.
async fn await_coordinator(client: &mut KafkaClient, group: &str) {
    let find = FindCoordinatorRequest { key: group.to_owned(), ..Default::default() };
    let fetch = OffsetFetchRequest { group_id: group.to_owned(), ..Default::default() };
    until("the coordinator is ready", async || {
        [client.call(3, &find).error_code, client.call(7, &fetch).error_code] == [code::NONE; 2]
    })
    .await;
}

/// A member's id, and its generation or epoch.
struct Member {
    id: String,
    epoch: i32,
}

/// Joins as the only, static member, and assigns itself both partitions.
fn join_classic(client: &mut KafkaClient, group: &str, topic: &str) -> Member {
    let metadata = consumer_protocol(topic, &[]);
    let join = JoinGroupRequest {
        group_id: group.to_owned(),
        session_timeout_ms: SESSION_TIMEOUT_MS,
        rebalance_timeout_ms: 60_000,
        group_instance_id: Some("instance-1".to_owned()),
        protocol_type: "consumer".to_owned(),
        protocols: vec![JoinGroupRequestProtocol { name: "range".to_owned(), metadata }],
        ..Default::default()
    };
    let joined = client.call(9, &join);
    assert_eq!(joined.error_code, code::NONE, "{joined:?}");
    let (id, epoch) = (joined.member_id, joined.generation_id);
    // An array of two partitions, 0 and 1.
    let assignment = consumer_protocol(topic, &[2, 0, 1]);
    let sync = SyncGroupRequest {
        group_id: join.group_id,
        generation_id: epoch,
        member_id: id.clone(),
        group_instance_id: join.group_instance_id,
        assignments: vec![SyncGroupRequestAssignment { member_id: id.clone(), assignment }],
        ..Default::default()
    };
    assert_eq!(client.call(3, &sync).error_code, code::NONE);
    Member { id, epoch }
}

/// Encodes version 0 of a subscription or an assignment for one topic.
///
/// ```text
/// version i16 | topic count i32 | topic string | numbers i32... | user data, null
/// ```
fn consumer_protocol(topic: &str, numbers: &[i32]) -> Bytes {
    let mut bytes = BytesMut::new();
    bytes.put_i16(0);
    bytes.put_i32(1);
    bytes.put_i16(topic.len().try_into().unwrap());
    bytes.put_slice(topic.as_bytes());
    for number in numbers {
        bytes.put_i32(*number);
    }
    bytes.put_i32(-1);
    bytes.freeze()
}

/// Joins with KIP-848, and sends heartbeats until the member has acknowledged its partitions.
async fn join_consumer(client: &mut KafkaClient, group: &str, topic: &str) -> Member {
    let mut heartbeat = ConsumerGroupHeartbeatRequest {
        group_id: group.to_owned(),
        member_id: "member-1".to_owned(),
        rebalance_timeout_ms: 60_000,
        subscribed_topic_names: Some(vec![topic.to_owned()]),
        server_assignor: Some("range".to_owned()),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    };
    until("the member owns its partitions", async || {
        let is_acknowledgement = heartbeat.topic_partitions.iter().flatten().next().is_some();
        let response = client.call(1, &heartbeat);
        assert_eq!(response.error_code, code::NONE, "{response:?}");
        let assigned = response.assignment.into_iter().flat_map(|all| all.topic_partitions);
        let owned =
            assigned.map(|of| TopicPartitions { topic_id: of.topic_id, partitions: of.partitions });
        heartbeat.topic_partitions = Some(owned.collect());
        heartbeat.member_epoch = response.member_epoch;
        is_acknowledgement
    })
    .await;
    Member { id: heartbeat.member_id, epoch: heartbeat.member_epoch }
}

fn commit(client: &mut KafkaClient, group: &str, member: Member, topic: &str) {
    let partitions = vec![OffsetCommitRequestPartition {
        partition_index: 0,
        committed_offset: 1,
        committed_leader_epoch: 1,
        committed_metadata: Some("checkpoint 7".to_owned()),
        ..Default::default()
    }];
    let request = OffsetCommitRequest {
        group_id: group.to_owned(),
        generation_id_or_member_epoch: member.epoch,
        member_id: member.id,
        topics: vec![OffsetCommitRequestTopic { name: topic.to_owned(), partitions }],
        ..Default::default()
    };
    let response = client.call(9, &request);
    assert_eq!(response.topics[0].partitions[0].error_code, code::NONE, "{response:?}");
}

fn describe_classic(client: &mut KafkaClient, name: &str) -> String {
    let request = DescribeGroupsRequest { groups: vec![name.to_owned()], ..Default::default() };
    let group = client.call(5, &request).groups.remove(0);
    let [member] = &group.members[..] else { panic!("{group:?}") };
    let about = (&group.group_state, &group.protocol_type, &group.protocol_data);
    let who =
        (&member.member_id, &member.group_instance_id, &member.client_id, &member.client_host);
    let (metadata, assignment) = (&member.member_metadata, &member.member_assignment);
    format!("{name} {about:?}\n  {who:?}\n  {metadata:x}\n  {assignment:x}\n")
}

fn describe_consumer(client: &mut KafkaClient, name: &str) -> String {
    let group_ids = vec![name.to_owned()];
    let request = ConsumerGroupDescribeRequest { group_ids, ..Default::default() };
    let group = client.call(1, &request).groups.remove(0);
    let [member] = &group.members[..] else { panic!("{group:?}") };
    let about = (&group.group_state, group.group_epoch, &group.assignor_name);
    let who = (&member.member_id, member.member_epoch, &member.client_id, &member.client_host);
    let owned =
        member.assignment.topic_partitions.iter().map(|of| (&of.topic_name, &of.partitions));
    format!("{name} {about:?}\n  {who:?}\n  {:?}\n", Vec::from_iter(owned))
}

fn committed(client: &mut KafkaClient, group: &str) -> String {
    let request = OffsetFetchRequest { group_id: group.to_owned(), ..Default::default() };
    let mut text = String::new();
    for topic in client.call(7, &request).topics {
        for one in topic.partitions {
            let commit = (one.committed_offset, one.committed_leader_epoch, one.metadata);
            writeln!(text, "  {}/{} {commit:?}", topic.name, one.partition_index).unwrap();
        }
    }
    text
}
