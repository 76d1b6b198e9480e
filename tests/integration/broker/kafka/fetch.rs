//! `Fetch`, `ListOffsets` and `OffsetForLeaderEpoch`.

use tidelog_kafka_wire::code;
use tidelog_kafka_wire::messages::list_offsets::{ListOffsetsPartition, ListOffsetsTopic};
use tidelog_kafka_wire::messages::offset_for_leader_epoch::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use tidelog_kafka_wire::messages::{FetchRequest, ListOffsetsRequest, OffsetForLeaderEpochRequest};
use tidelog_types::Timestamp;
use tidelog_types::batch::{Builder, Codec, NewRecord};

use super::client::{Client, TOPIC, fetch_request, metadata_request, offsets, start};
use crate::cluster::{Cluster, WAIT_MAX};
use crate::records::batch;

/// A broker whose partitions each have three batches of two records. Also returns a batch's size.
pub(super) async fn filled(partitions: u32) -> (Cluster, Client, i32) {
    let cluster = start(1, partitions).await;
    let (mut client, batch) = (Client::connect(&cluster, 1).await, batch(&["a", "b"], None));
    for partition in (0..partitions as i32).flat_map(|partition| [partition; 3]) {
        assert_eq!(client.produce(partition, batch.clone()).await.error_code, code::NONE);
    }
    // Returns once all batches are readable.
    let mut all = fetch_request(&vec![0; partitions as usize]);
    while client.fetch(&all).await.iter().any(|data| offsets(data).len() < 6) {
        all.max_wait_ms = 10;
    }
    (cluster, client, batch.len() as i32)
}

async fn fetched(client: &mut Client, request: &FetchRequest) -> Vec<Vec<u64>> {
    client.fetch(request).await.iter().map(offsets).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn offset_inside_a_batch_gets_the_whole_batch_and_one_outside_the_log_an_error() {
    let (_cluster, mut client, _) = filled(4).await;
    let data = client.fetch(&fetch_request(&[3, 6, 7, -1])).await;
    assert_eq!(offsets(&data[0]), [2, 3, 4, 5]);
    assert_eq!(
        (data[1].high_watermark, data[1].last_stable_offset, data[1].log_start_offset),
        (6, 6, 0)
    );
    let codes: Vec<_> = data.iter().map(|data| data.error_code).collect();
    assert_eq!(
        codes,
        [code::NONE, code::NONE, code::OFFSET_OUT_OF_RANGE, code::OFFSET_OUT_OF_RANGE]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_first_batch_of_a_response_exceeds_a_size_limit() {
    let (_cluster, mut client, size) = filled(3).await;
    let request = FetchRequest { max_bytes: 1, ..fetch_request(&[6, 0, 0]) };
    assert_eq!(fetched(&mut client, &request).await, [vec![], vec![0, 1], vec![]]);

    let request = FetchRequest { max_bytes: 4 * size + 1, ..fetch_request(&[0, 0, 0]) };
    assert_eq!(fetched(&mut client, &request).await, [vec![0, 1, 2, 3, 4, 5], vec![0, 1], vec![]]);

    let mut request = fetch_request(&[0, 0, 0]);
    for (partition, limit) in request.topics[0].partitions.iter_mut().zip([1, 1, 2 * size]) {
        partition.partition_max_bytes = limit;
    }
    assert_eq!(fetched(&mut client, &request).await, [vec![0, 1], vec![], vec![0, 1, 2, 3]]);
}

#[tokio::test(flavor = "multi_thread")]
async fn long_poll_returns_when_any_partition_has_records_or_one_is_full() {
    let (cluster, mut client, size) = filled(2).await;
    // The client gives up before this wait ends.
    let max_wait_ms = 2 * WAIT_MAX.as_millis() as i32;
    let request = FetchRequest { min_bytes: 1, max_wait_ms, ..fetch_request(&[6, 6]) };
    let id = client.send(12, &request).await;
    Client::connect(&cluster, 1).await.produce(1, batch(&["c"], None)).await;
    let woken = client.receive::<FetchRequest>(12, id).await;
    assert_eq!(offsets(&woken.responses[0].partitions[1]), [6]);

    let mut request = FetchRequest { min_bytes: 1 << 20, max_wait_ms, ..fetch_request(&[0]) };
    request.topics[0].partitions[0].partition_max_bytes = size;
    assert_eq!(fetched(&mut client, &request).await, [[0, 1]]);
}

#[tokio::test(flavor = "multi_thread")]
async fn polling_leaves_idle_partitions_quiesced() {
    const PARTITIONS: usize = 3;
    let cluster = start(3, PARTITIONS as u32).await;
    let mut client = Client::connect(&cluster, 1).await;
    let request = FetchRequest { min_bytes: 1, max_wait_ms: 50, ..fetch_request(&[0; PARTITIONS]) };
    let quiesced = async {
        while cluster.metric(1, "tidelog_groups_asleep").await < PARTITIONS as u64 {
            client.fetch(&request).await;
        }
    };
    tokio::time::timeout(WAIT_MAX, quiesced).await.expect("the partitions quiesce");
}

#[tokio::test(flavor = "multi_thread")]
async fn leader_epochs_are_checked_and_looked_up() {
    let (_cluster, mut client, _) = filled(1).await;
    let metadata = client.call(12, &metadata_request(&[TOPIC], false)).await;
    let epoch = metadata.topics[0].partitions[0].leader_epoch;
    for (given, error_code, end_offset) in [
        (epoch, code::NONE, 6),
        (epoch - 1, code::FENCED_LEADER_EPOCH, 0),
        (epoch + 1, code::UNKNOWN_LEADER_EPOCH, -1),
    ] {
        let mut request = fetch_request(&[0]);
        request.topics[0].partitions[0].current_leader_epoch = given;
        assert_eq!(client.fetch(&request).await[0].error_code, error_code);

        let partitions =
            vec![OffsetForLeaderPartition { leader_epoch: given, ..Default::default() }];
        let topics = vec![OffsetForLeaderTopic { topic: TOPIC.into(), partitions }];
        let ends =
            client.call(4, &OffsetForLeaderEpochRequest { topics, ..Default::default() }).await;
        assert_eq!(ends.topics[0].partitions[0].end_offset, end_offset, "epoch {given}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn offsets_are_found_by_position_time_and_max_timestamp() {
    let cluster = start(1, 1).await;
    let mut client = Client::connect(&cluster, 1).await;
    for times in [[10, 30], [90, 90], [50, 20]] {
        let mut builder = Builder::new();
        for time in times {
            builder
                .push(&NewRecord { timestamp: Timestamp(time), ..NewRecord::default() })
                .unwrap();
        }
        client.produce(0, builder.finish(Codec::None, None).unwrap()).await;
    }
    let partitions = [-2, -1, -3, 11, 91]
        .map(|timestamp| ListOffsetsPartition { timestamp, ..Default::default() });
    let topics = vec![ListOffsetsTopic { name: TOPIC.into(), partitions: partitions.into() }];
    let listed = client.call(7, &ListOffsetsRequest { topics, ..Default::default() }).await;
    let found: Vec<_> =
        listed.topics[0].partitions.iter().map(|it| (it.offset, it.timestamp)).collect();
    assert_eq!(found, [(0, -1), (6, -1), (2, 90), (1, 30), (-1, -1)]);
}
