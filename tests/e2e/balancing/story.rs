//! The life of a cluster that nobody looks after. After the set-up, the only command that changes
//! anything is the request to shrink.

use std::time::Duration;

use serde_json::{Value, json};

use super::{assignments, fill, of_brokers, status, tidelog, write};
use crate::small_disk::SmallDisk;
use crate::stage::{Stage, WAIT_MAX, acks_go_on, until};

/// Each broker's rack, and the size of its disk in MiB.
const BROKERS: [(&str, u32); 6] =
    [("a", 192), ("b", 224), ("c", 256), ("a", 64), ("b", 128), ("c", 96)];

const SETTINGS: &str = "storage.free_min = '4MiB'\njournal.partitions_min = 0";

fn prepare(stage: &mut Stage, id: u32) -> SmallDisk {
    let ((rack, mib), broker) = (BROKERS[id as usize - 1], stage.cluster.broker_mut(id));
    broker.set_variables([("TIDELOG_RACK".to_owned(), rack.to_owned())].into());
    SmallDisk::mount(broker.data_dir(), mib)
}

async fn start(stage: &mut Stage, ids: &[u32]) {
    ids.iter().for_each(|id| stage.cluster.broker_mut(*id).start().unwrap());
    for id in ids {
        stage.cluster.broker_mut(*id).ready(WAIT_MAX).await.unwrap();
    }
}

fn health(stage: &Stage) -> Value {
    let report: Value = serde_json::from_str(&tidelog(stage, "cluster health").stdout).unwrap();
    report["item"].clone()
}

/// Whether all replicas of a partition have stored the leader's whole log.
fn is_replicated(stage: &Stage, partition: &str) -> bool {
    let raft_group = tidelog(stage, &format!("partition raft {partition}")).item();
    raft_group["replicas"].as_array().unwrap().iter().all(|replica| replica["lag_entries"] == 0)
}

/// Waits until `holds`, with every partition online and no copy in progress. No disk may fill meanwhile.
async fn settle(stage: &Stage, what: &str, holds: impl Fn() -> bool) {
    until(what, async || {
        let health = health(stage);
        assert!(health["low_on_space"].as_array().is_none_or(Vec::is_empty), "{health}");
        health["leaderless_count"] == 0 && holds() && status(stage)["copies"] == json!([])
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes minutes, and mounts a tmpfs, which takes root"]
async fn a_cluster_grows_heals_and_shrinks_by_itself() {
    let mut stage = Stage::with(3, |setup| setup.settings = SETTINGS.parse().unwrap()).await;
    let mut disks = Vec::from([1, 2, 3].map(|id| prepare(&mut stage, id)));
    stage.start_all().await;
    stage.create_topic().await;
    tidelog(&stage, "cluster config --set balancer.stable_for=5s --set replicas.rebuild_after=10s")
        .succeeded();
    fill(&stage, "logs", 12, 1);
    fill(&stage, "clicks", 12, 1);
    let (load, acks) = stage.load_at((40, Duration::from_millis(20))).await;

    for id in 4..=6 {
        assert_eq!(stage.cluster.join().unwrap(), id);
        disks.push(prepare(&mut stage, id));
    }
    start(&mut stage, &[4, 5, 6]).await;
    settle(&stage, "each topic is even", || {
        assignments(&stage).values().all(|partitions| {
            let counts =
                (1..=6).map(|id| partitions.iter().filter(|ids| ids.contains(&id)).count());
            counts.clone().max().unwrap() - counts.min().unwrap() <= 1
        })
    })
    .await;
    acks_go_on(&load, 20).await;

    stage.cluster.broker_mut(6).kill().unwrap();
    settle(&stage, "the lost broker is rebuilt", || of_brokers(&stage, "replicas")[5] == 0).await;
    acks_go_on(&load, 20).await;

    // The outage outlasts `replicas.rebuild_after`.
    [1, 4].into_iter().for_each(|id| stage.cluster.broker_mut(id).kill().unwrap());
    settle(&stage, "the rack has been down for long", || {
        health(&stage)["outages"][0]["gone_ms"].as_u64() > Some(15_000)
    })
    .await;
    acks_go_on(&load, 20).await;
    let in_rack = |ids: &Vec<u64>| ids.iter().filter(|id| [1, 4].contains(id)).count();
    assert!(assignments(&stage).values().flatten().all(|ids| in_rack(ids) == 1));
    start(&mut stage, &[1, 4]).await;
    settle(&stage, "the rack has caught up", || health(&stage)["under_replicated_count"] == 0)
        .await;

    // Broker 4's half of the topic is larger than its disk. Each burst adds 3 MiB there, which fits
    // into the 5.6 MiB between the high mark and `storage.free_min`.
    for _ in 0..20 {
        write(&stage, "clicks", 12, 512);
        for partition in 0..12 {
            let name = format!("clicks/{partition}");
            until("every replica has the burst", async || is_replicated(&stage, &name)).await;
        }
        // Measure the disk itself: the free space that brokers report can predate the burst.
        let has_room = || disks[3].free_bytes() > (64 << 20) * 15 / 100;
        settle(&stage, "the small disk has room", has_room).await;
    }
    acks_go_on(&load, 20).await;

    tidelog(&stage, "cluster resize 4 --wait 60s").succeeded();
    settle(&stage, "the cluster is healthy", || health(&stage)["status"] == "healthy").await;
    assert_eq!(of_brokers(&stage, "broker"), [1, 2, 3, 4]);
    acks_go_on(&load, 20).await;
    stage.audit(load, &acks).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes a minute"]
async fn a_rolling_restart_moves_no_replica() {
    let mut stage = Stage::ready().await;
    stage.join().await;
    tidelog(&stage, "topic create more -p 9").succeeded();
    tidelog(&stage, "cluster config --set balancer.stable_for=1s").succeeded();
    settle(&stage, "the replicas are even", || of_brokers(&stage, "replicas") == [9; 4]).await;
    let before = assignments(&stage);
    for id in 1..=4 {
        tidelog(&stage, &format!("cluster can-stop {id} --wait 60s")).succeeded();
        stage.cluster.broker_mut(id).stop(WAIT_MAX).await.unwrap();
        settle(&stage, "it has been down for longer than balancer.stable_for", || {
            health(&stage)["outages"][0]["gone_ms"].as_u64() > Some(3_000)
        })
        .await;
        start(&mut stage, &[id]).await;
        assert_eq!(assignments(&stage), before);
    }
}
