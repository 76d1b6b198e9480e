//! Checks that a test cluster serves requests, and keeps its records when brokers are killed and
//! restarted.

#![allow(clippy::unwrap_used, reason = "test helpers may panic")]

mod client;
mod events;
mod keys;
mod otlp;
mod queues;
mod security;
mod traces;
mod transactions;

use std::time::Duration;

use tidelog_client::admin::NewTopic;
use tidelog_client::{Client, Position, Record, Until};
use tidelog_testing::Cluster;

async fn read_all(client: &Client) -> Vec<String> {
    let reader = client.reader().topic("orders", Position::Earliest).until(Until::End);
    let mut reader = reader.build().await.unwrap();
    let mut read = Vec::new();
    while let Some(record) = reader.recv().await.unwrap() {
        read.push(String::from_utf8(record.value.unwrap().to_vec()).unwrap());
    }
    read.sort();
    read
}

async fn create(client: &Client, topic: &str) {
    let topic = NewTopic::new(topic.parse().unwrap()).partitions(3);
    for (_, created) in client.admin().create_topics([topic]).await.unwrap() {
        created.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_survive_the_kill_of_each_broker_in_turn() {
    let mut cluster = Cluster::start(3).await.unwrap();
    let client = Client::builder(cluster.bootstrap()).connect().await.unwrap();
    create(&client, "orders").await;
    let producer = client.producer().build().await.unwrap();
    let mut sent = Vec::new();
    for round in 1..=3 {
        for n in 0..10 {
            let value = format!("{round}-{n}");
            producer
                .send(Record::to("orders").key(value.clone()).value(value.clone()))
                .await
                .unwrap();
            sent.push(value);
        }
        cluster.kill(round);
        assert_eq!(cluster.running().len(), 2);
        let value = format!("{round}-without");
        producer.send(Record::to("orders").key(value.clone()).value(value.clone())).await.unwrap();
        sent.push(value);
        cluster.restart(round).await.unwrap();
    }
    sent.sort();
    assert_eq!(read_all(&client).await, sent);
    drop(producer);
    tokio::time::timeout(Duration::from_secs(30), cluster.stop()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_kafka_listener_is_advertised_and_keeps_its_port_across_a_kill() {
    let mut cluster = Cluster::builder().brokers(1).kafka().start().await.unwrap();
    let addresses = cluster.kafka_bootstrap();
    cluster.kill(1);
    cluster.restart(1).await.unwrap();
    std::net::TcpStream::connect(&addresses[0]).unwrap();

    let client = Client::builder(cluster.bootstrap()).connect().await.unwrap();
    let described = client.admin().cluster().await.unwrap();
    let listeners = described.brokers.iter().flat_map(|broker| &broker.listeners);
    let kafka = listeners.filter(|listener| listener.name == "kafka");
    let advertised: Vec<String> = kafka.map(|at| format!("{}:{}", at.host, at.port)).collect();
    assert_eq!(advertised, addresses);
}
