//! The worker runtime.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tidelog_client::queue::{Action, Message, NewQueue};
use tidelog_client::{ErrorCode, HandlerError, ReadRecord};
use tidelog_testing::Cluster;
use tokio::sync::Notify;
use tokio::time::sleep;

use super::{drained, expect, header, send, settle, start};
use crate::transactions::{connect, eventually};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_kind_of_failure_has_its_own_outcome() {
    let new = NewQueue::new().delivery_limit(2).backoff_min(Duration::from_millis(10));
    let (_cluster, client, queue) = start(new).await;
    send(&queue, &["poison", "panic", "transient", "unavailable", "good"]).await;
    let outages = Arc::new(Mutex::new(0..2));
    let handler = move |record: ReadRecord| {
        let outages = Arc::clone(&outages);
        async move {
            match &record.value.unwrap()[..] {
                b"poison" => Err(HandlerError::poison("no such user")),
                b"panic" => panic!("a bug"),
                b"transient" => Err(HandlerError::transient("timed out")),
                b"unavailable" if outages.lock().unwrap().next().is_some() => {
                    Err(HandlerError::unavailable("down"))
                }
                _ => Ok(()),
            }
        }
    };
    let stats = queue.worker(handler).run_until(drained(&queue)).await.unwrap();
    assert_eq!((stats.acked, stats.rejected, stats.retried, stats.lost), (2, 2, 4, 0));
    let letters = expect(&client.queue("jobs.dlq"), &["poison", "panic", "transient"]).await;
    let errors: Vec<_> = letters.iter().map(|letter| header(letter, "dlq.error")).collect();
    assert_eq!(errors, ["no such user", "the handler panicked: a bug", "timed out"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_handler_may_run_for_longer_than_the_lease() {
    let lease = Duration::from_secs(3);
    let (_cluster, _, queue) = start(NewQueue::new().lease(lease).delivery_limit(1)).await;
    send(&queue, &["slow"]).await;
    let handler = move |_| async move {
        sleep(lease * 3 / 2).await;
        Ok(())
    };
    let stats = queue.worker(handler).concurrency(2).run_until(drained(&queue)).await.unwrap();
    assert_eq!((stats.acked, stats.lost), (1, 0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_that_were_prefetched_behind_a_stuck_handler_go_to_other_workers() {
    let (_cluster, _, queue) = start(NewQueue::new().delivery_limit(1)).await;
    send(&queue, &["quick", "stuck", "next"]).await;
    let (is_stuck, may_finish) = (Arc::new(Notify::new()), Arc::new(Notify::new()));
    let signals = (Arc::clone(&is_stuck), Arc::clone(&may_finish));
    let handler = move |record: ReadRecord| {
        let (is_stuck, may_finish) = signals.clone();
        async move {
            if record.value.unwrap() == "stuck" {
                is_stuck.notify_one();
                may_finish.notified().await;
            }
            Ok(())
        }
    };
    let other_worker = async {
        is_stuck.notified().await;
        let next = expect(&queue, &["next"]).await.remove(0);
        // A lease request that the stuck worker has already sent can take the record once more.
        assert!(next.delivery_count >= 2, "it was not prefetched");
        settle(&queue, &next, Action::Ack).await;
        may_finish.notify_one();
    };
    let stats = queue.worker(handler).run_until(other_worker).await.unwrap();
    assert_eq!((stats.acked, stats.retried), (2, 0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_worker_ends_when_its_queue_is_deleted() {
    let (_cluster, _, queue) = start(NewQueue::new()).await;
    let delete = async {
        queue.delete().await.unwrap();
        std::future::pending().await
    };
    let error = queue.worker(async |_| Ok(())).run_until(delete).await.unwrap_err();
    assert_eq!(error.code(), Some(ErrorCode::ResourceNotFound));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_worker_handles_every_job_while_each_broker_is_killed_in_turn() {
    let mut cluster = Cluster::start(3).await.unwrap();
    let queue = connect(&cluster).await.queue("jobs");
    queue.create(NewQueue::new().partitions(3).lease(Duration::from_secs(3))).await.unwrap();
    let handled = Arc::new(Mutex::new(BTreeSet::new()));
    let seen = Arc::clone(&handled);
    let handler = move |record: ReadRecord| {
        seen.lock().unwrap().insert(record.value.unwrap());
        async { Ok(()) }
    };
    let load = async {
        for broker in 1..=3 {
            let jobs = |half| (0..50).map(move |n| Message::new(format!("{broker}/{half}/{n}")));
            assert!(queue.send_all(jobs(0)).await.iter().all(Result::is_ok));
            cluster.kill(broker);
            assert!(queue.send_all(jobs(1)).await.iter().all(Result::is_ok));
            cluster.restart(broker).await.unwrap();
        }
        eventually("all jobs are handled", async || handled.lock().unwrap().len() == 300).await;
        drained(&queue).await;
    };
    queue.worker(handler).concurrency(8).run_until(load).await.unwrap();
}
