//! A producer reports every failure, and fails only the records at fault.

use std::time::Duration;

use futures_util::{SinkExt, StreamExt, stream};
use tidelog_client::admin::NewTopic;
use tidelog_client::monitor::{EventKind, Health};
use tidelog_client::{Client, Record};

use super::{TIMEOUT, event, numbers, start, values};

/// Creates the topic `prices`, which refuses records without a key.
async fn create_compacted(client: &Client) {
    let topic = NewTopic::new("prices".parse().unwrap()).partitions(1);
    client.admin().ensure_topic(topic.config("cleanup.policy", "compact")).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_invalid_record_fails_alone_and_comes_back() {
    let (_cluster, client) = start(&[]).await;
    create_compacted(&client).await;
    let producer = client.producer().set("linger.ms", "200").return_failed_records(true);
    let (producer, mut deliveries) = (producer.build().await.unwrap(), Vec::new());
    for value in numbers(0..100) {
        let key = (value != "00037").then(|| value.clone().into());
        deliveries.push(producer.enqueue(Record::to("prices").set_key(key).value(value)).await);
    }
    let (mut offsets, mut failed) = (Vec::new(), Vec::new());
    for delivery in deliveries {
        match delivery.unwrap().await {
            Ok(written) => offsets.push(written.offset.0),
            Err(error) => failed.push(error.record().unwrap().get_value().unwrap().clone()),
        }
    }
    assert_eq!(failed, ["00037"]);
    assert_eq!(offsets, Vec::from_iter(0..99));
    let counters = producer.monitor().counters();
    assert_eq!((counters.records, counters.failed), (99, 1));
    // The application has seen the failure.
    producer.close(TIMEOUT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn flush_and_close_report_failures_that_nobody_has_seen() {
    let (_cluster, client) = start(&[]).await;
    create_compacted(&client).await;
    let producer = client.producer().build().await.unwrap();
    let (monitor, mut events) = (producer.monitor(), producer.monitor().events());
    drop(producer.enqueue(Record::to("prices").value("no key")).await.unwrap());
    event(&mut events, EventKind::RecordsFailed).await;
    producer.flush().await.unwrap_err();
    producer.flush().await.unwrap();
    drop(producer.enqueue(Record::to("prices").value("no key")).await.unwrap());
    event(&mut events, EventKind::RecordsFailed).await;
    producer.close(TIMEOUT).await.unwrap_err();
    assert_eq!(monitor.health(), Health::Stopped);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stream_is_forwarded_to_the_sink() {
    let (_cluster, client) = start(&["orders"]).await;
    create_compacted(&client).await;
    let producer = client.producer().build().await.unwrap();
    let records = numbers(0..1_000).into_iter().map(|value| Ok(Record::to("orders").value(value)));
    stream::iter(records).forward(producer.sink()).await.unwrap();
    assert_eq!(values(&client, "orders").await, numbers(0..1_000));
    producer.sink().send(Record::to("prices").value("no key")).await.unwrap_err();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_fail_when_the_runtime_of_their_component_is_gone() {
    let (cluster, _) = start(&["orders"]).await;
    let bootstrap = cluster.bootstrap();
    let built = tokio::task::spawn_blocking(move || {
        tokio::runtime::Runtime::new().unwrap().block_on(async {
            let client = Client::builder(bootstrap).connect().await.unwrap();
            let producer = client.producer().build().await.unwrap();
            producer.send(Record::to("orders").value("first")).await.unwrap();
            let consumer = client.consumer("billing").topics(["orders"]);
            (producer, consumer.start(tidelog_client::StartPolicy::Latest).build().await.unwrap())
        })
    });
    let (producer, mut consumer) = built.await.unwrap();
    let calls = async {
        producer.send(Record::to("orders").value("second")).await.unwrap_err();
        consumer.recv().await.unwrap_err();
    };
    tokio::time::timeout(Duration::from_secs(10), calls).await.unwrap();
    assert!(!producer.monitor().health().is_running() && !consumer.monitor().health().is_running());
}
