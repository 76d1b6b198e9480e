//! A replica that discarded an acked entry as a torn tail must not help a stale replica to lead.

use std::time::Duration;

use tidelog_log::dump;
use tidelog_raft::Role;
use tidelog_types::{NodeId, Offset};
use tokio::time::timeout;

use crate::cluster::{Cluster, Timings, until};

/// Longer than an election takes in these tests, and shorter than the bound of the wait.
const ELECTION_TIME: Duration = Duration::from_secs(4);

/// The roles in the fault: the leader and one follower acked "second", and the third node lacks it.
struct Roles {
    corrupted: NodeId,
    holder: NodeId,
    stale: NodeId,
}

/// All three nodes are down, and a bit of "second" is flipped on the leader's disk.
async fn corrupt_last_write() -> (Cluster, Roles) {
    loop {
        let mut cluster = Cluster::simulated(3, Timings::Usual).await;
        cluster.produce(0, &["first".to_owned()]).await;
        let corrupted = cluster.leader().await;
        let others: Vec<NodeId> = cluster.ids().into_iter().filter(|id| *id != corrupted).collect();
        let roles = Roles { corrupted, holder: others[0], stale: others[1] };
        cluster.read(roles.stale, Offset(1)).await;
        cluster.kill(roles.stale).await;
        cluster.produce(1, &["second".to_owned()]).await;
        cluster.cut_power(roles.corrupted).await;
        cluster.kill(roles.holder).await;

        let disk = cluster.worlds[&corrupted].sim.clone().unwrap();
        let file = log_dir(&cluster, corrupted).join(format!("{:020}.log", 0));
        let entries = dump::segment(&disk, &file).unwrap().filter_map(|entry| entry.ok()?.ok());
        let last = entries.last().unwrap();
        disk.flip(&file, (last.position + last.bytes / 2) * 8).unwrap();
        // Once a second the durable mark moves past the entry, and recovery then sees corruption.
        if cluster.try_restart(corrupted).await.is_ok() {
            assert!(has_marker(&cluster, corrupted));
            return (cluster, roles);
        }
    }
}

fn log_dir(cluster: &Cluster, id: NodeId) -> std::path::PathBuf {
    cluster.data(id).join(cluster.group.to_string())
}

fn has_marker(cluster: &Cluster, id: NodeId) -> bool {
    cluster.worlds[&id].disk.exists(&log_dir(cluster, id).join("torn")).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_acked_record_survives_a_torn_tail_and_a_second_restart() {
    let (mut cluster, roles) = corrupt_last_write().await;
    // The second recovery finds a clean log: only the marker remembers the tail.
    cluster.cut_power(roles.corrupted).await;
    cluster.restart(roles.corrupted).await;
    cluster.restart(roles.stale).await;
    assert_eq!(timeout(ELECTION_TIME, cluster.leader()).await.ok(), None);

    cluster.restart(roles.holder).await;
    assert_eq!(cluster.produce(2, &["third".to_owned()]).await, Offset(2));
    for id in cluster.ids() {
        assert_eq!(cluster.read(id, Offset(3)).await, ["first", "second", "third"], "on {id}");
    }
    until("the marker is removed", || !has_marker(&cluster, roles.corrupted)).await;
}

/// By default, openraft lets a former leader campaign as soon as it starts.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_former_leader_with_a_torn_tail_waits_instead_of_campaigning() {
    let (mut cluster, roles) = corrupt_last_write().await;
    cluster.restart(roles.stale).await;
    let status = || cluster.partition(roles.corrupted).raft_status();
    let is_waiting = || status().torn_tail_wait.is_some_and(|wait| wait.absent == [roles.holder]);
    until("the replica waits for the third node", is_waiting).await;
    assert_eq!(status().leadership.role, Role::Follower);

    cluster.restart(roles.holder).await;
    cluster.leader().await;
    let partition = cluster.partition(roles.corrupted);
    until("the wait is over", || partition.raft_status().torn_tail_wait.is_none()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_holder_is_elected_without_the_stale_replica() {
    let (mut cluster, roles) = corrupt_last_write().await;
    cluster.restart(roles.holder).await;
    assert_eq!(cluster.produce(2, &["third".to_owned()]).await, Offset(2));
    assert_eq!(cluster.read(roles.corrupted, Offset(3)).await, ["first", "second", "third"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_torn_tail_does_not_block_the_partition_when_a_broker_never_returns() {
    let (mut cluster, roles) = corrupt_last_write().await;
    cluster.restart(roles.stale).await;
    assert_eq!(timeout(ELECTION_TIME, cluster.leader()).await.ok(), None);
    assert_eq!(cluster.produce(1, &["another".to_owned()]).await, Offset(1));
    until("the marker is removed", || !has_marker(&cluster, roles.corrupted)).await;
}
