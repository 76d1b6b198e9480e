//! Creating, moving and deleting queues, and their topics.

use std::time::Duration;

use tidelog_client::queue::{Action, Message, NewQueue};
use tidelog_client::{ErrorCode, Offset, Position};

use super::{drained, expect, expect_none, send, settle, start};
use crate::transactions::{eventually, read};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_queue_of_a_topic_gets_all_records_from_its_start() {
    let (_cluster, client, jobs) = start(NewQueue::new()).await;
    send(&jobs, &["old"]).await;
    let on_jobs = NewQueue::new().topic("jobs").discard_dead_letters();
    let (all, new) = (client.queue("all"), client.queue("new"));
    all.create(on_jobs.clone()).await.unwrap();
    new.create(on_jobs.start(Position::Latest)).await.unwrap();
    send(&jobs, &["new"]).await;
    expect(&jobs, &["old", "new"]).await;
    expect(&all, &["old", "new"]).await;
    expect(&new, &["new"]).await;
    let names: Vec<_> = client.list_queues().await.unwrap().into_iter().map(|it| it.name).collect();
    assert_eq!(names, ["all", "jobs", "jobs.dlq", "new"]);
    all.delete().await.unwrap();
    assert_eq!(read(&client, "jobs").await, ["old", "new"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_queue_that_starts_at_the_end_gets_the_record_that_is_sent_right_after_its_creation() {
    let (_cluster, client, _) = start(NewQueue::new()).await;
    let new = NewQueue::new().topic("jobs").discard_dead_letters().start(Position::Latest);
    for name in (0..20).map(|n| n.to_string()) {
        let queue = client.queue(&name);
        queue.create(new.clone()).await.unwrap();
        send(&queue, &[&name]).await;
        expect(&queue, &[&name]).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn purged_records_stay_in_the_topic_and_a_seek_delivers_them() {
    let (_cluster, _, queue) = start(NewQueue::new()).await;
    send(&queue, &["a", "b", "c"]).await;
    let leased = expect(&queue, &["a"]).await.remove(0);
    assert_eq!(queue.purge().await.unwrap(), 2);
    expect_none(&queue).await;
    settle(&queue, &leased, Action::Ack).await;
    queue.seek(None, Position::Offset(Offset(1))).await.unwrap();
    expect(&queue, &["b", "c"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn retention_deletes_only_finished_records() {
    let (_cluster, client, queue) = start(NewQueue::new()).await;
    let small =
        ["segment.bytes", "retention.bytes"].map(|key| (key.to_owned(), Some("4096".to_owned())));
    client.admin().alter_configs(&"jobs".parse().unwrap(), small).await.unwrap();
    let values: Vec<_> = (0..12).map(|n| format!("{n:3000}")).collect();
    let values: Vec<_> = values.iter().map(String::as_str).collect();
    for value in &values {
        send(&queue, &[value]).await;
    }
    for job in expect(&queue, &values[..4]).await {
        settle(&queue, &job, Action::Ack).await;
    }
    eventually("retention has run", async || read(&client, "jobs").await.len() < values.len())
        .await;
    for job in expect(&queue, &values[4..]).await {
        settle(&queue, &job, Action::Ack).await;
    }
    drained(&queue).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invalid_requests_name_their_cause() {
    let (_cluster, client, queue) = start(NewQueue::new()).await;
    queue.create(NewQueue::new()).await.unwrap();
    let other = queue.create(NewQueue::new().ordered(true)).await.unwrap_err();
    assert_eq!(other.code(), Some(ErrorCode::DuplicateResource));
    let day = Duration::from_secs(86_400);
    for (name, new, cause) in [
        ("a b", NewQueue::new(), "invalid queue name"),
        ("own", NewQueue::new().dead_letter_queue("own"), "its own dead-letter queue"),
        ("lease", NewQueue::new().lease(day), "lease"),
        ("window", NewQueue::new().dedup_window(day * 8), "window"),
    ] {
        let error = client.queue(name).create(new).await.unwrap_err().to_string();
        assert!(error.contains(cause), "{error}");
    }
    let huge = queue.send(Message::new(vec![0; 5 << 20])).await.unwrap_err();
    assert!(!huge.is_retriable(), "{huge}");

    queue.delete().await.unwrap();
    let missing = queue.send(Message::new("a")).await.unwrap_err();
    assert_eq!(missing.code(), Some(ErrorCode::ResourceNotFound));
    assert!(client.admin().describe_topic(&"jobs".parse().unwrap()).await.is_err());
}
