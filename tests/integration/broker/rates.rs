//! Configured rate limits are enforced without losing records.

use std::time::{Duration, Instant};

use tidelog_broker::config::ByteSize;
use tidelog_types::ErrorCode;

use crate::cluster::Cluster;
use crate::records::{Produce, batch, read_all};

const VALUE_BYTES: usize = 64 << 10;

/// How many single-value batches per second the test's rate limit allows.
const VALUES_A_SECOND: u32 = 8;

const RATE: ByteSize = ByteSize(VALUE_BYTES as u64 * VALUES_A_SECOND as u64);

fn value(number: u32) -> String {
    format!("{number:04}").repeat(VALUE_BYTES / 4)
}

/// The minimum time for `values` values. The first one is not delayed.
fn time_of(values: usize) -> Duration {
    Duration::from_secs(values as u64 - 1) / VALUES_A_SECOND
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_partition_beyond_its_rate_acks_late_and_then_refuses_while_others_go_on() {
    let mut cluster = Cluster::prepare(1).await;
    cluster.seat(1).config.limits.partition_rate_max = RATE;
    cluster.start_broker(1).await;
    cluster.ready().await;
    cluster.create_topic(1, "orders", 2, 1).await;
    let mut produce = Produce::open(cluster.log(1).await).await;

    // Use one stream, so that one second of traffic for the quiet partition directly follows the
    // flood.
    let (begun, hot, quiet) = (Instant::now(), 20 * VALUES_A_SECOND, VALUES_A_SECOND);
    for number in 0..hot + quiet {
        produce.send("orders", u32::from(number >= hot), batch(&[&value(number)], None)).await;
    }
    let mut acked = Vec::new();
    for _ in 0..hot + quiet {
        let (id, answer) = produce.answer().await;
        let number = id as u32 - 1;
        match answer {
            answer if number >= hot => assert!(answer.is_ok(), "{answer:?}"),
            Ok(appended) => {
                acked.push((appended.base_offset as u64, value(number)));
                assert!(begun.elapsed() >= time_of(acked.len()), "ack {} is early", acked.len());
            }
            Err(error) => {
                assert_eq!(error.error_code().unwrap(), ErrorCode::ResourceExhausted, "{error:?}");
                assert!(error.message.contains("limits.partition_rate_max"), "{error:?}");
            }
        }
    }
    assert!((VALUES_A_SECOND..hot).contains(&(acked.len() as u32)), "{} acked", acked.len());
    let found = read_all(cluster.log(1).await, "orders", 0).await.unwrap();
    assert!(found == acked, "{} are there, {} were acked", found.len(), acked.len());
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn consumers_share_the_rate_of_what_is_read_from_files() {
    let mut cluster = Cluster::prepare(1).await;
    cluster.seat(1).config.storage.read_rate_max = RATE;
    cluster.seat(1).config.storage.tail_cache = ByteSize::mib(1);
    cluster.start_broker(1).await;
    cluster.ready().await;
    cluster.create_topic(1, "orders", 3, 1).await;
    let mut produce = Produce::open(cluster.log(1).await).await;
    // The writes to the last partition evict the other partitions from the cache.
    for (partition, values) in [(0, 6), (1, 6), (2, 32)] {
        for number in 0..values {
            produce.put("orders", partition, batch(&[&value(number)], None)).await.unwrap();
        }
    }
    drop(produce);

    let (log, begun) = (cluster.log(1).await, Instant::now());
    let (first, second) =
        tokio::join!(read_all(log.clone(), "orders", 0), read_all(log, "orders", 1));
    // A read delays only the next read, so the last one adds no time.
    assert!(begun.elapsed() >= time_of(11), "{:?}", begun.elapsed());
    let written: Vec<_> = (0..6).map(|number| (u64::from(number), value(number))).collect();
    assert!(first.unwrap() == written && second.unwrap() == written);
    cluster.stop_all().await;
}
