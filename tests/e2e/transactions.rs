//! Transactions as an operator sees them: the commands, the metric, backups, and their cost at scale.

use std::time::{Duration, Instant};

use futures_util::stream::{self, StreamExt};
use tidelog_client::{Client, Record, Transaction, TransactionalProducer};

use crate::command::{Ended, run};
use crate::stage::{Stage, until};

const TOPIC: &str = "ledger";
const MIB: f64 = (1 << 20) as f64;

fn tidelog(stage: &Stage, args: &[&str]) -> Ended {
    run(&[args, &["-b", &stage.cluster.bootstrap().join(",")]].concat())
}

/// Starts one broker with a topic of one partition.
async fn start() -> (Stage, Client) {
    let mut stage = Stage::with(1, |_| ()).await;
    stage.start_all().await;
    tidelog(&stage, &["topic", "create", TOPIC, "-p", "1"]).succeeded();
    let client = stage.client().await;
    (stage, client)
}

async fn producer(client: &Client, id: &str) -> TransactionalProducer {
    client.producer().linger(Duration::ZERO).build_transactional(id).await.unwrap()
}

async fn write<'a>(
    producer: &'a mut TransactionalProducer,
    value: &'static str,
) -> Transaction<'a> {
    let mut transaction = producer.begin().await.unwrap();
    transaction.send(Record::to(TOPIC).value(value)).await.unwrap().await.unwrap();
    transaction
}

fn consume(stage: &Stage, topic: &str) -> String {
    tidelog(stage, &["consume", topic, "--until", "end"]).succeeded().stdout
}

#[tokio::test(flavor = "multi_thread")]
async fn an_operator_finds_and_aborts_the_transaction_that_holds_back_consumers() {
    let (stage, client) = start().await;
    let (mut stuck, mut other) =
        (producer(&client, "stuck").await, producer(&client, "other").await);
    let _open = write(&mut stuck, "open").await;
    write(&mut other, "committed").await.commit().await.unwrap();
    assert_eq!(consume(&stage, TOPIC), "");
    let scraper = stage.cluster.broker(1).scraper();
    let is_reported = async || {
        let metrics = scraper.metrics().await.unwrap();
        metrics.keys().any(|name| name.starts_with("tidelog_partition_open_transaction_seconds"))
    };
    assert!(is_reported().await);

    let json = |args: &[&str]| tidelog(&stage, &[&["transaction"], args, &["-o", "json"]].concat());
    assert_eq!(json(&["list", "--all"]).items().len(), 2);
    let holding = json(&["list", "--partition", "ledger/0"]).items();
    assert_eq!((holding.len(), &holding[0]["transactional_id"]), (1, &"stuck".into()));
    assert_eq!(json(&["describe", "stuck"]).item()["partitions"], serde_json::json!(["ledger/0"]));
    json(&["describe", "missing"]).refused(1, &["missing", "TRANSACTIONAL_ID_NOT_FOUND"]);
    let producer_id = holding[0]["producer_id"].to_string();
    json(&["abort", "--partition", "ledger/0", "--producer-id", &producer_id, "-y"])
        .refused(1, &["not orphaned", "stuck"]);
    json(&["abort", "stuck"]).refused(2, &["pass -y"]);

    json(&["abort", "stuck", "-y"]).succeeded();
    until("the transaction has ended", async || json(&["list"]).items().is_empty()).await;
    assert_eq!(consume(&stage, TOPIC), "committed\n");
    assert!(!is_reported().await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_has_only_the_committed_records() {
    let (stage, client) = start().await;
    let mut producer = producer(&client, "teller").await;
    write(&mut producer, "first").await.commit().await.unwrap();
    write(&mut producer, "aborted").await.abort().await.unwrap();
    write(&mut producer, "second").await.commit().await.unwrap();
    let open = write(&mut producer, "open").await;
    let file = stage.dir().join("ledger.jsonl");
    let export = ["topic", "export", TOPIC, "--to", file.to_str().unwrap()];
    let timed_out = tidelog(&stage, &[&export[..], &["--wait", "1s"]].concat());
    assert!(timed_out.code == 1 && timed_out.stderr.contains("raise --wait"), "{timed_out:?}");
    assert!(!file.exists());
    open.abort().await.unwrap();
    tidelog(&stage, &export).succeeded();
    tidelog(&stage, &["topic", "import", file.to_str().unwrap(), "--into", "copy"]).succeeded();
    assert_eq!(consume(&stage, "copy"), "first\nsecond\n");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes several minutes, and prints the figures of docs/transactions.md"]
async fn many_ids_and_aborts_stay_within_the_memory_bound() {
    const IDS: usize = 100_000;
    const ABORTS: usize = 1_000_000;
    const PRODUCERS: usize = 500;
    let (mut stage, client) = start().await;
    measure(&mut stage, "empty").await;
    let init = async |number| drop(producer(&client, &format!("checkpoint-{number:024}")).await);
    stream::iter(0..IDS).for_each_concurrent(PRODUCERS, init).await;
    measure(&mut stage, "100,000 ids").await;
    let abort = async |number| {
        let mut producer = producer(&client, &format!("checkpoint-{number:024}")).await;
        for _ in 0..ABORTS / PRODUCERS {
            write(&mut producer, "aborted").await.abort().await.unwrap();
        }
    };
    stream::iter(0..PRODUCERS).for_each_concurrent(None, abort).await;
    write(&mut producer(&client, "last").await, "committed").await.commit().await.unwrap();
    measure(&mut stage, "and 1,000,000 aborts").await;
    let started = Instant::now();
    assert_eq!(consume(&stage, TOPIC), "committed\n");
    println!("reading past the aborts: {:.1?}", started.elapsed());
}

/// Prints the broker's peak memory, and the time and memory that it needs to restart after a SIGKILL.
async fn measure(stage: &mut Stage, state: &str) {
    let peak = |stage: &Stage| stage.cluster.broker(1).resident_bytes_max().unwrap() as f64 / MIB;
    let bound = stage.cluster.broker(1).scraper().metrics().await.unwrap()["tidelog_memory_bytes_max"]
        / MIB;
    let running = peak(stage);
    stage.cluster.kill_all().unwrap();
    let started = Instant::now();
    stage.start_all().await;
    let is_serving = async || {
        let lists =
            [&["transaction", "list"][..], &["transaction", "list", "--partition", "ledger/0"]];
        lists.iter().all(|args| tidelog(stage, args).code == 0)
    };
    until("the coordinators and the partition serve", is_serving).await;
    let (restart, restarted) = (started.elapsed(), peak(stage));
    println!(
        "{state}: peak {running:.0} MiB; restart in {restart:.1?} with {restarted:.0} MiB; bound {bound:.0} MiB"
    );
    assert!(running.max(restarted) <= bound);
}
