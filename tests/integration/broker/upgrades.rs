//! Feature levels: clusters of brokers with different supported ranges, and which brokers are
//! rejected.

use std::time::Duration;

use tidelog_broker::config::HostPort;
use tidelog_broker::config::ports::free_ports;
use tidelog_broker::{Broker, Config, Environment, Software};
use tidelog_proto::v1::{
    DescribeClusterRequest, DescribeClusterResponse, Error, FinalizeUpgradeRequest,
    FinalizeUpgradeResponse,
};
use tidelog_types::{ErrorCode, FeatureLevel, FeatureLevels};
use tokio::time::timeout;

use crate::cluster::{Cluster, WAIT_MAX};

/// The environment of a build that supports levels `min` to `max`.
fn build(config: &Config, min: u32, max: u32) -> Environment {
    let levels = FeatureLevels { min: FeatureLevel(min), max: FeatureLevel(max) };
    let software = Software::new(&format!("0.{max}.0"), "4f2a", levels);
    Environment { software, ..Environment::system(config).unwrap() }
}

async fn start(cluster: &mut Cluster, id: u32, (min, max): (u32, u32)) {
    let env = build(&cluster.seat(id).config, min, max);
    cluster.start_broker_in(id, env).await;
}

/// Starts a cluster whose brokers support these ranges of levels.
async fn formed(ranges: [(u32, u32); 3]) -> Cluster {
    let mut cluster = Cluster::prepare(3).await;
    for (id, range) in (1..).zip(ranges) {
        start(&mut cluster, id, range).await;
    }
    cluster.ready().await;
    cluster
}

/// Restarts a broker as a build that supports `range`.
async fn roll(cluster: &mut Cluster, id: u32, range: (u32, u32)) {
    cluster.stop(id).await;
    start(cluster, id, range).await;
    cluster.ready().await;
}

async fn described(cluster: &Cluster, by: u32) -> DescribeClusterResponse {
    cluster
        .metadata(by)
        .await
        .describe_cluster(DescribeClusterRequest {})
        .await
        .unwrap()
        .into_inner()
}

/// Waits until broker `by` shows this level.
async fn shows(cluster: &Cluster, by: u32, level: u32) {
    let begun = std::time::Instant::now();
    while described(cluster, by).await.feature_level != level {
        assert!(begun.elapsed() < WAIT_MAX, "broker {by} does not show level {level}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

async fn finalize(
    cluster: &Cluster,
    level: u32,
    validate_only: bool,
) -> Result<FinalizeUpgradeResponse, Error> {
    let request = FinalizeUpgradeRequest { level, validate_only, ..Default::default() };
    let answer = cluster.admin(2).await.finalize_upgrade(request).await;
    answer
        .map(tonic::Response::into_inner)
        .map_err(|status| Error::from_status(&status).expect("a typed error"))
}

/// Waits for a broker to exit, and returns its error message.
async fn reason(broker: &Broker) -> String {
    let end = timeout(WAIT_MAX, broker.wait()).await.expect("it gives up");
    let reason = end.unwrap_err().to_string();
    assert!(!reason.contains('\n'), "{reason}");
    reason
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_level_is_raised_once_every_broker_supports_it_and_not_before() {
    let mut cluster = formed([(1, 26), (1, 27), (1, 26)]).await;
    assert_eq!(described(&cluster, 1).await.feature_level, 26, "the lowest of the founders");
    roll(&mut cluster, 1, (1, 27)).await;
    let refused = finalize(&cluster, 27, false).await.unwrap_err();
    assert_eq!(refused.error_code(), Ok(ErrorCode::FeatureUpdateFailed));
    let named = "not supported by broker 3 (tidelog 0.26.0 (4f2a), supports 1 to 26)";
    assert!(refused.message.contains(named), "{}", refused.message);
    // Without a target level, the cluster stays at its current level and proposes nothing.
    let newest = finalize(&cluster, 0, false).await.unwrap();
    assert_eq!((newest.previous_level, newest.level), (26, 26));

    roll(&mut cluster, 3, (1, 27)).await;
    // Roll one broker back. The cluster must notice.
    roll(&mut cluster, 1, (1, 26)).await;
    let refused = finalize(&cluster, 27, true).await.unwrap_err();
    assert!(refused.message.contains("broker 1 (tidelog 0.26.0"), "{}", refused.message);
    roll(&mut cluster, 1, (1, 27)).await;

    let would = finalize(&cluster, 0, true).await.unwrap();
    assert_eq!((would.previous_level, would.level), (26, 27));
    assert_eq!(
        would.features.iter().map(|f| f.name.as_str()).collect::<Vec<_>>(),
        ["safe-defaults"]
    );
    assert_eq!(described(&cluster, 2).await.feature_level, 26, "that was a rehearsal");
    let raised = finalize(&cluster, 0, false).await.unwrap();
    assert_eq!((raised.previous_level, raised.level), (26, 27));
    for by in 1..=3 {
        shows(&cluster, by, 27).await;
    }
    let software = described(&cluster, 2).await.brokers.remove(0).software.unwrap();
    assert_eq!((software.version.as_str(), software.commit.as_str()), ("0.27.0", "4f2a"));
    assert_eq!((software.feature_level_min, software.feature_level_max), (1, 27));

    let refused = finalize(&cluster, 26, false).await.unwrap_err();
    assert!(refused.message.contains("cannot be lowered"), "{}", refused.message);
    cluster.stop_all().await;
    for id in 1..=3 {
        start(&mut cluster, id, (1, 27)).await;
    }
    cluster.ready().await;
    assert_eq!(described(&cluster, 3).await.feature_level, 27, "it outlives a restart of all");
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_broker_that_went_back_behind_the_level_is_refused_and_serves_nothing() {
    let mut cluster = formed([(1, 27), (1, 27), (1, 27)]).await;
    assert_eq!(described(&cluster, 1).await.feature_level, 27, "the newest of all founders");
    for (range, expected) in [
        (
            (1, 26),
            "the cluster is at feature level 27, but broker 3 supports 1 to 26: start it with a newer",
        ),
        (
            (28, 29),
            "the cluster is at feature level 27, but broker 3 supports 28 to 29: start it with the",
        ),
    ] {
        cluster.stop(3).await;
        start(&mut cluster, 3, range).await;
        let broker = cluster.seat(3).broker.as_ref().unwrap();
        // The broker either detects the mismatch itself or is rejected when it registers.
        let said = reason(broker).await;
        assert!(said.contains(expected), "{said}");
        assert!(broker.not_ready().is_some(), "it serves nothing");
    }
    // With no peers running, the broker detects the mismatch from its own metadata.
    cluster.stop_all().await;
    start(&mut cluster, 3, (1, 26)).await;
    let said = reason(cluster.seat(3).broker.as_ref().unwrap()).await;
    assert!(said.contains("at feature level 27, but broker 3 supports 1 to 26"), "{said}");
    cluster.stop(3).await;
    for id in 1..=3 {
        start(&mut cluster, id, (1, 27)).await;
    }
    cluster.ready().await;
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_broker_that_rejects_its_own_metadata_stops_its_raft_node() {
    let mut cluster = formed([(1, 27), (1, 27), (1, 27)]).await;
    cluster.stop_all().await;
    start(&mut cluster, 3, (1, 26)).await;
    reason(cluster.seat(3).broker.as_ref().unwrap()).await;
    cluster.expect_no_connection_to(1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_broker_that_does_not_support_the_level_cannot_join() {
    let mut cluster = formed([(1, 27), (1, 27), (1, 27)]).await;
    let (ports, data) = (free_ports(3).unwrap(), tempfile::tempdir().unwrap());
    let at = |port: u16| HostPort { host: "127.0.0.1".to_owned(), port };
    let seed = cluster.seat(1).config.listener.internal.bind.clone();
    let mut config = cluster.seat(1).config.clone();
    config.broker_id = Some(4);
    config.data_dir = data.path().to_owned();
    config.initial_brokers.clear();
    config.seeds = vec![seed];
    config.listener.client.bind = at(ports[0]);
    config.listener.internal.bind = at(ports[1]);
    config.listener.http.bind = at(ports[2]);
    let broker = Broker::start(config.clone(), build(&config, 1, 26)).await.unwrap();
    let said = reason(&broker).await;
    assert!(said.contains("at feature level 27, but broker 4 supports 1 to 26"), "{said}");
    broker.stop(Duration::from_secs(5)).await;
    assert_eq!(described(&cluster, 1).await.brokers.len(), 3, "it was given no incarnation");
    cluster.stop_all().await;
}
