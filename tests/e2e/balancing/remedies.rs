//! Each test reaches a state that health names, and applies the remedy that health or the runbook gives.

use std::fs;

use serde_json::{Value, json};

use super::{assignments, fill, has_warning, status, tidelog};
use crate::command::{run, run_with};
use crate::stage::{Stage, WAIT_MAX, until};

#[tokio::test(flavor = "multi_thread")]
async fn each_remedy_for_a_full_partition_works_without_another_write() {
    let settings = "storage.clean_every = '100ms'";
    let mut stage = Stage::with(1, |setup| setup.settings = settings.parse().unwrap()).await;
    stage.start_all().await;
    let list = stage.cluster.bootstrap().join(",");
    let produce = |topic: &str, input: &str| {
        run_with(&["produce", topic, "-K", ":", "--timeout", "20s", "-b", &list], input.as_bytes())
    };
    let is_full = |topic: &str| {
        let health = tidelog(&stage, "cluster health").item();
        health["full"].as_array().unwrap().contains(&format!("{topic}/0").into())
    };
    for (topic, remedy) in [
        ("raised", "topic config raised --set partition.max.bytes=4MiB"),
        ("trimmed", "topic trim trimmed --before 1500"),
        ("sized", "topic config sized --set retention.bytes=512KiB"),
        ("tight", "topic config tight --set retention.bytes=1MiB"),
        ("aged", "topic config aged --set retention.ms=1"),
        ("compacted", "topic config compacted --set cleanup.policy=compact"),
    ] {
        tidelog(&stage, &format!("topic create {topic}")).succeeded();
        produce(topic, &format!("key:{:01000}\n", 0).repeat(2_000)).succeeded();
        let limited =
            tidelog(&stage, &format!("topic config {topic} --set partition.max.bytes=1MiB"));
        assert!(limited.succeeded().stderr.contains("stops the writes"));
        until("the partition is full", async || is_full(topic)).await;
        tidelog(&stage, remedy).succeeded();
        until(remedy, async || !is_full(topic)).await;
        produce(topic, "key:value\n").succeeded();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rebuild_without_a_place_finishes_after_a_join_and_a_resume() {
    let mut stage = Stage::new().await;
    stage.start_all().await;
    fill(&stage, "logs", 2, 1);
    tidelog(&stage, "cluster config --set replicas.rebuild_after=1s").succeeded();
    stage.cluster.broker_mut(3).kill().unwrap();
    let advice = "every other live broker already hosts the partition; add a broker";
    until("health asks for a broker", async || has_warning(&stage, advice)).await;

    tidelog(&stage, "cluster rebalance --pause").succeeded();
    stage.join().await;
    let advice = "rebuilds no replicas: tidelog cluster rebalance --resume";
    until("health asks for a resume", async || has_warning(&stage, advice)).await;
    let under_replicated = || {
        let health: Value =
            serde_json::from_str(&tidelog(&stage, "cluster health").stdout).unwrap();
        health["item"]["under_replicated"].clone()
    };
    assert_eq!(under_replicated(), json!(["logs/0", "logs/1"]));

    tidelog(&stage, "cluster rebalance --resume").succeeded();
    until("the replicas are rebuilt", async || under_replicated() == json!([])).await;
    assert_eq!(assignments(&stage)["logs"], [[1, 2, 4]; 2]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stuck_manual_move_takes_another_target() {
    let mut stage = Stage::new().await;
    stage.start_all().await;
    fill(&stage, "logs", 1, 1);
    assert_eq!([stage.join().await, stage.join().await], [4, 5]);
    stage.cluster.broker_mut(4).kill().unwrap();
    tidelog(&stage, "partition move logs/0:1,2,4").succeeded();
    until("health names the move", async || has_warning(&stage, "to broker 4 is stuck")).await;

    tidelog(&stage, "partition move logs/0:1,2,5 --wait 1m").succeeded();
    until("nothing is stuck", async || status(&stage)["copies"] == json!([])).await;
    assert_eq!(assignments(&stage)["logs"], [[1, 2, 5]]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_metadata_replica_is_repaired_by_a_restart() {
    let mut stage = Stage::ready().await;
    fs::remove_dir_all(stage.cluster.broker(2).data_dir().join("metadata")).unwrap();
    let addresses = stage.cluster.bootstrap();
    let health = || run(&["cluster", "health", "-b", &addresses[1]]);
    let create = ["topic", "create", "later", "--if-not-exists", "-b", &addresses[0]];
    until("the metadata changes", async || run(&create).code == 0).await;
    until("the broker counts the topic that it has missed, and names the remedy", async || {
        let report = health().stdout;
        report.contains("4 partitions") && report.contains("log and disk, and restart it")
    })
    .await;

    stage.cluster.broker_mut(2).stop(WAIT_MAX).await.unwrap();
    stage.start_all().await;
    until("the cluster is healthy", async || health().code == 0).await;
}
