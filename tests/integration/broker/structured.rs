//! `ProduceRecords` and `FetchRecords`: safe retries, and responses that stock clients accept.

use tidelog_proto::v1::log_service_client::LogServiceClient;
use tidelog_proto::v1::offset_spec::Spec;
use tidelog_proto::v1::produce_records_result::Result as Written;
use tidelog_proto::v1::{
    Error, FetchRecordsRequest, InitProducerRequest, ProduceRecordsRequest, ProducerSequence,
    Record, RecordHeader,
};
use tidelog_types::ErrorCode;

use crate::cluster::Cluster;
use crate::records::read_all;

fn request(records: Vec<Record>, sequence: Option<ProducerSequence>) -> ProduceRecordsRequest {
    let topic = "orders".to_owned();
    ProduceRecordsRequest {
        topic,
        partition: Some(0),
        records,
        timeout_ms: 0,
        sequence,
        transactional_id: String::new(),
    }
}

/// The offsets of the records, or the first error code.
async fn produce(
    cluster: &Cluster,
    broker: u32,
    request: ProduceRecordsRequest,
) -> Result<Vec<i64>, ErrorCode> {
    let response = cluster.log(broker).await.produce_records(request).await;
    let response = response.map_err(|it| Error::from_status(&it).unwrap().error_code().unwrap())?;
    let results = response.into_inner().results.into_iter();
    let offset = |written| match written {
        Written::Offset(offset) => Ok(offset),
        Written::Error(error) => Err(error.error_code().unwrap()),
    };
    results.map(|result| offset(result.result.unwrap())).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_retry_with_the_same_sequence_is_written_once_through_any_broker() {
    let mut cluster = Cluster::start(3).await;
    cluster.create_topic(1, "orders", 1, 3).await;
    let identity = cluster.log(1).await.init_producer(InitProducerRequest { held: None }).await;
    let producer = identity.unwrap().into_inner().identity;
    let two = |base_sequence| {
        let record = Record { value: Some("x".into()), ..Record::default() };
        request(vec![record; 2], Some(ProducerSequence { producer, base_sequence }))
    };

    // In each round a different broker gets the first attempt, and the others get retries.
    for (round, base) in [0, 2, 4].into_iter().enumerate() {
        for broker in (1..=3).cycle().skip(round).take(3) {
            let offsets = vec![i64::from(base), i64::from(base) + 1];
            assert_eq!(produce(&cluster, broker, two(base)).await, Ok(offsets), "broker {broker}");
        }
    }
    for broker in 1..=3 {
        assert_eq!(produce(&cluster, broker, two(9)).await, Err(ErrorCode::OutOfOrderSequence));
    }
    let no_partition = ProduceRecordsRequest { partition: None, ..two(6) };
    let no_producer =
        ProduceRecordsRequest { sequence: Some(ProducerSequence::default()), ..two(6) };
    for invalid in [no_partition, no_producer, two(-1)] {
        assert_eq!(produce(&cluster, 1, invalid).await, Err(ErrorCode::InvalidRequest));
    }
    let leader = cluster.leader(1, "orders", 0).await;
    assert_eq!(read_all(cluster.log(leader).await, "orders", 0).await.unwrap().len(), 6);
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fetched_records_fit_the_default_receive_limit_of_grpc() {
    let mut cluster = Cluster::start(1).await;
    cluster.create_topic(1, "orders", 1, 1).await;
    let headers = vec![RecordHeader { name: "kind".to_owned(), value: Some("order".into()) }];
    let record = Record { value: Some(vec![7; 8 << 10].into()), headers, ..Record::default() };
    for _ in 0..7 {
        produce(&cluster, 1, request(vec![record.clone(); 100], None)).await.unwrap();
    }

    // Unlike the other tests' clients, this one keeps the limit of 4 MiB.
    let mut stock = LogServiceClient::new(cluster.channel(1).await);
    let mut offsets = Vec::new();
    while offsets.len() < 700 {
        let request = FetchRecordsRequest {
            topic: "orders".to_owned(),
            start: Some(Spec::Offset(offsets.len() as i64).into()),
            max_records: 10_000,
            max_bytes: 8 << 20,
            max_wait_ms: 10_000,
            ..FetchRecordsRequest::default()
        };
        let response = stock.fetch_records(request).await.unwrap().into_inner();
        offsets.extend(response.records.iter().map(|record| record.offset));
        assert_eq!(response.next_offset, offsets.len() as i64);
    }
    assert!(offsets.into_iter().eq(0..700));
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fetch_records_counts_in_the_fetch_metrics() {
    let mut cluster = Cluster::start(1).await;
    cluster.create_topic(1, "orders", 1, 1).await;
    produce(&cluster, 1, request(vec![Record::default(); 3], None)).await.unwrap();
    let from = |offset| FetchRecordsRequest {
        topic: "orders".to_owned(),
        start: Some(Spec::Offset(offset).into()),
        ..FetchRecordsRequest::default()
    };
    let mut log = cluster.log(1).await;
    log.fetch_records(from(0)).await.unwrap();
    log.fetch_records(from(9)).await.unwrap_err();

    let bytes = cluster.metric(1, "tidelog_fetch_bytes_total").await;
    assert!(bytes > 0);
    for (name, expected) in [
        (r#"tidelog_partition_fetched_bytes_total{topic="orders",partition="0"}"#, bytes),
        (r#"tidelog_fetch_errors_total{code="OFFSET_OUT_OF_RANGE"}"#, 1),
        ("tidelog_fetch_read_seconds_count", 1),
        ("tidelog_fetch_records_total", 3),
    ] {
        assert_eq!(cluster.metric(1, name).await, expected, "{name}");
    }
    cluster.stop_all().await;
}
