//! Mutual TLS on the internal listener. `tests/compat/test_tls.py` tries a client's certificate.

use std::time::SystemTime;

use futures_util::stream::{StreamExt, iter, pending};
use tidelog_broker::Config;
use tidelog_broker::config::TlsMode;
use tidelog_proto::v1::admin_service_client::AdminServiceClient;
use tidelog_proto::v1::metadata_service_client::MetadataServiceClient;
use tidelog_proto::v1::raft_service_client::RaftServiceClient;
use tidelog_proto::v1::replacement_peer_service_client::ReplacementPeerServiceClient;
use tidelog_proto::v1::{
    ClusterHealthRequest, DescribeClusterRequest, DrainBrokerRequest, ExchangeRequest,
    IntroduceRequest, RemoveBrokerRequest, RequestReplacementRequest, StreamHello, SurveyRequest,
};
use tidelog_types::NodeId;
use tokio::time::timeout;
use tonic::{Code, Status};

use super::secured::{HOUR, Secured};
use crate::cluster::eventually;
use crate::cluster::{WAIT_MAX, configs, until};

#[track_caller]
fn assert_denied<T>(result: Result<T, Status>, expected: &str) {
    let status = result.err().expect("the call is rejected");
    assert_eq!(status.code(), Code::PermissionDenied, "{status:?}");
    assert!(status.message().contains(expected), "{status:?}");
}

/// The first message of a Raft stream from broker `from` to broker 1.
async fn hello(secured: &Secured, from: u32) -> Option<StreamHello> {
    let mut metadata = MetadataServiceClient::new(secured.channel(1));
    let cluster = metadata.describe_cluster(DescribeClusterRequest {}).await.unwrap().into_inner();
    let [from, to] = [from, 1].map(|id| NodeId::new(id, 1).to_u64());
    Some(StreamHello { cluster_id: cluster.cluster_id, from, to, address: String::new() })
}

/// The configuration of a broker without an id that joins through broker 1.
async fn joining(secured: &Secured, data: &str) -> Config {
    let config = configs(1, &[secured.path(data)]).await.remove(0);
    let seeds = vec![secured.config(1).listener.internal.bind.clone()];
    Config { broker_id: None, initial_brokers: Vec::new(), seeds, ..config }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn broker_cannot_use_the_certificate_of_another() {
    let secured = Secured::start(3, TlsMode::Require).await;
    let mut raft = RaftServiceClient::new(secured.peer_channel(1, "broker2"));
    let introduce = |broker_id| IntroduceRequest { broker_id, ..IntroduceRequest::default() };
    raft.introduce(introduce(2)).await.unwrap();

    let expected = "claims to be broker 3, but its certificate names broker 2";
    let hello = hello(&secured, 3).await;
    assert_denied(raft.introduce(introduce(3)).await, expected);
    assert_denied(
        raft.survey(SurveyRequest { hello: hello.clone(), ..Default::default() }).await,
        expected,
    );
    assert_denied(
        raft.exchange(iter([ExchangeRequest { hello, requests: vec![] }])).await,
        expected,
    );

    let mut replacements = ReplacementPeerServiceClient::new(secured.peer_channel(1, "broker2"));
    let request = RequestReplacementRequest { broker_id: 3, forward: true, ..Default::default() };
    assert_denied(
        replacements.request_replacement(request).await,
        "names broker 2, so it can replace only that broker",
    );

    let config = Config { broker_id: Some(4), ..joining(&secured, "data4").await };
    let error = secured.run(config, "broker2").await.unwrap_err().to_string();
    assert!(error.contains("the certificate names broker 2, but broker_id is 4"), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn certificate_of_a_removed_broker_stays_revoked_after_its_id_is_reused() {
    let secured = Secured::start(3, TlsMode::Require).await;
    secured.issue_broker("old", 7, SystemTime::now() - HOUR);
    let old = secured.run(joining(&secured, "old-data").await, "old").await.unwrap();
    until(|| old.not_ready().map_or(Ok(()), Err)).await;
    assert_eq!(old.config().broker_id, Some(7), "the id comes from the certificate");
    let first = ExchangeRequest { hello: hello(&secured, 7).await, requests: vec![] };
    let mut raft = RaftServiceClient::new(secured.peer_channel(1, "old"));
    let mut open = raft.exchange(iter([first]).chain(pending())).await.unwrap().into_inner();

    let mut admin = AdminServiceClient::new(secured.channel(1));
    admin.drain_broker(DrainBrokerRequest { broker_id: 7, ..Default::default() }).await.unwrap();
    let remove = RemoveBrokerRequest { broker_id: 7, timeout_ms: 0 };
    eventually("it is removed", async || admin.remove_broker(remove).await.is_ok()).await;
    let ended = timeout(WAIT_MAX, open.message()).await.expect("the open stream ends");
    assert!(!matches!(ended, Ok(Some(_))), "{ended:?}");
    let reason = timeout(WAIT_MAX, old.wait()).await.unwrap().unwrap_err().to_string();
    assert!(reason.contains("removed"), "{reason}");
    drop(old);

    let stale = secured.run(joining(&secured, "stale-data").await, "old").await.unwrap();
    let reason = timeout(WAIT_MAX, stale.wait()).await.unwrap().unwrap_err().to_string();
    assert!(reason.contains("issue a new one to reuse the id"), "{reason}");
    drop(stale);

    secured.issue_broker("renewed", 7, SystemTime::now());
    let new = secured.run(joining(&secured, "new-data").await, "renewed").await.unwrap();
    until(|| new.not_ready().map_or(Ok(()), Err)).await;
    for id in 1..=3 {
        let mut admin = AdminServiceClient::new(secured.peer_channel(id, "old"));
        assert_denied(admin.cluster_health(ClusterHealthRequest {}).await, "was removed");
    }
}
