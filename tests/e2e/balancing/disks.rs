//! The balancer, with a small file system for each broker.

use super::{fill, has_warning, of_brokers, status, tidelog};
use crate::small_disk::SmallDisk;
use crate::stage::{Stage, WAIT_MAX, until};

const MIB: u64 = 1 << 20;

/// Adds a broker with a disk of `mib` MiB.
async fn join(stage: &mut Stage, mib: u32) -> SmallDisk {
    let id = stage.cluster.join().unwrap();
    let broker = stage.cluster.broker_mut(id);
    let disk = SmallDisk::mount(broker.data_dir(), mib);
    broker.start().unwrap();
    broker.ready(WAIT_MAX).await.unwrap();
    disk
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "mounts a tmpfs, which takes root"]
async fn what_does_not_fit_is_refused_and_a_full_disk_is_relieved_once_there_is_room() {
    let settings = "storage.free_min = '4MiB'\njournal.partitions_min = 0";
    let mut stage = Stage::with(3, |setup| setup.settings = settings.parse().unwrap()).await;
    let disks = [1, 2, 3].map(|id| SmallDisk::mount(stage.cluster.broker(id).data_dir(), 64));
    stage.start_all().await;
    fill(&stage, "logs", 4, 5);
    let _tiny = join(&mut stage, 8).await;
    until("all disks are known", async || {
        of_brokers(&stage, "disk_free_bytes").iter().all(|free| free.is_u64())
    })
    .await;
    tidelog(&stage, "cluster drain 1").refused(1, &["cannot drain broker 1", "has room for"]);
    tidelog(&stage, "partition move logs/0:1,2,4").refused(1, &["cannot move logs/0 to broker 4"]);
    tidelog(&stage, "topic set-replication-factor logs 4").refused(1, &["at most 3 replicas"]);

    disks[0].fill_but(2 * MIB);
    until("health names the disk", async || {
        has_warning(&stage, "the disk of broker 1 is too full")
    })
    .await;
    assert_eq!(of_brokers(&stage, "replicas"), [4, 4, 4, 0]);

    let _large = join(&mut stage, 64).await;
    until("it has shed replicas", async || {
        of_brokers(&stage, "disk_free_bytes")[0].as_u64() >= Some(15 * MIB)
            && status(&stage)["copies"] == serde_json::json!([])
    })
    .await;
    assert_eq!(of_brokers(&stage, "replicas")[1..4], [4, 4, 0]);
    until("all is well", async || tidelog(&stage, "cluster health").code == 0).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "mounts a tmpfs, which takes root"]
async fn health_names_the_topic_that_will_fill_a_disk_until_it_has_a_limit() {
    let settings = "storage.free_min = '4MiB'";
    let mut stage = Stage::with(1, |setup| setup.settings = settings.parse().unwrap()).await;
    let _disk = SmallDisk::mount(stage.cluster.broker(1).data_dir(), 64);
    stage.start_all().await;
    tidelog(&stage, "cluster config --set balancer.stable_for=1s").succeeded();
    fill(&stage, "logs", 2, 4);
    let is_named = || has_warning(&stage, "these topics grow most: logs (");
    until("health names the topic", async || is_named()).await;
    tidelog(&stage, "topic config logs --set partition.max.bytes=8MiB").succeeded();
    until("the warning ends", async || !is_named()).await;
}
