//! Queues with the Rust client.

mod deduplication;
mod delivery;
mod management;
mod worker;

use std::time::Duration;

use tidelog_client::Client;
use tidelog_client::queue::{Action, Job, Message, NewQueue, Outcome, Queue};
use tidelog_testing::Cluster;

use crate::transactions::{connect, eventually};

const WAIT: Duration = Duration::from_secs(30);

/// Starts one broker with the queue `jobs`.
async fn start(new: NewQueue) -> (Cluster, Client, Queue) {
    let cluster = Cluster::start(1).await.unwrap();
    let client = connect(&cluster).await;
    let queue = client.queue("jobs");
    queue.create(new).await.unwrap();
    (cluster, client, queue)
}

/// Sends records whose key is the first character of their value.
async fn send(queue: &Queue, values: &[&str]) {
    let message = |value: &&str| Message::new((*value).to_owned()).key(value[..1].to_owned());
    for sent in queue.send_all(values.iter().map(message)).await {
        sent.unwrap();
    }
}

/// Receives exactly these values, in this order.
async fn expect(queue: &Queue, values: &[&str]) -> Vec<Job> {
    let mut jobs = Vec::new();
    while jobs.len() < values.len() {
        let more = queue.receive(values.len() - jobs.len(), WAIT).await.unwrap();
        assert!(!more.is_empty(), "only {jobs:?} of {values:?}");
        jobs.extend(more);
    }
    assert_eq!(jobs.iter().map(value).collect::<Vec<_>>(), values);
    jobs
}

async fn expect_none(queue: &Queue) {
    let jobs = queue.receive(1, Duration::from_millis(100)).await.unwrap();
    assert!(jobs.is_empty(), "{jobs:?}");
}

async fn settle(queue: &Queue, job: &Job, action: Action) {
    assert_eq!(queue.settle(job.receipt, action).await.unwrap(), Outcome::Applied);
}

async fn drained(queue: &Queue) {
    let is_empty = async || queue.describe().await.is_ok_and(|it| it.unfinished() == 0);
    eventually("the queue is empty", is_empty).await;
}

fn value(job: &Job) -> &str {
    std::str::from_utf8(job.record.value.as_deref().unwrap()).unwrap()
}

fn header<'a>(job: &'a Job, name: &str) -> &'a str {
    let header = job.record.headers.iter().find(|it| it.name.as_str() == name).unwrap();
    std::str::from_utf8(header.value.as_deref().unwrap()).unwrap()
}
