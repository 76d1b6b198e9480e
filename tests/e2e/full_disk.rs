//! Full disks, using small filesystems mounted for the test.

use std::time::{Duration, Instant};

use serde_json::Value;
use tidelog::demo::Load;
use tidelog_client::Record;

use crate::command::run;
use crate::small_disk::SmallDisk;
use crate::stage::{PARTITIONS, Stage, TOPIC, acks_go_on, rounds, until};

/// A cluster in which the brokers in `small` each have a small filesystem. Brokers reject writes
/// when less than `free_min` is free. They use the journal whenever they have space for it.
async fn stage(small: &[u32], free_min: &str) -> (Stage, Vec<SmallDisk>) {
    let storage = format!("[storage]\nfree_min = \"{free_min}\"\n[journal]\npartitions_min = 1\n");
    let mut stage = Stage::with(3, |setup| setup.settings = storage.parse().unwrap()).await;
    let disks = small.iter().map(|id| SmallDisk::mount(stage.cluster.broker(*id).data_dir(), 48));
    let disks = disks.collect();
    stage.start_all().await;
    stage.create_topic().await;
    (stage, disks)
}

/// The brokers' process ids, which change if a broker exits or restarts.
fn processes(stage: &Stage) -> Vec<Option<u32>> {
    (1..=3).map(|id| stage.cluster.broker(id).pid()).collect()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "mounts a tmpfs, which takes root"]
async fn one_full_disk_stops_no_partition_and_comes_back_by_itself() {
    let (mut stage, disks) = stage(&[3], "0B").await;
    let (load, acks) = stage.load().await;
    acks_go_on(&load, 50).await;
    // The broker also starts and keeps running on a full disk.
    stage.cluster.broker_mut(3).kill().unwrap();
    disks[0].fill();
    stage.start_all().await;
    acks_go_on(&load, 500).await;
    disks[0].free();
    until("it has room again", async || low(&stage).is_empty()).await;
    caught_up(&stage).await;
    let before = processes(&stage);
    for _ in 0..rounds(3) {
        disks[0].fill();
        acks_go_on(&load, 500).await;
        until("the cluster says so", async || low(&stage) == [3]).await;
        until("it leads nothing", async || leaders(&stage)[2] == 0).await;
        disks[0].free();
        until("it has room again", async || low(&stage).is_empty()).await;
        caught_up(&stage).await;
        acks_go_on(&load, 50).await;
    }
    assert_eq!(processes(&stage), before, "nobody was restarted");
    stage.audit(load, &acks).await;
    drop(disks);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "mounts a tmpfs, which takes root"]
async fn a_disk_without_inodes_is_named_and_resumes_once_some_are_freed() {
    let (mut stage, disks) = stage(&[3], "4MiB").await;
    let (load, acks) = stage.load_at((1, Duration::from_millis(20))).await;
    let (before, address) = (processes(&stage), stage.cluster.broker(3).ports().client_address());
    let health = || run(&["cluster", "health", "-b", &address]);
    disks[0].use_up_inodes();
    until("the broker names its fault", async || {
        health().stdout.contains("on broker 3, the disk is out of inodes")
    })
    .await;
    until("it leads nothing", async || leaders(&stage)[2] == 0).await;
    run(&["topic", "create", "later", "-b", &address]).succeeded();
    acks_go_on(&load, 20).await;

    disks[0].free_inodes();
    until("the cluster is healthy", async || health().code == 0).await;
    caught_up(&stage).await;
    assert_eq!(processes(&stage), before, "nobody was restarted");
    stage.audit(load, &acks).await;
    drop(disks);
}

/// Another program fills the disks completely, with and without a `free_min` reserve.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "mounts a tmpfs, which takes root"]
async fn full_disks_everywhere_stop_acks_and_nobody_is_restarted() {
    let mut longest = Duration::ZERO;
    for free_min in ["0B", "4MiB"] {
        let (mut stage, disks) = stage(&[1, 2, 3], free_min).await;
        let before = processes(&stage);
        let (load, acks) = stage.load_at((20, Duration::from_millis(2))).await;
        for _ in 0..rounds(4) {
            acks_go_on(&load, 50).await;
            disks.iter().for_each(SmallDisk::fill);
            let mut seen = acked(&load);
            until("acks stop", async || {
                tokio::time::sleep(Duration::from_millis(500)).await;
                let before = std::mem::replace(&mut seen, acked(&load));
                before == seen
            })
            .await;
            disks.iter().for_each(SmallDisk::free);
            let freed = Instant::now();
            acks_go_on(&load, 1).await;
            longest = longest.max(freed.elapsed());
        }
        assert_eq!(processes(&stage), before, "nobody was restarted");
        until("all have room again", async || low(&stage).is_empty()).await;
        stage.audit(load, &acks).await;
        drop(disks);
    }
    println!("figure longest time from full to acks: {longest:?}");
}

/// Waits until the replicas have caught up, so that broker 1 could be stopped safely.
async fn caught_up(stage: &Stage) {
    let list = stage.cluster.bootstrap().join(",");
    until("it has caught up", async || {
        run(&["cluster", "can-stop", "1", "--wait", "10s", "-b", &list]).code == 0
    })
    .await;
}

/// The ids of the brokers that the cluster reports as low on disk space.
fn low(stage: &Stage) -> Vec<u64> {
    let list = stage.cluster.bootstrap().join(",");
    let told = run(&["cluster", "health", "-o", "json", "-b", &list]);
    let told: Value = serde_json::from_str(&told.stdout).unwrap();
    let low = told["item"]["low_on_space"].as_array().unwrap();
    low.iter().map(|id| id.as_u64().unwrap()).collect()
}

fn leaders(stage: &Stage) -> Vec<u64> {
    let list = stage.cluster.bootstrap().join(",");
    let told = run(&["cluster", "brokers", "-o", "json", "-b", &list]).succeeded();
    let told: Value = serde_json::from_str(&told.stdout).unwrap();
    let brokers = told["items"].as_array().unwrap();
    brokers.iter().map(|broker| broker["leaders"].as_u64().unwrap()).collect()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "mounts a tmpfs, which takes root"]
async fn a_nearly_full_disk_leads_nothing_and_stops_nobody() {
    let (mut stage, disks) = stage(&[3], "24MiB").await;
    let (load, acks) = stage.load_at((40, Duration::from_millis(1))).await;
    acks_go_on(&load, 50).await;
    // A broker below `free_min` also stops accepting records as a follower.
    disks[0].fill_but(8 << 20);
    until("the cluster says so", async || low(&stage) == [3]).await;
    until("it leads nothing", async || leaders(&stage)[2] == 0).await;
    acks_go_on(&load, 200).await;
    disks[0].free();
    until("it has room again", async || low(&stage).is_empty()).await;
    caught_up(&stage).await;
    stage.audit(load, &acks).await;
    drop(disks);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "mounts a tmpfs, which takes root"]
async fn nearly_full_disks_stop_records_alone_and_go_on_without_a_restart() {
    let (mut stage, disks) = stage(&[1, 2, 3], "16MiB").await;
    let before = processes(&stage);
    let (load, acks) = stage.load_at((20, Duration::from_millis(2))).await;
    let list = stage.cluster.bootstrap().join(",");
    let client = stage.client().await;
    let producer =
        client.producer().delivery_timeout(Duration::from_secs(1)).build().await.unwrap();
    let mut longest = Duration::ZERO;
    for round in 0..rounds(5) {
        acks_go_on(&load, 20).await;
        disks.iter().for_each(|disk| disk.fill_but(12 << 20));
        until("all say so", async || low(&stage) == [1, 2, 3]).await;
        let refused = producer.send(Record::to(TOPIC).value("refused")).await.unwrap_err();
        let said = refused.to_string();
        assert!(said.contains("STORAGE_FULL") && said.contains("storage.free_min"), "{said}");
        // Reads, topic creation and topic deletion still work.
        let name = format!("small-{round}");
        run(&["topic", "create", &name, "-b", &list]).succeeded();
        run(&["topic", "delete", &name, "-y", "-b", &list]).succeeded();
        run(&["consume", TOPIC, "--from", "start", "-n", "10", "-b", &list]).succeeded();
        disks.iter().for_each(SmallDisk::free);
        let freed = Instant::now();
        acks_go_on(&load, 1).await;
        longest = longest.max(freed.elapsed());
    }
    println!("figure longest time from room to acks: {longest:?}");
    assert_eq!(processes(&stage), before, "nobody was restarted");
    stage.audit(load, &acks).await;
    drop(disks);
}

fn acked(load: &Load) -> u64 {
    (0..PARTITIONS).map(|p| load.stats().acked_of(p)).sum()
}
