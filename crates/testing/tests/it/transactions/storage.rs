//! Transactions with compaction, trimming, restarts and replica moves.

use std::time::Duration;

use tidelog_broker::config::Span;
use tidelog_client::admin::{NewTopic, PartitionMove};
use tidelog_client::{BrokerId, Client, Isolation, Offset};
use tidelog_testing::Cluster;
use tokio::task::JoinSet;

use super::{
    connect, create, eventually, partition, producer, read, read_with, record, settle, start, write,
};

async fn start_with_frequent_cleaning(brokers: u32) -> (Cluster, Client) {
    let builder = Cluster::builder().brokers(brokers);
    let builder =
        builder.configure(|config| config.storage.clean_every = Span(Duration::from_millis(100)));
    let cluster = builder.start().await.unwrap();
    let client = connect(&cluster).await;
    (cluster, client)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn compaction_keeps_the_last_committed_record_of_each_key() {
    let (_cluster, client) = start_with_frequent_cleaning(1).await;
    let configs = [
        ("cleanup.policy", "compact"),
        ("segment.bytes", "4096"),
        ("min.cleanable.dirty.ratio", "0"),
    ];
    create(&client, "state", &configs).await;
    let mut producer = producer(&client, "teller").await;
    write(&mut producer, &["state"], "a: old").await.commit().await.unwrap();
    write(&mut producer, &["state"], "a: new").await.commit().await.unwrap();
    write(&mut producer, &["state"], "a: aborted").await.abort().await.unwrap();

    // Each filler closes a segment.
    let (plain, filler) = (client.producer().build().await.unwrap(), "z".repeat(5_000));
    let compact_away = async |gone: &[&str]| {
        let is_gone = async || {
            plain.send(record("state", &filler)).await.unwrap();
            let all = read_with(&client, "state", Isolation::ReadUncommitted).await;
            !all.iter().any(|value| gone.contains(&value.as_str()))
        };
        eventually("the records are compacted away", is_gone).await;
    };
    compact_away(&["a: old", "a: aborted"]).await;
    let open = write(&mut producer, &["state"], "a: open").await;
    for _ in 0..20 {
        plain.send(record("state", &filler)).await.unwrap();
    }
    open.abort().await.unwrap();
    compact_away(&["a: open"]).await;
    assert_eq!(read(&client, "state").await[..2], ["a: new", &filler]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_rest_of_a_trimmed_transaction_shares_its_result() {
    let (_cluster, client) = start().await;
    let mut producer = producer(&client, "teller").await;
    for (topic, commits) in [("input", true), ("output", false)] {
        let mut open = write(&mut producer, &[topic], "first").await;
        open.send(record(topic, "second")).await.unwrap().await.unwrap();
        for (_, trimmed) in
            client.admin().trim_partitions([(partition(topic), Some(Offset(1)))]).await
        {
            assert_eq!(trimmed.unwrap(), Offset(1));
        }
        assert!(read(&client, topic).await.is_empty());
        if commits { open.commit().await } else { open.abort().await }.unwrap();
    }
    settle(&client).await;
    assert_eq!(read(&client, "input").await, ["second"]);
    assert!(read(&client, "output").await.is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn more_aborts_than_the_index_holds_stay_hidden_across_a_restart() {
    let (mut cluster, client) = start().await;
    let mut producers = JoinSet::new();
    for id in 0..100 {
        let mut producer = producer(&client, &format!("teller-{id}")).await;
        producers.spawn(async move {
            for _ in 0..45 {
                write(&mut producer, &["output"], "aborted").await.abort().await.unwrap();
            }
            write(&mut producer, &["output"], "committed").await.commit().await.unwrap();
        });
    }
    producers.join_all().await;
    settle(&client).await;
    assert_eq!(read(&client, "output").await, ["committed"; 100]);
    cluster.kill(1);
    cluster.restart(1).await.unwrap();
    assert_eq!(read(&client, "output").await, ["committed"; 100]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_moved_replica_knows_the_transactions_that_began_below_its_log() {
    let (_cluster, client) = start_with_frequent_cleaning(3).await;
    let (admin, name) = (client.admin(), "output".parse().unwrap());
    let new = NewTopic::new("output".parse().unwrap()).partitions(1).replication_factor(1);
    admin.create_topics([new.config("segment.bytes", "4096")]).await.unwrap();
    let (mut first, mut second) =
        (producer(&client, "first").await, producer(&client, "second").await);
    let mut aborted = write(&mut first, &["output"], &"trimmed".repeat(1_000)).await;
    let mut open = write(&mut second, &["output"], &"trimmed".repeat(1_000)).await;
    aborted.send(record("output", "aborted")).await.unwrap().await.unwrap();
    open.send(record("output", "open")).await.unwrap().await.unwrap();
    aborted.abort().await.unwrap();
    admin.trim_partitions([(partition("output"), Some(Offset(2)))]).await.remove(0).1.unwrap();

    let replicas =
        async || admin.describe_topic(&name).await.unwrap().partitions.remove(0).replicas;
    let target = BrokerId(replicas().await[0].0 % 3 + 1);
    admin
        .move_partitions([PartitionMove { partition: partition("output"), replicas: vec![target] }])
        .await
        .unwrap();
    eventually("the replica has moved", async || replicas().await == [target]).await;
    assert!(read(&client, "output").await.is_empty());
    open.commit().await.unwrap();
    settle(&client).await;
    assert_eq!(read(&client, "output").await, ["open"]);
}
