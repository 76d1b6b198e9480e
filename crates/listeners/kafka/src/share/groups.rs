//! `ShareGroupHeartbeat` and `ShareGroupDescribe`.

use tidelog_kafka_wire::messages::{
    ShareGroupDescribeRequest, ShareGroupDescribeResponse, ShareGroupHeartbeatRequest,
    ShareGroupHeartbeatResponse, consumer_group_describe, share_group_describe as describe,
    share_group_heartbeat as heartbeat,
};
use tidelog_kafka_wire::{Uuid, code};
use tidelog_listener::Error;
use tidelog_listener::auth::{Operation, Resource};
use tidelog_queues::QueueAccess;
use tidelog_queues::share_groups::{HEARTBEAT_INTERVAL, Member};
use tidelog_types::ErrorCode;

use crate::Context;
use crate::groups::{distinct_ids, error_code};
use crate::operations::group_operations;

pub(crate) async fn share_group_heartbeat(
    cx: &Context,
    request: ShareGroupHeartbeatRequest,
) -> ShareGroupHeartbeatResponse {
    let (mut member, has_topics) = (Member::default(), request.subscribed_topic_names.is_some());
    (member.id, member.epoch) = (request.member_id, request.member_epoch);
    member.topics = distinct_ids(request.subscribed_topic_names.unwrap_or_default());
    member.client_id = format!("{:.255}", cx.session.caller().client_id);
    member.client_host = cx.client_host.to_string();
    let call = async {
        cx.session
            .queues()
            .share_group(&request.group_id, Operation::Read)?
            .heartbeat(member, has_topics)
            .await
    };
    match call.await {
        Ok(member) => {
            let topics =
                member.assignment.iter().map(|(id, _, count)| heartbeat::TopicPartitions {
                    topic_id: Uuid(id.0),
                    partitions: (0..*count as i32).collect(),
                });
            // As in Kafka, the assignment is sent only if it may be news to the member.
            let is_news = member.epoch > 0 && (has_topics || member.epoch != request.member_epoch);
            ShareGroupHeartbeatResponse {
                assignment: is_news
                    .then(|| heartbeat::Assignment { topic_partitions: topics.collect() }),
                member_id: Some(member.id),
                member_epoch: member.epoch,
                heartbeat_interval_ms: HEARTBEAT_INTERVAL.as_millis() as i32,
                ..Default::default()
            }
        }
        Err(error) => ShareGroupHeartbeatResponse {
            error_code: match error.error_code() {
                // A subscribed topic was deleted during the call. The member must retry, not fail.
                Ok(ErrorCode::ResourceNotFound | ErrorCode::UnknownTopicOrPartition) => {
                    code::COORDINATOR_LOAD_IN_PROGRESS
                }
                _ => error_code(&error),
            },
            error_message: Some(error.message),
            ..Default::default()
        },
    }
}

pub(crate) async fn share_group_describe(
    cx: &Context,
    request: ShareGroupDescribeRequest,
) -> ShareGroupDescribeResponse {
    let groups = distinct_ids(request.group_ids).into_iter().map(|group_id| {
        let group = describe_group(cx, &group_id, request.include_authorized_operations)
            .unwrap_or_else(|error| describe::DescribedGroup {
                error_code: error_code(&error),
                error_message: Some(error.message),
                ..Default::default()
            });
        describe::DescribedGroup { group_id, ..group }
    });
    ShareGroupDescribeResponse { groups: groups.collect(), ..Default::default() }
}

fn describe_group(
    cx: &Context,
    id: &str,
    with_operations: bool,
) -> Result<describe::DescribedGroup, Error> {
    let members = cx.session.queues().share_group(id, Operation::Describe)?.members()?;
    let epoch = members.iter().map(|member| member.epoch).max().unwrap_or_default();
    Ok(describe::DescribedGroup {
        group_state: if members.is_empty() { "Empty" } else { "Stable" }.to_owned(),
        group_epoch: epoch,
        assignment_epoch: epoch,
        assignor_name: "all".to_owned(),
        members: members.into_iter().map(|member| describe_member(cx, member)).collect(),
        authorized_operations: group_operations(&cx.session, id, with_operations),
        ..Default::default()
    })
}

fn describe_member(cx: &Context, mut member: Member) -> describe::Member {
    let is_visible =
        |topic: &str| cx.session.is_allowed(Operation::Describe, Resource::Topic(topic));
    member.topics.retain(|topic| is_visible(topic));
    let topics = member.assignment.into_iter().filter(|(_, name, _)| is_visible(name)).map(
        |(id, topic_name, count)| consumer_group_describe::TopicPartitions {
            topic_id: Uuid(id.0),
            topic_name,
            partitions: (0..count as i32).collect(),
        },
    );
    describe::Member {
        member_id: member.id,
        rack_id: None,
        member_epoch: member.epoch,
        client_id: member.client_id,
        client_host: member.client_host,
        subscribed_topic_names: member.topics,
        assignment: consumer_group_describe::Assignment { topic_partitions: topics.collect() },
    }
}
