//! Deduplication windows, and the index behind them.

use std::fs;
use std::time::Duration;

use tidelog_client::Record;
use tidelog_client::queue::{Action, Message, NewQueue, Queue};
use tidelog_testing::Cluster;

use super::{drained, expect, settle, start};
use crate::transactions::{connect, eventually, read};

const WEEK: Duration = Duration::from_secs(7 * 86_400);

/// Sends a record with this id, and returns its offset.
async fn send_id(queue: &Queue, id: &str) -> u64 {
    queue.send(Message::new(id.to_owned()).id(id.to_owned())).await.unwrap().offset.0
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_index_that_is_deleted_or_damaged_is_rebuilt() {
    let (mut cluster, _, queue) = start(NewQueue::new().dedup_window(WEEK)).await;
    let index = cluster.data_dir(1).join("index");
    assert_eq!([send_id(&queue, "a").await, send_id(&queue, "b").await], [0, 1]);
    let damage = || {
        let files = fs::read_dir(&index).unwrap().map(|it| it.unwrap().path());
        files.filter(|it| it.is_file()).for_each(|file| fs::write(file, "damaged").unwrap());
    };
    let delete = || fs::remove_dir_all(&index).unwrap();
    for (offset, change) in (2..).zip([&damage as &dyn Fn(), &delete]) {
        cluster.stop_broker(1).await;
        change();
        cluster.restart(1).await.unwrap();
        assert_eq!(send_id(&queue, "b").await, 1);
        assert_eq!(send_id(&queue, &offset.to_string()).await, offset);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_index_of_other_records_is_not_trusted() {
    let (mut cluster, _, queue) = start(NewQueue::new().dedup_window(WEEK)).await;
    let (dir, saved) = (cluster.data_dir(1).to_owned(), tempfile::tempdir().unwrap());
    let copy = |from: &std::path::Path, to: &std::path::Path| {
        let status = std::process::Command::new("cp").arg("-aT").args([from, to]).status();
        assert!(status.unwrap().success());
    };
    send_id(&queue, "a").await;
    cluster.stop_broker(1).await;
    copy(&dir, saved.path());
    cluster.restart(1).await.unwrap();
    // The second send makes the index cover the first.
    assert_eq!([send_id(&queue, "lost").await, send_id(&queue, "lost").await], [1, 1]);

    // Restore the older log, but keep the newer index.
    cluster.stop_broker(1).await;
    fs::remove_dir_all(saved.path().join("index")).unwrap();
    copy(&dir.join("index"), &saved.path().join("index"));
    fs::remove_dir_all(&dir).unwrap();
    copy(saved.path(), &dir);
    cluster.restart(1).await.unwrap();
    let producer = connect(&cluster).await.producer().build().await.unwrap();
    producer.send(Record::to("jobs").value("other")).await.unwrap();
    assert_eq!([send_id(&queue, "lost").await, send_id(&queue, "a").await], [2, 0]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_replica_indexes_its_log_and_can_take_over() {
    let mut cluster = Cluster::start(3).await.unwrap();
    let queue = connect(&cluster).await.queue("jobs");
    queue.create(NewQueue::new().dedup_window(WEEK)).await.unwrap();
    assert!(!cluster.data_dir(1).join("index").exists(), "an empty log needs no index");
    send_id(&queue, "first").await;
    for id in 1..=3 {
        eventually("the broker has an index", async || cluster.data_dir(id).join("index").exists())
            .await;
        cluster.kill(id);
        assert_eq!(send_id(&queue, &id.to_string()).await, u64::from(id));
        assert_eq!(send_id(&queue, "first").await, 0);
        cluster.restart(id).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_id_is_new_again_after_its_window_or_an_aborted_transaction() {
    let (_cluster, client, short) =
        start(NewQueue::new().dedup_window(Duration::from_millis(300))).await;
    send_id(&short, "a").await;
    eventually("the window has passed", async || send_id(&short, "a").await == 1).await;

    let long = client.queue("long");
    long.create(NewQueue::new().dedup_window(WEEK)).await.unwrap();
    let mut producer = client.producer().build_transactional("teller").await.unwrap();
    let mut transaction = producer.begin().await.unwrap();
    transaction.send(Record::to("long").header("tidelog-id", "a")).await.unwrap().await.unwrap();
    transaction.abort().await.unwrap();
    send_id(&long, "a").await;
    expect(&long, &["a"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn retention_spares_the_window() {
    let (_cluster, client, spared) = start(NewQueue::new().dedup_window(WEEK)).await;
    let trimmed = client.queue("trimmed");
    trimmed.create(NewQueue::new().dedup_window(Duration::from_millis(1))).await.unwrap();
    for queue in [&spared, &trimmed] {
        let small = ["segment.bytes", "retention.bytes"]
            .map(|key| (key.to_owned(), Some("4096".to_owned())));
        client.admin().alter_configs(&queue.name().parse().unwrap(), small).await.unwrap();
        for value in (0..8).map(|n| format!("{n:3000}")) {
            queue.send(Message::new(value.clone())).await.unwrap();
            settle(queue, &expect(queue, &[&value]).await[0], Action::Ack).await;
        }
        drained(queue).await;
    }
    eventually("retention has run", async || read(&client, "trimmed").await.len() < 4).await;
    assert_eq!(read(&client, "jobs").await.len(), 8);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_queues_of_a_topic_share_its_ids() {
    let (_cluster, client, first) = start(NewQueue::new().dedup_window(WEEK)).await;
    let second = client.queue("second");
    second.create(NewQueue::new().topic("jobs").dedup_window(WEEK)).await.unwrap();
    for offset in 0..20 {
        let id = offset.to_string();
        assert_eq!(tokio::join!(send_id(&first, &id), send_id(&second, &id)), (offset, offset));
    }
}
