//! `JoinGroup`, `SyncGroup`, `Heartbeat` and `LeaveGroup`.

use std::time::Duration;

use tidelog_kafka_wire::code;
use tidelog_kafka_wire::messages::join_group::JoinGroupResponseMember;
use tidelog_kafka_wire::messages::leave_group::{MemberIdentity, MemberResponse};
use tidelog_kafka_wire::messages::{
    HeartbeatRequest, HeartbeatResponse, JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest,
    LeaveGroupResponse, SyncGroupRequest, SyncGroupResponse,
};
use tidelog_listener::kafka_groups::{ClassicJoin, ClassicSync, Generation, JoinOutcome};
use tracing::debug;

use super::{client, error_code, member, result_code};
use crate::Context;

pub(crate) async fn join_group(cx: &Context, request: JoinGroupRequest) -> JoinGroupResponse {
    let millis = |ms: i32| u64::try_from(ms).ok().map(Duration::from_millis);
    let session_timeout = millis(request.session_timeout_ms).unwrap_or_default();
    let join = ClassicJoin {
        member: member(&request.member_id, request.group_instance_id.as_ref()),
        client: client(cx),
        can_retry_with_id: cx.version >= 4,
        session_timeout,
        // Version 0 of `JoinGroup` has no rebalance timeout, so use the session timeout.
        rebalance_timeout: millis(request.rebalance_timeout_ms).unwrap_or(session_timeout),
        protocol_type: request.protocol_type,
        protocols: request.protocols.into_iter().map(|it| (it.name, it.metadata)).collect(),
    };
    let (error_code, member_id) = match cx.session.join_classic_group(&request.group_id, join).await
    {
        Ok(JoinOutcome::Joined(generation)) => return joined(generation, cx.version),
        Ok(JoinOutcome::MemberIdRequired(id)) => (code::MEMBER_ID_REQUIRED, id.to_string()),
        Err(error) => {
            // Log the error message, because a `JoinGroup` response has no field for it.
            debug!(
                client_id = cx.session.caller().client_id.as_str(),
                err = error.message,
                "JoinGroup failed"
            );
            (error_code(&error), request.member_id)
        }
    };
    // The protocol name can be null only from version 7 on.
    let protocol_name = (cx.version < 7).then(String::new);
    JoinGroupResponse { error_code, member_id, protocol_name, ..Default::default() }
}

fn joined(mut generation: Generation, version: i16) -> JoinGroupResponse {
    let skip_assignment = generation.replaced_leader.is_some();
    if let Some(replaced) = generation.replaced_leader.filter(|_| version < 9) {
        // The group's leader is a static member that has restarted with a new member id. It must
        // not compute a new assignment, but `JoinGroup` can say so only from version 9 on
        // (KIP-814). Report its old member id as the leader, so that it acts as a follower.
        generation.leader = replaced;
        generation.members.clear();
    }
    let members = generation.members.into_iter().map(|member| JoinGroupResponseMember {
        member_id: member.id.to_string(),
        group_instance_id: member.instance.map(|instance| instance.to_string()),
        metadata: member.metadata,
    });
    JoinGroupResponse {
        generation_id: generation.number,
        protocol_type: Some(generation.protocol_type),
        protocol_name: Some(generation.protocol),
        leader: generation.leader.to_string(),
        skip_assignment,
        member_id: generation.member.to_string(),
        members: members.collect(),
        ..Default::default()
    }
}

pub(crate) async fn sync_group(cx: &Context, request: SyncGroupRequest) -> SyncGroupResponse {
    let sync = ClassicSync {
        member: member(&request.member_id, request.group_instance_id.as_ref()),
        generation: request.generation_id,
        protocol_type: request.protocol_type.as_deref(),
        protocol: request.protocol_name.as_deref(),
        assignments: request
            .assignments
            .into_iter()
            .map(|it| (it.member_id, it.assignment))
            .collect(),
    };
    match cx.session.sync_classic_group(&request.group_id, sync).await {
        Ok(synced) => SyncGroupResponse {
            protocol_type: Some(synced.protocol_type),
            protocol_name: Some(synced.protocol),
            assignment: synced.assignment,
            ..Default::default()
        },
        Err(error) => SyncGroupResponse { error_code: error_code(&error), ..Default::default() },
    }
}

pub(crate) async fn heartbeat(cx: &Context, request: HeartbeatRequest) -> HeartbeatResponse {
    let member = member(&request.member_id, request.group_instance_id.as_ref());
    let result =
        cx.session.classic_heartbeat(&request.group_id, member, request.generation_id).await;
    HeartbeatResponse { error_code: result_code(&result), ..Default::default() }
}

pub(crate) async fn leave_group(cx: &Context, request: LeaveGroupRequest) -> LeaveGroupResponse {
    let leaving = match cx.version {
        ..=2 => vec![MemberIdentity { member_id: request.member_id, ..Default::default() }],
        _ => request.members,
    };
    let members: Vec<_> =
        leaving.iter().map(|it| member(&it.member_id, it.group_instance_id.as_ref())).collect();
    let results = match cx.session.remove_kafka_members(&request.group_id, &members).await {
        Ok(results) => results,
        Err(error) => {
            return LeaveGroupResponse { error_code: error_code(&error), ..Default::default() };
        }
    };
    // Before version 3, a request names only one member, and the response reports that member's
    // result in its top-level error code.
    let error_code = results.first().filter(|_| cx.version <= 2).map_or(code::NONE, result_code);
    let members = leaving.into_iter().zip(&results).map(|(member, result)| MemberResponse {
        member_id: member.member_id,
        group_instance_id: member.group_instance_id,
        error_code: result_code(result),
    });
    LeaveGroupResponse { error_code, members: members.collect(), ..Default::default() }
}
