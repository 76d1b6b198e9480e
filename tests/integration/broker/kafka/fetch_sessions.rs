//! Fetch sessions (KIP-227).

use tidelog_broker::limits::FETCH_SESSION_PARTITIONS_MAX;
use tidelog_kafka_wire::code;
use tidelog_kafka_wire::messages::delete_records::{DeleteRecordsPartition, DeleteRecordsTopic};
use tidelog_kafka_wire::messages::fetch::{FetchTopic, ForgottenTopic, PartitionData};
use tidelog_kafka_wire::messages::{DeleteRecordsRequest, DeleteTopicsRequest, FetchRequest};

use super::client::{Client, TOPIC, fetch_request, offsets};
use super::fetch::filled;
use crate::cluster::{Cluster, WAIT_MAX, eventually};
use crate::records::batch;

const MEMORY: &str = "tidelog_kafka_fetch_session_bytes";

/// A connection with a fetch session.
pub(crate) struct Consumer {
    client: Client,
    id: i32,
    epoch: i32,
}

impl Consumer {
    /// Opens a session with one offset for each partition from 0 on.
    pub(crate) async fn open(mut client: Client, offsets: &[i64]) -> Self {
        let request = FetchRequest { session_epoch: 0, ..fetch_request(offsets) };
        let response = client.call(12, &request).await;
        assert_eq!(response.responses[0].partitions.len(), offsets.len());
        assert!(response.session_id > 0);
        Self { client, id: response.session_id, epoch: 1 }
    }

    async fn connect(cluster: &Cluster, offsets: &[i64]) -> Self {
        Self::open(Client::connect(cluster, 1).await, offsets).await
    }

    pub(crate) async fn next(&mut self, changes: FetchRequest) -> Vec<PartitionData> {
        let request = FetchRequest { session_id: self.id, session_epoch: self.epoch, ..changes };
        let response = self.client.call(12, &request).await;
        assert_eq!((response.error_code, response.session_id), (code::NONE, self.id));
        self.epoch += 1;
        response.responses.into_iter().flat_map(|topic| topic.partitions).collect()
    }

    /// The listed partitions, with the offsets of their records.
    async fn read(&mut self, changes: FetchRequest) -> Vec<(i32, Vec<u64>)> {
        let listed = self.next(changes).await;
        listed.iter().map(|data| (data.partition_index, offsets(data))).collect()
    }

    async fn error_of(&mut self, version: i16, session_id: i32, session_epoch: i32) -> i16 {
        let request = FetchRequest { session_id, session_epoch, ..unchanged() };
        self.client.call(version, &request).await.error_code
    }
}

fn unchanged() -> FetchRequest {
    FetchRequest::default()
}

/// A request without changes, which outlasts the client's timeout unless something happens.
pub(crate) fn waiting() -> FetchRequest {
    FetchRequest { min_bytes: 1, max_wait_ms: 2 * WAIT_MAX.as_millis() as i32, ..unchanged() }
}

fn seek(partition: i32, offset: i64) -> FetchRequest {
    let mut request = fetch_request(&[offset]);
    request.topics[0].partitions[0].partition = partition;
    request
}

fn forget(partition: i32) -> FetchRequest {
    let topic =
        ForgottenTopic { topic: TOPIC.into(), partitions: vec![partition], ..Default::default() };
    FetchRequest { forgotten_topics_data: vec![topic], ..unchanged() }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_changed_partitions_are_listed_and_records_repeat_until_the_client_advances() {
    let (cluster, mut producer, _) = filled(3).await;
    let mut consumer = Consumer::connect(&cluster, &[6, 6, 6]).await;
    assert_eq!(consumer.read(FetchRequest { max_wait_ms: 10, ..waiting() }).await, []);

    let (woken, _) =
        tokio::join!(consumer.read(waiting()), producer.produce(1, batch(&["c"], None)));
    assert_eq!(woken, [(1, vec![6])]);
    assert_eq!(consumer.read(unchanged()).await, [(1, vec![6])]);
    assert_eq!(consumer.read(seek(1, 7)).await, []);
    assert_eq!(consumer.read(seek(2, 4)).await, [(2, vec![4, 5])]);
}

#[tokio::test(flavor = "multi_thread")]
async fn partitions_join_and_leave_a_session() {
    let (cluster, mut producer, _) = filled(3).await;
    let mut consumer = Consumer::connect(&cluster, &[6, 4]).await;
    assert_eq!(consumer.read(forget(1)).await, []);
    assert_eq!(consumer.read(seek(2, 6)).await, [(2, vec![])]);
    assert_eq!(consumer.read(forget(0)).await, []);
    for partition in 0..3 {
        producer.produce(partition, batch(&["c"], None)).await;
    }
    assert_eq!(consumer.read(waiting()).await, [(2, vec![6])]);
}

#[tokio::test(flavor = "multi_thread")]
async fn small_responses_serve_the_partitions_in_turn() {
    let (cluster, _, _) = filled(3).await;
    let mut consumer = Consumer::connect(&cluster, &[0, 0, 0]).await;
    for partition in [0, 1, 2, 0] {
        let read = consumer.read(FetchRequest { max_bytes: 1, ..unchanged() }).await;
        assert_eq!(read, [(partition, vec![0, 1])]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_partition_reports_a_trim_and_the_deletion_of_its_topic() {
    let (cluster, mut admin, _) = filled(1).await;
    let mut consumer = Consumer::connect(&cluster, &[6]).await;
    let partitions = vec![DeleteRecordsPartition { partition_index: 0, offset: 4 }];
    let topics = vec![DeleteRecordsTopic { name: TOPIC.into(), partitions }];
    admin.call(2, &DeleteRecordsRequest { topics, timeout_ms: 20_000 }).await;
    eventually("the new log start is listed", async || {
        consumer.next(unchanged()).await.iter().any(|data| data.log_start_offset == 4)
    })
    .await;

    let topic_names = vec![TOPIC.into()];
    admin.call(5, &DeleteTopicsRequest { topic_names, timeout_ms: 20_000, topics: vec![] }).await;
    for _repeated in 0..2 {
        assert_eq!(consumer.next(waiting()).await[0].error_code, code::UNKNOWN_TOPIC_OR_PARTITION);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_that_does_not_continue_the_session_is_refused_and_leaves_it_intact() {
    let (cluster, _, _) = filled(1).await;
    let mut consumer = Consumer::connect(&cluster, &[6]).await;
    let mut other = Consumer::connect(&cluster, &[6]).await;
    let id = consumer.id;
    assert_eq!(consumer.error_of(12, id, 2).await, code::INVALID_FETCH_SESSION_EPOCH);
    assert_eq!(consumer.error_of(13, id, 1).await, code::FETCH_SESSION_TOPIC_ID_ERROR);
    assert_eq!(other.error_of(12, id, 1).await, code::FETCH_SESSION_ID_NOT_FOUND);
    assert_eq!(other.error_of(12, id, -1).await, code::NONE);
    assert_eq!(consumer.read(unchanged()).await, []);

    assert_eq!(consumer.error_of(12, id, -1).await, code::NONE);
    assert_eq!(consumer.error_of(12, id, 2).await, code::FETCH_SESSION_ID_NOT_FOUND);
    assert!(cluster.metric(1, MEMORY).await > 0);
    drop(other);
    eventually("the memory is released", async || cluster.metric(1, MEMORY).await == 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_that_does_not_fit_into_a_session_is_served_without_one() {
    let (cluster, mut client, _) = filled(1).await;
    let too_many = fetch_request(&vec![4; FETCH_SESSION_PARTITIONS_MAX + 1]);
    let mut repeated = fetch_request(&[4, 6]);
    repeated.topics[0].partitions[1].partition = 0;
    let mut long_name = fetch_request(&[4]);
    long_name.topics.push(FetchTopic { topic: "x".repeat(250), ..long_name.topics[0].clone() });
    for request in [too_many.clone(), repeated, long_name] {
        let response = client.call(12, &FetchRequest { session_epoch: 0, ..request }).await;
        assert_eq!(response.session_id, 0);
        assert_eq!(offsets(&response.responses[0].partitions[0]), [4, 5]);
    }
    let unreadable = FetchRequest { session_epoch: 0, ..seek(7, 0) };
    assert_eq!(client.call(12, &unreadable).await.session_id, 0);

    let mut consumer = Consumer::open(client, &[6]).await;
    let grown = FetchRequest { session_id: consumer.id, session_epoch: 1, ..too_many };
    assert_eq!(consumer.client.call(12, &grown).await.error_code, code::FETCH_SESSION_ID_NOT_FOUND);
    assert_eq!(cluster.metric(1, MEMORY).await, 0);
}
