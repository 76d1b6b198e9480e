//! Idle Raft groups quiesce, and wake in time for any activity.

use std::collections::BTreeSet;
use std::time::Duration;

use tidelog_raft::Role;
use tidelog_types::{NodeId, Offset};
use tokio::time::{sleep, timeout};

use crate::cluster::{Cluster, TIMEOUT, until};

/// Longer than any lease and any election timeout of these clusters.
pub(crate) const LONG: Duration = Duration::from_secs(4);

pub(crate) async fn sleeps(cluster: &Cluster) {
    let asleep = || cluster.running.values().all(|one| one.node.stats().groups_asleep == 1);
    until("all replicas sleep", asleep).await;
}

pub(crate) fn terms(cluster: &Cluster) -> BTreeSet<u64> {
    let term = |id: &NodeId| cluster.partition(*id).leadership().borrow().term.0;
    cluster.ids().iter().map(term).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_idle_partition_quiesces_and_accepts_the_next_write_immediately() {
    let cluster = Cluster::quiescing(3).await;
    cluster.produce(0, &["record 0".to_owned()]).await;
    let leader = cluster.leader().await;
    // A quorum has the record, but the third replica may only now hear from its leader.
    sleeps(&cluster).await;
    let term = terms(&cluster);
    assert_eq!(term.len(), 1, "all sleep under one leader");
    // Outlast every lease, to check that no replica campaigns.
    sleep(LONG).await;
    sleeps(&cluster).await;
    assert_eq!(terms(&cluster), term);
    let status = cluster.partition(leader).raft_status();
    assert!(status.leadership.ready);
    assert_eq!(status.silent.len(), 2, "{status:?}");
    assert!(status.silent.values().all(|silent| *silent < Duration::from_secs(2)), "{status:?}");

    // The first attempt succeeds: it is not rejected for an expired lease.
    let pending = cluster.enqueue(leader, 1).await;
    timeout(TIMEOUT, pending).await.unwrap().unwrap();
    assert_eq!(terms(&cluster), term);
    for id in cluster.ids() {
        assert_eq!(cluster.read(id, Offset(2)).await, ["record 0", "record 1"]);
    }
    sleeps(&cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_never_quiesces_stays_ready_with_and_without_writes() {
    let mut cluster = Cluster::reserved(3).await;
    cluster.sleep_after = Some(Duration::from_secs(3_600));
    cluster.start_all().await;
    cluster.produce(0, &["record".to_owned()]).await;
    let leader = cluster.leader().await;
    let before = *cluster.partition(leader).leadership().borrow();
    for sequence in 1..40 {
        cluster.enqueue(leader, sequence).await.await.unwrap();
        sleep(LONG / 40).await;
    }
    sleep(LONG).await;
    assert_eq!(*cluster.partition(leader).leadership().borrow(), before);
    assert_eq!(cluster.running[&leader].node.stats().groups_asleep, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn linearizable_reads_work_on_a_quiesced_partition() {
    let cluster = Cluster::quiescing(3).await;
    let leader = cluster.leader().await;
    sleeps(&cluster).await;
    sleep(LONG).await;
    cluster.partition(leader).linearize().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_quiesced_partition_fails_over_as_soon_as_its_leader_dies() {
    let mut cluster = Cluster::quiescing(3).await;
    cluster.produce(0, &["record 0".to_owned()]).await;
    let leader = cluster.leader().await;
    sleeps(&cluster).await;
    sleep(LONG).await;
    cluster.kill(leader).await;
    assert_ne!(cluster.leader().await, leader);
    assert_eq!(cluster.produce(1, &["record 1".to_owned()]).await, Offset(1));
    sleeps(&cluster).await;
    cluster.restart(leader).await;
    sleeps(&cluster).await;
    assert_eq!(cluster.read(leader, Offset(2)).await, ["record 0", "record 1"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_returning_follower_does_not_depose_the_leader() {
    let mut cluster = Cluster::quiescing(3).await;
    cluster.produce(0, &["record 0".to_owned()]).await;
    let leader = cluster.leader().await;
    let follower = cluster.ids().into_iter().find(|id| *id != leader).unwrap();
    sleeps(&cluster).await;
    let term = terms(&cluster);
    cluster.kill(follower).await;
    sleep(LONG).await;
    let now = *cluster.partition(leader).leadership().borrow();
    assert!(now.ready, "two of three are a quorum, asleep or not: {now:?}");
    cluster.restart(follower).await;
    sleeps(&cluster).await;
    assert_eq!(terms(&cluster), term);
    assert_eq!(cluster.read(follower, Offset(1)).await, ["record 0"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_sleeping_leader_that_is_cut_off_ceases_to_serve_and_another_leads() {
    let mut cluster = Cluster::reserved(3).await;
    cluster.detects_silence = true;
    let cluster = cluster.start_quiescing().await;
    cluster.produce(0, &["record 0".to_owned()]).await;
    let leader = cluster.leader().await;
    sleeps(&cluster).await;
    sleep(LONG).await;
    cluster.silence(leader);
    let mut leadership = cluster.partition(leader).leadership();
    let unready = timeout(TIMEOUT, leadership.wait_for(|now| !now.ready)).await;
    let now = *unready.expect("it ceases to serve").unwrap();
    assert_eq!(now.role, Role::Leader, "the engine itself has not stepped down");
    until("another one leads", || {
        let mut others = cluster.ids().into_iter().filter(|id| *id != leader);
        others.any(|id| cluster.partition(id).leadership().borrow().ready)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_quiesced_partition_can_change_its_leader_and_members() {
    let cluster = Cluster::quiescing(4).await;
    cluster.produce(0, &["record 0".to_owned()]).await;
    let leader = cluster.leader().await;
    let members: Vec<NodeId> = cluster.ids().into_iter().filter(|id| id.broker.0 <= 3).collect();
    let asleep =
        |ids: &[NodeId]| ids.iter().all(|id| cluster.running[id].node.stats().groups_asleep == 1);
    until("all members sleep", || asleep(&members)).await;
    sleep(LONG).await;
    let heir = *members.iter().find(|id| **id != leader).unwrap();
    cluster.transfer_to(heir).await;
    until("all members sleep again", || asleep(&members)).await;

    cluster.move_to(&[2, 3, 4]).await;
    assert_eq!(cluster.produce(1, &["record 1".to_owned()]).await, Offset(1));
    let members: Vec<NodeId> = (2..=4).map(|broker| NodeId::new(broker, 1)).collect();
    until("the new members sleep", || asleep(&members)).await;
    let read = cluster.read(NodeId::new(4, 1), Offset(2)).await;
    assert_eq!(read, ["record 0", "record 1"]);
}
