//! Measurements. Run them on a release build, with `TIDELOG_E2E_BROKER`.

use std::time::{Duration, Instant};

use futures_util::future::{join_all, try_join_all};
use tidelog_client::keys::{Append, Expect, Keys};
use tidelog_client::{Client, Record};
use tidelog_proto::v1;
use tidelog_proto::v1::log_service_client::LogServiceClient;

use super::{VERSIONED, create};
use crate::stage::Stage;

/// What docs/limits.md allows for the index.
const INDEX_BYTES_MAX: u64 = 256 << 20;

/// Spreads the keys over the whole index.
fn key(number: u64) -> String {
    format!("customer-{:016x}", number.wrapping_mul(0x9e37_79b9_7f4a_7c15))
}

async fn produce(client: &Client, numbers: std::ops::Range<u64>) {
    let producer = client.producer().build().await.unwrap();
    let topic: tidelog_client::TopicName = "customers".parse().unwrap();
    for first in numbers.step_by(100_000) {
        let mut deliveries = Vec::new();
        for number in first..first + 100_000 {
            deliveries.push(
                producer
                    .enqueue(Record::to(&topic).key(key(number)).value(number.to_string()))
                    .await
                    .unwrap(),
            );
        }
        try_join_all(deliveries).await.unwrap();
    }
}

/// The median and the 99th percentile of `Get` for random keys among the first `count`.
async fn latencies(keys: &Keys, count: u64) -> [Duration; 2] {
    // Reads fail with a retriable error until the index has caught up.
    while keys.find("").await.is_err() {}
    tokio::time::sleep(Duration::from_secs(5)).await;
    let mut times = Vec::new();
    for _ in 0..5_000 {
        let (number, began) = (rand::random_range(0..count), Instant::now());
        assert_eq!(*keys.get(key(number)).await.unwrap().value().unwrap(), number.to_string());
        times.push(began.elapsed());
    }
    times.sort();
    [times[2_500], times[4_950]]
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a measurement"]
async fn ten_million_keys() {
    let mut peaks = Vec::new();
    for configs in [&[][..], &[("key.index", "true")]] {
        let mut stage = Stage::with(1, |_| ()).await;
        stage.start_all().await;
        let client = stage.client().await;
        let keys = create(&client, "customers", 4, configs).await;
        for numbers in [0..1_000_000, 1_000_000..10_000_000] {
            let (count, began) = (numbers.end, Instant::now());
            produce(&client, numbers).await;
            if !configs.is_empty() {
                let [median, p99] = latencies(&keys, count).await;
                println!(
                    "{count} keys after {:.0?}: Get takes {median:.2?}, p99 {p99:.2?}",
                    began.elapsed()
                );
            }
        }
        peaks.push(stage.cluster.broker(1).resident_bytes_max().unwrap());
    }
    println!(
        "peak memory: {} MiB without the index, {} MiB with it",
        peaks[0] >> 20,
        peaks[1] >> 20
    );
    assert!(peaks[1] <= peaks[0] + INDEX_BYTES_MAX);
}

/// The rate of 64 tasks, each of which calls `write` with its own number and a count, one call at a time.
async fn rate<F: Future<Output = ()> + Send + 'static>(
    write: impl Fn(usize, u64) -> F + Clone + Send + 'static,
) -> f64 {
    let began = Instant::now();
    let writer = |number| {
        let write = write.clone();
        tokio::spawn(async move {
            let mut count = 0;
            while began.elapsed() < Duration::from_secs(4) {
                write(number, count).await;
                count += 1;
            }
            count
        })
    };
    let total: u64 = try_join_all((0..64).map(writer)).await.unwrap().iter().sum();
    total as f64 / began.elapsed().as_secs_f64()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a measurement"]
async fn conditional_and_plain_appends_from_64_writers() {
    let mut stage = Stage::with(3, |_| ()).await;
    stage.start_all().await;
    let (client, value) = (stage.client().await, bytes::Bytes::from(vec![7; 100]));
    let keys = create(&client, "versioned", 1, VERSIONED).await;
    create(&client, "plain", 1, &[]).await;
    let producers =
        join_all((0..64).map(|_| client.producer().linger(Duration::ZERO).build())).await;
    let producers = std::sync::Arc::new(Vec::from_iter(producers.into_iter().map(Result::unwrap)));
    let leader = tidelog::demo::leader_now(&client, "plain", 0).await.unwrap().unwrap();
    let address = format!("http://{}", stage.cluster.broker(leader).ports().client_address());
    let log = LogServiceClient::new(
        tonic::transport::Endpoint::new(address).unwrap().connect().await.unwrap(),
    );
    for round in 0..3 {
        let (keys, log, producers) = (keys.clone(), log.clone(), producers.clone());
        let [for_append, for_call, for_stream] = [0; 3].map(|_| value.clone());
        let conditional = rate(move |writer, count| {
            let (keys, key) = (keys.clone(), format!("{round}-{writer}"));
            let append = Append::new()
                .put(key.clone(), for_append.clone())
                .expect(key, Expect::Version(count));
            async move { drop(keys.append(append).await.unwrap()) }
        });
        let conditional = conditional.await;
        let calls = rate(move |writer, _| {
            let record = v1::Record {
                key: Some(writer.to_string().into()),
                value: Some(for_call.clone()),
                ..Default::default()
            };
            let request = v1::ProduceRecordsRequest {
                topic: "plain".into(),
                records: vec![record],
                ..Default::default()
            };
            let mut log = log.clone();
            async move { drop(log.produce_records(request).await.unwrap()) }
        });
        let calls = calls.await;
        let streams = rate(move |writer, _| {
            let (producers, record) = (
                producers.clone(),
                Record::to("plain").key(writer.to_string()).value(for_stream.clone()),
            );
            async move { drop(producers[writer].send(record).await.unwrap()) }
        });
        let streams = streams.await;
        println!(
            "conditional {conditional:.0}/s: {:.2} of ProduceRecords ({calls:.0}/s), {:.2} of 64 producers ({streams:.0}/s)",
            conditional / calls,
            conditional / streams
        );
    }
}
