//! `ConsumerGroupHeartbeat` (KIP-848).

use std::collections::BTreeSet;
use std::time::Duration;

use tidelog_kafka_wire::Uuid;
use tidelog_kafka_wire::messages::consumer_group_heartbeat::{
    Assignment, TopicPartitions, TopicPartitionsResult,
};
use tidelog_kafka_wire::messages::{ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse};
use tidelog_listener::kafka_groups::ConsumerHeartbeat;
use tidelog_types::{CollectTree, PartitionId, TopicId};

use super::{client, error_code, member};
use crate::Context;

pub(crate) async fn consumer_group_heartbeat(
    cx: &Context,
    request: ConsumerGroupHeartbeatRequest,
) -> ConsumerGroupHeartbeatResponse {
    let heartbeat = ConsumerHeartbeat {
        member: member(&request.member_id, request.instance_id.as_ref()),
        client: client(cx),
        epoch: request.member_epoch,
        rebalance_timeout: request.rebalance_timeout_ms.try_into().ok().map(Duration::from_millis),
        topics: request.subscribed_topic_names.as_deref(),
        pattern: request.subscribed_topic_regex.as_deref(),
        assignor: request.server_assignor.as_deref(),
        owned: request.topic_partitions.as_deref().map(owned),
    };
    match cx.session.consumer_heartbeat(&request.group_id, heartbeat).await {
        Ok(answer) => ConsumerGroupHeartbeatResponse {
            member_id: Some(answer.member.to_string()),
            member_epoch: answer.epoch,
            heartbeat_interval_ms: answer.heartbeat_interval.as_millis() as i32,
            assignment: answer.partitions.map(assignment),
            ..Default::default()
        },
        Err(error) => ConsumerGroupHeartbeatResponse {
            error_code: error_code(&error),
            error_message: Some(error.message),
            ..Default::default()
        },
    }
}

fn owned(topics: &[TopicPartitions]) -> BTreeSet<(TopicId, PartitionId)> {
    let partitions = topics.iter().flat_map(|topic| {
        let numbers = topic.partitions.iter().filter_map(|number| u32::try_from(*number).ok());
        numbers.map(|number| (TopicId(topic.topic_id.0), PartitionId(number)))
    });
    partitions.collect_tree()
}

fn assignment(partitions: BTreeSet<(TopicId, PartitionId)>) -> Assignment {
    let partitions = Vec::from_iter(partitions);
    let topics = partitions.chunk_by(|a, b| a.0 == b.0).map(|topic| TopicPartitionsResult {
        topic_id: Uuid(topic[0].0.0),
        partitions: topic.iter().map(|(_, partition)| partition.0 as i32).collect(),
    });
    Assignment { topic_partitions: topics.collect() }
}
