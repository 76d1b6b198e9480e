//! Quotas, and the limits that keep one client from crowding out the others.

use tidelog_broker::config::AuthorizationMode;
use tidelog_kafka_wire::code;
use tidelog_proto::v1::admin_service_client::AdminServiceClient;
use tidelog_proto::v1::*;
use tidelog_types::acl::AclOperation::{Create, Write};
use tidelog_types::acl::ResourceType;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_client::HealthClient;

use super::guarded::{ADMIN, Guarded, on_topic, plain};
use crate::cluster::eventually;
use crate::kafka::client::{Client, produce_request};
use crate::records::batch;
use crate::with;

async fn set_default_quota(cluster: &Guarded, key: &str, value: u64) {
    let request = with!(SetQuotasRequest { quotas: [with!(Quota { key: key, value: value })] });
    cluster.security(1, ADMIN).await.set_quotas(request).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn health_watches_without_credentials_leave_the_calls_to_authenticated_clients() {
    let mut cluster = Guarded::start(1, AuthorizationMode::Enforce).await;
    cluster.stop(1).await;
    cluster.seat(1).config.limits.calls = 16;
    cluster.run(1).await;
    let (mut health, mut watches) = (HealthClient::new(cluster.channel(1).await), Vec::new());
    for _ in 0..32 {
        watches.push(health.watch(HealthCheckRequest::default()).await.unwrap());
    }
    eventually("a record is written", async || cluster.produce(1, ADMIN).await.is_ok()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_far_above_its_creation_rate_is_rejected_instead_of_kept_waiting() {
    let cluster = Guarded::start(1, AuthorizationMode::Enforce).await;
    let token = cluster.user("alice", &[(Create, ResourceType::Topic, "*")]).await;
    set_default_quota(&cluster, "controller_mutation_rate", 1).await;
    let topics = ["a", "b"].map(|name| with!(NewTopic { name: name, partitions: 60_u32 }));
    let request = with!(CreateTopicsRequest { topics: topics, timeout_ms: 300_000_u32 });
    let mut admin = AdminServiceClient::new(cluster.connect(1, &token).await);
    let results = admin.create_topics(request).await.unwrap().into_inner().results;
    let is_rejected = results.iter().map(|it| format!("{it:?}").contains("QUOTA_EXCEEDED"));
    assert_eq!(is_rejected.collect::<Vec<_>>(), [false, true]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_kafka_produce_request_is_served_whole_and_the_next_one_waits_for_the_quota() {
    let cluster = Guarded::start(1, AuthorizationMode::Enforce).await;
    let token = cluster.user("alice", &[on_topic(Write)]).await;
    set_default_quota(&cluster, "producer_byte_rate", 1024).await;
    let mut client = Client::connect(&cluster, 1).await;
    plain(&mut client, "", &token).await;
    let mut request = produce_request(0, batch(&[&"a".repeat(200_000)], None));
    request.topic_data.push(request.topic_data[0].clone());
    let response = client.call(12, &request).await;
    let codes = response.responses.iter().map(|it| it.partition_responses[0].error_code);
    assert_eq!(codes.collect::<Vec<_>>(), [code::NONE; 2]);
    assert!(response.throttle_time_ms > 0);

    let throttled = client.send(12, &request).await;
    set_default_quota(&cluster, "producer_byte_rate", 1 << 30).await;
    let response =
        client.receive::<tidelog_kafka_wire::messages::ProduceRequest>(12, throttled).await;
    assert_eq!(response.responses[0].partition_responses[0].base_offset, 3);
}
