//! `ListGroups`, `DescribeGroups`, `ConsumerGroupDescribe` and `DeleteGroups`.

use std::collections::BTreeSet;

use tidelog_kafka_wire::messages::delete_groups::DeletableGroupResult;
use tidelog_kafka_wire::messages::list_groups::ListedGroup;
use tidelog_kafka_wire::messages::{
    ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, DeleteGroupsRequest,
    DeleteGroupsResponse, DescribeGroupsRequest, DescribeGroupsResponse, ListGroupsRequest,
    ListGroupsResponse, consumer_group_describe as consumer, describe_groups as classic,
};
use tidelog_kafka_wire::{Uuid, code};
use tidelog_listener::auth::Operation;
use tidelog_listener::kafka_groups::{
    GroupDescription, GroupKind, GroupState, MemberDescription, TopicPartitions,
};
use tidelog_queues::QueueAccess;
use tidelog_types::CollectTree;

use super::{distinct_ids, error_code, result_code, stored_id};
use crate::Context;
use crate::operations::group_operations;

/// The `member_type` of a member whose partitions the coordinator assigns.
const CONSUMER_MEMBER: i8 = 1;
/// The `member_type` of a member that uses the classic protocol in such a group.
const CLASSIC_MEMBER: i8 = 0;
/// The `member_type` of a member whose protocol is not known.
const UNKNOWN_MEMBER: i8 = -1;

/// The type and the protocol type of a share group.
const SHARE: &str = "share";

pub(crate) async fn list_groups(cx: &Context, request: ListGroupsRequest) -> ListGroupsResponse {
    let Ok(groups) = cx.session.list_kafka_groups() else {
        return ListGroupsResponse {
            error_code: code::COORDINATOR_LOAD_IN_PROGRESS,
            ..Default::default()
        };
    };
    let (states, kinds) = (Filter::new(&request.states_filter), Filter::new(&request.types_filter));
    let groups = groups.into_iter().filter_map(|group| {
        let (state, kind) = (state_name(group.state), kind_name(group.kind));
        (states.selects(state) && kinds.selects(kind)).then(|| ListedGroup {
            group_id: group.id.to_string(),
            protocol_type: group.protocol_type,
            group_state: state.to_owned(),
            group_type: kind.to_owned(),
        })
    });
    let share_groups = cx.session.queues().list_share_groups().into_iter().filter_map(
        |(group_id, has_members)| {
            let state =
                state_name(if has_members { GroupState::Stable } else { GroupState::Empty });
            (states.selects(state) && kinds.selects(SHARE)).then(|| ListedGroup {
                group_id,
                protocol_type: SHARE.to_owned(),
                group_state: state.to_owned(),
                group_type: SHARE.to_owned(),
            })
        },
    );
    ListGroupsResponse { groups: groups.chain(share_groups).collect(), ..Default::default() }
}

/// A filter of a `ListGroups` request: a set of names that ignores case. An empty filter matches
/// every name.
struct Filter(BTreeSet<String>);

impl Filter {
    fn new(names: &[String]) -> Self {
        Self(names.iter().map(|name| name.trim().to_ascii_lowercase()).collect_tree())
    }

    fn selects(&self, name: &str) -> bool {
        self.0.is_empty() || self.0.contains(&name.to_ascii_lowercase())
    }
}

pub(crate) async fn describe_groups(
    cx: &Context,
    request: DescribeGroupsRequest,
) -> DescribeGroupsResponse {
    let mut groups = Vec::new();
    for group_id in distinct_ids(request.groups) {
        let mut group = match cx.session.describe_kafka_group(stored_id(&group_id)).await {
            Ok(group) => classic::DescribedGroup { group_id, ..classic_group(group) },
            Err(error) => {
                let is_missing = error_code(&error) == code::GROUP_ID_NOT_FOUND;
                classic::DescribedGroup {
                    // Before version 6, a missing group is not an error (KIP-1043).
                    error_code: if is_missing && cx.version < 6 {
                        code::NONE
                    } else {
                        error_code(&error)
                    },
                    error_message: Some(error.message),
                    group_id,
                    group_state: if is_missing { "Dead" } else { "" }.to_owned(),
                    ..Default::default()
                }
            }
        };
        let is_requested = request.include_authorized_operations && group.error_code == code::NONE;
        group.authorized_operations =
            group_operations(&cx.session, stored_id(&group.group_id), is_requested);
        groups.push(group);
    }
    DescribeGroupsResponse { groups, ..Default::default() }
}

/// Describes a group for `DescribeGroups`, as if it used the classic protocol. Kafka hides groups
/// with server-side assignment (KIP-848) from this API, but Tidelog shows them, for older tools.
fn classic_group(group: GroupDescription) -> classic::DescribedGroup {
    let state = match group.summary.state {
        GroupState::Reconciling => GroupState::CompletingRebalance,
        state => state,
    };
    let members = group.members.into_iter().map(|member| classic::DescribedGroupMember {
        member_id: member.id,
        group_instance_id: member.instance,
        client_id: member.client_id,
        client_host: member.client_host,
        member_metadata: member.metadata,
        member_assignment: member.assignment,
    });
    classic::DescribedGroup {
        group_state: state_name(state).to_owned(),
        protocol_type: group.summary.protocol_type,
        protocol_data: group.protocol,
        members: members.collect(),
        ..Default::default()
    }
}

pub(crate) async fn consumer_group_describe(
    cx: &Context,
    request: ConsumerGroupDescribeRequest,
) -> ConsumerGroupDescribeResponse {
    let mut groups = Vec::new();
    for group_id in distinct_ids(request.group_ids) {
        let (error_code, message) = match cx.session.describe_kafka_group(&group_id).await {
            Ok(group) if group.summary.kind == GroupKind::Consumer => {
                let is_requested = request.include_authorized_operations;
                let operations = group_operations(&cx.session, &group_id, is_requested);
                let mut described = consumer_group(group, operations);
                mark_classic_members(cx, &mut described);
                groups.push(described);
                continue;
            }
            // `GROUP_ID_NOT_FOUND` makes an admin client retry with `DescribeGroups`, which can
            // describe a classic group.
            Ok(_) => (code::GROUP_ID_NOT_FOUND, format!("group {group_id} is a classic group")),
            Err(error) => (error_code(&error), error.message),
        };
        let error_message = Some(message);
        groups.push(consumer::DescribedGroup {
            error_code,
            error_message,
            group_id,
            ..Default::default()
        });
    }
    ConsumerGroupDescribeResponse { groups, ..Default::default() }
}

fn consumer_group(group: GroupDescription, authorized_operations: i32) -> consumer::DescribedGroup {
    consumer::DescribedGroup {
        group_id: group.summary.id.to_string(),
        group_state: state_name(group.summary.state).to_owned(),
        group_epoch: group.epoch,
        // The assignment epoch always equals the group epoch, because the coordinator recomputes
        // the assignment as part of every change to the group.
        assignment_epoch: group.epoch,
        assignor_name: group.protocol,
        members: group.members.into_iter().map(consumer_member).collect(),
        authorized_operations,
        ..Default::default()
    }
}

/// Sets the type of each member that still uses the classic protocol (KIP-1099).
fn mark_classic_members(cx: &Context, group: &mut consumer::DescribedGroup) {
    let classic = cx.session.classic_consumers(&group.group_id);
    for member in &mut group.members {
        member.member_type = match &classic {
            Ok(classic) if classic.contains(&member.member_id) => CLASSIC_MEMBER,
            Ok(_) => CONSUMER_MEMBER,
            // The coordinator has just moved.
            Err(_) => UNKNOWN_MEMBER,
        };
    }
}

fn consumer_member(member: MemberDescription) -> consumer::Member {
    let assignment = |topics: Vec<TopicPartitions>| {
        let topics = topics.into_iter().map(|topic| consumer::TopicPartitions {
            topic_id: Uuid(topic.id.0),
            topic_name: topic.name,
            partitions: topic.partitions,
        });
        consumer::Assignment { topic_partitions: topics.collect() }
    };
    consumer::Member {
        member_id: member.id,
        instance_id: member.instance,
        rack_id: None,
        member_epoch: member.epoch,
        client_id: member.client_id,
        client_host: member.client_host,
        subscribed_topic_names: member.topics,
        subscribed_topic_regex: member.pattern,
        assignment: assignment(member.owned),
        target_assignment: assignment(member.target),
        member_type: CONSUMER_MEMBER,
    }
}

pub(crate) async fn delete_groups(
    cx: &Context,
    request: DeleteGroupsRequest,
) -> DeleteGroupsResponse {
    let mut results = Vec::new();
    for group_id in distinct_ids(request.groups_names) {
        let deleted = match cx.session.queues().is_share_group(&group_id) {
            true => {
                async {
                    cx.session.queues().share_group(&group_id, Operation::Delete)?.delete().await
                }
                .await
            }
            false => cx.session.delete_kafka_group(stored_id(&group_id)).await,
        };
        let error_code = result_code(&deleted);
        results.push(DeletableGroupResult { group_id, error_code });
    }
    DeleteGroupsResponse { results, ..Default::default() }
}

const fn state_name(state: GroupState) -> &'static str {
    match state {
        GroupState::Empty => "Empty",
        GroupState::PreparingRebalance => "PreparingRebalance",
        GroupState::CompletingRebalance => "CompletingRebalance",
        GroupState::Reconciling => "Reconciling",
        GroupState::Stable => "Stable",
    }
}

const fn kind_name(kind: GroupKind) -> &'static str {
    match kind {
        GroupKind::Classic => "classic",
        GroupKind::Consumer => "consumer",
    }
}
