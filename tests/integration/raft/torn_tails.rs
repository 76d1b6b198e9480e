//! A replica that discarded an acked entry as a torn tail must not help a stale replica to lead.

use std::collections::BTreeSet;
use std::io::IoSlice;
use std::time::Duration;

use tidelog_log::disk::{Disk, Open, read_all};
use tidelog_log::dump;
use tidelog_raft::Role;
use tidelog_types::{NodeId, Offset};
use tokio::time::timeout;

use crate::cluster::{Cluster, Timings, until};

/// Longer than an election takes in these tests.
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

/// The voters that the node's replica waits for.
fn awaited(cluster: &Cluster, id: NodeId) -> Vec<NodeId> {
    Vec::from_iter(cluster.running[&id].node.waits().remove(&cluster.group).unwrap_or_default())
}

/// Starts the two nodes that lack "second", and waits until they wait for the third.
async fn wait_for_the_holder() -> (Cluster, Roles) {
    let (mut cluster, roles) = corrupt_last_write().await;
    cluster.restart(roles.stale).await;
    until("the replica waits", || awaited(&cluster, roles.corrupted) == [roles.holder]).await;
    (cluster, roles)
}

/// Leaves the start of one more write on the disk of a node that is down.
fn tear_a_write(cluster: &Cluster, id: NodeId) {
    let disk = cluster.worlds[&id].sim.clone().unwrap();
    let path = log_dir(cluster, id).join(format!("{:020}.log", 0));
    let entries = dump::segment(&disk, &path).unwrap().filter_map(|entry| entry.ok()?.ok());
    let last = entries.last().unwrap();
    let file = disk.open(&path, Open::Write).unwrap();
    file.write_at(&[IoSlice::new(&[0xa5; 100])], last.position + last.bytes).unwrap();
    file.sync_all().unwrap();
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
    let (mut cluster, roles) = wait_for_the_holder().await;
    assert_eq!(cluster.partition(roles.corrupted).raft_status().leadership.role, Role::Follower);

    cluster.restart(roles.holder).await;
    cluster.leader().await;
    until("the wait is over", || awaited(&cluster, roles.corrupted).is_empty()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_holder_is_elected_without_the_stale_replica() {
    let (mut cluster, roles) = corrupt_last_write().await;
    cluster.restart(roles.holder).await;
    assert_eq!(cluster.produce(2, &["third".to_owned()]).await, Offset(2));
    assert_eq!(cluster.read(roles.corrupted, Offset(3)).await, ["first", "second", "third"]);
}

/// The discarded bytes have room for one more entry, which only the absent node may have.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_that_has_only_part_of_the_discarded_write_does_not_end_the_wait() {
    let mut cluster = Cluster::simulated(3, Timings::Usual).await;
    cluster.produce(0, &["first".to_owned()]).await;
    let torn = cluster.leader().await;
    let others = Vec::from_iter(&cluster.ids() - &BTreeSet::from([torn]));
    let (partial, holder) = (others[0], others[1]);
    let disk = cluster.worlds[&torn].sim.clone().unwrap();
    let votes = cluster.data(torn).join("votes.log");
    let earlier_votes = read_all(&disk, &votes).unwrap();
    cluster.produce(1, &["second".to_owned()]).await;
    cluster.read(partial, Offset(2)).await;
    cluster.kill(partial).await;
    cluster.produce(2, &["third".to_owned()]).await;
    cluster.kill(torn).await;
    cluster.kill(holder).await;
    // Neither `votes.log` nor a valid entry shows that the last two entries were synced.
    disk.remove_file(&votes).unwrap();
    disk.open(&votes, Open::Create).unwrap().write_at(&[IoSlice::new(&earlier_votes)], 0).unwrap();
    let file = log_dir(&cluster, torn).join(format!("{:020}.log", 0));
    let entries = dump::segment(&disk, &file).unwrap().filter_map(|entry| entry.ok()?.ok());
    for entry in Vec::from_iter(entries).iter().rev().take(2) {
        disk.flip(&file, entry.position * 8).unwrap();
    }
    for id in [torn, partial] {
        cluster.restart(id).await;
    }
    assert_eq!(timeout(ELECTION_TIME, cluster.leader()).await.ok(), None);
    cluster.restart(holder).await;
    assert_eq!(cluster.read(torn, Offset(3)).await, ["first", "second", "third"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_an_operator_ends_the_wait_for_a_broker_that_does_not_return() {
    let (cluster, roles) = wait_for_the_holder().await;
    let node = &cluster.running[&roles.corrupted].node;
    node.stop_waiting_for(roles.stale.broker);
    // This is ten times the maximum election timeout.
    assert_eq!(timeout(Duration::from_secs(15), cluster.leader()).await.ok(), None);

    node.stop_waiting_for(roles.holder.broker);
    assert_eq!(cluster.produce(1, &["another".to_owned()]).await, Offset(1));
    until("the marker is removed", || !has_marker(&cluster, roles.corrupted)).await;
    assert_eq!(awaited(&cluster, roles.corrupted), []);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn removing_the_absent_broker_ends_the_wait() {
    let (cluster, Roles { corrupted, holder, .. }) = wait_for_the_holder().await;
    cluster.running[&corrupted].node.set_removed(Box::new(move |node| node == holder));
    assert_eq!(cluster.produce(1, &["another".to_owned()]).await, Offset(1));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_power_loss_of_all_three_with_torn_writes_needs_no_operator() {
    let mut cluster = Cluster::simulated(3, Timings::Usual).await;
    cluster.produce(0, &["first".to_owned()]).await;
    let ids = Vec::from_iter(cluster.ids());
    for id in &ids {
        cluster.cut_power(*id).await;
        tear_a_write(&cluster, *id);
    }
    for id in &ids[..2] {
        cluster.restart(*id).await;
        assert!(has_marker(&cluster, *id));
    }
    until("both wait", || ids[..2].iter().all(|id| awaited(&cluster, *id) == [ids[2]])).await;

    cluster.restart(ids[2]).await;
    assert_eq!(cluster.produce(1, &["second".to_owned()]).await, Offset(1));
    for id in ids {
        assert_eq!(cluster.read(id, Offset(2)).await, ["first", "second"], "on {id}");
        until("the marker is removed", || !has_marker(&cluster, id)).await;
    }
}

/// The two replicas with torn tails wait for the third. It must not wait for them to elect a leader.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn torn_tails_and_a_replica_that_must_catch_up_do_not_wait_for_each_other() {
    let mut cluster = Cluster::replicated().await;
    cluster.produce(0, &["first".to_owned()]).await;
    let ids = Vec::from_iter(cluster.ids());
    for id in &ids {
        cluster.read(*id, Offset(1)).await;
    }
    for id in &ids[..2] {
        cluster.kill(*id).await;
        tear_a_write(&cluster, *id);
    }
    cluster.cut_power(ids[2]).await;
    for id in &ids[..2] {
        cluster.restart(*id).await;
        assert!(has_marker(&cluster, *id));
    }
    cluster.restart_or_repair(ids[2]).await;
    assert_eq!(cluster.produce(1, &["second".to_owned()]).await, Offset(1));
}

/// Two of four voters are no majority, so the absent one cannot have helped to commit the torn write.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_that_cannot_have_been_committed_causes_no_wait() {
    let mut cluster = Cluster::simulated(4, Timings::Usual).await;
    cluster.produce(0, &["first".to_owned()]).await;
    let leader = cluster.leader().await;
    let absent = *(&cluster.ids() - &BTreeSet::from([leader])).first().unwrap();
    cluster.kill(absent).await;
    cluster.cut_power(leader).await;
    tear_a_write(&cluster, leader);
    cluster.restart(leader).await;
    assert_eq!(cluster.produce(1, &["second".to_owned()]).await, Offset(1));
}

/// The broker that returns has already applied the record that the operator gave up.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_broker_that_returns_after_it_was_given_up_adopts_the_new_log() {
    let mut cluster = Cluster::simulated(3, Timings::Usual).await;
    cluster.produce(0, &["first".to_owned()]).await;
    let holder = cluster.leader().await;
    let others = Vec::from_iter(&cluster.ids() - &BTreeSet::from([holder]));
    let (torn, stale) = (others[0], others[1]);
    cluster.read(torn, Offset(1)).await;
    cluster.kill(stale).await;
    let before = cluster.worlds[&torn].sim.as_ref().unwrap().image();
    cluster.produce(1, &["second".to_owned()]).await;
    // Without a saved commit index, the holder would truncate "second" like any uncommitted entry.
    let second = cluster.partition(holder).raft_status().last;
    until("the holder saves its commit index", || {
        let votes =
            dump::votes(&*cluster.worlds[&holder].disk, &cluster.data(holder).join("votes.log"));
        votes.is_ok_and(|votes| votes.iter().any(|(_, record)| record.commit == second))
    })
    .await;
    cluster.kill(torn).await;
    cluster.kill(holder).await;
    cluster.worlds[&torn].sim.as_ref().unwrap().load(before);
    tear_a_write(&cluster, torn);
    for id in others {
        cluster.restart(id).await;
    }
    until("the replica waits", || awaited(&cluster, torn) == [holder]).await;
    cluster.running[&torn].node.stop_waiting_for(holder.broker);
    assert_eq!(cluster.produce(1, &["another".to_owned()]).await, Offset(1));

    cluster.restart(holder).await;
    let mut requests = cluster.running[&holder].node.quarantine_requests().unwrap();
    timeout(Duration::from_secs(60), requests.recv()).await.unwrap().unwrap();
    cluster.quarantine(holder).await;
    let kept = log_dir(&cluster, holder).join(format!("{:020}.rotten", 0));
    let kept = read_all(&*cluster.worlds[&holder].disk, &kept).unwrap();
    assert!(kept.windows(6).any(|bytes| bytes == b"second"));
    assert_eq!(cluster.produce(2, &["last".to_owned()]).await, Offset(2));
    assert_eq!(cluster.read(holder, Offset(3)).await, ["first", "another", "last"]);
}
