//! A classic group across a failover of its coordinator.

use std::time::Duration;

use bytes::Bytes;
use tidelog_kafka::code;
use tidelog_kafka::messages::join_group::JoinGroupRequestProtocol;
use tidelog_kafka::messages::offset_commit::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use tidelog_kafka::messages::sync_group::SyncGroupRequestAssignment;
use tidelog_kafka::messages::{
    FindCoordinatorRequest, HeartbeatRequest, JoinGroupRequest, OffsetCommitRequest,
    OffsetFetchRequest, SyncGroupRequest,
};
use tokio::time::{sleep, timeout};

use super::client::{Client, TOPIC, start};
use crate::cluster::{Cluster, PATIENCE};

const GROUP: &str = "billing";

/// Connects to the group's coordinator once it serves, and returns its id too.
async fn coordinator(cluster: &Cluster, through: u32) -> (u32, Client) {
    let find = FindCoordinatorRequest { key: GROUP.into(), ..Default::default() };
    let probe = OffsetFetchRequest { group_id: GROUP.into(), ..Default::default() };
    let found = async {
        loop {
            let found = Client::connect(cluster, through).await.call(3, &find).await;
            let id = found.node_id as u32;
            if found.error_code == code::NONE && cluster.seats[id as usize - 1].broker.is_some() {
                let mut client = Client::connect(cluster, id).await;
                if client.call(7, &probe).await.error_code == code::NONE {
                    return (id, client);
                }
            }
            sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(PATIENCE, found).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn failover_keeps_the_generation_the_assignment_and_the_commits() {
    let mut cluster = start(3, 1).await;
    let (first, mut client) = coordinator(&cluster, 1).await;
    let mut join = JoinGroupRequest {
        group_id: GROUP.into(),
        session_timeout_ms: 60_000,
        rebalance_timeout_ms: 60_000,
        protocol_type: "any".into(),
        protocols: vec![JoinGroupRequestProtocol { name: "p".into(), metadata: "mine".into() }],
        ..Default::default()
    };
    let pending = client.call(9, &join).await;
    assert_eq!(pending.error_code, code::MEMBER_ID_REQUIRED);
    join.member_id = pending.member_id;
    let joined = client.call(9, &join).await;
    assert_eq!((joined.error_code, &joined.leader), (code::NONE, &join.member_id));

    let (group_id, member_id, generation_id) =
        (join.group_id, join.member_id, joined.generation_id);
    let assignment = Bytes::from("opaque");
    let assignments = vec![SyncGroupRequestAssignment {
        member_id: member_id.clone(),
        assignment: assignment.clone(),
    }];
    let mut sync = SyncGroupRequest {
        group_id: group_id.clone(),
        member_id: member_id.clone(),
        generation_id,
        assignments,
        ..Default::default()
    };
    assert_eq!(client.call(5, &sync).await.assignment, assignment);
    // The last write wins, even if it is lower or beyond the end of the log.
    for committed_offset in [9, 4] {
        let partition = OffsetCommitRequestPartition {
            committed_offset,
            committed_leader_epoch: 1,
            committed_metadata: Some("note".into()),
            ..Default::default()
        };
        let topics =
            vec![OffsetCommitRequestTopic { name: TOPIC.into(), partitions: vec![partition] }];
        let commit = OffsetCommitRequest {
            group_id: group_id.clone(),
            member_id: member_id.clone(),
            generation_id_or_member_epoch: generation_id,
            topics,
            ..Default::default()
        };
        assert_eq!(client.call(9, &commit).await.topics[0].partitions[0].error_code, code::NONE);
    }

    cluster.seat(first).broker.take().unwrap().abandon().await;
    let (_, mut client) = coordinator(&cluster, first % 3 + 1).await;
    let mut heartbeat = HeartbeatRequest {
        group_id: group_id.clone(),
        member_id,
        generation_id,
        ..Default::default()
    };
    assert_eq!(client.call(4, &heartbeat).await.error_code, code::NONE);
    sync.assignments.clear();
    assert_eq!(client.call(5, &sync).await.assignment, assignment);
    let mut fetched = client.call(7, &OffsetFetchRequest { group_id, ..Default::default() }).await;
    let stored = fetched.topics.remove(0).partitions.remove(0);
    assert_eq!(
        (stored.committed_offset, stored.committed_leader_epoch, stored.metadata.as_deref()),
        (4, 1, Some("note"))
    );
    heartbeat.generation_id += 1;
    assert_eq!(client.call(4, &heartbeat).await.error_code, code::ILLEGAL_GENERATION);
}
