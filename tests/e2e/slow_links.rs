//! A follower catches up behind a link with little bandwidth.

use std::fs;
use std::time::{Duration, Instant};

use rand::Rng;
use tidelog_client::Record;
use tidelog_client::admin::NewTopic;

use crate::cuts::cluster_in;
use crate::network::Network;
use crate::stage::{Stage, WAIT_MAX, acks_go_on, until};

const FOLLOWER: u32 = 3;
const MISSED_BYTES: u64 = 30_000_000;

/// Few enough records that they add little to the bytes on the link.
const PACE: (usize, Duration) = (1, Duration::from_millis(100));

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs network namespaces, which take root"]
async fn a_follower_behind_10_mbit_gets_each_byte_once_and_nobody_is_declared_dead() {
    let network = Network::new(3).unwrap();
    let mut stage = cluster_in(&network).await;
    stage.cluster.broker_mut(FOLLOWER).stop(WAIT_MAX).await.unwrap();
    write_backlog(&stage).await;
    let (load, acks) = stage.load_at(PACE).await;
    network.limit(FOLLOWER, "10mbit");
    let deaths_before = deaths(&stage);
    let began = Instant::now();
    stage.cluster.broker_mut(FOLLOWER).start().unwrap();

    let scraper = stage.cluster.broker(FOLLOWER).scraper();
    for part in 1..=3 {
        acks_go_on(&load, 10).await;
        until("the follower catches up", async || {
            tokio::time::sleep(Duration::from_millis(200)).await;
            let metrics = scraper.metrics().await.unwrap_or_default();
            let stored = metrics.get("tidelog_log_bytes").copied().unwrap_or_default();
            stored as u64 >= MISSED_BYTES * part / 3
        })
        .await;
    }
    let carried = network.bytes_sent_to(FOLLOWER);
    println!("{carried} bytes on the link for {MISSED_BYTES}, in {:?}", began.elapsed());
    // The packets' headers add 6 %.
    assert!(carried < MISSED_BYTES * 118 / 100, "{carried} bytes");
    assert_eq!(deaths(&stage), deaths_before);
    stage.audit(load, &acks).await;
}

/// Writes batches of many sizes. The largest take the link for almost as long as the failure timeout.
async fn write_backlog(stage: &Stage) {
    let client = stage.client().await;
    let topic = NewTopic::new("backlog".parse().unwrap()).partitions(6);
    for (_, created) in client.admin().create_topics([topic]).await.unwrap() {
        created.unwrap();
    }
    let producer = client.producer().build().await.unwrap();
    let mut left = MISSED_BYTES as usize;
    for size in [900_000, 4_000, 4_000, 60_000, 16_000, 16_000].into_iter().cycle() {
        let mut value = vec![0; size.min(left)];
        rand::rng().fill_bytes(&mut value);
        left -= value.len();
        producer.send(Record::to("backlog").key(left.to_string()).value(value)).await.unwrap();
        if left == 0 {
            break;
        }
    }
}

/// How often any broker has declared another one dead.
fn deaths(stage: &Stage) -> usize {
    let logs =
        stage.cluster.brokers().iter().map(|broker| fs::read_to_string(broker.log()).unwrap());
    logs.map(|log| log.matches("status=Dead").count()).sum()
}
