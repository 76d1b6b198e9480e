//! Power loss in partitions that ack before fsync: what survives and what may be lost.

use tidelog_raft::Node;
use tidelog_types::{NodeId, Offset, Term};

use crate::cluster::{Cluster, until};

fn records(count: usize) -> Vec<String> {
    (0..count).map(|n| format!("record {n}")).collect()
}

async fn produce(cluster: &Cluster, range: std::ops::Range<usize>) {
    for n in range {
        cluster.produce(n as i32, &records(n + 1)[n..]).await;
    }
}

async fn all_hold(cluster: &Cluster, count: usize) {
    for id in cluster.ids() {
        assert_eq!(cluster.read(id, Offset(count as u64)).await, records(count), "on node {id}");
    }
}

/// Whether a record would survive a power loss of the node right now.
fn is_synced(cluster: &Cluster, id: NodeId, record: usize) -> bool {
    let log = cluster.data(id).join(cluster.group.to_string()).join(format!("{:020}.log", 0));
    let wanted = format!("record {record}").into_bytes();
    cluster.worlds[&id].sim.as_ref().unwrap().with_durable(|image| {
        let bytes = image.bytes(&log).unwrap_or_default();
        bytes.windows(wanted.len()).any(|window| window == wanted)
    })
}

/// Produces until some acked records are not synced on any disk. Returns the number of records.
async fn runs_ahead(cluster: &Cluster) -> usize {
    let mut count = 0;
    loop {
        produce(cluster, count..count + 1).await;
        if cluster.ids().into_iter().all(|id| !is_synced(cluster, id, count)) {
            return count + 1;
        }
        count += 1;
        assert!(count < 10_000, "acks wait for disks");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acks_do_not_wait_for_disks_and_disks_follow() {
    let cluster = Cluster::replicated().await;
    let last = runs_ahead(&cluster).await;
    produce(&cluster, last..last + 10).await;
    for id in cluster.ids() {
        until("the disk has followed", || is_synced(&cluster, id, last + 9)).await;
    }
    all_hold(&cluster, last + 10).await;
}

/// Two of three replicas acked a record, and one of them loses it in a power loss while the leader
/// is down. That replica must not elect the third, which never had the record.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn who_has_lost_power_elects_nobody_who_lacks_what_it_acked() {
    let mut cluster = Cluster::replicated().await;
    let last = runs_ahead(&cluster).await;
    let leader = cluster.leader().await;
    let others: Vec<NodeId> = cluster.ids().into_iter().filter(|id| *id != leader).collect();
    let (behind, powerless) = (others[0], others[1]);
    all_hold(&cluster, last).await;
    cluster.kill(behind).await;
    produce(&cluster, last..last + 3).await;
    cluster.valve(powerless).hold();
    cluster.kill(leader).await;
    cluster.cut_power(powerless).await;

    cluster.restart(behind).await;
    let out = cluster.stays_out(powerless).await;
    assert!(out.contains("cannot repair from another replica"), "{out}");
    assert!(!cluster.partition(behind).leadership().borrow().ready);

    cluster.restart(leader).await;
    let copied = cluster.restart_damaged(powerless).await;
    assert!(copied.entries > 0, "{copied:?}");
    all_hold(&cluster, last + 3).await;
    produce(&cluster, last + 3..last + 5).await;
    all_hold(&cluster, last + 5).await;
}

/// All machines lose power at once. One disk had synced everything, so the others continue from its
/// log and nothing is lost.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replicas_continue_from_the_longest_log_after_a_total_power_loss() {
    let mut cluster = Cluster::replicated().await;
    let last = runs_ahead(&cluster).await;
    let ids = cluster.ids();
    let leader = cluster.leader().await;
    let furthest = *ids.iter().find(|id| **id != leader).unwrap();
    produce(&cluster, last..last + 5).await;
    ids.iter().filter(|id| **id != furthest).for_each(|id| cluster.valve(*id).hold());
    until("one disk has followed", || is_synced(&cluster, furthest, last + 4)).await;
    for id in &ids {
        cluster.cut_power(*id).await;
    }
    cluster.restart_powerless(&ids).await;
    all_hold(&cluster, last + 5).await;
    produce(&cluster, last + 5..last + 7).await;
    all_hold(&cluster, last + 7).await;
}

/// A replica has moved, the metadata doesn't show it yet, and only the new replica had synced
/// everything.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_voter_is_asked_for_its_log_after_a_power_loss() {
    let mut cluster = Cluster::replicated_on(4).await;
    cluster.move_to(&[1, 2, 4]).await;
    let [first, second, new] = [1, 2, 4].map(|broker| NodeId::new(broker, 1));
    produce(&cluster, 0..3).await;
    until("all disks have followed", || {
        [first, second, new].iter().all(|id| is_synced(&cluster, *id, 2))
    })
    .await;
    produce(&cluster, 3..8).await;
    [first, second].iter().for_each(|id| cluster.valve(*id).hold());
    until("the new one's disk has followed", || is_synced(&cluster, new, 7)).await;
    let ids = cluster.ids();
    for id in &ids {
        cluster.cut_power(*id).await;
    }
    cluster.restart_powerless(&ids).await;
    produce(&cluster, 8..10).await;
    for id in [first, second, new] {
        assert_eq!(cluster.read(id, Offset(10)).await, records(10), "on node {id}");
    }
}

/// The replaced voter will never report its log, so the others must not wait for it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replaced_voter_is_not_asked_for_its_log_after_a_power_loss() {
    let mut cluster = Cluster::replicated().await;
    let last = runs_ahead(&cluster).await;
    let mut ids = cluster.ids();
    until("all disks have followed", || ids.iter().all(|id| is_synced(&cluster, *id, last - 1)))
        .await;
    for id in &ids {
        cluster.cut_power(*id).await;
    }
    cluster.replaced.extend(ids.pop_last());
    cluster.restart_powerless(&ids).await;
    produce(&cluster, last..last + 2).await;
    all_hold(&cluster, last + 2).await;
}

/// The third machine does not return, and may have the only copy of the last records.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_operator_ends_the_wait_for_a_machine_that_does_not_return() {
    let mut cluster = Cluster::replicated().await;
    let last = runs_ahead(&cluster).await;
    all_hold(&cluster, last).await;
    let absent = cluster.leader().await;
    let powerless = cluster.ids().into_iter().find(|id| *id != absent).unwrap();
    cluster.cut_power(powerless).await;
    cluster.kill(absent).await;
    let group = cluster.group;
    let operator = async |node: &Node| {
        let is_waiting = || node.waits().get(&group).is_some_and(|all| all.iter().eq([&absent]));
        until("the replica waits", is_waiting).await;
        node.stop_waiting_for(absent.broker);
    };
    cluster.restart_with_operator(powerless, operator).await;
    assert!(cluster.running[&powerless].node.waits().is_empty());
    produce(&cluster, last..last + 2).await;
    all_hold(&cluster, last + 2).await;
}

/// The leader has everything that its follower acked, so the third replica cannot have more.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_catches_up_from_its_leader_while_the_third_machine_is_down() {
    let mut cluster = Cluster::replicated().await;
    let last = runs_ahead(&cluster).await;
    let leader = cluster.leader().await;
    let others: Vec<NodeId> = cluster.ids().into_iter().filter(|id| *id != leader).collect();
    cluster.kill(others[0]).await;
    produce(&cluster, last..last + 3).await;
    cluster.cut_power(others[1]).await;
    cluster.restart_damaged(others[1]).await;
    produce(&cluster, last + 3..last + 5).await;
    all_hold(&cluster, last + 5).await;
}

/// Two machines never return from the power loss. The third one's records must still be
/// recoverable.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_only_survivor_of_a_total_power_loss_can_recover() {
    let mut cluster = Cluster::replicated().await;
    let last = runs_ahead(&cluster).await;
    let survivor = cluster.leader().await;
    until("its disk has followed", || is_synced(&cluster, survivor, last - 1)).await;
    let ids = cluster.ids();
    for id in &ids {
        cluster.cut_power(*id).await;
    }
    let lost = ids.into_iter().filter(|id| *id != survivor).collect();
    cluster.restart_without(survivor, &lost).await;
    let node = &cluster.running[&survivor].node;
    until("its members are known", || !node.has_majority(cluster.group, &lost)).await;
    node.recover(cluster.group, Term(0), &[].into()).await.unwrap();
    produce(&cluster, last..last + 2).await;
    all_hold(&cluster, last + 2).await;
}

/// A clean shutdown leaves nothing unsynced, so no replica has to catch up after the reboot.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_opens_immediately_after_a_clean_shutdown() {
    let mut cluster = Cluster::replicated().await;
    let last = runs_ahead(&cluster).await;
    produce(&cluster, last..last + 5).await;
    let id = cluster.leader().await;
    cluster.stop_and_cut_power(id).await;
    cluster.restart(id).await;
    all_hold(&cluster, last + 5).await;
}
