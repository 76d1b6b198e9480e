//! Brokers join a running cluster, receive replicas, and become metadata voters.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::Value;

use crate::command::run;
use crate::stage::{PARTITIONS, Stage, TOPIC, WAIT_MAX, acks_go_on, until};
use crate::witness::Witness;

/// Whether any broker has logged exactly these brokers as the metadata voters.
fn voters_told(stage: &Stage, brokers: &[u32]) -> bool {
    let ids = brokers.iter().map(|id| format!("{id}.1")).collect::<Vec<_>>().join(",");
    let said = format!("voters={ids} ");
    stage.cluster.brokers().iter().any(|broker| {
        let log = std::fs::read_to_string(broker.log()).unwrap();
        log.lines().any(|line| {
            line.contains("metadata membership change finished") && line.contains(&said)
        })
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn brokers_join_take_over_and_outlive_those_that_were_first() {
    let mut stage = Stage::ready().await;
    let (load, acks) = stage.load_at((40, Duration::from_millis(1))).await;
    let witness = Witness::start(&stage.cluster.bootstrap()).await;
    acks_go_on(&load, 20).await;
    for expected in [4, 5] {
        assert_eq!(stage.cluster.join().unwrap(), expected);
        stage.start_all().await;
    }
    let list = stage.cluster.bootstrap().join(",");
    until("five brokers vote on the metadata", async || voters_told(&stage, &[1, 2, 3, 4, 5]))
        .await;

    let moves: Vec<String> = (0..PARTITIONS).map(|p| format!("{TOPIC}/{p}:4,5,1")).collect();
    let mut args = vec!["partition", "move", "-b", &list, "--wait", "60s"];
    args.extend(moves.iter().map(String::as_str));
    run(&args).succeeded();
    acks_go_on(&load, 20).await;

    // Kill two initial brokers. Three of the five voters remain, so the cluster keeps working.
    stage.cluster.kill_many(&[2, 3]).unwrap();
    acks_go_on(&load, 20).await;
    let create = |name: &str| {
        let created = run(&["topic", "create", name, "-p", "2", "-r", "3", "-b", &list]);
        created.code == 0
    };
    until("a topic is created by the new majority", async || create("more")).await;
    stage.start_all().await;

    // After a full restart, the brokers that joined rediscover their peers.
    stage.cluster.kill_all().unwrap();
    stage.start_all().await;
    acks_go_on(&load, 20).await;
    stage.audit_with(load, &acks, witness).await;
}

/// The addresses of all registered brokers, including those that are down.
fn brokers(stage: &Stage) -> BTreeMap<u64, String> {
    let list = stage.cluster.bootstrap()[..3].join(",");
    let told = run(&["cluster", "brokers", "-o", "json", "-b", &list]).succeeded();
    let told: Value = serde_json::from_str(&told.stdout).unwrap();
    let all = told["items"].as_array().unwrap().iter();
    all.map(|one| (one["broker"].as_u64().unwrap(), one["addresses"].to_string())).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn brokers_without_an_id_are_given_one_each_and_keep_it() {
    let mut stage = Stage::ready().await;
    let (load, acks) = stage.load_at((40, Duration::from_millis(1))).await;
    for id in [4, 5] {
        assert_eq!(stage.cluster.join().unwrap(), id);
        let broker = stage.cluster.broker(id);
        let config = std::fs::read_to_string(broker.config()).unwrap();
        let without = config.replace(&format!("broker_id = {id}\n"), "");
        assert_ne!(config, without);
        std::fs::write(broker.config(), without).unwrap();
    }
    // Restart both brokers while they request ids. Each must get its own, and no id may be wasted.
    for _ in 0..3 {
        for id in [4, 5] {
            stage.cluster.broker_mut(id).start().unwrap();
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
        stage.cluster.kill_many(&[4, 5]).unwrap();
    }
    stage.start_all().await;
    let before = brokers(&stage);
    assert!(before.keys().eq(&[1, 2, 3, 4, 5]), "{before:?}");
    acks_go_on(&load, 20).await;

    stage.cluster.kill_all().unwrap();
    stage.start_all().await;
    acks_go_on(&load, 20).await;
    until("all are back", async || brokers(&stage) == before).await;
    stage.audit(load, &acks).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn who_lost_its_disk_or_has_an_id_that_is_taken_does_not_join() {
    let mut stage = Stage::ready().await;
    let id = stage.cluster.join().unwrap();
    stage.start_all().await;
    let broker = stage.cluster.broker_mut(id);
    broker.kill().unwrap();
    std::fs::remove_dir_all(broker.data_dir()).unwrap();
    broker.start().unwrap();
    let has_noticed = async || broker.log_tail().contains("its disk was wiped or is not mounted");
    until("it notices the loss", has_noticed).await;
    broker.kill().unwrap();
    assert!(!broker.data_dir().join("node.toml").exists());

    let broker = stage.cluster.broker(id);
    let config = std::fs::read_to_string(broker.config()).unwrap();
    let taken = config.replace("broker_id = 4", "broker_id = 2");
    std::fs::write(broker.config(), taken).unwrap();
    let broker = stage.cluster.broker_mut(id);
    broker.start().unwrap();
    broker.exited(WAIT_MAX).await.unwrap();
    let said = stage.cluster.broker(id).log_tail();
    assert!(said.contains("choose another broker_id"), "{said}");
}
