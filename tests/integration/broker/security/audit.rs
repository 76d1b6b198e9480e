//! The audit topic.

use serde_json::Value;
use tidelog_broker::config::AuthorizationMode;
use tidelog_kafka_wire::code;
use tidelog_kafka_wire::messages::offset_commit::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use tidelog_kafka_wire::messages::offset_delete::OffsetDeleteRequestTopic;
use tidelog_kafka_wire::messages::{
    FindCoordinatorRequest, OffsetCommitRequest, OffsetDeleteRequest,
};
use tidelog_proto::v1::admin_service_client::AdminServiceClient;
use tidelog_proto::v1::group_service_client::GroupServiceClient;
use tidelog_proto::v1::log_service_client::LogServiceClient;
use tidelog_proto::v1::topic_admin_service_client::TopicAdminServiceClient;
use tidelog_proto::v1::*;
use tidelog_types::acl::AclOperation::{All, Write};
use tidelog_types::acl::ResourceType;
use tidelog_types::{AUDIT_TOPIC, ErrorCode};

use super::guarded::{ADMIN, Guarded, WRONG, code_of, on_topic, one_record, plain};
use crate::cluster::eventually;
use crate::kafka::client::{Client, TOPIC};
use crate::with;

/// The events, each as its main fields joined by spaces.
async fn events(cluster: &Guarded) -> Vec<String> {
    let request = with!(FetchRecordsRequest {
        topic: AUDIT_TOPIC,
        start: OffsetSpec::from(OffsetBound::Earliest)
    });
    let fetched =
        LogServiceClient::new(cluster.connect(1, ADMIN).await).fetch_records(request).await;
    let summary = |fetched: FetchedRecord| {
        let event: Value = serde_json::from_slice(&fetched.record.unwrap().value.unwrap()).unwrap();
        assert_eq!((&event["host"], &event["broker"]), (&"127.0.0.1".into(), &1.into()), "{event}");
        let fields = ["event", "principal", "action", "resource", "outcome"]
            .map(|name| event[name].as_str());
        format!(
            "{} x{}",
            fields.into_iter().flatten().collect::<Vec<_>>().join(" "),
            event["count"]
        )
    };
    fetched.map(|it| it.into_inner().records.into_iter().map(summary).collect()).unwrap_or_default()
}

#[tokio::test(flavor = "multi_thread")]
async fn changes_failures_and_first_accesses_are_recorded_and_repeats_are_counted() {
    let mut cluster = Guarded::start(1, AuthorizationMode::Enforce).await;
    let token = cluster.user("alice", &[]).await;
    for _ in 0..3 {
        cluster.produce(1, &token).await.unwrap_err();
    }
    cluster.produce(1, WRONG).await.unwrap_err();
    cluster.grant("alice", &[on_topic(Write)]).await;
    for _ in 0..2 {
        cluster.produce(1, &token).await.unwrap();
    }
    let mut admin = AdminServiceClient::new(cluster.connect(1, ADMIN).await);
    admin.delete_topics(with!(DeleteTopicsRequest { topics: ["a\n\"b".into()] })).await.unwrap();
    eventually("the last event is written", async || {
        events(&cluster).await.iter().any(|it| it.contains("DeleteTopic"))
    })
    .await;

    // A stopping broker writes the counts that it has not reported yet.
    cluster.stop(1).await;
    cluster.run(1).await;
    eventually("the topic is readable", async || !events(&cluster).await.is_empty()).await;
    let events = events(&cluster).await;
    for expected in [
        "change User:admin CreateTopic Topic:orders ok x1",
        "change User:admin CreateUser User:alice ok x1",
        "change User:admin CreateAcl Acl:User:alice ok x1",
        "change User:admin DeleteTopic Topic:a\n\"b UNKNOWN_TOPIC_OR_PARTITION x1",
        "denied User:alice Write Topic:orders x1",
        "denied User:alice Write Topic:orders x2",
        "login_failed the API token is wrong or was deleted x1",
        "access User:alice Write Topic:orders x1",
    ] {
        assert_eq!(
            events.iter().filter(|it| *it == expected).count(),
            1,
            "{expected} in {events:#?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_client_can_write_trim_or_delete_the_topic() {
    let cluster = Guarded::start(1, AuthorizationMode::Warn).await;
    let token = cluster.user("alice", &[(All, ResourceType::Topic, "*")]).await;
    eventually("the topic exists", async || !events(&cluster).await.is_empty()).await;
    for token in ["", &token, ADMIN] {
        let produced = LogServiceClient::new(cluster.connect(1, token).await)
            .produce_records(one_record(AUDIT_TOPIC))
            .await;
        assert_eq!(code_of(produced), ErrorCode::TopicAuthorizationFailed);
        let mut admin = AdminServiceClient::new(cluster.connect(1, token).await);
        let is_denied = |response: &dyn std::fmt::Debug| {
            format!("{response:?}").contains("cannot change the topic")
        };
        assert!(is_denied(
            &admin.delete_topics(with!(DeleteTopicsRequest { topics: [AUDIT_TOPIC.into()] })).await
        ));
        let items = [with!(TrimPartitionsItem { topic: AUDIT_TOPIC, before_offset: -1 })];
        assert!(is_denied(
            &admin.trim_partitions(with!(TrimPartitionsRequest { items: items })).await
        ));
        let configs =
            with!(AlterConfigsRequest { topics: [with!(TopicConfigs { topic: AUDIT_TOPIC })] });
        assert_eq!(is_denied(&admin.alter_configs(configs).await), token != ADMIN);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_topic_defaults_cannot_stop_the_audit_log() {
    let cluster = Guarded::start(1, AuthorizationMode::Enforce).await;
    let mut admin = AdminServiceClient::new(cluster.connect(1, ADMIN).await);
    let limit = with!(ConfigValue { name: "max.message.bytes", value: "1024".to_owned() });
    let request = with!(AlterTopicDefaultsRequest { configs: [limit] });
    let mut defaults = TopicAdminServiceClient::new(cluster.connect(1, ADMIN).await);
    defaults.alter_topic_defaults(request).await.unwrap();
    let topics: Vec<_> = (0..50).map(|n| format!("topic-{n}")).collect();
    admin.delete_topics(with!(DeleteTopicsRequest { topics: topics })).await.unwrap();
    let is_written = async || events(&cluster).await.iter().any(|it| it.contains("topic-49"));
    eventually("the last event is written", is_written).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_with_more_changes_than_can_be_audited_is_rejected() {
    let cluster = Guarded::start(1, AuthorizationMode::Enforce).await;
    let mut client = Client::connect(&cluster, 1).await;
    plain(&mut client, "", ADMIN).await;
    let partitions = vec![Default::default(); 10_001];
    let topic = OffsetDeleteRequestTopic { name: TOPIC.into(), partitions };
    let request = with!(OffsetDeleteRequest { group_id: "billing", topics: [topic] });
    client.call(4, &with!(FindCoordinatorRequest { coordinator_keys: ["billing".into()] })).await;
    let is_rejected = async || client.call(0, &request).await.error_code == code::INVALID_REQUEST;
    eventually("the coordinator rejects the request", is_rejected).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_offset_reset_is_audited_in_every_protocol_but_routine_commits_are_not() {
    let cluster = Guarded::start(1, AuthorizationMode::Enforce).await;
    let connect = async || {
        let mut client = Client::connect(&cluster, 1).await;
        plain(&mut client, "", ADMIN).await;
        client.call(4, &with!(FindCoordinatorRequest { coordinator_keys: ["kafka".into()] })).await;
        client
    };
    let commit = async |client: &mut Client, offset: i64| {
        let partitions = vec![with!(OffsetCommitRequestPartition { committed_offset: offset })];
        let request = OffsetCommitRequest {
            group_id: "kafka".into(),
            generation_id_or_member_epoch: -1,
            topics: vec![OffsetCommitRequestTopic { name: TOPIC.into(), partitions }],
            ..Default::default()
        };
        client.call(9, &request).await.topics[0].partitions[0].error_code
    };
    let mut consumer = connect().await;
    eventually("the first commit is stored", async || commit(&mut consumer, 5).await == 0).await;
    for offset in [6, 7, 7, 2] {
        assert_eq!(commit(&mut consumer, offset).await, 0);
    }
    assert_eq!(commit(&mut connect().await, 9).await, 0);
    let targets = [with!(SeekTarget { topic: TOPIC })];
    let mut groups = GroupServiceClient::new(cluster.connect(1, ADMIN).await);
    groups
        .seek_group(with!(SeekGroupRequest { group_id: "native", targets: targets }))
        .await
        .unwrap();

    let count = async |group: &str| {
        let expected = format!("change User:admin SeekGroup Group:{group} ok x1");
        events(&cluster).await.iter().filter(|event| **event == expected).count()
    };
    eventually("the last event is written", async || count("native").await == 1).await;
    // The first commit of each connection, and the one that went back to offset 2.
    assert_eq!(count("kafka").await, 3);
}
