//! `OffsetCommit`, `OffsetFetch` and `OffsetDelete`.

use std::collections::{BTreeMap, BTreeSet};

use tidelog_kafka_wire::code;
use tidelog_kafka_wire::messages::offset_commit::{
    OffsetCommitRequestPartition, OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};
use tidelog_kafka_wire::messages::offset_delete::{
    OffsetDeleteResponsePartition, OffsetDeleteResponseTopic,
};
use tidelog_kafka_wire::messages::offset_fetch::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartition, OffsetFetchResponsePartitions,
    OffsetFetchResponseTopic, OffsetFetchResponseTopics,
};
use tidelog_kafka_wire::messages::{
    OffsetCommitRequest, OffsetCommitResponse, OffsetDeleteRequest, OffsetDeleteResponse,
    OffsetFetchRequest, OffsetFetchResponse,
};
use tidelog_listener::kafka_groups::{ByTopic, KafkaOffset};
use tidelog_types::ErrorCode;

use super::{error_code, member, stored_id, wire_code};
use crate::Context;

pub(crate) async fn offset_commit(
    cx: &Context,
    request: OffsetCommitRequest,
) -> OffsetCommitResponse {
    let offset = |it: OffsetCommitRequestPartition| {
        let (offset, leader_epoch) = (it.committed_offset, it.committed_leader_epoch);
        let metadata = it.committed_metadata.unwrap_or_default();
        (it.partition_index, KafkaOffset { offset, leader_epoch, metadata })
    };
    let topics = request.topics.into_iter();
    let offsets: ByTopic<_> =
        topics.map(|it| (it.name, it.partitions.into_iter().map(offset).collect())).collect();
    let member = member(&request.member_id, request.group_instance_id.as_ref());
    let generation = request.generation_id_or_member_epoch;
    let result = cx
        .session
        .commit_kafka_offsets(stored_id(&request.group_id), member, generation, &offsets, None)
        .await;
    // The response has no top-level error code, so each partition carries it.
    let group_code = result.as_ref().map_or_else(error_code, |_| code::NONE);
    let topics = commit_results(offsets, result.unwrap_or_default(), group_code);
    OffsetCommitResponse { topics, ..Default::default() }
}

/// The per-partition part of the response to a commit. A partition without a result gets `default`.
pub(crate) fn commit_results(
    offsets: ByTopic<KafkaOffset>,
    results: Vec<Result<(), ErrorCode>>,
    default: i16,
) -> Vec<OffsetCommitResponseTopic> {
    let partition = |(partition_index, error_code)| OffsetCommitResponsePartition {
        partition_index,
        error_code,
    };
    let topics = with_codes(offsets, results, default).map(|(name, codes)| {
        OffsetCommitResponseTopic { name, partitions: codes.into_iter().map(partition).collect() }
    });
    topics.collect()
}

pub(crate) async fn offset_delete(
    cx: &Context,
    request: OffsetDeleteRequest,
) -> OffsetDeleteResponse {
    let topics = request.topics.into_iter().map(|topic| {
        (topic.name, topic.partitions.iter().map(|it| (it.partition_index, ())).collect())
    });
    let partitions: ByTopic<()> = topics.collect();
    let results = match cx.session.delete_kafka_offsets(&request.group_id, &partitions).await {
        Ok(results) => results,
        Err(error) => {
            return OffsetDeleteResponse { error_code: error_code(&error), ..Default::default() };
        }
    };
    let topics = with_codes(partitions, results, code::NONE).map(|(name, codes)| {
        let partition = |(partition_index, error_code)| OffsetDeleteResponsePartition {
            partition_index,
            error_code,
        };
        OffsetDeleteResponseTopic { name, partitions: codes.into_iter().map(partition).collect() }
    });
    OffsetDeleteResponse { topics: topics.collect(), ..Default::default() }
}

/// Pairs each requested partition with the error code of its result. A partition without a result
/// gets the code `default`.
fn with_codes<T>(
    requested: ByTopic<T>,
    results: Vec<Result<(), ErrorCode>>,
    default: i16,
) -> impl Iterator<Item = (String, Vec<(i32, i16)>)> {
    let mut codes =
        results.into_iter().map(|result| result.map_or_else(wire_code, |()| code::NONE));
    requested.into_iter().map(move |(name, partitions)| {
        let numbers = partitions.into_iter().map(|(number, _)| number);
        (name, numbers.map(|number| (number, codes.next().unwrap_or(default))).collect())
    })
}

pub(crate) async fn offset_fetch(cx: &Context, request: OffsetFetchRequest) -> OffsetFetchResponse {
    if cx.version < 8 {
        let topics = request.topics.map(|it| {
            distinct_partitions(it.into_iter().map(|it| (it.name, it.partition_indexes)))
        });
        let group = fetch_group(cx, request.group_id, topics, request.require_stable).await;
        let topics = group.topics.into_iter().map(to_single_group).collect();
        return OffsetFetchResponse { error_code: group.error_code, topics, ..Default::default() };
    }
    let (mut groups, mut seen) = (Vec::new(), BTreeSet::new());
    for group in request.groups {
        if seen.insert(group.group_id.clone()) {
            let topics = group.topics.map(|it| {
                distinct_partitions(it.into_iter().map(|it| (it.name, it.partition_indexes)))
            });
            groups.push(fetch_group(cx, group.group_id, topics, request.require_stable).await);
        }
    }
    OffsetFetchResponse { groups, ..Default::default() }
}

/// Fetches the offsets of the `requested` partitions, or all of the group's for `None`.
async fn fetch_group(
    cx: &Context,
    group_id: String,
    requested: Option<ByTopic<()>>,
    require_stable: bool,
) -> OffsetFetchResponseGroup {
    let mut group = OffsetFetchResponseGroup { group_id, ..Default::default() };
    match cx
        .session
        .fetch_kafka_offsets(stored_id(&group.group_id), requested.as_ref(), require_stable)
        .await
    {
        Ok(offsets) => group.topics = fetched(offsets, |result| result.map_err(wire_code)),
        Err(error) => {
            group.error_code = error_code(&error);
            if cx.version < 2 {
                // Version 1 has no top-level error code, so report the error on each partition.
                group.topics = fetched(requested.unwrap_or_default(), |()| Err(group.error_code));
            }
        }
    }
    group
}

fn fetched<T>(
    topics: ByTopic<T>,
    result: impl Fn(T) -> Result<Option<KafkaOffset>, i16>,
) -> Vec<OffsetFetchResponseTopics> {
    let partition = |(partition_index, value)| {
        let result = result(value);
        let error_code = result.as_ref().err().copied().unwrap_or(code::NONE);
        let none = KafkaOffset { offset: -1, leader_epoch: -1, metadata: String::new() };
        let offset = result.ok().flatten().unwrap_or(none);
        OffsetFetchResponsePartitions {
            partition_index,
            committed_offset: offset.offset,
            committed_leader_epoch: offset.leader_epoch,
            metadata: Some(offset.metadata),
            error_code,
        }
    };
    let topics = topics.into_iter().map(|(name, partitions)| OffsetFetchResponseTopics {
        name,
        partitions: partitions.into_iter().map(partition).collect(),
    });
    topics.collect()
}

/// Converts a topic of an `OffsetFetch` response to the struct that versions below 8 use. Both
/// structs have the same fields.
fn to_single_group(topic: OffsetFetchResponseTopics) -> OffsetFetchResponseTopic {
    let partitions = topic.partitions.into_iter().map(|it| OffsetFetchResponsePartition {
        partition_index: it.partition_index,
        committed_offset: it.committed_offset,
        committed_leader_epoch: it.committed_leader_epoch,
        metadata: it.metadata,
        error_code: it.error_code,
    });
    OffsetFetchResponseTopic { name: topic.name, partitions: partitions.collect() }
}

/// Drops repeated partitions from a request. Each repeat would add up to 4 KiB of offset metadata
/// to the response.
fn distinct_partitions(topics: impl Iterator<Item = (String, Vec<i32>)>) -> ByTopic<()> {
    let mut seen: BTreeMap<String, BTreeSet<i32>> = BTreeMap::new();
    let topics = topics.map(|(name, numbers)| {
        let seen = seen.entry(name.clone()).or_default();
        (name, numbers.into_iter().filter(|it| seen.insert(*it)).map(|it| (it, ())).collect())
    });
    topics.collect()
}
