//! The rows for the Kafka APIs.

use std::fmt::Debug;

use futures_util::future::FutureExt;
use tidelog_kafka_wire::messages::*;
use tidelog_kafka_wire::{Call, code};
use tidelog_types::acl::AclOperation::{
    Alter, AlterConfigs, Create, Delete, Describe, DescribeConfigs, Read, Write,
};
use tidelog_types::acl::ResourceType;

use super::{ABSENT, GROUP, Kind, Row, TRANSACTIONAL_ID, on_group, on_transactional_id};
use crate::kafka::client::{Client, TOPIC, fetch_request, metadata_request, produce_request};
use crate::records::batch;
use crate::security::guarded::{Guarded, Right, on_cluster, on_topic, plain};
use crate::with;

// Kafka's numbers for the resources that have configs.
const TOPIC_CONFIGS: i8 = 2;
const BROKER_CONFIGS: i8 = 4;
const GROUP_CONFIGS: i8 = 32;

/// Sends `request` after logging in with `token`, unless that is empty.
async fn call<C: Call<Response: Debug>>(
    cluster: &Guarded,
    id: u32,
    token: &str,
    request: &C,
) -> String {
    let mut client = Client::connect(cluster, id).await;
    if !token.is_empty() && plain(&mut client, "", token).await.error_code != code::NONE {
        client.expect_close().await;
        return "UNAUTHENTICATED".to_owned();
    }
    // Newer versions of `Produce` and `Fetch` name topics by id.
    let response = client.try_call(*C::API.versions().end().min(&12), request).await;
    response.map_or_else(|| "UNAUTHENTICATED".to_owned(), |response| format!("{response:?}"))
}

/// A row for a request that any broker answers, or at least authorizes.
fn row<C: Call<Response: Debug> + Clone + 'static>(request: C, rights: &[Right]) -> Row {
    Row {
        name: C::API.name(),
        rights: rights.into(),
        kind: Kind::Guarded,
        call: Box::new(move |cluster, id, token| {
            let request = request.clone();
            async move { call(cluster, id, token, &request).await }.boxed_local()
        }),
    }
}

/// A row for a request whose topics only a coordinator looks at. It goes to all brokers.
fn to_all<C: Call<Response: Debug> + Clone + 'static>(request: C, rights: &[Right]) -> Row {
    let row = row(request.clone(), rights);
    let call: super::Caller = Box::new(move |cluster, _, token| {
        let request = request.clone();
        let calls = async move {
            futures_util::future::join_all([1, 2, 3].map(|id| call(cluster, id, token, &request)))
                .await
        };
        calls.map(|responses| responses.concat()).boxed_local()
    });
    Row { call, ..row }
}

/// A row for a request that is sent before logging in.
fn open<C: Call<Response: Debug> + Clone + 'static>(request: C) -> Row {
    let row = row(request, &[]);
    Row {
        kind: Kind::Open,
        call: Box::new(move |cluster, id, _| (row.call)(cluster, id, "")),
        ..row
    }
}

pub(super) fn rows() -> Vec<Row> {
    [records(), groups(), share_groups(), transactions(), topics(), configs(), cluster()]
        .into_iter()
        .flatten()
        .collect()
}

fn records() -> Vec<Row> {
    let listed =
        with!(list_offsets::ListOffsetsTopic { name: TOPIC, partitions: [Default::default()] });
    let epochs = with!(offset_for_leader_epoch::OffsetForLeaderTopic {
        topic: TOPIC,
        partitions: [Default::default()]
    });
    let described = with!(describe_topic_partitions::TopicRequest { name: TOPIC });
    vec![
        row(metadata_request(&[TOPIC], false), &[on_topic(Describe)]),
        Row {
            name: "Metadata for all topics",
            kind: Kind::Filtered(TOPIC),
            ..row(MetadataRequest::default(), &[on_topic(Describe)])
        },
        row(with!(DescribeTopicPartitionsRequest { topics: [described] }), &[on_topic(Describe)]),
        Row {
            name: "DescribeTopicPartitions for all topics",
            kind: Kind::Filtered(TOPIC),
            ..row(DescribeTopicPartitionsRequest::default(), &[on_topic(Describe)])
        },
        row(produce_request(0, batch(&["a"], None)), &[on_topic(Write)]),
        row(fetch_request(&[0]), &[on_topic(Read)]),
        row(InitProducerIdRequest::default(), &[on_topic(Write)]),
        row(with!(ListOffsetsRequest { topics: [listed] }), &[on_topic(Describe)]),
        row(with!(OffsetForLeaderEpochRequest { topics: [epochs] }), &[on_topic(Describe)]),
    ]
}

fn groups() -> Vec<Row> {
    let (read, describe) = (on_group(Read), on_group(Describe));
    let committed = with!(offset_commit::OffsetCommitRequestTopic {
        name: TOPIC,
        partitions: [Default::default()]
    });
    let fetched =
        with!(offset_fetch::OffsetFetchRequestTopics { name: TOPIC, partition_indexes: [0] });
    let fetched =
        with!(offset_fetch::OffsetFetchRequestGroup { group_id: GROUP, topics: vec![fetched] });
    let deleted = with!(offset_delete::OffsetDeleteRequestTopic {
        name: ABSENT,
        partitions: [Default::default()]
    });
    let join = with!(JoinGroupRequest {
        group_id: GROUP,
        member_id: "m",
        session_timeout_ms: 10_000,
        protocol_type: "any",
        protocols: [Default::default()]
    });
    let heartbeat = with!(ConsumerGroupHeartbeatRequest {
        group_id: GROUP,
        member_id: "m",
        member_epoch: 7,
        subscribed_topic_names: vec![TOPIC.to_owned()]
    });
    vec![
        row(with!(FindCoordinatorRequest { coordinator_keys: [GROUP.into()] }), &[describe]),
        row(join, &[read]),
        row(with!(SyncGroupRequest { group_id: GROUP, member_id: "m" }), &[read]),
        row(with!(HeartbeatRequest { group_id: GROUP, member_id: "m" }), &[read]),
        row(
            with!(LeaveGroupRequest {
                group_id: GROUP,
                members: [with!(leave_group::MemberIdentity { member_id: "m" })]
            }),
            &[read],
        ),
        to_all(heartbeat, &[read, on_topic(Describe)]),
        to_all(
            with!(OffsetCommitRequest { group_id: GROUP, topics: [committed] }),
            &[read, on_topic(Read)],
        ),
        to_all(with!(OffsetFetchRequest { groups: [fetched] }), &[describe, on_topic(Describe)]),
        to_all(
            with!(OffsetDeleteRequest { group_id: GROUP, topics: [deleted] }),
            &[on_group(Delete), (Read, ResourceType::Topic, ABSENT)],
        ),
        Row { kind: Kind::Filtered(GROUP), ..to_all(ListGroupsRequest::default(), &[describe]) },
        row(with!(DescribeGroupsRequest { groups: [GROUP.into()] }), &[describe]),
        row(with!(ConsumerGroupDescribeRequest { group_ids: [GROUP.into()] }), &[describe]),
        row(
            with!(DeleteGroupsRequest { groups_names: [ABSENT.into()] }),
            &[(Delete, ResourceType::Group, ABSENT)],
        ),
    ]
}

fn share_groups() -> Vec<Row> {
    const SHARED: &str = "shared";
    let on_shared = |operation| (operation, ResourceType::Group, SHARED);
    let (read, describe) = ([on_shared(Read)], [on_shared(Describe)]);
    let described = with!(describe_share_group_offsets::RequestGroup { group_id: SHARED });
    let configs = with!(describe_configs::DescribeConfigsResource {
        resource_type: GROUP_CONFIGS,
        resource_name: SHARED
    });
    let edited = with!(incremental_alter_configs::AlterConfigsResource {
        resource_type: GROUP_CONFIGS,
        resource_name: SHARED
    });
    vec![
        row(with!(ShareGroupHeartbeatRequest { group_id: SHARED }), &read),
        row(with!(ShareFetchRequest { group_id: SHARED.to_owned() }), &read),
        row(
            with!(ShareAcknowledgeRequest { group_id: SHARED.to_owned(), share_session_epoch: 1 }),
            &read,
        ),
        row(with!(ShareGroupDescribeRequest { group_ids: [SHARED.into()] }), &describe),
        row(with!(DescribeShareGroupOffsetsRequest { groups: [described] }), &describe),
        row(with!(AlterShareGroupOffsetsRequest { group_id: SHARED }), &read),
        row(with!(DeleteShareGroupOffsetsRequest { group_id: SHARED }), &[on_shared(Delete)]),
        Row {
            name: "DescribeConfigs of a group",
            ..row(
                with!(DescribeConfigsRequest { resources: [configs] }),
                &[on_shared(DescribeConfigs)],
            )
        },
        Row {
            name: "IncrementalAlterConfigs of a group",
            ..row(
                with!(IncrementalAlterConfigsRequest { resources: [edited] }),
                &[on_shared(AlterConfigs)],
            )
        },
    ]
}

fn transactions() -> Vec<Row> {
    let (id, write) = (TRANSACTIONAL_ID, on_transactional_id(Write));
    let init = with!(InitProducerIdRequest {
        transactional_id: id.to_owned(),
        transaction_timeout_ms: 60_000
    });
    let added =
        with!(add_partitions_to_txn::AddPartitionsToTxnTopic { name: TOPIC, partitions: [0] });
    let committed = with!(txn_offset_commit::TxnOffsetCommitRequestTopic {
        name: TOPIC,
        partitions: [Default::default()]
    });
    let commit = with!(TxnOffsetCommitRequest {
        transactional_id: id,
        group_id: GROUP,
        topics: [committed]
    });
    let described = with!(describe_producers::TopicRequest { name: TOPIC, partition_indexes: [0] });
    let describe = on_transactional_id(Describe);
    vec![
        Row { name: "InitProducerId with a transactional id", ..row(init, &[write]) },
        to_all(
            with!(AddPartitionsToTxnRequest { transactional_id: id, topics: [added] }),
            &[write, on_topic(Write)],
        ),
        row(
            with!(AddOffsetsToTxnRequest { transactional_id: id, group_id: GROUP }),
            &[write, on_group(Read)],
        ),
        to_all(commit, &[write, on_group(Read), on_topic(Read)]),
        row(with!(EndTxnRequest { transactional_id: id }), &[write]),
        row(with!(DescribeTransactionsRequest { transactional_ids: [id.to_owned()] }), &[describe]),
        Row { kind: Kind::Filtered(id), ..to_all(ListTransactionsRequest::default(), &[describe]) },
        row(with!(DescribeProducersRequest { topics: [described] }), &[on_topic(Read)]),
    ]
}

fn topics() -> Vec<Row> {
    let delete = [(Delete, ResourceType::Topic, ABSENT)];
    let new = with!(create_topics::CreatableTopic {
        name: TOPIC,
        num_partitions: 1,
        replication_factor: 1_i16
    });
    let deleted = with!(delete_topics::DeleteTopicState { name: ABSENT.to_owned() });
    let grown = with!(create_partitions::CreatePartitionsTopic { name: TOPIC, count: 1 });
    let trimmed =
        with!(delete_records::DeleteRecordsTopic { name: TOPIC, partitions: [Default::default()] });
    vec![
        row(with!(CreateTopicsRequest { topics: [new] }), &[on_topic(Create)]),
        row(with!(DeleteTopicsRequest { topics: [deleted] }), &delete),
        row(with!(CreatePartitionsRequest { topics: [grown] }), &[on_topic(Alter)]),
        row(with!(DeleteRecordsRequest { topics: [trimmed] }), &[on_topic(Delete)]),
    ]
}

fn configs() -> Vec<Row> {
    let of_topics = [
        "DescribeConfigs of a topic",
        "AlterConfigs of a topic",
        "IncrementalAlterConfigs of a topic",
    ];
    let of_brokers = [
        "DescribeConfigs of a broker",
        "AlterConfigs of a broker",
        "IncrementalAlterConfigs of a broker",
    ];
    let resources = [
        (of_topics, TOPIC_CONFIGS, TOPIC, on_topic as fn(_) -> _),
        (of_brokers, BROKER_CONFIGS, "", on_cluster),
    ];
    let rows = resources.into_iter().flat_map(|(names, kind, name, on)| {
        let described = with!(describe_configs::DescribeConfigsResource {
            resource_type: kind,
            resource_name: name
        });
        let replaced =
            with!(alter_configs::AlterConfigsResource { resource_type: kind, resource_name: name });
        let edited = with!(incremental_alter_configs::AlterConfigsResource {
            resource_type: kind,
            resource_name: name
        });
        let rows = [
            row(with!(DescribeConfigsRequest { resources: [described] }), &[on(DescribeConfigs)]),
            row(
                with!(AlterConfigsRequest { resources: [replaced], validate_only: true }),
                &[on(AlterConfigs)],
            ),
            row(with!(IncrementalAlterConfigsRequest { resources: [edited] }), &[on(AlterConfigs)]),
        ];
        names.into_iter().zip(rows).map(|(name, row)| Row { name, ..row })
    });
    rows.collect()
}

fn cluster() -> Vec<Row> {
    let (describe, alter) = ([on_cluster(Describe)], [on_cluster(Alter)]);
    let quorum = with!(describe_quorum::TopicData {
        topic_name: "__cluster_metadata",
        partitions: [Default::default()]
    });
    let any_acl = with!(DescribeAclsRequest {
        resource_type_filter: 1_i8,
        operation: 1_i8,
        permission_type: 1_i8
    });
    let user = with!(describe_client_quotas::EntityData { entity_type: "user" });
    vec![
        open(ApiVersionsRequest::default()),
        open(SaslHandshakeRequest::default()),
        open(SaslAuthenticateRequest::default()),
        row(DescribeClusterRequest::default(), &[]),
        row(ListConfigResourcesRequest::default(), &[on_cluster(DescribeConfigs)]),
        row(DescribeLogDirsRequest::default(), &describe),
        row(with!(DescribeQuorumRequest { topics: [quorum] }), &describe),
        row(with!(ElectLeadersRequest { topic_partitions: Vec::new() }), &alter),
        row(AlterPartitionReassignmentsRequest::default(), &alter),
        row(ListPartitionReassignmentsRequest::default(), &describe),
        row(any_acl, &describe),
        row(with!(CreateAclsRequest { creations: [Default::default()] }), &alter),
        row(with!(DeleteAclsRequest { filters: [Default::default()] }), &alter),
        row(DescribeUserScramCredentialsRequest::default(), &describe),
        row(with!(AlterUserScramCredentialsRequest { deletions: [Default::default()] }), &alter),
        row(DescribeClientQuotasRequest::default(), &[on_cluster(DescribeConfigs)]),
        row(
            with!(AlterClientQuotasRequest {
                entries: [with!(alter_client_quotas::EntryData { entity: [user] })]
            }),
            &[on_cluster(AlterConfigs)],
        ),
    ]
}
