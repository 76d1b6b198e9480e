//! `Produce` and `InitProducerId`.

use tidelog_kafka_wire::messages::{InitProducerIdRequest, ProduceRequest};
use tidelog_kafka_wire::{Uuid, code};

use super::client::{Client, TOPIC, metadata_request, only_partition, produce_request, start};
use crate::records::batch;

#[tokio::test(flavor = "multi_thread")]
async fn duplicate_gets_its_first_offset_and_an_error_gets_none() {
    let cluster = start(1, 1).await;
    let mut client = Client::connect(&cluster, 1).await;
    let id = client.call(5, &InitProducerIdRequest::default()).await.producer_id;
    for (sequence, error_code, offset) in [
        (0, code::NONE, 0),
        (1, code::NONE, 1),
        (0, code::NONE, 0),
        (5, code::OUT_OF_ORDER_SEQUENCE_NUMBER, -1),
    ] {
        let acked = client.produce(0, batch(&["a"], Some((id, 0, sequence)))).await;
        assert_eq!(
            (acked.error_code, acked.base_offset, acked.log_append_time_ms),
            (error_code, offset, -1)
        );
    }
    for partition in [-1, 1] {
        let missing = client.produce(partition, batch(&["a"], None)).await;
        assert_eq!(
            (missing.error_code, missing.base_offset),
            (code::UNKNOWN_TOPIC_OR_PARTITION, -1)
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unknown_producer_starts_at_the_batch_from_which_it_resends() {
    let cluster = start(1, 1).await;
    let mut client = Client::connect(&cluster, 1).await;
    for (sequence, is_corrupt, error_code, offset) in [
        (5, true, code::CORRUPT_MESSAGE, -1),
        (6, false, code::NOT_ENOUGH_REPLICAS, -1),
        (5, true, code::CORRUPT_MESSAGE, -1),
        (6, false, code::NOT_ENOUGH_REPLICAS, -1),
        (5, false, code::NONE, 0),
        (6, false, code::NONE, 1),
        (5, false, code::NONE, 0),
        // A client takes `DUPLICATE_SEQUENCE_NUMBER` for a success, but this was never written.
        (4, false, code::OUT_OF_ORDER_SEQUENCE_NUMBER, -1),
    ] {
        let mut bytes = batch(&["a"], Some((1, 0, sequence))).to_vec();
        *bytes.last_mut().unwrap() ^= u8::from(is_corrupt);
        let result = client.produce(0, bytes.into()).await;
        assert_eq!((result.error_code, result.base_offset), (error_code, offset), "{sequence}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn acks_0_gets_no_response_and_its_error_closes_the_connection() {
    let cluster = start(1, 1).await;
    let mut client = Client::connect(&cluster, 1).await;
    let request = |acks, partition| ProduceRequest {
        acks,
        ..produce_request(partition, batch(&["a"], None))
    };
    client.send(12, &request(0, 0)).await;
    assert_eq!(only_partition(client.call(12, &request(1, 0)).await).base_offset, 1);
    assert_eq!(
        only_partition(client.call(12, &request(2, 0)).await).error_code,
        code::INVALID_REQUIRED_ACKS
    );
    client.send(12, &request(0, 9)).await;
    client.expect_close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn version_13_names_topics_by_id() {
    let cluster = start(1, 1).await;
    let mut client = Client::connect(&cluster, 1).await;
    let id = client.call(12, &metadata_request(&[TOPIC], false)).await.topics[0].topic_id;
    for (topic_id, error_code) in [(id, code::NONE), (Uuid(id.0 ^ 1), code::UNKNOWN_TOPIC_ID)] {
        let mut request = produce_request(0, batch(&["a"], None));
        request.topic_data[0].topic_id = topic_id;
        let response = client.call(13, &request).await;
        assert_eq!(response.responses[0].topic_id, topic_id);
        assert_eq!(only_partition(response).error_code, error_code);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn follower_names_the_leader_and_its_kafka_address() {
    let mut cluster = start(3, 1).await;
    let leader = cluster.leader(1, TOPIC, 0).await;
    let follower = leader % 3 + 1;
    assert_eq!(cluster.leader(follower, TOPIC, 0).await, leader);
    let mut client = Client::connect(&cluster, follower).await;
    let response = client.call(12, &produce_request(0, batch(&["a"], None))).await;
    let port = cluster.seat(leader).broker.as_ref().unwrap().addresses()["kafka"].bound.port();
    assert_eq!(response.node_endpoints[0].port, i32::from(port));
    let rejected = only_partition(response);
    assert_eq!(
        (rejected.error_code, rejected.current_leader.leader_id),
        (code::NOT_LEADER_OR_FOLLOWER, leader as i32)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn request_beyond_the_partition_budget_is_slowed_down_instead_of_rejected() {
    const BATCHES: usize = 24;
    let cluster = start(1, 1).await;
    let mut client = Client::connect(&cluster, 1).await;
    let mut request = produce_request(0, batch(&[&"x".repeat(1_000_000)], None));
    let partitions = &mut request.topic_data[0].partition_data;
    *partitions = vec![partitions[0].clone(); BATCHES];
    let acked = client.call(12, &request).await.responses.remove(0).partition_responses;
    assert!(acked.iter().map(|it| it.base_offset).eq(0..BATCHES as i64), "{acked:?}");
}
