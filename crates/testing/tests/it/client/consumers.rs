//! Consumers and runners under an application that computes, fails, forgets and changes its mind.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use tidelog_client::monitor::{EventKind, Health};
use tidelog_client::{
    AssignmentListener, BoxError, Client, ConsumeError, ConsumerBuilder, ConsumerHandle,
    HandlerError, Offset, PartitionId, Position, ReadRecord, Record, Retry, StartPolicy,
    TopicPartition, handler_fn,
};

use super::{committed, event, numbers, records, send, start, until};

fn billing(client: &Client) -> ConsumerBuilder {
    client.consumer("billing").topics(["orders"]).start(StartPolicy::Earliest)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_loop_that_only_computes_still_commits_on_one_thread() {
    let (cluster, client) = start(&["orders"]).await;
    send(&client, "orders", numbers(0..20_000)).await;
    let (bootstrap, done) = (cluster.bootstrap(), Arc::new(AtomicU32::new(0)));
    let is_done = Arc::clone(&done);
    let compute = async move {
        let client = Client::builder(bootstrap).connect().await.unwrap();
        let consumer = billing(&client).auto_commit(Duration::from_millis(50));
        let (mut consumer, mut count) = (consumer.build().await.unwrap(), 0);
        while is_done.load(Ordering::Relaxed) == 0 {
            consumer.recv().await.unwrap().unwrap().mark();
            std::thread::sleep(Duration::from_millis(20));
            count += 1;
        }
        count
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let thread = tokio::task::spawn_blocking(move || runtime.block_on(compute));
    until("it commits", async || committed(&client, "billing").await > 0).await;
    done.store(1, Ordering::Relaxed);
    assert!(thread.await.unwrap() > 0);
}

struct Failing {
    panics: bool,
}

impl AssignmentListener for Failing {
    async fn assigned(&self, _: &ConsumerHandle, _: &[TopicPartition]) -> Result<(), BoxError> {
        assert!(!self.panics, "no database");
        Err("no database".into())
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failed_listener_ends_its_consumer() {
    let (_cluster, client) = start(&["orders"]).await;
    send(&client, "orders", numbers(0..3)).await;
    for panics in [false, true] {
        let mut consumer = billing(&client).on_rebalance(Failing { panics }).build().await.unwrap();
        let error = consumer.recv().await.unwrap_err();
        assert!(matches!(error, ConsumeError::Callback { .. }), "{error:?}");
        assert!(error.to_string().contains("no database"), "{error}");
        assert!(matches!(consumer.monitor().health(), Health::Failed(_)));
        consumer.close().await.unwrap_err();
        // A group without members and offsets does not exist.
        let gone = client.admin().describe_group("billing").await.unwrap_err();
        assert_eq!(gone.code(), Some(tidelog_client::ErrorCode::GroupIdNotFound));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_forgotten_record_shows_in_the_lag_and_in_an_event() {
    let (_cluster, client) = start(&["orders"]).await;
    send(&client, "orders", numbers(0..60)).await;
    let mut consumer = billing(&client).build().await.unwrap();
    let mut events = consumer.monitor().events();
    let forgotten = consumer.recv().await.unwrap().unwrap().topic_partition();
    for _ in 1..60 {
        consumer.recv().await.unwrap().unwrap().mark();
    }
    assert_eq!(
        event(&mut events, EventKind::CommitBlocked).await.partition,
        Some(forgotten.clone())
    );
    assert!(consumer.monitor().lag().unwrap() > 0 && !consumer.monitor().health().is_healthy());

    // An explicit commit passes the record, and marks count again.
    consumer.commit_offsets([(forgotten, Offset(1))]).await.unwrap();
    assert!(consumer.monitor().health().is_healthy());
    let handle = consumer.handle();
    consumer.close().await.unwrap();
    assert_eq!(committed(&client, "billing").await, 60);
    assert!(matches!(handle.commit().await, Err(tidelog_client::CommitError::Closed)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_handle_corrects_a_misspelled_subscription_while_another_task_receives() {
    let (_cluster, client) = start(&["orders"]).await;
    send(&client, "orders", numbers(0..1)).await;
    let consumer = client.consumer("billing").topics(["odrers"]).start(StartPolicy::Earliest);
    let mut events = client.monitor().events();
    let mut consumer = consumer.build().await.unwrap();
    let handle = consumer.handle();
    let receiver = tokio::spawn(async move {
        while let Some(record) = consumer.recv().await.unwrap() {
            record.mark();
        }
    });
    assert!(event(&mut events, EventKind::UnknownTopic).await.detail.contains("odrers"));
    handle.subscribe(["orders"]).unwrap();
    until("it is processed", async || handle.monitor().counters().records == 1).await;
    let commits =
        async || handle.commit().await.is_ok() && committed(&client, "billing").await == 1;
    until("it is committed", commits).await;
    client.admin().delete_topics(["orders".parse().unwrap()]).await.unwrap();
    while !event(&mut events, EventKind::UnknownTopic).await.detail.contains("orders") {}
    receiver.abort();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_handler_that_hangs_times_out() {
    let (_cluster, client) = start(&["orders"]).await;
    send(&client, "orders", numbers(0..1)).await;
    let runner = client.run("billing", ["orders"], async |_| std::future::pending().await);
    let runner = runner.handler_timeout(Duration::from_millis(50)).start(StartPolicy::Earliest);
    let runner = runner.retry(Retry::new(Duration::from_millis(1), 1)).build().await.unwrap();
    until("it is dead-lettered", async || runner.stats().dead_lettered == 1).await;
    let letter = records(&client, "orders.dlq").await.remove(0);
    assert!(format!("{:?}", letter.headers).contains("timed out after 50 ms"), "{letter:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_that_are_finished_behind_a_failing_one_repeat_only_after_a_seek() {
    let (_cluster, client) = start(&["orders"]).await;
    let producer = client.producer().build().await.unwrap();
    for key in numbers(0..50) {
        producer.send(Record::to("orders").partition(PartitionId(0)).key(key)).await.unwrap();
    }
    let run = async |fails: bool, expected: u64| {
        let handler = handler_fn(async move |record: ReadRecord| match record.offset.0 {
            10 if fails => Err(HandlerError::transient("not yet")),
            _ => Ok(()),
        });
        let runner = client.run("billing", ["orders"], handler).start(StartPolicy::Earliest);
        let runner = runner.retry(Retry::new(Duration::from_secs(30), 100)).build().await.unwrap();
        until("they are handled", async || runner.stats().handled >= expected).await;
        assert_eq!(runner.stop().await.unwrap().handled, expected);
    };
    run(true, 49).await;
    assert_eq!(committed(&client, "billing").await, 10);
    let first = TopicPartition::new("orders".parse().unwrap(), PartitionId(0));
    let to = Position::Offset(Offset(10));
    client.admin().seek_group("billing", [(first, to)], false).await.unwrap();
    run(true, 39).await;
    run(false, 1).await;
    assert_eq!(committed(&client, "billing").await, 50);
}

struct Hanging;

impl AssignmentListener for Hanging {
    async fn assigned(&self, _: &ConsumerHandle, _: &[TopicPartition]) -> Result<(), BoxError> {
        std::future::pending().await
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn close_names_a_callback_that_hangs() {
    let (cluster, _) = start(&["orders"]).await;
    let client = Client::builder(cluster.bootstrap()).request_timeout(Duration::from_secs(1));
    let consumer = billing(&client.connect().await.unwrap()).on_rebalance(Hanging);
    let consumer = consumer.rebalance_timeout(Duration::from_secs(1)).build().await.unwrap();
    until("it has partitions", async || !consumer.assignment().is_empty()).await;
    assert_eq!(consumer.monitor().lag(), None);
    let error = format!("{:#}", anyhow::Error::from(consumer.close().await.unwrap_err()));
    assert!(error.contains("`assigned`") && error.contains("has not returned"), "{error}");
}
