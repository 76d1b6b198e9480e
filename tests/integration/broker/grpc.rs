//! What stock gRPC clients rely on: framing of errors, health, reflection, and clean starts and stops.

use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex, mpsc};
use std::time::Duration;

use futures_util::stream::{StreamExt, iter, pending};
use tidelog_broker::{Environment, Map, OpenMap, SledMaps};
use tidelog_proto::NOT_READY_HEADER;
use tidelog_proto::v1::log_service_client::LogServiceClient;
use tidelog_proto::v1::produce_records_result::Result as Written;
use tidelog_proto::v1::{
    ClusterHealthRequest, DescribeClusterRequest, DescribeReplicasRequest, Error,
    ProduceRecordsRequest, Record,
};
use tidelog_types::ErrorCode;
use tokio::time::{Instant, sleep, timeout};
use tonic::Status;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;
use tonic_reflection::pb::v1alpha::ServerReflectionRequest;
use tonic_reflection::pb::v1alpha::server_reflection_client::ServerReflectionClient;
use tonic_reflection::pb::v1alpha::server_reflection_request::MessageRequest;

use crate::cluster::{Cluster, WAIT_MAX, channel};
use crate::raw::{GOAWAY, HEADERS, Raw, WINDOW_BYTES};

/// A stop timeout that outlasts the test, so that only a stop that waits for nothing can pass.
const FOREVER: Duration = Duration::from_secs(3600);

fn error(status: &Status) -> (ErrorCode, String) {
    let error = Error::from_status(status).unwrap_or_else(|| panic!("no details in {status}"));
    (error.error_code().unwrap(), error.message)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_error_before_the_first_response_is_one_frame_that_ends_the_stream() {
    let mut cluster = Cluster::start(1).await;
    let mut raw = Raw::open(&cluster.seat(1).config.listener.client.bind.to_string()).await;
    let paths = [
        "/tidelog.v1.GroupService/DescribeGroup",
        "/tidelog.v1.GroupService/Subscribe",
        "/tidelog.v1.LogService/Fetch",
        "/tidelog.v1.LogService/Missing",
        "/missing.Service/Method",
    ];
    for (stream, path) in (1..).step_by(2).zip(paths) {
        raw.call(stream, path, WINDOW_BYTES).await;
        raw.finish_with_empty_message(stream).await;
        let first = loop {
            let frame = timeout(WAIT_MAX, raw.frame()).await.unwrap().unwrap();
            if frame.stream == stream {
                break frame;
            }
        };
        assert!(first.kind == HEADERS && first.ends_stream(), "{path}: {first:?}");
    }
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_health_watch_sends_only_changes_and_ends_on_stop() {
    let mut cluster = Cluster::prepare(3).await;
    cluster.start_broker(1).await;
    let mut health = HealthClient::new(cluster.channel(1).await);
    let mut watch = health.watch(HealthCheckRequest::default()).await.unwrap().into_inner();
    let mut next = async || timeout(WAIT_MAX, watch.message()).await.unwrap();
    assert_eq!(next().await.unwrap().unwrap().status(), ServingStatus::NotServing);
    cluster.start_broker(2).await;
    cluster.start_broker(3).await;
    assert_eq!(next().await.unwrap().unwrap().status(), ServingStatus::Serving);

    let broker = cluster.seat(1).broker.take().unwrap();
    timeout(WAIT_MAX, broker.stop(FOREVER)).await.expect("the watch does not block the stop");
    let mut last = ServingStatus::Serving;
    let end = loop {
        match next().await {
            Ok(response) => {
                let status = response.unwrap().status();
                assert_ne!(std::mem::replace(&mut last, status), status);
            }
            Err(end) => break end,
        }
    };
    assert_eq!(last, ServingStatus::NotServing);
    assert_eq!(error(&end), (ErrorCode::BrokerNotAvailable, "broker 1 is stopping".to_owned()));
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn idle_streams_and_unresponsive_peers_do_not_block_a_stop() {
    let mut cluster = Cluster::start(1).await;
    let listeners = cluster.seat(1).config.listener.clone();
    // These peers never acknowledge the PING that follows GOAWAY.
    let mut unresponsive = Vec::new();
    for listener in [listeners.client, listeners.internal] {
        let mut raw = Raw::open(&listener.bind.to_string()).await;
        raw.acknowledge().await;
        unresponsive.push(raw);
    }
    // This stream never sends its first request.
    unresponsive[0].call(1, "/tidelog.v1.LogService/Fetch", WINDOW_BYTES).await;
    unresponsive[0].settle().await;
    let message_request = Some(MessageRequest::ListServices(String::new()));
    let requests = iter([ServerReflectionRequest { message_request, host: String::new() }]);
    let mut reflection = ServerReflectionClient::new(cluster.channel(1).await);
    let responses = reflection.server_reflection_info(requests.chain(pending())).await;
    let mut responses = responses.unwrap().into_inner();
    let services = format!("{:?}", responses.message().await.unwrap());
    assert!(services.contains("tidelog.v1.LogService"), "{services}");

    let broker = cluster.seat(1).broker.take().unwrap();
    timeout(WAIT_MAX, broker.stop(FOREVER)).await.expect("the broker stops");
    assert_eq!(responses.message().await.unwrap(), None);
    for mut raw in unresponsive {
        let frames = timeout(WAIT_MAX, raw.until_closed()).await.unwrap();
        assert!(frames.iter().any(|frame| frame.kind == GOAWAY), "{frames:?}");
    }
}

/// A former leader that retried a forwarded call itself would stall the client and its own stop.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_broker_that_is_not_the_leader_hands_a_forwarded_call_back() {
    let mut cluster = Cluster::start(3).await;
    cluster.create_topic(1, "orders", 1, 1).await;
    let other = cluster.leader(1, "orders", 0).await % 3 + 1;
    let internal = channel(&cluster.seat(other).config.listener.internal.bind.to_string()).await;
    let request = ProduceRecordsRequest {
        topic: "orders".to_owned(),
        records: vec![Record::default()],
        timeout_ms: 300_000,
        ..ProduceRecordsRequest::default()
    };
    let response =
        timeout(WAIT_MAX, LogServiceClient::new(internal).produce_records(request)).await;
    let result = response.unwrap().unwrap().into_inner().results.remove(0).result;
    let Some(Written::Error(error)) = result else { panic!("{result:?}") };
    assert_eq!((error.error_code(), error.maybe_written), (Ok(ErrorCode::NotLeader), false));
    cluster.stop_all().await;
}

/// Holds up a broker's start until the channel's sender is dropped.
#[derive(Debug)]
struct PausedMaps(Mutex<mpsc::Receiver<()>>);

impl OpenMap for PausedMaps {
    fn open(&self, dir: &Path) -> io::Result<Arc<dyn Map>> {
        self.0.lock().unwrap().recv().unwrap_err();
        SledMaps.open(dir)
    }

    fn set_aside(&self, dir: &Path) -> io::Result<()> {
        SledMaps.set_aside(dir)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restarting_broker_says_that_it_is_starting_and_then_that_it_is_not_ready() {
    let mut cluster = Cluster::start(3).await;
    let described = cluster.metadata(1).await.describe_cluster(DescribeClusterRequest {}).await;
    assert!(!described.unwrap().metadata().contains_key(NOT_READY_HEADER));
    cluster.stop_all().await;

    let (resume, paused) = mpsc::channel();
    let mut env = Environment::system(&cluster.seat(1).config).unwrap();
    env.maps = Arc::new(PausedMaps(Mutex::new(paused)));
    cluster.start_broker_in(1, env).await;
    let (mut metadata, mut admin) = (cluster.metadata(1).await, cluster.admin(1).await);
    let described = metadata.describe_cluster(DescribeClusterRequest {}).await.unwrap_err();
    let health = admin.cluster_health(ClusterHealthRequest {}).await.unwrap_err();
    let replicas = admin.describe_replicas(DescribeReplicasRequest {}).await.unwrap_err();
    for status in [described, health, replicas] {
        let starting = (ErrorCode::BrokerNotAvailable, "broker 1 is starting".to_owned());
        assert_eq!(error(&status), starting);
    }

    drop(resume);
    let deadline = Instant::now() + WAIT_MAX;
    let described = loop {
        match metadata.describe_cluster(DescribeClusterRequest {}).await {
            Ok(described) => break described,
            Err(status) => assert!(Instant::now() < deadline, "{status}"),
        }
        sleep(Duration::from_millis(10)).await;
    };
    assert!(described.metadata().contains_key(NOT_READY_HEADER), "it has no quorum");
    assert_ne!(described.get_ref().cluster_id, "");
    cluster.stop_all().await;
}
