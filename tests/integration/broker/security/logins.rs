//! Logins that must fail, and the limits on connections before and after logging in.

use tidelog_broker::config::AuthorizationMode;
use tidelog_kafka_wire::code;
use tidelog_kafka_wire::messages::{
    MetadataRequest, SaslAuthenticateRequest, SaslHandshakeRequest,
};
use tidelog_proto::v1::{Quota, SetQuotasRequest, WhoAmIRequest};
use tidelog_types::ErrorCode;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::guarded::{ADMIN, Guarded, PASSWORD, code_of, plain};
use crate::cluster::eventually;
use crate::kafka::client::{Client, TOPIC, metadata_request, only_partition, produce_request};
use crate::records::batch;
use crate::with;

/// The salt and iteration count that a broker shows for `user`.
async fn scram_parameters(cluster: &Guarded, user: &str) -> String {
    let mut client = Client::connect(cluster, 1).await;
    client.call(1, &with!(SaslHandshakeRequest { mechanism: "SCRAM-SHA-512" })).await;
    let first = with!(SaslAuthenticateRequest { auth_bytes: format!("n,,n={user},r=abc") });
    let challenge = client.call(2, &first).await.auth_bytes;
    String::from_utf8_lossy(&challenge).split_once(",s=").unwrap().1.to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unknown_user_looks_like_a_wrong_password() {
    let cluster = Guarded::start(1, AuthorizationMode::Enforce).await;
    cluster.user("alice", &[]).await;
    let known = plain(&mut Client::connect(&cluster, 1).await, "alice", "wrong").await;
    assert_eq!(known.error_code, code::SASL_AUTHENTICATION_FAILED);
    assert_eq!(plain(&mut Client::connect(&cluster, 1).await, "bob", PASSWORD).await, known);

    let decoy = scram_parameters(&cluster, "bob").await;
    assert_eq!(decoy, scram_parameters(&cluster, "bob").await);
    assert_eq!(decoy.len(), scram_parameters(&cluster, "alice").await.len());
    assert_eq!(cluster.metric_as(1, ADMIN, "tidelog_authentication_failures_total").await, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_kafka_connection_follows_the_sasl_exchange_or_is_closed() {
    let cluster = Guarded::start(1, AuthorizationMode::Enforce).await;
    let (token, connect) = (cluster.user("alice", &[]).await, || Client::connect(&cluster, 1));

    let mut client = connect().await;
    let response = client.call(1, &with!(SaslHandshakeRequest { mechanism: "GSSAPI" })).await;
    assert_eq!(
        (response.error_code, response.mechanisms.len()),
        (code::UNSUPPORTED_SASL_MECHANISM, 4)
    );
    client.expect_close().await;

    let mut client = connect().await;
    assert_eq!(plain(&mut client, "alice", PASSWORD).await.session_lifetime_ms, 0);
    assert_eq!(plain(&mut client, "any", &token).await.error_code, code::NONE);
    assert_eq!(plain(&mut client, "", ADMIN).await.error_code, code::SASL_AUTHENTICATION_FAILED);
    client.expect_close().await;

    let mut client = connect().await;
    plain(&mut client, "", &token).await;
    client.call(1, &with!(SaslHandshakeRequest { mechanism: "PLAIN" })).await;
    assert_eq!(client.try_call(12, &MetadataRequest::default()).await, None);

    let mut client = connect().await;
    client.stream.write_u32(1 << 20).await.unwrap();
    client.expect_close().await;

    // After version 0 of the handshake, the messages have no header.
    let (mut client, message) = (connect().await, format!("\0alice\0{PASSWORD}"));
    client.call(0, &with!(SaslHandshakeRequest { mechanism: "PLAIN" })).await;
    client.stream.write_u32(message.len() as u32).await.unwrap();
    client.stream.write_all(message.as_bytes()).await.unwrap();
    assert_eq!(client.stream.read_u32().await.unwrap(), 0);
    assert_eq!(client.call(12, &MetadataRequest::default()).await.brokers.len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_connection_quota_counts_both_protocols_and_spares_the_administrator() {
    let cluster = Guarded::start(1, AuthorizationMode::Enforce).await;
    let token = cluster.user("alice", &[]).await;
    let quotas = vec![with!(Quota { key: "max_connections", value: 1_u64 })];
    cluster
        .security(1, ADMIN)
        .await
        .set_quotas(with!(SetQuotasRequest { quotas: quotas }))
        .await
        .unwrap();

    let mut kafka = Client::connect(&cluster, 1).await;
    for _ in 0..2 {
        assert_eq!(plain(&mut kafka, "", &token).await.error_code, code::NONE);
        assert_eq!(
            plain(&mut Client::connect(&cluster, 1).await, "", ADMIN).await.error_code,
            code::NONE
        );
    }
    let mut grpc = cluster.security(1, &token).await;
    assert_eq!(code_of(grpc.who_am_i(WhoAmIRequest {}).await), ErrorCode::QuotaExceeded);
    drop(kafka);
    eventually("the slot is free", async || grpc.who_am_i(WhoAmIRequest {}).await.is_ok()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_denied_request_by_topic_id_does_not_learn_the_name() {
    let cluster = Guarded::start(1, AuthorizationMode::Enforce).await;
    let (mut admin, mut alice) =
        (Client::connect(&cluster, 1).await, Client::connect(&cluster, 1).await);
    plain(&mut admin, "", ADMIN).await;
    plain(&mut alice, "", &cluster.user("alice", &[]).await).await;
    let mut request = produce_request(0, batch(&["a"], None));
    request.topic_data[0].topic_id =
        admin.call(12, &metadata_request(&[TOPIC], false)).await.topics[0].topic_id;
    let response = only_partition(alice.call(13, &request).await);
    assert_eq!(response.error_code, code::TOPIC_AUTHORIZATION_FAILED);
    assert!(!response.error_message.unwrap().contains(TOPIC));
}
