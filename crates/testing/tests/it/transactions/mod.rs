//! Transactions with the Rust client.

mod offsets;
mod producer;
mod storage;

use std::time::Duration;

use tidelog_client::admin::NewTopic;
use tidelog_client::{
    Client, Isolation, PartitionId, Position, Record, TopicPartition, Transaction,
    TransactionalProducer, Until,
};
use tidelog_testing::Cluster;
use tokio::time::{sleep, timeout};

const WAIT_MAX: Duration = Duration::from_secs(60);

pub(crate) async fn connect(cluster: &Cluster) -> Client {
    Client::builder(cluster.bootstrap()).connect().await.unwrap()
}

/// Starts one broker with the topics `input` and `output`.
async fn start() -> (Cluster, Client) {
    let cluster = Cluster::start(1).await.unwrap();
    let client = connect(&cluster).await;
    create(&client, "input", &[]).await;
    create(&client, "output", &[]).await;
    (cluster, client)
}

/// Creates a topic with one partition.
async fn create(client: &Client, topic: &str, configs: &[(&str, &str)]) {
    let new = NewTopic::new(topic.parse().unwrap()).partitions(1);
    let new = configs.iter().fold(new, |new, (key, value)| new.config(*key, *value));
    for (_, created) in client.admin().create_topics([new]).await.unwrap() {
        created.unwrap();
    }
}

fn partition(topic: &str) -> TopicPartition {
    TopicPartition { topic: topic.parse().unwrap(), partition: PartitionId(0) }
}

async fn producer(client: &Client, id: &str) -> TransactionalProducer {
    client.producer().linger(Duration::ZERO).build_transactional(id).await.unwrap()
}

/// A record whose key is the first character of its value.
fn record(topic: &str, value: &str) -> Record {
    Record::to(topic).key(value[..1].to_owned()).value(value.to_owned())
}

/// Begins a transaction, and waits until `value` is in each of `topics`.
async fn write<'a>(
    producer: &'a mut TransactionalProducer,
    topics: &[&str],
    value: &str,
) -> Transaction<'a> {
    let mut transaction = producer.begin().await.unwrap();
    for topic in topics {
        transaction.send(record(topic, value)).await.unwrap().await.unwrap();
    }
    transaction
}

async fn read_with(client: &Client, topic: &str, isolation: Isolation) -> Vec<String> {
    let reader = client.reader().topic(topic, Position::Earliest).until(Until::End);
    let mut reader = reader.isolation(isolation).build().await.unwrap();
    let mut values = Vec::new();
    while let Some(record) = reader.recv().await.unwrap() {
        values.push(String::from_utf8(record.value.unwrap().to_vec()).unwrap());
    }
    values
}

pub(crate) async fn read(client: &Client, topic: &str) -> Vec<String> {
    read_with(client, topic, Isolation::ReadCommitted).await
}

pub(crate) async fn eventually(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    let poll = async {
        while !holds().await {
            sleep(Duration::from_millis(50)).await;
        }
    };
    assert!(timeout(WAIT_MAX, poll).await.is_ok(), "timed out waiting until {what}");
}

/// Waits until every participant has the marker of every transaction.
async fn settle(client: &Client) {
    let admin = client.admin();
    let is_settled =
        async || admin.list_unfinished_transactions().await.is_ok_and(|it| it.is_empty());
    eventually("all transactions have ended", is_settled).await;
}
