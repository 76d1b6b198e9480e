//! Tests connecting to a cluster.

use std::time::{Duration, Instant};

use tidelog_client::{Client, Error, ErrorCode};

use crate::fake::{Cluster, TIMEOUT};

/// Returns the address of a closed port.
fn closed_port() -> String {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    listener.local_addr().unwrap().to_string()
}

#[tokio::test]
async fn a_failed_connect_lists_every_address() {
    let addresses = [closed_port(), closed_port()];
    let began = Instant::now();
    let error = Client::builder(&addresses).retry_connect(false).connect().await.unwrap_err();
    assert!(began.elapsed() < Duration::from_secs(2));
    let text = error.to_string();
    assert!(addresses.iter().all(|address| text.contains(address)), "{text}");
    assert!(text.to_lowercase().contains("connection refused"), "{text}");
    assert!(error.is_retriable());
}

#[tokio::test]
async fn an_unresponsive_bootstrap_times_out_within_five_seconds() {
    // The kernel accepts connections on this listener, but no server ever responds.
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let addresses = [silent.local_addr().unwrap().to_string(), closed_port()];
    let began = Instant::now();
    let error = Client::builder(&addresses).connect().await.unwrap_err();
    assert!(began.elapsed() < Duration::from_secs(5), "{:?}", began.elapsed());
    let text = error.to_string();
    assert!(addresses.iter().all(|address| text.contains(address)), "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn one_responsive_broker_is_enough() {
    let cluster = Cluster::start(1);
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let silent = silent.local_addr().unwrap().to_string();
    let addresses = [silent, closed_port(), cluster.address(1)];
    let began = Instant::now();
    let client = Client::builder(addresses).connect().await.unwrap();
    assert!(began.elapsed() < Duration::from_secs(2), "{:?}", began.elapsed());
    assert_eq!(client.cluster_id(), "11111111-1111-4111-8111-111111111111");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_or_unformed_cluster_is_reported() {
    let cluster = Cluster::start(1);
    let error = cluster.client().cluster("other").connect().await.unwrap_err();
    assert!(matches!(error, Error::OtherCluster { .. }), "{error}");
    cluster.world.change(|state| state.unformed = true);
    let error = cluster.client().connect().await.unwrap_err();
    assert_eq!(error.to_string(), "the cluster has not formed: waiting for broker 2");
}

#[tokio::test(flavor = "multi_thread")]
async fn connect_waits_for_a_broker_that_is_starting() {
    let cluster = Cluster::start(1);
    cluster.world.change(|state| state.starting_calls = 3);
    cluster.client().connect_timeout(TIMEOUT).connect().await.unwrap();

    cluster.world.change(|state| state.starting_calls = u32::MAX);
    let error = cluster.client().connect_timeout(Duration::from_secs(1)).connect().await;
    assert_eq!(error.unwrap_err().code(), Some(ErrorCode::BrokerNotAvailable));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_that_is_not_ready_is_the_last_resort() {
    let cluster = Cluster::start(3);
    cluster.world.change(|state| state.not_ready = [1, 2].into());
    let admin = cluster.client().connect().await.unwrap().admin();
    // The client starts at a random broker each time.
    for _ in 0..20 {
        assert!(admin.cluster().await.unwrap().controller.is_some());
    }
    cluster.world.freeze(3);
    assert_eq!(admin.cluster().await.unwrap().controller, None);
}

/// The connect timeout can expire at any moment, including right after a request was sent.
#[tokio::test(flavor = "multi_thread")]
async fn a_final_timeout_does_not_hide_an_earlier_rejection() {
    let cluster = Cluster::start(1);
    cluster.world.change(|state| state.unformed = true);
    let builder = cluster.client().connect_timeout(Duration::from_secs(1));
    let connecting = tokio::spawn(builder.connect());
    let mut changes = cluster.world.changed.subscribe();
    while cluster.world.state().described < 2 {
        changes.changed().await.unwrap();
    }
    cluster.world.freeze(1);
    let error = connecting.await.unwrap().unwrap_err();
    assert_eq!(error.to_string(), "the cluster has not formed: waiting for broker 2");
}

#[tokio::test]
async fn addresses_and_settings_are_checked() {
    for address in ["nowhere", "a:b", ":1", "a:99999", ""] {
        let error = Client::builder([address]).connect().await.unwrap_err();
        assert!(matches!(error, Error::Setting { .. }), "{address}: {error}");
    }
    let error = Client::builder(Vec::<String>::new()).connect().await.unwrap_err();
    assert_eq!(error.to_string(), "bootstrap.servers=\"\": must list at least one broker");
    let builder = Client::builder(["a:1"]).set("no.such", "1");
    let error = builder.connect().await.unwrap_err();
    assert_eq!(error.to_string(), "no.such=\"1\": is not a client setting");
}
