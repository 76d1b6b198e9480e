//! Every Kafka API asks the authorizer.

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tidelog_broker::access::{Authorizer, Caller, Operation, Resource};
use tidelog_kafka::messages::*;
use tidelog_kafka::{ApiKey, Call, code};

use super::client::{Client, TOPIC, fetch_request, metadata_request, produce_request, start_with};
use crate::records::batch;

const GROUP: &str = "billing";

/// These reveal nothing but the brokers' addresses and versions, and change nothing.
const OPEN: [ApiKey; 7] = [
    ApiKey::ApiVersions,
    ApiKey::DescribeCluster,
    ApiKey::SaslHandshake,
    ApiKey::SaslAuthenticate,
    ApiKey::DescribeAcls,
    ApiKey::CreateAcls,
    ApiKey::DeleteAcls,
];

#[derive(Debug, Default)]
struct Switch(AtomicBool);

impl Authorizer for Switch {
    fn allows(&self, _: &Caller, _: Operation, _: Resource<'_>) -> bool {
        !self.0.load(Ordering::Relaxed)
    }
}

/// A client that remembers the APIs that were denied.
struct Walk(Client, BTreeSet<ApiKey>);

impl Walk {
    async fn denied<C: Call<Response: Debug>>(&mut self, request: C) {
        let response =
            format!("{:?}", self.0.call(*C::API.versions().end().min(&12), &request).await);
        let codes = code::TOPIC_AUTHORIZATION_FAILED..=code::CLUSTER_AUTHORIZATION_FAILED;
        assert!(
            codes.into_iter().any(|code| response.contains(&format!("error_code: {code}"))),
            "{}: {response}",
            C::API
        );
        self.1.insert(C::API);
    }
}

/// Builds a message from some of its fields.
macro_rules! with {
    ($($path:ident)::+ { $($field:ident: $value:expr),* }) => {{
        let mut message = <$($path)::+>::default();
        $(message.$field = $value.into();)*
        message
    }};
}

#[tokio::test(flavor = "multi_thread")]
#[allow(clippy::field_reassign_with_default, clippy::useless_conversion, reason = "in `with!`")]
async fn every_api_is_denied_or_reveals_nothing() {
    let switch = Arc::new(Switch::default());
    let cluster = start_with(1, 1, switch.clone()).await;
    let mut walk = Walk(Client::connect(&cluster, 1).await, OPEN.into());
    let commit = with!(OffsetCommitRequest {
        group_id: GROUP,
        topics: [with!(offset_commit::OffsetCommitRequestTopic {
            name: TOPIC,
            partitions: [Default::default()]
        })]
    });
    walk.0.call(3, &with!(FindCoordinatorRequest { key: GROUP })).await;
    let committed = async {
        while walk.0.call(9, &commit).await.topics[0].partitions[0].error_code != code::NONE {}
        while walk.0.call(5, &ListGroupsRequest::default()).await.groups.is_empty() {}
    };
    tokio::time::timeout(crate::cluster::WAIT_MAX, committed).await.unwrap();
    switch.0.store(true, Ordering::Relaxed);

    assert_eq!(walk.0.call(12, &MetadataRequest::default()).await.topics, []);
    assert_eq!(walk.0.call(5, &ListGroupsRequest::default()).await.groups, []);
    walk.1.insert(ApiKey::ListGroups);

    walk.denied(metadata_request(&[TOPIC], true)).await;
    walk.denied(produce_request(0, batch(&["a"], None))).await;
    walk.denied(fetch_request(&[0])).await;
    walk.denied(InitProducerIdRequest::default()).await;
    let topic =
        with!(list_offsets::ListOffsetsTopic { name: TOPIC, partitions: [Default::default()] });
    walk.denied(with!(ListOffsetsRequest { topics: [topic] })).await;
    let topic = with!(offset_for_leader_epoch::OffsetForLeaderTopic {
        topic: TOPIC,
        partitions: [Default::default()]
    });
    walk.denied(with!(OffsetForLeaderEpochRequest { topics: [topic] })).await;

    walk.denied(with!(FindCoordinatorRequest { coordinator_keys: [GROUP.into()] })).await;
    walk.denied(with!(JoinGroupRequest {
        group_id: GROUP,
        session_timeout_ms: 10_000,
        protocol_type: "any",
        protocols: [Default::default()]
    }))
    .await;
    walk.denied(with!(SyncGroupRequest { group_id: GROUP, member_id: "m" })).await;
    walk.denied(with!(HeartbeatRequest { group_id: GROUP, member_id: "m" })).await;
    walk.denied(with!(LeaveGroupRequest {
        group_id: GROUP,
        members: [with!(leave_group::MemberIdentity { member_id: "m" })]
    }))
    .await;
    walk.denied(commit).await;
    walk.denied(with!(OffsetFetchRequest {
        groups: [with!(offset_fetch::OffsetFetchRequestGroup { group_id: GROUP })]
    }))
    .await;
    walk.denied(with!(OffsetDeleteRequest { group_id: GROUP })).await;
    walk.denied(with!(DescribeGroupsRequest { groups: [GROUP.into()] })).await;
    walk.denied(with!(DeleteGroupsRequest { groups_names: [GROUP.into()] })).await;
    walk.denied(with!(ConsumerGroupDescribeRequest { group_ids: [GROUP.into()] })).await;
    walk.denied(with!(ConsumerGroupHeartbeatRequest {
        group_id: GROUP,
        member_id: "m",
        rebalance_timeout_ms: 10_000,
        subscribed_topic_names: vec![TOPIC.to_owned()],
        topic_partitions: Vec::new()
    }))
    .await;

    let topic = with!(create_topics::CreatableTopic {
        name: "new",
        num_partitions: 1,
        replication_factor: 1_i16
    });
    walk.denied(with!(CreateTopicsRequest { topics: [topic] })).await;
    walk.denied(with!(DeleteTopicsRequest {
        topics: [with!(delete_topics::DeleteTopicState { name: TOPIC.to_owned() })]
    }))
    .await;
    walk.denied(with!(CreatePartitionsRequest {
        topics: [with!(create_partitions::CreatePartitionsTopic { name: TOPIC, count: 2 })]
    }))
    .await;
    let topic =
        with!(delete_records::DeleteRecordsTopic { name: TOPIC, partitions: [Default::default()] });
    walk.denied(with!(DeleteRecordsRequest { topics: [topic] })).await;
    // The resource types of a topic, a broker and the brokers' defaults.
    for (kind, name) in [(2_i8, TOPIC), (4, "1"), (4, "")] {
        let resource = with!(describe_configs::DescribeConfigsResource {
            resource_type: kind,
            resource_name: name
        });
        walk.denied(with!(DescribeConfigsRequest { resources: [resource] })).await;
        let resource =
            with!(alter_configs::AlterConfigsResource { resource_type: kind, resource_name: name });
        walk.denied(with!(AlterConfigsRequest { resources: [resource] })).await;
        let resource = with!(incremental_alter_configs::AlterConfigsResource {
            resource_type: kind,
            resource_name: name
        });
        walk.denied(with!(IncrementalAlterConfigsRequest { resources: [resource] })).await;
    }
    walk.denied(DescribeLogDirsRequest::default()).await;
    let topic = with!(describe_quorum::TopicData {
        topic_name: "__cluster_metadata",
        partitions: [Default::default()]
    });
    walk.denied(with!(DescribeQuorumRequest { topics: [topic] })).await;
    let topic = with!(elect_leaders::TopicPartitions { topic: TOPIC, partitions: [0] });
    walk.denied(with!(ElectLeadersRequest { topic_partitions: vec![topic] })).await;
    let partition =
        with!(alter_partition_reassignments::ReassignablePartition { replicas: vec![1] });
    let topic = with!(alter_partition_reassignments::ReassignableTopic {
        name: TOPIC,
        partitions: [partition]
    });
    walk.denied(with!(AlterPartitionReassignmentsRequest { topics: [topic] })).await;
    // A request for all reassignments lists those of the topics that the caller may describe.
    assert_eq!(walk.0.call(0, &ListPartitionReassignmentsRequest::default()).await.topics, []);
    walk.1.insert(ApiKey::ListPartitionReassignments);

    assert_eq!(walk.1, ApiKey::ALL.iter().copied().collect(), "every API needs a case here");
}
