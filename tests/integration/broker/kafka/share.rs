//! The rules of share sessions that a real client never breaks.

use tidelog_kafka_wire::messages::share_acknowledge::{
    AcknowledgePartition, AcknowledgeTopic, AcknowledgementBatch,
};
use tidelog_kafka_wire::messages::{ShareAcknowledgeRequest, ShareFetchRequest};
use tidelog_kafka_wire::{Uuid, code};

use super::client::{Client, TOPIC, metadata_request, start};
use crate::cluster::Cluster;
use crate::records::batch;

const ACCEPT: i8 = 1;

/// A connection with an open share session.
struct Session {
    client: Client,
    topic_id: Uuid,
    epoch: i32,
}

impl Session {
    async fn open(cluster: &Cluster) -> Self {
        let mut client = Client::connect(cluster, 1).await;
        let topic_id = client.call(12, &metadata_request(&[TOPIC], false)).await.topics[0].topic_id;
        Self { client, topic_id, epoch: 0 }
    }

    /// Returns the first offset, the last offset and the delivery count of each acquired range.
    async fn fetch(&mut self, max_wait_ms: i32) -> Vec<(i64, i64, i16)> {
        let request = ShareFetchRequest {
            group_id: Some("workers".to_owned()),
            member_id: Some("member".to_owned()),
            share_session_epoch: self.epoch,
            max_wait_ms,
            max_records: 10,
            topics: self.topics(Vec::new()),
            ..Default::default()
        };
        let response = self.client.call(2, &request).await;
        assert_eq!(response.error_code, code::NONE, "{response:?}");
        self.epoch += 1;
        let partitions = response.responses.into_iter().flat_map(|it| it.partitions);
        let ranges = partitions.flat_map(|it| it.acquired_records);
        ranges.map(|it| (it.first_offset, it.last_offset, it.delivery_count)).collect()
    }

    /// Returns the error code of the request, or else that of the partition.
    async fn acknowledge(&mut self, epoch: i32, first: i64, last: i64, types: &[i8]) -> i16 {
        let request = ShareAcknowledgeRequest {
            group_id: Some("workers".to_owned()),
            member_id: Some("member".to_owned()),
            share_session_epoch: epoch,
            topics: self.topics(vec![AcknowledgementBatch {
                first_offset: first,
                last_offset: last,
                acknowledge_types: types.to_vec(),
            }]),
            ..Default::default()
        };
        let response = self.client.call(2, &request).await;
        let Some(topic) = response.responses.first() else { return response.error_code };
        self.epoch += 1;
        topic.partitions[0].error_code
    }

    fn topics(&self, acknowledgement_batches: Vec<AcknowledgementBatch>) -> Vec<AcknowledgeTopic> {
        let partitions = vec![AcknowledgePartition { partition_index: 0, acknowledgement_batches }];
        vec![AcknowledgeTopic { topic_id: self.topic_id, partitions }]
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn bad_acknowledgements_settle_nothing_and_a_lost_connection_releases_its_records() {
    let cluster = start(1, 1).await;
    let mut session = Session::open(&cluster).await;
    assert_eq!(session.acknowledge(1, 0, 0, &[ACCEPT]).await, code::SHARE_SESSION_NOT_FOUND);
    assert_eq!(session.fetch(0).await, []);
    let produced = session.client.produce(0, batch(&["a", "b", "c"], None)).await;
    assert_eq!(produced.error_code, code::NONE);
    assert_eq!(session.fetch(20_000).await, [(0, 2, 1)]);

    for epoch in [0, 1, 3, -2] {
        let error = session.acknowledge(epoch, 0, 2, &[ACCEPT]).await;
        assert_eq!(error, code::INVALID_SHARE_SESSION_EPOCH, "epoch {epoch}");
    }
    let mistakes: [(i64, i64, &[i8], i16); 6] = [
        (2, 0, &[ACCEPT], code::INVALID_REQUEST),
        (i64::MIN, i64::MAX, &[ACCEPT], code::INVALID_REQUEST),
        (0, 2, &[], code::INVALID_REQUEST),
        (0, 2, &[ACCEPT, ACCEPT], code::INVALID_REQUEST),
        (0, 2, &[ACCEPT, ACCEPT, 9], code::INVALID_REQUEST),
        (0, i64::MAX, &[ACCEPT], code::INVALID_RECORD_STATE),
    ];
    for (first, last, types, expected) in mistakes {
        let error = session.acknowledge(session.epoch, first, last, types).await;
        assert_eq!(error, expected, "{first} to {last}: {types:?}");
    }
    for expected in [code::NONE, code::INVALID_RECORD_STATE] {
        assert_eq!(session.acknowledge(session.epoch, 0, 0, &[ACCEPT]).await, expected);
    }

    drop(session);
    // The wait is shorter than the lock, so only the release can return the records.
    assert_eq!(Session::open(&cluster).await.fetch(20_000).await, [(1, 2, 2)]);
}
