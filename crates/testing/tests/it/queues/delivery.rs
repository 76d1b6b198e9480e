//! Leases, retries, order, delays, deduplication and dead letters.

use std::time::{Duration, Instant};

use tidelog_client::Record;
use tidelog_client::queue::{Action, Message, NewQueue, Outcome};

use super::{drained, expect, expect_none, header, send, settle, start};
use crate::transactions::eventually;

const SOON: Duration = Duration::from_millis(300);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_record_returns_when_its_lease_ends_and_the_old_lease_is_void() {
    let (_cluster, _, queue) = start(NewQueue::new().backoff_min(Duration::ZERO)).await;
    send(&queue, &["a"]).await;
    let first = expect(&queue, &["a"]).await.remove(0);
    expect_none(&queue).await;
    settle(&queue, &first, Action::Renew(SOON)).await;
    let second = expect(&queue, &["a"]).await.remove(0);
    assert_eq!((second.delivery_count, second.failures), (2, 1));
    assert_eq!(queue.settle(first.receipt, Action::Ack).await.unwrap(), Outcome::LeaseLost);
    settle(&queue, &second, Action::Ack).await;
    assert_eq!(queue.settle(second.receipt, Action::Ack).await.unwrap(), Outcome::Finished);
    drained(&queue).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_ordered_queue_holds_back_only_the_records_of_a_busy_key() {
    let (_cluster, _, queue) = start(NewQueue::new().ordered(true)).await;
    send(&queue, &["a1", "a2", "b1"]).await;
    let jobs = expect(&queue, &["a1", "b1"]).await;
    expect_none(&queue).await;
    settle(&queue, &jobs[0], Action::Release(SOON)).await;
    settle(&queue, &expect(&queue, &["a1"]).await[0], Action::Ack).await;
    expect(&queue, &["a2"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_record_is_dead_lettered_at_the_delivery_limit_and_redriven() {
    let new = NewQueue::new().delivery_limit(2).backoff_min(Duration::from_millis(10));
    let (_cluster, client, queue) = start(new).await;
    send(&queue, &["a"]).await;
    settle(&queue, &expect(&queue, &["a"]).await[0], Action::Release(Duration::ZERO)).await;
    for error in ["first", "second"] {
        settle(&queue, &expect(&queue, &["a"]).await[0], Action::Retry(error.into())).await;
    }
    let dead_letters = client.queue("jobs.dlq");
    let letter = expect(&dead_letters, &["a"]).await.remove(0);
    let headers = ["dlq.reason", "dlq.error", "dlq.attempts"].map(|name| header(&letter, name));
    assert_eq!(headers, ["delivery_limit", "second", "2"]);
    settle(&dead_letters, &letter, Action::Release(Duration::ZERO)).await;
    drained(&queue).await;

    assert_eq!(queue.redrive().await.unwrap(), 1);
    assert_eq!(expect(&queue, &["a"]).await[0].failures, 0);
    drained(&dead_letters).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dead_letter_waits_for_a_target_that_it_may_be_written_to() {
    let (_cluster, client, queue) = start(NewQueue::new()).await;
    let dead_letters = client.queue("jobs.dlq");
    dead_letters.delete().await.unwrap();
    dead_letters.create(NewQueue::new().topic("other").discard_dead_letters()).await.unwrap();
    send(&queue, &["a"]).await;
    settle(&queue, &expect(&queue, &["a"]).await[0], Action::Reject("bad".into())).await;
    eventually("the queue reports the target", async || {
        let error = queue.describe().await.unwrap().partitions.remove(0).dead_letter_error;
        error.is_some_and(|error| error.contains("must be on the topic of the same name"))
    })
    .await;
    dead_letters.delete().await.unwrap();
    dead_letters.create(NewQueue::new().discard_dead_letters()).await.unwrap();
    expect(&client.queue("jobs.dlq"), &["a"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_delayed_record_blocks_no_other_and_an_expired_one_is_dead_lettered() {
    let (_cluster, client, queue) = start(NewQueue::new()).await;
    queue.send(Message::new("expired").ttl(Duration::from_millis(1))).await.unwrap();
    assert_eq!(
        header(&expect(&client.queue("jobs.dlq"), &["expired"]).await[0], "dlq.reason"),
        "expired"
    );
    queue.send(Message::new("tomorrow").delay(Duration::from_secs(86_400))).await.unwrap();
    let sent = Instant::now();
    queue.send(Message::new("soon").delay(SOON)).await.unwrap();
    expect(&queue, &["soon"]).await;
    assert!(sent.elapsed() >= SOON - Duration::from_millis(2));
    let too_late = Message::new("never").delay(Duration::from_secs(31 * 86_400));
    assert!(queue.send(too_late).await.unwrap_err().to_string().contains("at most 30 days"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leases_acks_and_ids_survive_a_restart() {
    let new =
        NewQueue::new().dedup_window(Duration::from_secs(600)).lease(Duration::from_secs(600));
    let (mut cluster, _, queue) = start(new).await;
    let message = |id: &'static str| Message::new(id).id(id);
    let sent = queue.send_all(["a", "b", "a", "c", "", ""].map(message)).await;
    let offsets: Vec<_> = sent.into_iter().map(|it| it.unwrap().offset.0).collect();
    assert_eq!(offsets, [0, 1, 0, 2, 3, 4]);
    let jobs = expect(&queue, &["a", "b"]).await;
    settle(&queue, &jobs[0], Action::Ack).await;

    cluster.kill(1);
    cluster.restart(1).await.unwrap();
    assert_eq!(queue.send(message("b")).await.unwrap().offset.0, 1);
    expect(&queue, &["c", "", ""]).await;
    expect_none(&queue).await;
    settle(&queue, &jobs[1], Action::Ack).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_committed_transactions_are_delivered() {
    let (_cluster, client, queue) = start(NewQueue::new()).await;
    let mut producer = client.producer().build_transactional("teller").await.unwrap();
    for value in ["aborted", "committed"] {
        let mut transaction = producer.begin().await.unwrap();
        transaction.send(Record::to("jobs").value(value)).await.unwrap().await.unwrap();
        expect_none(&queue).await;
        if value == "aborted" { transaction.abort().await } else { transaction.commit().await }
            .unwrap();
    }
    settle(&queue, &expect(&queue, &["committed"]).await[0], Action::Ack).await;
    drained(&queue).await;
}
