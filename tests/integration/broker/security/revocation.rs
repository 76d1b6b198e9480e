//! A deleted or expired credential, or a deleted ACL, ends the calls that are already open.

use futures_util::future::{BoxFuture, FutureExt, join_all};
use futures_util::stream::{self, StreamExt};
use tidelog_broker::config::AuthorizationMode;
use tidelog_kafka_wire::{code, messages as kafka};
use tidelog_proto::v1::group_service_client::GroupServiceClient;
use tidelog_proto::v1::log_service_client::LogServiceClient;
use tidelog_proto::v1::*;
use tidelog_types::ErrorCode;
use tidelog_types::acl::AclOperation::{Read, Write};
use tidelog_types::acl::ResourceType;
use tokio::time::timeout;
use tonic::{Status, Streaming};

use super::guarded::{ADMIN, Guarded, PASSWORD, Right, code_of, on_topic, plain};
use crate::cluster::{WAIT_MAX, eventually};
use crate::kafka::client::{Client, TOPIC, fetch_request};
use crate::kafka::fetch_sessions::{Consumer, waiting};
use crate::with;

const CONSUME: [Right; 2] = [on_topic(Read), (Read, ResourceType::Group, "*")];

type Open = BoxFuture<'static, Result<(), Status>>;

fn until_error<T: Send + 'static>(mut stream: Streaming<T>) -> Open {
    async move {
        while stream.message().await?.is_some() {}
        Ok(())
    }
    .boxed()
}

/// Opens a `Fetch` stream on the leader and a `Subscribe` stream on every broker. They have no
/// credit, so nothing but a revocation wakes them.
async fn open_streams(cluster: &Guarded, token: &str) -> Vec<Open> {
    let (mut streams, start) = (Vec::new(), OffsetSpec::from(OffsetBound::Latest));
    for id in 1..=3 {
        let open = fetch_request::Request::Open(with!(FetchOpen {
            topic: TOPIC,
            start: start,
            max_wait_ms: 30_000_u32
        }));
        let requests =
            stream::iter([with!(FetchRequest { request: open })]).chain(stream::pending());
        let fetch = LogServiceClient::new(cluster.connect(id, token).await).fetch(requests).await;
        streams.extend(fetch.map(|response| until_error(response.into_inner())));

        let subscription = with!(Subscription { topics: [TOPIC.into()] });
        let open = with!(SubscribeOpen {
            group_id: format!("g{id}"),
            subscription: subscription,
            start: start
        });
        let open = with!(SubscribeRequest { request: subscribe_request::Request::Open(open) });
        let mut groups = GroupServiceClient::new(cluster.connect(id, token).await);
        streams.push(until_error(
            groups
                .subscribe(stream::iter([open]).chain(stream::pending()))
                .await
                .unwrap()
                .into_inner(),
        ));
    }
    assert_eq!(streams.len(), 4);
    streams
}

async fn assert_ended(streams: Vec<Open>, code: ErrorCode) {
    for ended in timeout(WAIT_MAX / 2, join_all(streams)).await.unwrap() {
        assert_eq!(code_of(ended), code);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deleting_an_acl_a_token_or_a_user_ends_idle_streams_on_every_broker() {
    let mut cluster = Guarded::start(3, AuthorizationMode::Enforce).await;
    let (token, mut admin) =
        (cluster.user("alice", &CONSUME).await, cluster.security(2, ADMIN).await);

    let streams = open_streams(&cluster, &token).await;
    admin
        .delete_acls(with!(DeleteAclsRequest { filters: [with!(Acl { name: TOPIC })] }))
        .await
        .unwrap();
    assert_ended(streams, ErrorCode::TopicAuthorizationFailed).await;

    cluster.grant("alice", &CONSUME).await;
    let mut streams = open_streams(&cluster, &token).await;
    let produce =
        LogServiceClient::new(cluster.connect(3, &token).await).produce(stream::pending()).await;
    streams.push(until_error(produce.unwrap().into_inner()));
    admin.delete_token(with!(DeleteTokenRequest { id: &token[3..19] })).await.unwrap();
    assert_ended(streams, ErrorCode::ReauthenticationRequired).await;
    assert_eq!(code_of(cluster.produce(3, &token).await), ErrorCode::Unauthenticated);

    let streams = open_streams(&cluster, &cluster.token("alice", 0).await).await;
    let mut kafka = Client::connect(&cluster, 3).await;
    plain(&mut kafka, "alice", PASSWORD).await;
    admin.delete_user(with!(DeleteUserRequest { name: "alice" })).await.unwrap();
    assert_ended(streams, ErrorCode::ReauthenticationRequired).await;
    kafka.expect_close().await;
    assert_eq!(admin.list_acls(ListAclsRequest::default()).await.unwrap().into_inner().acls, []);
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn deleting_an_acl_fails_the_idle_partitions_of_a_fetch_session() {
    let cluster = Guarded::start(1, AuthorizationMode::Enforce).await;
    cluster.user("alice", &CONSUME).await;
    let mut kafka = Client::connect(&cluster, 1).await;
    plain(&mut kafka, "alice", PASSWORD).await;
    let mut consumer = Consumer::open(kafka, &[1]).await;
    assert_eq!(consumer.next(Default::default()).await, []);

    let request = with!(DeleteAclsRequest { filters: [with!(Acl { name: TOPIC })] });
    cluster.security(1, ADMIN).await.delete_acls(request).await.unwrap();
    let denied = consumer.next(waiting()).await.remove(0);
    assert_eq!(denied.error_code, tidelog_kafka_wire::code::TOPIC_AUTHORIZATION_FAILED);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fetch_session_holds_no_partition_that_its_user_may_not_read() {
    let cluster = Guarded::start(1, AuthorizationMode::Enforce).await;
    cluster.user("alice", &CONSUME).await;
    let mut client = Client::connect(&cluster, 1).await;
    plain(&mut client, "alice", PASSWORD).await;
    let allowed = kafka::FetchRequest { session_epoch: 0, ..fetch_request(&[1]) };
    let mut mixed = allowed.clone();
    mixed
        .topics
        .push(kafka::fetch::FetchTopic { topic: "secret".into(), ..allowed.topics[0].clone() });
    assert_eq!(client.call(12, &mixed).await.session_id, 0);

    let session_id = client.call(12, &allowed).await.session_id;
    let grown =
        client.call(12, &kafka::FetchRequest { session_id, session_epoch: 1, ..mixed }).await;
    assert_eq!(grown.responses[0].partitions[0].error_code, code::TOPIC_AUTHORIZATION_FAILED);
    let next =
        client.call(12, &kafka::FetchRequest { session_id, session_epoch: 2, ..allowed }).await;
    assert_eq!(next.error_code, code::FETCH_SESSION_ID_NOT_FOUND);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_expiring_token_ends_its_connections() {
    let cluster = Guarded::start(1, AuthorizationMode::Enforce).await;
    cluster.user("alice", &[on_topic(Write)]).await;
    let (token, mut kafka) =
        (cluster.token("alice", 3_000).await, Client::connect(&cluster, 1).await);
    let produce =
        LogServiceClient::new(cluster.connect(1, &token).await).produce(stream::pending()).await;
    assert!((1..=3_000).contains(&plain(&mut kafka, "", &token).await.session_lifetime_ms));
    assert_ended(
        vec![until_error(produce.unwrap().into_inner())],
        ErrorCode::ReauthenticationRequired,
    )
    .await;
    kafka.expect_close().await;
    assert!(cluster.produce(1, &token).await.unwrap_err().message().contains("has expired"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_broker_that_missed_a_revocation_never_accepts_the_token() {
    let mut cluster = Guarded::start(3, AuthorizationMode::Enforce).await;
    let token = cluster.user("alice", &[]).await;
    cluster.stop(3).await;
    let deleted = cluster
        .security(1, ADMIN)
        .await
        .delete_token(with!(DeleteTokenRequest { id: &token[3..19] }))
        .await;
    assert!(deleted.unwrap().into_inner().unconfirmed_broker_ids.contains(&3));
    cluster.stop_all().await;

    // Alone, broker 3 has no quorum to learn of the deletion from.
    cluster.run(3).await;
    let (mut alice, mut admin) =
        (cluster.security(3, &token).await, cluster.security(3, ADMIN).await);
    assert!(admin.who_am_i(WhoAmIRequest {}).await.unwrap().get_ref().is_admin);
    assert_eq!(code_of(alice.who_am_i(WhoAmIRequest {}).await), ErrorCode::BrokerNotAvailable);
    cluster.run(1).await;
    let is_rejected =
        async || code_of(alice.who_am_i(WhoAmIRequest {}).await) == ErrorCode::Unauthenticated;
    eventually("broker 3 has caught up", is_rejected).await;
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn deleting_an_acl_ends_the_wait_for_a_kafka_rebalance() {
    let cluster = Guarded::start(1, AuthorizationMode::Enforce).await;
    let token = cluster.user("alice", &CONSUME).await;
    let (mut first, mut second) =
        (Client::connect(&cluster, 1).await, Client::connect(&cluster, 1).await);
    plain(&mut first, "", ADMIN).await;
    plain(&mut second, "", &token).await;
    let join = with!(kafka::JoinGroupRequest {
        group_id: "billing",
        session_timeout_ms: 300_000,
        rebalance_timeout_ms: 300_000,
        protocol_type: "any",
        protocols: [with!(kafka::join_group::JoinGroupRequestProtocol { name: "range" })]
    });
    let find = with!(kafka::FindCoordinatorRequest { coordinator_keys: ["billing".into()] });
    first.call(4, &find).await;
    eventually("a member has joined", async || first.call(3, &join).await.error_code == 0).await;

    // The second member waits for the first, which never joins again.
    let waiting = second.send(3, &join).await;
    let describe = with!(kafka::DescribeGroupsRequest { groups: ["billing".into()] });
    let has_joined = async || first.call(4, &describe).await.groups[0].members.len() == 2;
    eventually("the second member waits", has_joined).await;
    let request = with!(DeleteAclsRequest { filters: [with!(Acl { name: "*" })] });
    cluster.security(1, ADMIN).await.delete_acls(request).await.unwrap();
    let response = second.receive::<kafka::JoinGroupRequest>(3, waiting).await;
    assert_eq!(response.error_code, code::GROUP_AUTHORIZATION_FAILED);
}
