//! Producers that are throttled by a partition's rate limit.

use std::time::Duration;

use tidelog_client::{PartitionId, Position, Record, Until};

use crate::stage::{Stage, TOPIC, within};

/// The partition accepts five such values per second, and each producer has five in flight.
const VALUE_BYTES: usize = 32 << 10;

/// A batch is throttled while the producer's later batches are in flight, so those arrive out of
/// sequence.
#[tokio::test(flavor = "multi_thread")]
async fn what_is_refused_is_written_later_once_and_in_order() {
    let rate = "limits.partition_rate_max = '160KiB'";
    let mut stage = Stage::with(1, |setup| setup.settings = rate.parse().unwrap()).await;
    stage.start_all().await;
    stage.create_topic().await;
    let client = stage.client().await;

    let (mut producers, mut sent) = (Vec::new(), Vec::new());
    for name in ['a', 'b', 'c'] {
        let producer = client.producer().linger(Duration::ZERO).batch_bytes(VALUE_BYTES);
        let producer = producer.in_flight_max(5).build().await.unwrap();
        for number in 0..5 {
            let value = format!("{name}{number}");
            let record = Record::to(TOPIC).value(value.repeat(VALUE_BYTES / 2));
            sent.push((value, producer.enqueue(record.partition(PartitionId(0))).await.unwrap()));
        }
        producers.push(producer);
    }
    let mut written = Vec::new();
    for (value, delivery) in sent {
        written.push((within("the ack", delivery).await.unwrap().offset, value));
    }
    assert!(written.chunks(5).all(<[_]>::is_sorted), "{written:?}");
    let metrics = stage.cluster.broker(1).scraper().metrics().await.unwrap();
    assert!(metrics["tidelog_produce_throttled_total"] > 0.0, "nothing was refused");

    let reader = client.reader().topic(TOPIC, Position::Earliest).until(Until::End);
    let (mut reader, mut read) = (reader.build().await.unwrap(), Vec::new());
    while let Some(record) = reader.recv().await.unwrap() {
        read.push((record.offset, String::from_utf8(record.value.unwrap()[..2].into()).unwrap()));
    }
    written.sort();
    assert_eq!(read, written);
}
