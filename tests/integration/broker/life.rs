//! Broker startup, cluster bootstrap and shutdown, including starts that must fail.

use std::time::Duration;

use tidelog_broker::config::HostPort;
use tidelog_broker::{Broker, Environment};
use tidelog_proto::v1::{
    ClusterHealthRequest, DescribeClusterRequest, HealthStatus, ListTopicsRequest,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::cluster::{Cluster, WAIT_MAX, create_topic, start, until};

async fn get(address: &HostPort, path: &str) -> (u16, String) {
    let mut stream = TcpStream::connect(address.to_string()).await.unwrap();
    let request = format!("GET {path} HTTP/1.1\r\nhost: h\r\nconnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.unwrap();
    let (head, body) = answer.split_once("\r\n\r\n").unwrap();
    (head[9..12].parse().unwrap(), body.to_owned())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_forms_once_all_are_there_and_survives_a_restart() {
    let mut cluster = Cluster::prepare(3).await;
    cluster.start_broker(3).await;
    cluster.start_broker(1).await;
    let http = cluster.seat(3).config.listener.http.bind.clone();
    assert_eq!(get(&http, "/healthz").await, (200, "ok\n".to_owned()));
    let begun = std::time::Instant::now();
    loop {
        let (status, text) = get(&http, "/readyz").await;
        assert_eq!(status, 503, "{text}");
        if text.contains("broker 2 at 127.0.0.1:") {
            break;
        }
        assert!(begun.elapsed() < WAIT_MAX, "{text}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    // The other broker detects the change asynchronously, so poll.
    let request = DescribeClusterRequest {};
    let begun = std::time::Instant::now();
    loop {
        let mut metadata = cluster.metadata(1).await;
        let described = metadata.describe_cluster(request).await.unwrap().into_inner();
        assert_eq!(described.cluster_id, "");
        if described.waiting_for.contains("broker 2") {
            break;
        }
        assert!(begun.elapsed() < WAIT_MAX, "{}", described.waiting_for);
        tokio::time::sleep(Duration::from_millis(20)).await;
    }

    cluster.start_broker(2).await;
    cluster.ready().await;
    assert_eq!(get(&http, "/readyz").await, (200, "ready\n".to_owned()));
    let described = cluster.metadata(2).await.describe_cluster(request).await.unwrap().into_inner();
    let id = described.cluster_id;
    assert_eq!(id.len(), 36);
    assert_eq!(described.brokers.iter().map(|broker| broker.id).collect::<Vec<_>>(), [1, 2, 3]);
    let own = cluster.seat(2).config.listener.client.bind.to_string();
    assert!(described.brokers.iter().any(|broker| broker.address == own));

    cluster.stop_all().await;
    for id in 1..=3 {
        cluster.start_broker(id).await;
    }
    cluster.ready().await;
    let described = cluster.metadata(3).await.describe_cluster(request).await.unwrap().into_inner();
    assert_eq!(described.cluster_id, id, "a cluster forms once");
    let (status, metrics) = get(&http, "/metrics").await;
    assert_eq!(status, 200);
    for name in ["tidelog_fdatasync_calls_total ", "tidelog_ready 1", "tidelog_brokers_alive "] {
        assert!(metrics.contains(name), "{name} in {metrics}");
    }
    assert_eq!(get(&http, "/nothing").await.0, 404);
    cluster.stop_all().await;
}

/// A rolling restart moves on to the next broker as soon as this one reports ready.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_broker_that_was_away_is_ready_only_once_it_shows_what_it_has_missed() {
    let mut cluster = Cluster::start(3).await;
    cluster.stop(3).await;
    create_topic(&mut cluster.admin(1).await, "missed", 1, 1).await.unwrap();
    cluster.stop_all().await;

    cluster.start_broker(3).await;
    let http = cluster.seat(3).config.listener.http.bind.clone();
    let listed = async |cluster: &Cluster| {
        let listed = cluster.metadata(3).await.list_topics(ListTopicsRequest::default()).await;
        listed.map(|listed| listed.into_inner().topics.len())
    };
    let begun = std::time::Instant::now();
    while listed(&cluster).await.is_err() {
        assert!(begun.elapsed() < WAIT_MAX, "it does not open what it has");
    }
    assert_eq!(get(&http, "/readyz").await.0, 503, "it is alone");
    cluster.start_broker(1).await;
    cluster.start_broker(2).await;
    cluster.ready().await;
    assert_eq!(listed(&cluster).await.unwrap(), 1);
    cluster.stop_all().await;
}

/// Otherwise a liveness probe would restart the broker forever.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_broker_that_waits_for_its_id_answers_over_http() {
    let mut cluster = Cluster::prepare(2).await;
    let seed = cluster.seat(1).config.listener.internal.bind.clone();
    let config = &mut cluster.seat(2).config;
    config.broker_id = None;
    config.initial_brokers = Vec::new();
    config.seeds = vec![seed];
    let (config, http) = (config.clone(), config.listener.http.bind.clone());
    let starting = tokio::spawn(async move { start(&config).await });
    let listens = || std::net::TcpStream::connect(http.to_string()).map_err(|err| err.to_string());
    drop(until(listens).await);
    assert_eq!(get(&http, "/healthz").await, (200, "ok\n".to_owned()));
    for path in ["/readyz", "/metrics"] {
        let answer =
            (503, "not ready: waiting for a seed to assign this broker an id\n".to_owned());
        assert_eq!(get(&http, path).await, answer);
    }
    assert_eq!(get(&http, "/nothing").await.0, 404);

    // Once the cluster exists, the broker gets its id and keeps the same listener.
    let first = &mut cluster.seat(1).config;
    first.initial_brokers.truncate(1);
    cluster.start_broker(1).await;
    let broker = timeout(WAIT_MAX, starting).await.expect("it is given an id").unwrap();
    until(|| broker.not_ready().map_or(Ok(()), Err)).await;
    assert_eq!(get(&http, "/readyz").await, (200, "ready\n".to_owned()));
    broker.stop(Duration::from_secs(5)).await;
    cluster.stop_all().await;
}

/// Waits until broker `id` reports that it is not ready because its disk was wiped.
async fn waits_for_its_disk(cluster: &mut Cluster, id: u32) {
    let broker = cluster.seat(id).broker.as_ref().unwrap();
    let expected = format!("knows broker {id}: its disk was wiped");
    until(|| match broker.not_ready().expect("it must not become ready") {
        reason if reason.contains(&expected) => Ok(()),
        reason => Err(reason),
    })
    .await;
    assert!(!cluster.data(id).join("node.toml").exists());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wiped_disk_is_refused_with_the_reason() {
    let mut cluster = Cluster::start(3).await;
    cluster.stop(2).await;
    let data = cluster.data(2);
    std::fs::remove_dir_all(&data).unwrap();
    cluster.start_broker(2).await;
    waits_for_its_disk(&mut cluster, 2).await;
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn damaged_votes_are_refused_with_what_to_do() {
    let mut cluster = Cluster::start(1).await;
    cluster.stop_all().await;
    let path = cluster.data(1).join("votes.log");
    let mut votes = std::fs::read(&path).unwrap();
    votes[0] ^= 1;
    std::fs::write(&path, votes).unwrap();
    cluster.start_broker(1).await;
    let broker = cluster.seat(1).broker.take().unwrap();
    let end = timeout(WAIT_MAX, broker.wait()).await.expect("it gives up");
    let reason = end.unwrap_err().to_string();
    assert!(
        reason.contains("votes.log is corrupt") && reason.ends_with("with an empty one"),
        "{reason}"
    );
}

/// The wiped broker tries to bootstrap while its peers have not yet loaded their metadata.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wiped_disk_is_refused_when_all_start_together() {
    let mut cluster = Cluster::start(3).await;
    cluster.stop_all().await;
    std::fs::remove_dir_all(cluster.data(1)).unwrap();
    for id in [1, 2, 3] {
        cluster.start_broker(id).await;
    }
    waits_for_its_disk(&mut cluster, 1).await;
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_list_is_refused_with_the_reason() {
    let mut cluster = Cluster::prepare(3).await;
    cluster.start_broker(1).await;
    cluster.seat(3).config.initial_brokers.remove(1);
    let other = cluster.seat(3).config.initial_brokers[0].clone();
    let mut other =
        tidelog_broker::config::InitialBroker { id: tidelog_types::BrokerId(9), ..other };
    other.address.host = "127.0.0.2".to_owned();
    cluster.seat(3).config.initial_brokers.push(other);
    cluster.start_broker(3).await;
    let broker = cluster.seat(3).broker.take().unwrap();
    let end = timeout(WAIT_MAX, broker.wait()).await.expect("it gives up");
    let reason = end.unwrap_err().to_string();
    assert!(reason.contains("all must have the same list"), "{reason}");
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_cannot_start_says_why_in_one_line() {
    let mut cluster = Cluster::prepare(1).await;
    let first = cluster.seat(1).config.clone();
    let running = start(&first).await;
    let refused = async |config: &tidelog_broker::Config| {
        let env = Environment::system(config).unwrap();
        let line = Broker::start(config.clone(), env).await.unwrap_err().to_string();
        assert!(!line.contains('\n'), "{line}");
        line
    };
    let line = refused(&first).await;
    assert!(line.contains(&format!("is in use by pid {}", std::process::id())), "{line}");

    let elsewhere = tempfile::tempdir().unwrap();
    let mut config = first.clone();
    config.data_dir = elsewhere.path().join("a/b");
    let line = refused(&config).await;
    let port = format!("listener.client.bind = {}", first.listener.client.bind);
    assert!(line.contains(&port) && line.contains("in use"), "{line}");

    let file = elsewhere.path().join("file");
    std::fs::write(&file, "").unwrap();
    config.data_dir = file.join("data");
    let line = refused(&config).await;
    assert!(line.contains("cannot use data directory"), "{line}");

    until(|| running.not_ready().map_or(Ok(()), Err)).await;
    running.stop(Duration::from_secs(5)).await;
    let mut other = first.clone();
    other.broker_id = Some(2);
    other.initial_brokers[0].id = tidelog_types::BrokerId(2);
    let line = refused(&other).await;
    assert!(line.contains("belongs to broker 1, but broker_id is 2"), "{line}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn health_tells_a_missing_broker_from_a_missing_quorum() {
    let mut cluster = Cluster::start(3).await;
    cluster.create_topic(1, "orders", 3, 3).await;
    let mut admin = cluster.admin(1).await;
    let mut expect = async |status: HealthStatus| {
        let begun = std::time::Instant::now();
        loop {
            let health = admin.cluster_health(ClusterHealthRequest {}).await.unwrap().into_inner();
            if health.status() == status {
                return health;
            }
            assert!(begun.elapsed() < WAIT_MAX, "{health:?}");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    expect(HealthStatus::Healthy).await;
    cluster.stop(3).await;
    let health = expect(HealthStatus::Degraded).await;
    assert_eq!(health.dead_broker_ids, [3]);
    assert_eq!(health.under_replicated_count, 3);
    cluster.stop(2).await;
    expect(HealthStatus::Unavailable).await;
    cluster.stop_all().await;
}

/// A Raft node that outlived its broker would share its id and its files with the next one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_broker_that_is_stopped_during_startup_leaves_no_raft_node_running() {
    let mut cluster = Cluster::start(3).await;
    cluster.stop_all().await;
    for (round, millis) in [0, 1, 2, 3, 5, 8, 13, 21, 34, 55].into_iter().enumerate() {
        cluster.start_broker(3).await;
        tokio::time::sleep(Duration::from_millis(millis)).await;
        if round % 2 == 0 { cluster.stop(3).await } else { cluster.kill(3).await }
    }
    cluster.expect_no_connection_to(1).await;
}
