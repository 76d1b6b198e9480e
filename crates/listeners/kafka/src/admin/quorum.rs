//! Handles `DescribeQuorum`. It describes Tidelog's metadata Raft group as if it were KRaft's
//! metadata partition.

use tidelog_kafka_wire::code;
use tidelog_kafka_wire::messages::describe_quorum::{
    DescribeQuorumRequest, DescribeQuorumResponse, Listener, Node, PartitionDataResult,
    ReplicaState, TopicDataResult,
};
use tidelog_listener::kafka_admin::QuorumInfo;
use tidelog_proto::v1::ReplicaRaft;

use super::TIMEOUT_MS_DEFAULT;
use super::failure::Failure;
use crate::Context;

const METADATA_TOPIC: &str = "__cluster_metadata";

/// The value that Kafka's protocol uses for an unknown offset or timestamp.
const UNKNOWN: i64 = -1;

pub(crate) async fn describe_quorum(
    cx: &Context,
    request: DescribeQuorumRequest,
) -> DescribeQuorumResponse {
    describe(cx, &request).await.unwrap_or_else(|Failure { code, message }| {
        DescribeQuorumResponse {
            error_code: code,
            error_message: Some(message),
            ..Default::default()
        }
    })
}

async fn describe(
    cx: &Context,
    request: &DescribeQuorumRequest,
) -> Result<DescribeQuorumResponse, Failure> {
    let names_metadata = matches!(&request.topics[..], [topic]
        if topic.topic_name == METADATA_TOPIC
            && matches!(&topic.partitions[..], [partition] if partition.partition_index == 0));
    if !names_metadata {
        let message = format!("only partition 0 of {METADATA_TOPIC} can be described");
        return Err(Failure::new(code::UNKNOWN_TOPIC_OR_PARTITION, message));
    }
    let quorum = cx.session.admin(TIMEOUT_MS_DEFAULT).describe_quorum().await?;
    let topic_name = METADATA_TOPIC.to_owned();
    Ok(DescribeQuorumResponse {
        topics: vec![TopicDataResult { topic_name, partitions: vec![partition(&quorum)] }],
        nodes: voter_nodes(&quorum),
        ..Default::default()
    })
}

fn partition(quorum: &QuorumInfo) -> PartitionDataResult {
    let raft = &quorum.raft;
    let members = |voter: bool| {
        let members = raft.replicas.iter().filter(|replica| replica.voter == voter);
        members.map(|replica| replica_state(quorum, replica)).collect()
    };
    PartitionDataResult {
        leader_id: raft.broker_id as i32,
        leader_epoch: i32::try_from(raft.term).unwrap_or(i32::MAX),
        high_watermark: end_offset(raft.committed_index),
        current_voters: members(true),
        observers: members(false),
        ..Default::default()
    }
}

/// Describes one replica of the metadata Raft group. There are no fetch times to report: unlike in
/// KRaft, the leader pushes entries to its followers, and sends nothing while idle. If a replica is
/// alive and has the whole log, the current time is reported as the time when it last caught up.
fn replica_state(quorum: &QuorumInfo, replica: &ReplicaRaft) -> ReplicaState {
    let is_caught_up = replica.alive && replica.lag_entries == Some(0);
    let time = if is_caught_up { quorum.at.0 } else { UNKNOWN };
    ReplicaState {
        replica_id: replica.broker_id as i32,
        log_end_offset: end_offset(replica.matched_index),
        last_fetch_timestamp: time,
        last_caught_up_timestamp: time,
        ..Default::default()
    }
}

fn voter_nodes(quorum: &QuorumInfo) -> Vec<Node> {
    let votes = |id: u32| quorum.raft.replicas.iter().any(|it| it.voter && it.broker_id == id);
    let voters = quorum.addresses.iter().filter(|(id, ..)| votes(id.0));
    let nodes = voters.map(|(id, host, port)| Node {
        node_id: id.0 as i32,
        listeners: vec![Listener { name: "INTERNAL".to_owned(), host: host.clone(), port: *port }],
    });
    nodes.collect()
}

/// Converts the index of a replica's last Raft entry to a log end offset, which in Kafka is the
/// position after the last entry.
fn end_offset(last: Option<u64>) -> i64 {
    last.map_or(UNKNOWN, |index| index as i64 + 1)
}
