//! Queues as an operator sees them: the commands and the metrics.

mod kills;
mod scale;

use tidelog_client::{Client, Record};

use crate::command::{Ended, run};
use crate::stage::{Stage, until};

fn queue(stage: &Stage, args: &[&str]) -> Ended {
    run(&[&["queue"], args, &["-b", &stage.cluster.bootstrap().join(",")]].concat())
}

/// Writes the records, and waits for all acks.
async fn produce(client: &Client, records: impl Iterator<Item = Record>) {
    let producer = client.producer().build().await.unwrap();
    let mut records = records.peekable();
    while records.peek().is_some() {
        let mut deliveries = Vec::new();
        for record in records.by_ref().take(10_000) {
            deliveries.push(producer.enqueue(record).await.unwrap());
        }
        for delivery in deliveries {
            delivery.await.unwrap();
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_operator_works_through_a_queue_and_its_dead_letters() {
    let mut stage = Stage::with(1, |_| ()).await;
    stage.start_all().await;
    let text = |args: &[&str]| queue(&stage, args).succeeded().stdout;
    let json = |args: &[&str]| queue(&stage, &[args, &["-o", "json"]].concat());
    assert_eq!(
        json(&["create", "emails", "--dedup-window", "1m"]).item()["dead_letter_queue"],
        "emails.dlq"
    );
    assert_eq!(json(&["send", "emails", "one", "two"]).item()["records"], 2);
    for _ in 0..2 {
        text(&["send", "emails", "three", "--id", "3"]);
    }
    assert_eq!(json(&["describe", "emails"]).item()["counts"]["ready"], 3);
    let scraper = stage.cluster.broker(1).scraper();
    until("the metrics count the records", async || {
        scraper.metrics().await.unwrap().get("tidelog_queue_ready_records") == Some(&3.0)
    })
    .await;

    assert_eq!(text(&["receive", "emails", "-n", "2", "--then", "release"]), "one\ntwo\n");
    assert_eq!(text(&["receive", "emails"]), "one\n");
    assert_eq!(text(&["receive", "emails", "--then", "reject"]), "two\n");
    assert_eq!(text(&["receive", "emails.dlq", "--then", "release", "--wait", "30s"]), "two\n");
    json(&["purge", "emails"]).refused(2, &["1 record", "pass -y"]);
    assert_eq!(json(&["purge", "emails", "-y"]).item()["records"], 1);
    assert_eq!(json(&["redrive", "emails"]).item()["records"], 1);
    assert_eq!(text(&["receive", "emails", "-n", "9", "--wait", "1s"]), "two\n");
    text(&["seek", "emails", "--to", "2", "-y"]);
    assert_eq!(text(&["receive", "emails", "-f", "%o %v"]), "2 three");

    json(&["create", "emails"]).refused(1, &["other settings"]);
    json(&["send", "emails", "a", "b", "--id", "1"]).refused(2, &["exactly one value"]);
    text(&["delete", "emails", "-y"]);
    json(&["receive", "emails"]).refused(1, &["emails", "does not exist"]);
    let listed = json(&["list"]).items();
    assert_eq!((listed.len(), &listed[0]["queue"]), (1, &"emails.dlq".into()));
}
