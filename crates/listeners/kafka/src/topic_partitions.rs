//! `DescribeTopicPartitions` (KIP-966): the topics of `Metadata`, in pages that are sorted by topic
//! name and partition. It never creates a topic.

use std::collections::BTreeSet;

use tidelog_kafka_wire::messages::describe_topic_partitions::{
    Cursor, ResponsePartition, ResponseTopic,
};
use tidelog_kafka_wire::messages::{
    DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse,
};
use tidelog_kafka_wire::{Uuid, code};
use tidelog_listener::auth::Resource;
use tidelog_listener::{Error, PartitionLayout, TopicLayout, TopicRef, limits};
use tidelog_types::{AUDIT_TOPIC, BrokerId, CollectTree};

use crate::metadata::node_id;
use crate::operations::authorized_operations;
use crate::{Context, errors};

/// Topics with their names, sorted by name.
type Layouts = Vec<(String, Result<TopicLayout, Error>)>;

/// Handles a `DescribeTopicPartitions` request. A request without topics asks for all of them.
///
/// # Errors
/// If this broker has no metadata yet.
pub(crate) async fn describe(
    cx: &Context,
    request: DescribeTopicPartitionsRequest,
) -> Result<DescribeTopicPartitionsResponse, Error> {
    let names: BTreeSet<_> = request.topics.into_iter().map(|topic| topic.name).collect_tree();
    if request.cursor.as_ref().is_some_and(|cursor| !is_valid(cursor, &names)) {
        let mut response = DescribeTopicPartitionsResponse::default();
        response.topics.extend(names.into_iter().map(|name| failed(name, code::INVALID_REQUEST)));
        return Ok(response);
    }
    let start = request.cursor.unwrap_or_default();
    let layouts = layouts_from(cx, names, &start.topic_name).await?;
    // As in Kafka, a page has at least one partition, so that the client makes progress.
    let limit = usize::try_from(request.response_partition_limit).unwrap_or(0);
    Ok(page(cx, layouts, &start, limit.clamp(1, limits::KAFKA_DESCRIBED_PARTITIONS_MAX)))
}

fn is_valid(cursor: &Cursor, names: &BTreeSet<String>) -> bool {
    cursor.partition_index >= 0 && (names.is_empty() || names.contains(&cursor.topic_name))
}

/// Looks up the requested topics whose names are `first` or later.
async fn layouts_from(
    cx: &Context,
    mut names: BTreeSet<String>,
    first: &str,
) -> Result<Layouts, Error> {
    if names.is_empty() {
        let all = cx.session.all_topic_layouts().await?.into_iter();
        let later = all.filter(|topic| topic.name.as_str() >= first);
        return Ok(later.map(|topic| (topic.name.to_string(), Ok(topic))).collect());
    }
    let names = names.split_off(first);
    let topics: Vec<_> = names.iter().cloned().map(TopicRef::Name).collect();
    let layouts = cx.session.topic_layouts(&topics).await?;
    Ok(names.into_iter().zip(layouts).collect())
}

/// Describes up to `room` partitions from `start` on.
fn page(
    cx: &Context,
    layouts: Layouts,
    start: &Cursor,
    mut room: usize,
) -> DescribeTopicPartitionsResponse {
    let mut response = DescribeTopicPartitionsResponse::default();
    for (name, layout) in layouts {
        if room == 0 {
            response.next_cursor = Some(cursor(name, 0));
            break;
        }
        let layout = match layout {
            Ok(layout) => layout,
            Err(error) => {
                response.topics.push(failed(name, errors::code(&error)));
                continue;
            }
        };
        let skipped = if name == start.topic_name { start.partition_index as usize } else { 0 };
        let mut partitions = (0..).zip(layout.partitions).skip(skipped);
        let mut topic = ResponseTopic::default();
        topic.partitions.extend(partitions.by_ref().take(room).map(describe_partition));
        topic.topic_id = Uuid(layout.id.0);
        topic.is_internal = name == AUDIT_TOPIC;
        topic.topic_authorized_operations =
            authorized_operations(&cx.session, Resource::Topic(&name));
        topic.name = Some(name.clone());
        room -= topic.partitions.len();
        response.topics.push(topic);
        if let Some((next, _)) = partitions.next() {
            response.next_cursor = Some(cursor(name, next));
            break;
        }
    }
    response
}

/// Unlike in `Metadata`, a partition without a leader has no error code.
fn describe_partition((index, layout): (i32, PartitionLayout)) -> ResponsePartition {
    let ids = |brokers: Vec<BrokerId>| brokers.into_iter().map(node_id).collect();
    ResponsePartition {
        partition_index: index,
        leader_id: layout.leader.map_or(-1, node_id),
        leader_epoch: layout.leader_epoch.unwrap_or(-1),
        replica_nodes: ids(layout.replicas),
        isr_nodes: ids(layout.live_voters),
        offline_replicas: ids(layout.offline),
        // Raft has no eligible leader replicas. The lists are empty, because the Java client fails on null.
        eligible_leader_replicas: Some(Vec::new()),
        last_known_elr: Some(Vec::new()),
        ..ResponsePartition::default()
    }
}

fn failed(name: String, error_code: i16) -> ResponseTopic {
    let mut topic = ResponseTopic::default();
    (topic.name, topic.error_code) = (Some(name), error_code);
    topic
}

fn cursor(topic: String, partition: i32) -> Cursor {
    let mut cursor = Cursor::default();
    (cursor.topic_name, cursor.partition_index) = (topic, partition);
    cursor
}
