//! Frames, versions and the order of responses.

use tidelog_kafka_wire::messages::{ApiVersionsRequest, ProduceRequest};
use tidelog_kafka_wire::{ApiKey, code};
use tokio::io::AsyncWriteExt;

use super::client::{Client, fetch_request, offsets, only_partition, produce_request, start};
use crate::cluster::Cluster;
use crate::records::batch;

#[tokio::test(flavor = "multi_thread")]
async fn listener_is_off_unless_it_is_configured() {
    let mut cluster = Cluster::start(1).await;
    assert!(!cluster.seat(1).broker.as_ref().unwrap().addresses().contains_key("kafka"));
}

#[tokio::test(flavor = "multi_thread")]
async fn too_new_api_versions_request_gets_the_range_in_version_0() {
    let cluster = start(1, 1).await;
    let mut client = Client::connect(&cluster, 1).await;
    let id = client.send(99, &ApiVersionsRequest::default()).await;
    let rejected = client.receive::<ApiVersionsRequest>(0, id).await;
    assert_eq!(rejected.error_code, code::UNSUPPORTED_VERSION);

    let listed =
        client.call(rejected.api_keys[0].max_version, &ApiVersionsRequest::default()).await;
    assert_eq!(listed.api_keys.len(), ApiKey::ALL.len());
    assert_eq!(
        (listed.api_keys[0].api_key, listed.api_keys[0].min_version),
        (0, 0),
        "Produce is listed from 0"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn bad_request_closes_only_its_connection() {
    let cluster = start(1, 1).await;
    let mut other = Client::connect(&cluster, 1).await;
    let metadata_v1: &[u8] = &[0, 3, 0, 1, 0, 0, 0, 7, 0, 0];
    let frames = [
        vec![0, 0, 0, 0],
        vec![0x7f, 0xff, 0xff, 0xff],
        vec![0xff, 0xff, 0xff, 0xff],
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec(),
        // A truncated frame, a huge array count and an unknown API.
        [&[0, 0x40, 0, 0], metadata_v1].concat(),
        [&[0, 0, 0, 14], metadata_v1, &[0x7f, 0xff, 0xff, 0xff]].concat(),
        vec![0, 0, 0, 10, 0x7f, 0, 0, 0, 0, 0, 0, 7, 0, 0],
    ];
    for frame in &frames {
        let mut client = Client::connect(&cluster, 1).await;
        client.stream.write_all(frame).await.unwrap();
        let _ = client.stream.shutdown().await;
        client.expect_close().await;
    }
    assert_eq!(other.produce(0, batch(&["a"], None)).await.error_code, code::NONE);
    assert_eq!(
        cluster.metric(1, "tidelog_kafka_rejected_requests_total").await,
        frames.len() as u64
    );
    assert_eq!(cluster.metric(1, "tidelog_receive_bytes").await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn pipelined_requests_are_applied_and_answered_in_order() {
    const BATCHES: i32 = 300;
    let cluster = start(1, 1).await;
    let mut client = Client::connect(&cluster, 1).await;
    let mut ids = Vec::new();
    for sequence in 0..BATCHES {
        ids.push(client.send(12, &produce_request(0, batch(&["a"], Some((1, 0, sequence))))).await);
    }
    let fetch = client.send(12, &fetch_request(&[0])).await;
    for (offset, id) in (0..).zip(ids) {
        let acked = only_partition(client.receive::<ProduceRequest>(12, id).await);
        assert_eq!((acked.error_code, acked.base_offset), (code::NONE, offset));
    }
    let fetched = client.receive::<tidelog_kafka_wire::messages::FetchRequest>(12, fetch).await;
    assert_eq!(offsets(&fetched.responses[0].partitions[0]).first(), Some(&0));
}

#[tokio::test(flavor = "multi_thread")]
async fn stopping_ends_a_long_poll_with_a_retriable_error() {
    let mut cluster = start(1, 1).await;
    let mut client = Client::connect(&cluster, 1).await;
    client.call(0, &ApiVersionsRequest::default()).await;
    let mut request = fetch_request(&[0]);
    (request.min_bytes, request.max_wait_ms) = (1, 60_000);
    let id = client.send(12, &request).await;
    while !cluster.metrics(1).await.contains("tidelog_kafka_requests_total{api=\"Fetch\"} 1") {
        tokio::task::yield_now().await;
    }
    cluster.stop(1).await;
    let response = client.receive::<tidelog_kafka_wire::messages::FetchRequest>(12, id).await;
    assert_eq!(response.responses[0].partitions[0].error_code, code::NOT_LEADER_OR_FOLLOWER);
    client.expect_close().await;
}
