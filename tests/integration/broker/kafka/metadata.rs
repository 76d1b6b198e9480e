//! `Metadata`.

use std::time::Duration;

use tidelog_kafka_wire::code;
use tidelog_kafka_wire::messages::MetadataRequest;

use super::client::{
    Client, TOPIC, fetch_request, metadata_request, only_partition, produce_request, start,
    start_seat,
};
use crate::cluster::{Cluster, WAIT_MAX};
use crate::records::batch;

#[tokio::test(flavor = "multi_thread")]
async fn topic_is_created_only_if_the_request_allows_it() {
    let cluster = start(1, 1).await;
    let mut client = Client::connect(&cluster, 1).await;
    let names = ["new", "new", "not legal", "__consumer_offsets", "__consumer_groups"];
    for (allowed, first) in [(false, code::UNKNOWN_TOPIC_OR_PARTITION), (true, code::NONE)] {
        let topics = client.call(12, &metadata_request(&names, allowed)).await.topics;
        let codes: Vec<_> = topics.iter().map(|topic| topic.error_code).collect();
        assert_eq!(
            codes,
            [
                first,
                code::INVALID_TOPIC_EXCEPTION,
                code::UNKNOWN_TOPIC_OR_PARTITION,
                code::UNKNOWN_TOPIC_OR_PARTITION
            ]
        );
    }
    let all = client.call(12, &MetadataRequest::default()).await.topics;
    assert_eq!(
        all.iter().map(|it| it.name.as_deref().unwrap()).collect::<Vec<_>>(),
        ["new", TOPIC]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn empty_list_means_all_topics_only_in_version_0() {
    let cluster = start(1, 1).await;
    let mut client = Client::connect(&cluster, 1).await;
    assert_eq!(client.call(0, &metadata_request(&[], false)).await.topics.len(), 1);
    assert_eq!(client.call(1, &metadata_request(&[], false)).await.topics.len(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn stopped_broker_leaves_the_isr_and_later_the_broker_list() {
    let mut cluster = start(3, 1).await;
    let mut client = Client::connect(&cluster, 1).await;
    cluster.stop(3).await;
    let mut was_listed_while_offline = false;
    let without_it = async {
        loop {
            let mut response = client.call(12, &metadata_request(&[TOPIC], false)).await;
            let partition = response.topics.remove(0).partitions.remove(0);
            if partition.offline_replicas == [3] {
                if response.brokers.len() == 2 {
                    return (response.controller_id, partition);
                }
                was_listed_while_offline = true;
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    let (controller, mut partition) = tokio::time::timeout(WAIT_MAX, without_it).await.unwrap();
    assert!(was_listed_while_offline);
    partition.isr_nodes.sort_unstable();
    assert_eq!(
        (controller, partition.replica_nodes.len(), partition.isr_nodes),
        (1, 3, vec![1, 2])
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn broker_without_metadata_sends_clients_elsewhere() {
    let mut cluster = Cluster::prepare(3).await;
    start_seat(cluster.seat(1)).await;
    let mut client = Client::connect(&cluster, 1).await;
    for version in [12, 13] {
        let produced = client.call(version, &produce_request(0, batch(&["a"], None))).await;
        assert_eq!(only_partition(produced).error_code, code::NOT_LEADER_OR_FOLLOWER);
        let fetched = client.call(version, &fetch_request(&[0])).await;
        assert_eq!(fetched.responses[0].partitions[0].error_code, code::NOT_LEADER_OR_FOLLOWER);
    }
    client.send(12, &MetadataRequest::default()).await;
    client.expect_close().await;
}
