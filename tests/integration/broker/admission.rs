//! Which produced batches a broker accepts, corrects and rejects.

use bytes::Bytes;
use tidelog_proto::v1::offset_spec::Spec;
use tidelog_proto::v1::{Error, FetchRecordsRequest, FetchRecordsResponse};
use tidelog_types::batch::{Builder, CRC_FROM, Codec, HEADER_BYTES, NewRecord};
use tidelog_types::{ErrorCode, Timestamp};

use crate::cluster::Cluster;
use crate::records::{Produce, batch};

const CODECS: [Codec; 5] = [Codec::None, Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd];
const MIB: usize = 1 << 20;

/// A batch of `count` records, each with `bytes` zeros as its value, 1 ms apart starting at `time`.
fn zeros(codec: Codec, count: i64, bytes: usize, time: i64) -> Bytes {
    let (mut builder, value) = (Builder::new(), vec![0; bytes]);
    for timestamp in (time..time + count).map(Timestamp) {
        builder
            .push(&NewRecord { value: Some(&value), timestamp, ..NewRecord::default() })
            .unwrap();
    }
    builder.finish(codec, None).unwrap()
}

/// Overwrites `batch` with `field` at position `at`, and recomputes the CRC.
fn patched(batch: &[u8], at: usize, field: &[u8]) -> Bytes {
    let mut batch = batch.to_vec();
    batch[at..at + field.len()].copy_from_slice(field);
    let crc = crc32c::crc32c(&batch[CRC_FROM..]);
    batch[17..CRC_FROM].copy_from_slice(&crc.to_be_bytes());
    batch.into()
}

fn code(error: &Error) -> ErrorCode {
    error.error_code().unwrap()
}

async fn fetch(cluster: &Cluster, start: Spec) -> FetchRecordsResponse {
    let (topic, start) = ("orders".to_owned(), Some(start.into()));
    let request = FetchRecordsRequest { topic, start, ..FetchRecordsRequest::default() };
    cluster.log(1).await.fetch_records(request).await.unwrap().into_inner()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn batches_of_every_codec_are_corrected_or_refused_in_the_order_of_the_stream() {
    let mut cluster = Cluster::start(1).await;
    cluster.create_topic(1, "orders", 1, 1).await;
    let mut produce = Produce::open(cluster.log(1).await).await;

    let mut expected = Vec::new();
    for (n, codec) in (0..).zip(CODECS.repeat(4)) {
        // Large and small batches alternate, so validations finish out of order.
        let good = zeros(codec, 10, if n % 2 == 0 { 20_000 } else { 100 }, 1_000 * (n + 1));
        let unset = patched(&good, 35, &(-1_i64).to_be_bytes());
        let malformed = patched(&good, HEADER_BYTES, &[0xff; 12]);
        expected.push((produce.send("orders", 0, unset).await, Some(10 * n)));
        expected.push((produce.send("orders", 0, malformed).await, None));
    }
    for expected in expected {
        let (id, answer) = produce.answer().await;
        if let Err(error) = &answer {
            let malformed = [ErrorCode::CorruptMessage, ErrorCode::InvalidRecord];
            assert!(malformed.contains(&code(error)) && !error.maybe_written, "{error}");
        }
        assert_eq!((id, answer.ok().map(|appended| appended.base_offset)), expected);
    }
    for n in 0..CODECS.len() as i64 {
        let found = fetch(&cluster, Spec::TimeMs(1_000 * (n + 1) + 5)).await;
        assert_eq!(found.records[0].offset, 10 * n + 5);
    }

    let large = produce.put("orders", 0, zeros(Codec::Zstd, 5, MIB, 0)).await;
    assert_eq!(large.unwrap().base_offset, 200);
    let bomb = produce.put("orders", 0, zeros(Codec::Zstd, 65, MIB, 0)).await.unwrap_err();
    assert_eq!(code(&bomb), ErrorCode::MessageTooLarge);
    assert!(bomb.message.contains("decompresses to more than"), "{bomb}");
    assert_eq!(cluster.metric(1, "tidelog_in_flight_bytes").await, 0);
    drop(produce);
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sequence_errors_name_the_partition_and_the_expected_sequence() {
    let mut cluster = Cluster::start(1).await;
    cluster.create_topic(1, "orders", 2, 1).await;
    let mut produce = Produce::open(cluster.log(1).await).await;
    for sequence in 0..7 {
        produce.put("orders", 1, batch(&["x"], Some((9, 1, sequence)))).await.unwrap();
    }
    let cases = [
        ((9, 1, 8), ErrorCode::OutOfOrderSequence, "expected sequence 7"),
        ((9, 1, 0), ErrorCode::DuplicateSequence, "expected sequence 7"),
        ((9, 2, 7), ErrorCode::OutOfOrderSequence, "expected sequence 0"),
        ((9, 0, 7), ErrorCode::InvalidProducerEpoch, "expected epoch 1 and sequence 7"),
        ((10, 0, 3), ErrorCode::UnknownProducerId, "expected sequence 0"),
    ];
    for (producer, expected, words) in cases {
        let error = produce.put("orders", 1, batch(&["x"], Some(producer))).await.unwrap_err();
        assert_eq!(code(&error), expected, "{error}");
        assert!(
            error.message.starts_with("orders/1: ") && error.message.contains(words),
            "{error}"
        );
        assert_eq!(error.maybe_written, expected == ErrorCode::DuplicateSequence, "{error}");
    }
    drop(produce);
    cluster.stop_all().await;
}
