//! `DescribeShareGroupOffsets`, `AlterShareGroupOffsets` and `DeleteShareGroupOffsets`.

use std::collections::BTreeSet;

use tidelog_kafka_wire::messages::{
    alter_share_group_offsets as alter, delete_share_group_offsets as delete,
    describe_share_group_offsets as describe,
};
use tidelog_kafka_wire::{Uuid, code};
use tidelog_listener::Error;
use tidelog_listener::auth::{Operation, Resource};
use tidelog_proto::v1::QueuePartition;
use tidelog_proto::v1::offset_spec::Spec;
use tidelog_queues::share_groups::ShareGroup;
use tidelog_queues::{QueueAccess, QueueHandle};
use tidelog_types::ErrorCode;

use crate::Context;
use crate::groups::error_code;

pub(crate) async fn describe_share_group_offsets(
    cx: &Context,
    request: describe::DescribeShareGroupOffsetsRequest,
) -> describe::DescribeShareGroupOffsetsResponse {
    let (mut groups, mut seen) = (Vec::new(), BTreeSet::new());
    for describe::RequestGroup { group_id, topics } in request.groups {
        if seen.insert(group_id.clone()) {
            let topics = describe_group(cx, &group_id, topics).await;
            let (error_code, error_message) = fields(&topics);
            groups.push(describe::ResponseGroup {
                group_id,
                topics: topics.unwrap_or_default(),
                error_code,
                error_message,
            });
        }
    }
    describe::DescribeShareGroupOffsetsResponse { groups, ..Default::default() }
}

pub(crate) async fn alter_share_group_offsets(
    cx: &Context,
    request: alter::AlterShareGroupOffsetsRequest,
) -> alter::AlterShareGroupOffsetsResponse {
    let group = empty_group(cx, &request.group_id, Operation::Read);
    let mut responses = Vec::new();
    for (group, alter::RequestTopic { topic_name, partitions }) in
        group.iter().cycle().zip(request.topics)
    {
        let (queue, mut results) = (group.queue_or_create(&topic_name).await, Vec::new());
        for alter::RequestPartition { partition_index, start_offset } in partitions {
            let seek = async {
                let (partition, to) =
                    (Some(partition_index.cast_unsigned()), Spec::Offset(start_offset));
                queue.as_ref().map_err(Error::clone)?.seek(partition, to).await
            };
            let (error_code, error_message) = fields(&seek.await);
            results.push(alter::ResponsePartition { partition_index, error_code, error_message });
        }
        responses.push(alter::ResponseTopic {
            topic_name,
            topic_id: topic_id(queue.as_ref().ok()),
            partitions: results,
        });
    }
    let (error_code, error_message) = fields(&group);
    alter::AlterShareGroupOffsetsResponse {
        error_code,
        error_message,
        responses,
        ..Default::default()
    }
}

pub(crate) async fn delete_share_group_offsets(
    cx: &Context,
    request: delete::DeleteShareGroupOffsetsRequest,
) -> delete::DeleteShareGroupOffsetsResponse {
    let queues = async {
        let group = empty_group(cx, &request.group_id, Operation::Delete)?;
        group.members()?;
        group.queues().await
    };
    let (queues, mut responses) = (queues.await, Vec::new());
    for (queues, delete::RequestTopic { topic_name }) in
        queues.iter().cycle().zip(request.topics.clone())
    {
        let queue = queues.iter().find(|queue| queue.topic() == topic_name);
        let deleted = match queue {
            _ if !cx.session.is_allowed(Operation::Read, Resource::Topic(&topic_name)) => {
                Err(denied())
            }
            Some(queue) => queue.delete().await,
            None => Err(Error::new(
                ErrorCode::UnknownTopicOrPartition,
                "the group has no offsets for this topic",
            )),
        };
        let (error_code, error_message) = fields(&deleted);
        responses.push(delete::ResponseTopic {
            topic_name,
            topic_id: topic_id(queue),
            error_code,
            error_message,
        });
    }
    let (error_code, error_message) = fields(&queues);
    delete::DeleteShareGroupOffsetsResponse {
        error_code,
        error_message,
        responses,
        ..Default::default()
    }
}

async fn describe_group(
    cx: &Context,
    id: &str,
    wanted: Option<Vec<describe::RequestTopic>>,
) -> Result<Vec<describe::ResponseTopic>, Error> {
    let group = cx.session.queues().share_group(id, Operation::Describe)?;
    let queues = group.queues().await?;
    let whole = |queue: &QueueHandle| describe::RequestTopic {
        topic_name: queue.topic().to_owned(),
        partitions: (0..queue.partitions() as i32).collect(),
    };
    let mut topics = Vec::new();
    for describe::RequestTopic { topic_name, partitions } in
        wanted.unwrap_or_else(|| queues.iter().map(whole).collect())
    {
        let queue = queues.iter().find(|queue| queue.topic() == topic_name);
        let progress = match queue {
            Some(queue) => Ok(queue.progress(false).await?),
            None if cx.session.is_allowed(Operation::Describe, Resource::Topic(&topic_name)) => {
                Ok(Vec::new())
            }
            None => Err(denied()),
        };
        let partitions =
            partitions.into_iter().map(|index| describe_partition(&group, queue, index, &progress));
        topics.push(describe::ResponseTopic {
            topic_name,
            topic_id: topic_id(queue),
            partitions: partitions.collect(),
        });
    }
    Ok(topics)
}

fn describe_partition(
    group: &ShareGroup,
    queue: Option<&QueueHandle>,
    index: i32,
    progress: &Result<Vec<QueuePartition>, Error>,
) -> describe::ResponsePartition {
    let found = progress.as_ref().ok().and_then(|all| all.get(usize::try_from(index).ok()?));
    let (error_code, error_message) = fields(progress);
    describe::ResponsePartition {
        partition_index: index,
        start_offset: found.map_or(-1, |it| it.start_offset),
        leader_epoch: queue
            .and_then(|it| group.leader_epoch(it.queue().topic, index.cast_unsigned()))
            .unwrap_or(-1),
        lag: found.map_or(-1, |it| (it.ready + it.leased + it.delayed + it.dying).cast_signed()),
        error_code,
        error_message,
    }
}

fn empty_group(cx: &Context, id: &str, operation: Operation) -> Result<ShareGroup, Error> {
    let group = cx.session.queues().share_group(id, operation)?;
    group.check_empty().map(|()| group)
}

fn topic_id(queue: Option<&QueueHandle>) -> Uuid {
    Uuid(queue.map_or(0, |queue| queue.queue().topic.0))
}

fn denied() -> Error {
    Error::new(ErrorCode::TopicAuthorizationFailed, "not authorized for the topic")
}

fn fields<T>(result: &Result<T, Error>) -> (i16, Option<String>) {
    result.as_ref().map_or_else(
        |error| (error_code(error), Some(error.message.clone())),
        |_| (code::NONE, None),
    )
}
