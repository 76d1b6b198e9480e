//! Topic commands with several topics or a pattern, and their warnings.

use serde_json::Value;

use crate::command::{Ended, run};
use crate::stage::{Stage, until};

fn tidelog(stage: &Stage, line: &str) -> Ended {
    let list = stage.cluster.bootstrap().join(",");
    run(&[&["-b", &list], &Vec::from_iter(line.split(' '))[..]].concat())
}

fn fields(stage: &Stage, line: &str, field: &str) -> Vec<Value> {
    let items = tidelog(stage, &format!("{line} -o json")).items();
    items.iter().map(|item| item[field].clone()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pattern_selects_topics_and_a_change_names_them_first() {
    let mut stage = Stage::with(1, |_| ()).await;
    stage.start_all().await;
    tidelog(&stage, "topic create shop.a shop.b other").succeeded();
    assert_eq!(fields(&stage, "topic list shop.*", "name"), ["shop.a", "shop.b"]);
    assert_eq!(fields(&stage, "topic describe *b shop.*", "name"), ["shop.b", "shop.a"]);

    let change = "--set retention.ms=30d";
    tidelog(&stage, &format!("topic config shop.* {change}"))
        .refused(2, &["2 topics (shop.a, shop.b)"]);
    tidelog(&stage, &format!("topic config shop.a missing {change} -y")).refused(1, &["missing"]);
    let dry_run = format!("topic config * {change} --dry-run");
    assert_eq!(fields(&stage, &dry_run, "source"), ["default"; 3]);
    tidelog(&stage, &format!("topic config shop.* {change} -y")).succeeded();
    assert_eq!(fields(&stage, &dry_run, "source"), ["default", "topic", "topic"]);

    tidelog(&stage, "topic mode other missing --read-only -y").refused(1, &["missing"]);
    tidelog(&stage, "topic mode shop.* --read-only -y").succeeded();
    assert_eq!(fields(&stage, "topic list", "mode"), ["writable", "read-only", "read-only"]);
    tidelog(&stage, "topic mode shop.* --writable -y").succeeded();

    tidelog(&stage, "topic delete none.* -y").refused(1, &["no topic matches"]);
    tidelog(&stage, "topic delete none.* --if-exists -y").succeeded();
    tidelog(&stage, "topic delete shop.*").refused(2, &["deletes shop.a (", "shop.b ("]);
    assert_eq!(fields(&stage, "topic delete shop.* -y", "name"), ["shop.a", "shop.b"]);
    assert_eq!(fields(&stage, "topic list", "name"), ["other"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn one_replica_and_a_temporary_leader_get_a_warning() {
    let stage = Stage::ready().await;
    let warning = tidelog(&stage, "topic create lone -r 1").succeeded().stderr;
    assert!(warning.contains("a partition with one replica"), "{warning}");
    until("it has moved", async || tidelog(&stage, "partition move orders/0:1,2,3").code == 0)
        .await;
    until("the transfer is called temporary", async || {
        let warning = tidelog(&stage, "partition transfer-leader orders/0 --to 3").stderr;
        warning.contains("to keep it: tidelog partition move orders/0:3,1,2")
    })
    .await;
}
