//! The balancer, with real brokers.

mod disks;
mod remedies;
mod story;

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::Value;

use crate::command::{Ended, run, run_with};
use crate::stage::{Stage, acks_go_on, until};

fn tidelog(stage: &Stage, line: &str) -> Ended {
    let list = stage.cluster.bootstrap().join(",");
    run(&[&["-y", "-o", "json", "-b", &list], &Vec::from_iter(line.split(' '))[..]].concat())
}

/// Creates a topic with `mib` MiB in each partition.
fn fill(stage: &Stage, topic: &str, partitions: usize, mib: usize) {
    tidelog(stage, &format!("topic create {topic} -p {partitions} -c segment.bytes=1MiB"))
        .succeeded();
    write(stage, topic, partitions, mib * 1024);
}

/// Adds `kib` KiB to each partition, in records of about 64 KiB.
fn write(stage: &Stage, topic: &str, partitions: usize, kib: usize) {
    let value = "x".repeat(65_400);
    let line =
        |number| format!("{{\"partition\":{},\"value\":\"{value}\"}}\n", number % partitions);
    let input = String::from_iter((0..partitions * kib / 64).map(line));
    let list = stage.cluster.bootstrap().join(",");
    run_with(&["produce", topic, "--json", "-b", &list], input.as_bytes()).succeeded();
}

/// One field of each broker.
fn of_brokers(stage: &Stage, field: &str) -> Vec<Value> {
    tidelog(stage, "cluster brokers").items().iter().map(|broker| broker[field].clone()).collect()
}

/// Each partition's assigned brokers, by topic.
fn assignments(stage: &Stage) -> BTreeMap<String, Vec<Vec<u64>>> {
    let of_topic = |topic: &Value| {
        let partitions = topic["partitions"].as_array().unwrap().iter();
        let replicas = partitions.map(|it| serde_json::from_value(it["replicas"].clone()).unwrap());
        let sorted = replicas.map(|mut ids: Vec<u64>| {
            ids.sort_unstable();
            ids
        });
        (topic["name"].as_str().unwrap().to_owned(), sorted.collect())
    };
    tidelog(stage, "topic list").items().iter().map(of_topic).collect()
}

fn status(stage: &Stage) -> Value {
    tidelog(stage, "cluster rebalance --status").item()
}

fn has_warning(stage: &Stage, text: &str) -> bool {
    tidelog(stage, "cluster health").stdout.contains(text)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_broker_gets_its_share_and_replaces_a_lost_one_without_a_command() {
    let mut stage = Stage::ready().await;
    tidelog(&stage, "topic create more -p 9").succeeded();
    tidelog(&stage, "cluster config --set balancer.stable_for=1s").succeeded();
    let (load, acks) = stage.load_at((40, Duration::from_millis(1))).await;
    stage.join().await;
    until("the replicas are even", async || of_brokers(&stage, "replicas") == [9; 4]).await;
    assert_eq!(of_brokers(&stage, "voter"), [true, true, true, false]);

    tidelog(&stage, "cluster config --set replicas.rebuild_after=2s").succeeded();
    stage.cluster.broker_mut(1).kill().unwrap();
    until("it has lost its replicas and its vote", async || {
        of_brokers(&stage, "replicas") == [0, 12, 12, 12]
            && of_brokers(&stage, "voter") == [false, true, true, true]
    })
    .await;
    until("health advises its removal", async || {
        let list = stage.cluster.bootstrap().join(",");
        run(&["cluster", "health", "-b", &list]).stdout.contains("tidelog cluster remove 1")
    })
    .await;
    tidelog(&stage, "cluster remove 1").succeeded();
    until("all is well", async || tidelog(&stage, "cluster health").code == 0).await;
    acks_go_on(&load, 20).await;
    stage.audit(load, &acks).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_operator_follows_cancels_and_resumes_the_moves() {
    let mut stage = Stage::new().await;
    stage.start_all().await;
    fill(&stage, "logs", 4, 1);
    tidelog(&stage, "cluster config --set balancer.disk_high_percent=50")
        .refused(1, &["must not exceed balancer.disk_high_percent (50)"]);
    tidelog(&stage, "cluster rebalance --pause").succeeded();
    assert_eq!(stage.join().await, 4);
    until("health says so", async || has_warning(&stage, "the balancer is paused")).await;

    // The moves cannot finish while their receiver is down.
    tidelog(&stage, "cluster config --set balancer.stable_for=1s").succeeded();
    stage.cluster.broker_mut(4).kill().unwrap();
    tidelog(&stage, "partition move logs/0:1,2,4").succeeded();
    let stuck = "the move of logs/0 to broker 4 is stuck: the broker is down";
    until("health names the move", async || has_warning(&stage, stuck)).await;
    let copy = status(&stage)["copies"][0].clone();
    assert_eq!(
        (&copy["reason"], &copy["obstacle"]),
        (&"manual".into(), &"the broker is down".into())
    );
    assert!(copy["log_bytes"].as_u64() > Some(1_000_000), "{copy}");
    let cancelled = tidelog(&stage, "cluster rebalance --cancel").item();
    assert_eq!((&cancelled["mode"], &cancelled["reverted"]), (&"paused".into(), &0.into()));

    stage.start_all().await;
    until("only that move is made", async || of_brokers(&stage, "replicas") == [4, 4, 3, 1]).await;
    tidelog(&stage, "cluster rebalance --resume").succeeded();
    until("the replicas are even", async || of_brokers(&stage, "replicas") == [3; 4]).await;
    until("nothing is left to report", async || {
        status(&stage) == serde_json::json!({"mode": "on", "copies": [], "warnings": []})
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_partition_at_its_size_limit_refuses_records_and_deletes_none() {
    let mut stage = Stage::with(1, |_| ()).await;
    stage.start_all().await;
    fill(&stage, "logs", 1, 3);
    let list = stage.cluster.bootstrap().join(",");
    let produce = |topic| run_with(&["produce", topic, "--timeout", "1s", "-b", &list], b"x\n");
    tidelog(&stage, "topic defaults --set partition.max.bytes=2MiB").succeeded();
    until("the limit applies", async || {
        produce("logs").stderr.contains("logs/0 has reached partition.max.bytes = 2097152")
    })
    .await;
    let described = tidelog(&stage, "topic describe logs").items();
    assert_eq!(described[0]["partitions"][0]["log_start"], 0);
    assert_eq!(tidelog(&stage, "cluster health").item()["full"], serde_json::json!(["logs/0"]));
    tidelog(&stage, "topic create small").succeeded();
    until("other topics take records", async || produce("small").code == 0).await;
    tidelog(&stage, "topic trim logs --before end").succeeded();
    until("the trim has made room", async || produce("logs").code == 0).await;
    assert!(has_warning(&stage, "(partition.max.bytes)"));

    // The default segment is larger than the limit.
    tidelog(&stage, "queue create jobs").succeeded();
    tidelog(&stage, "topic config jobs --set partition.max.bytes=-1").succeeded();
    write(&stage, "jobs", 1, 3 * 1024);
    tidelog(&stage, "topic config jobs --delete partition.max.bytes").succeeded();
    let send = || run(&["queue", "send", "jobs", "x", "-b", &list]);
    until("the queue is full", async || send().stderr.contains("reached partition.max.bytes"))
        .await;
    tidelog(&stage, "queue purge jobs").succeeded();
    tidelog(&stage, "topic trim jobs --before end").succeeded();
    until("the trim has made room in the queue", async || send().code == 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_files_set_and_export_the_cluster_settings() {
    let mut stage = Stage::with(1, |_| ()).await;
    stage.start_all().await;
    let (file, folder) = (stage.dir().join("settings.toml"), stage.dir().join("export"));
    let apply = |settings: &str| {
        std::fs::write(&file, format!("[defaults.cluster_settings]\n{settings}")).unwrap();
        tidelog(&stage, &format!("apply -f {}", file.display()))
    };
    apply("balancer.mode = 'sometimes'").refused(1, &["expected on, paused or off"]);
    let settings = "replicas.rebuild_after = '1800s'\n'balancer.disk_high_percent' = 88";
    assert_eq!([apply(settings).items().len(), apply(settings).items().len()], [2, 0]);
    tidelog(&stage, &format!("cluster export {}", folder.display())).succeeded();
    let exported = std::fs::read_to_string(folder.join("defaults.toml")).unwrap();
    assert!(exported.contains("\"replicas.rebuild_after\" = \"30m\""), "{exported}");
    assert_eq!(tidelog(&stage, &format!("apply -f {}", folder.display())).items().len(), 0);
}
