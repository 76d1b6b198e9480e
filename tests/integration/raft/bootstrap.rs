//! A Raft group bootstraps with any majority of its voters, even if the others crash.

use std::time::Duration;

use tidelog_raft::{Bootstrap, PartitionConfig};
use tidelog_types::{NodeId, Offset, PartitionId, RaftGroupId, TopicId};

use crate::cluster::{Cluster, until};

/// The designated leader dies before any other voter has opened its replica or heard from it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_bootstrap_completes_when_the_designated_leader_dies() {
    let (first, second, third) = (NodeId::new(1, 1), NodeId::new(2, 1), NodeId::new(3, 1));
    let mut cluster = Cluster::reserved(3).await;
    cluster.open(first, Bootstrap::Leads).await;
    cluster.kill(first).await;

    cluster.open(second, Bootstrap::Follows).await;
    cluster.open(third, Bootstrap::Follows).await;
    cluster.produce(0, &["written without the first".to_owned()]).await;

    cluster.restart(first).await;
    for node in [first, second, third] {
        assert_eq!(cluster.read(node, Offset(1)).await, ["written without the first"]);
    }
}

/// A voter that was down during the creation has stale metadata and bootstraps again. That must be
/// harmless.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_voter_that_bootstraps_late_joins_the_existing_raft_group() {
    let (first, second, third) = (NodeId::new(1, 1), NodeId::new(2, 1), NodeId::new(3, 1));
    let mut cluster = Cluster::reserved(3).await;
    cluster.open(second, Bootstrap::Follows).await;
    cluster.open(third, Bootstrap::Follows).await;
    cluster.produce(0, &["written without the first".to_owned()]).await;
    let led = cluster.leader().await;

    cluster.open(first, Bootstrap::Leads).await;
    assert_eq!(cluster.read(first, Offset(1)).await, ["written without the first"]);
    cluster.produce(1, &["written with it".to_owned()]).await;
    assert_eq!(cluster.leader().await, led, "a late voter deposes nobody");
    for node in [first, second, third] {
        let read = cluster.read(node, Offset(2)).await;
        assert_eq!(read, ["written without the first", "written with it"]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unused_partitions_quiesce_at_once() {
    const UNUSED: u32 = 100;
    let mut cluster = Cluster::reserved(1).await;
    cluster.sleep_after = Some(Duration::from_secs(3_600));
    let me = NodeId::new(1, 1);
    cluster.open(me, Bootstrap::Leads).await;
    cluster.produce(0, &["used".to_owned()]).await;

    let node = &cluster.running[&me].node;
    for partition in 0..UNUSED {
        let group = RaftGroupId::new(TopicId(7 << 100), PartitionId(partition));
        let config = PartitionConfig::default();
        node.open_partition(group, &[me], config, Bootstrap::Leads).await.unwrap();
    }
    let asleep = || u32::try_from(node.stats().groups_asleep).unwrap();
    until("the unused groups sleep", || asleep() >= UNUSED).await;
    assert_eq!(asleep(), UNUSED, "the one that was written to waits its time");
}
