//! The client's behavior in an application, against real brokers. The simulator's application workload
//! covers the combinations with faults.

mod clusters;
mod consumers;
mod examples;
mod producers;
mod typed;

use std::time::Duration;

use tidelog_client::admin::NewTopic;
use tidelog_client::monitor::{Event, EventKind, Events};
use tidelog_client::{Client, Position, ReadRecord, Record, Until};
use tidelog_testing::Cluster;
use tokio::time::{sleep, timeout};

const TIMEOUT: Duration = Duration::from_secs(60);

/// Starts one broker with these topics, which have three partitions each.
async fn start(topics: &[&str]) -> (Cluster, Client) {
    let cluster = Cluster::start(1).await.unwrap();
    let client = Client::connect(&cluster.bootstrap().join(",")).await.unwrap();
    for topic in topics {
        let topic = NewTopic::new(topic.parse().unwrap()).partitions(3);
        assert!(client.admin().ensure_topic(topic).await.unwrap());
    }
    (cluster, client)
}

/// Sends each value with itself as its key.
async fn send(client: &Client, topic: &str, values: impl IntoIterator<Item = String>) {
    let producer = client.producer().build().await.unwrap();
    for value in values {
        drop(producer.enqueue(Record::to(topic).key_from(&value).value(value)).await.unwrap());
    }
    producer.close(TIMEOUT).await.unwrap();
}

fn numbers(range: std::ops::Range<u32>) -> Vec<String> {
    range.map(|number| format!("{number:05}")).collect()
}

/// Returns a topic's records, or none if it does not exist.
async fn records(client: &Client, topic: &str) -> Vec<ReadRecord> {
    let reader = client.reader().topic(topic, Position::Earliest).until(Until::End);
    let (mut reader, mut records) = (reader.build().await.ok(), Vec::new());
    while let Some(reader) = &mut reader
        && let Some(record) = reader.recv().await.unwrap()
    {
        records.push(record);
    }
    records
}

async fn values(client: &Client, topic: &str) -> Vec<String> {
    let text = |record: ReadRecord| String::from_utf8(record.value.unwrap().to_vec()).unwrap();
    let mut values = Vec::from_iter(records(client, topic).await.into_iter().map(text));
    values.sort();
    values
}

/// Returns the sum of a group's committed offsets.
async fn committed(client: &Client, group: &str) -> u64 {
    let partitions = client.admin().describe_group(group).await.map(|it| it.partitions);
    partitions.unwrap_or_default().into_iter().filter_map(|it| Some(it.committed?.offset.0)).sum()
}

async fn until(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    let wait = async {
        while !holds().await {
            sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(TIMEOUT, wait).await.unwrap_or_else(|_| panic!("timed out waiting until {what}"));
}

async fn event(events: &mut Events, kind: EventKind) -> Event {
    loop {
        let event = timeout(TIMEOUT, events.recv()).await;
        let event = event.unwrap_or_else(|_| panic!("no {kind:?}")).unwrap();
        if event.kind == kind {
            return event;
        }
    }
}
