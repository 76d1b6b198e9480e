//! A member of a classic group, with eager rebalancing and a round-robin assignor.

use std::time::Duration;

use bytes::{Buf, BufMut, Bytes};
use tidelog_kafka_wire::messages::join_group::JoinGroupRequestProtocol;
use tidelog_kafka_wire::messages::leave_group::MemberIdentity;
use tidelog_kafka_wire::messages::sync_group::SyncGroupRequestAssignment;
use tidelog_kafka_wire::messages::{
    HeartbeatRequest, JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest, SyncGroupRequest,
};
use tidelog_kafka_wire::{ApiKey, code};

use super::client::REQUEST_TIMEOUT;
use super::coordinator::Coordinator;
use super::member::Membership;
use crate::workload::TOPIC;

/// The session and rebalance timeout. It is the shortest session that Kafka allows by default.
const SESSION_MS: i32 = 6_000;

/// The timeout of the requests that the coordinator parks during a rebalance.
const PARKED_TIMEOUT: Duration = Duration::from_secs(8);

const PROTOCOL_TYPE: &str = "consumer";
const ASSIGNOR: &str = "roundrobin";

/// The errors after which a member joins again.
const REJOIN: [i16; 3] =
    [code::REBALANCE_IN_PROGRESS, code::ILLEGAL_GENERATION, code::UNKNOWN_MEMBER_ID];

#[derive(Debug, Default)]
pub(super) struct Classic {
    /// Empty until the coordinator gives the member an id.
    id: String,
    /// `None` while the member must join.
    generation: Option<i32>,
    owned: Vec<i32>,
}

impl Membership for Classic {
    async fn heartbeat(&mut self, coordinator: &mut Coordinator<'_>) {
        let Some(generation_id) = self.generation else {
            if let Some(joined) = self.join(coordinator).await {
                self.sync(coordinator, joined).await;
            }
            return;
        };
        let request = HeartbeatRequest {
            group_id: coordinator.group.to_owned(),
            generation_id,
            member_id: self.id.clone(),
            group_instance_id: None,
        };
        if let Some(response) = coordinator.call(&request, REQUEST_TIMEOUT).await {
            self.succeeded(coordinator, ApiKey::Heartbeat, response.error_code);
        }
    }

    async fn leave(&self, coordinator: &mut Coordinator<'_>) {
        let request = LeaveGroupRequest {
            group_id: coordinator.group.to_owned(),
            member_id: self.id.clone(),
            members: vec![MemberIdentity { member_id: self.id.clone(), ..Default::default() }],
        };
        if let Some(response) = coordinator.call(&request, REQUEST_TIMEOUT).await {
            coordinator.succeeded(ApiKey::LeaveGroup, response.error_code, &REJOIN);
        }
    }

    fn owned(&self) -> &[i32] {
        &self.owned
    }

    fn identity(&self) -> (&str, i32) {
        (&self.id, self.generation.unwrap_or(-1))
    }
}

impl Classic {
    async fn join(&mut self, coordinator: &mut Coordinator<'_>) -> Option<JoinGroupResponse> {
        let protocol =
            JoinGroupRequestProtocol { name: ASSIGNOR.to_owned(), metadata: encode(None) };
        let request = JoinGroupRequest {
            group_id: coordinator.group.to_owned(),
            session_timeout_ms: SESSION_MS,
            rebalance_timeout_ms: SESSION_MS,
            member_id: self.id.clone(),
            protocol_type: PROTOCOL_TYPE.to_owned(),
            protocols: vec![protocol],
            ..Default::default()
        };
        let response = coordinator.call(&request, PARKED_TIMEOUT).await?;
        // The first attempt only gets the member its id (KIP-394).
        if response.error_code == code::MEMBER_ID_REQUIRED {
            self.id = response.member_id;
            return None;
        }
        self.succeeded(coordinator, ApiKey::JoinGroup, response.error_code).then_some(response)
    }

    async fn sync(&mut self, coordinator: &mut Coordinator<'_>, joined: JoinGroupResponse) {
        let (client, members) = (coordinator.client, &joined.members);
        self.id = joined.member_id;
        let assign = |at: usize| {
            let all = at as i32..client.stage.plan.partitions as i32;
            let assignment = encode(Some(all.step_by(members.len()).collect()));
            SyncGroupRequestAssignment { member_id: members[at].member_id.clone(), assignment }
        };
        let request = SyncGroupRequest {
            group_id: coordinator.group.to_owned(),
            generation_id: joined.generation_id,
            member_id: self.id.clone(),
            group_instance_id: None,
            protocol_type: Some(PROTOCOL_TYPE.to_owned()),
            protocol_name: Some(ASSIGNOR.to_owned()),
            // Only the group's leader is told of the members.
            assignments: (0..members.len()).map(assign).collect(),
        };
        let Some(response) = coordinator.call(&request, PARKED_TIMEOUT).await else { return };
        if self.succeeded(coordinator, ApiKey::SyncGroup, response.error_code) {
            match assigned(response.assignment) {
                Some(owned) => (self.generation, self.owned) = (Some(joined.generation_id), owned),
                None => client.malformed("the assignment is not the leader's"),
            }
            client.log(format_args!("is {self:?}"));
        }
    }

    /// Checks an error code, and gives up all partitions if the member must join again.
    fn succeeded(&mut self, coordinator: &mut Coordinator<'_>, api: ApiKey, error: i16) -> bool {
        if REJOIN.contains(&error) {
            (self.generation, self.owned) = (None, Vec::new());
        }
        if error == code::UNKNOWN_MEMBER_ID {
            self.id.clear();
        }
        coordinator.succeeded(api, error, &REJOIN)
    }
}

/// Encodes a subscription to the main topic or, with `partitions`, an assignment of it.
///
/// ```text
/// version i16 = 0 | topics i32 = 1 | name | [count i32 | partition i32 ...] | user data i32 = -1
/// ```
fn encode(partitions: Option<Vec<i32>>) -> Bytes {
    let mut bytes = Vec::new();
    bytes.put_i16(0);
    bytes.put_i32(1);
    bytes.put_i16(TOPIC.len() as i16);
    bytes.put_slice(TOPIC.as_bytes());
    if let Some(partitions) = partitions {
        bytes.put_i32(partitions.len() as i32);
        partitions.into_iter().for_each(|partition| bytes.put_i32(partition));
    }
    bytes.put_i32(-1);
    bytes.into()
}

/// The partitions in an assignment that [`encode`] wrote.
fn assigned(assignment: Bytes) -> Option<Vec<i32>> {
    let mut rest = assignment.get(2 + 4 + 2 + TOPIC.len()..)?;
    let count = rest.try_get_i32().ok()?;
    (0..count).map(|_| rest.try_get_i32().ok()).collect()
}
