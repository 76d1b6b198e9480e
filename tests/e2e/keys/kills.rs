//! Conditions and tokens hold while the partition's leader is killed.

use std::cell::Cell;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{join, join_all};
use tidelog_client::events::TopicView;
use tidelog_client::keys::{Append, AppendError, Expect, Keys};
use tidelog_client::{Client, ReadRecord};
use tokio::time::sleep;

use super::{VERSIONED, create};
use crate::stage::{Stage, WAIT_MAX};

async fn start() -> (Stage, Client) {
    let mut stage = Stage::with(3, |_| ()).await;
    stage.start_all().await;
    let client = stage.client().await;
    (stage, client)
}

/// Kills the leader of the topic's first partition `kills` times, evenly spread over `total` steps.
async fn kill_leaders(
    stage: &mut Stage,
    client: &Client,
    topic: &str,
    done: &Cell<u64>,
    total: u64,
    kills: u64,
) {
    for kill in 1..=kills {
        let leader = loop {
            let is_due = done.get() >= total * kill / (kills + 1);
            if is_due && let Ok(Some(leader)) = tidelog::demo::leader_now(client, topic, 0).await {
                break leader;
            }
            sleep(Duration::from_millis(5)).await;
        };
        let broker = stage.cluster.broker_mut(leader);
        broker.kill().unwrap();
        if kill % 2 == 0 {
            let _ = std::fs::remove_dir_all(broker.data_dir().join("index"));
        }
        sleep(Duration::from_millis(300)).await;
        broker.start().unwrap();
        broker.ready(WAIT_MAX).await.unwrap();
    }
}

fn number(value: Option<&Bytes>) -> u64 {
    value.map_or(0, |it| str::from_utf8(it).unwrap().parse().unwrap())
}

/// Returns how many attempts were retries of an append that had been written.
async fn increment(keys: &Keys, times: u64, done: &Cell<u64>) -> u64 {
    let (mut version, mut duplicates) = (0, 0);
    for _ in 0..times {
        loop {
            let append = Append::new().put("counter", (version + 1).to_string());
            match keys.append(append.expect("counter", Expect::Version(version))).await {
                Err(AppendError::Conflict(conflict)) => version = conflict.failed[0].version,
                result => break duplicates += u64::from(result.unwrap().is_duplicate),
            }
        }
        version += 1;
        done.set(done.get() + 1);
    }
    duplicates
}

async fn two_writers(times: u64, kills: u64) {
    let (mut stage, client) = start().await;
    let (keys, done) = (create(&client, "counters", 1, VERSIONED).await, Cell::new(0));
    let other = stage.client().await.keys("counters");
    let writers = join(increment(&keys, times, &done), increment(&other, times, &done));
    let (duplicates, ()) =
        join(writers, kill_leaders(&mut stage, &client, "counters", &done, 2 * times, kills)).await;
    let counter = keys.get("counter").await.unwrap();
    assert_eq!((counter.version, number(counter.value())), (2 * times, 2 * times));
    println!(
        "version {} after {kills} kills; retries that got their first result: {duplicates:?}",
        counter.version
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn two_writers_count_exactly_despite_kills() {
    two_writers(150, 2).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes minutes"]
async fn two_writers_count_to_twenty_thousand_despite_kills() {
    two_writers(10_000, 12).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes minutes"]
async fn ten_thousand_writes_are_seen_through_their_tokens_despite_kills() {
    const WRITERS: u64 = 20;
    const WRITES: u64 = 10_000;
    let (mut stage, client) = start().await;
    let (source, rows) = (
        create(&client, "source", 1, VERSIONED).await,
        create(&client, "view", 2, VERSIONED).await,
    );
    let view = TopicView::new(
        rows.clone(),
        |it| it.key.clone(),
        |_, it: &ReadRecord| Ok(it.value.clone()),
    );
    let _projection = client.project("viewer", ["source"], view).build().await.unwrap();
    // The stale reads of the source and of the view with a token, and of the view without one.
    let (done, stale) = (Cell::new(0), [const { Cell::new(0) }; 3]);
    let write = async |writer: u64| {
        for value in 1..=WRITES / WRITERS {
            let key = writer.to_string();
            let token = source
                .append(Append::new().put(key.clone(), value.to_string()))
                .await
                .unwrap()
                .token;
            let readers = [source.after(&token), rows.after_group("viewer", &token), rows.clone()];
            let reads = join_all(readers.iter().map(|keys| keys.get(key.clone()))).await;
            for (count, read) in stale.iter().zip(reads) {
                count.set(count.get() + u64::from(number(read.unwrap().value()) != value));
            }
            done.set(done.get() + 1);
        }
    };
    join(
        join_all((0..WRITERS).map(write)),
        kill_leaders(&mut stage, &client, "source", &done, WRITES, 8),
    )
    .await;
    let [of_source, of_view, without_token] = stale.map(Cell::into_inner);
    println!(
        "stale reads of {WRITES}: {of_source} and {of_view} with the token, {without_token} without it"
    );
    assert!(of_source == 0 && of_view == 0 && without_token > 0);
}
