//! Pitfalls of openraft, and the rules with which we avoid them.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tidelog_raft::{Bootstrap, DiskSpace, PartitionConfig, ProposeError, Role};
use tidelog_state::partition::FirstSequence;
use tidelog_types::batch::Info;
use tidelog_types::{NodeId, Offset, PartitionId, RaftGroupId, Term, TopicId};
use tokio::time::{Instant, sleep, timeout};

use crate::cluster::{Cluster, TIMEOUT, Timings, batch, until};

/// Followers can commit an entry that the leader has not synced. If the leader restarts without it,
/// it must not resume its old term, where it could write a different entry at the same position.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_that_lost_its_unsynced_tail_does_not_lead_its_old_term_again() {
    let mut cluster = Cluster::simulated(3, Timings::Usual).await;
    let leader = cluster.leader().await;
    let records: Vec<String> = (0..3).map(|n| format!("record {n}")).collect();
    cluster.produce(0, &records[..1]).await;
    cluster.valve(leader).hold();
    cluster.produce(1, &records[1..2]).await;
    assert_eq!(cluster.leader().await, leader, "acked by its followers' disks");
    let term = cluster.partition(leader).leadership().borrow().term;

    // All nodes lose power. The leader returns first, well within its lease.
    for id in cluster.ids() {
        cluster.cut_power(id).await;
    }
    cluster.restart(leader).await;
    let mut back = cluster.partition(leader).leadership();
    let now = *timeout(TIMEOUT, back.wait_for(|now| now.term >= term)).await.unwrap().unwrap();
    assert_ne!(now.role, Role::Leader, "it leads again without its last record");
    let others: BTreeSet<NodeId> = cluster.worlds.keys().copied().collect();
    for id in others {
        if id != leader {
            cluster.restart(id).await;
        }
    }
    cluster.produce(2, &records[2..]).await;
    for id in cluster.ids() {
        assert_eq!(cluster.read(id, Offset(3)).await, records, "on node {id}");
    }
}

/// openraft waits an election timeout for a dead transfer target, and rejects writes meanwhile.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn transfer_to_a_dead_voter_ends_and_writes_go_on() {
    let mut cluster = Cluster::simulated(3, Timings::Patient).await;
    let leader = cluster.leader().await;
    cluster.produce(0, &["record 0".to_owned()]).await;
    let target = *cluster.ids().iter().find(|id| **id != leader).unwrap();
    cluster.kill(target).await;
    let moved = cluster.partition(leader).transfer_leader(target);
    // Either the transfer is rejected, or the target's death was not known yet and the third node
    // takes over.
    let moved = timeout(TIMEOUT, moved).await.expect("it ends");
    cluster.produce(1, &["record 1".to_owned()]).await;
    let now = cluster.leader().await;
    assert_ne!(now, target);
    assert!(moved.is_ok() || now == leader, "refused, and yet node {now} leads: {moved:?}");
}

/// The target falls silent after it passed the liveness and catch-up checks. Only an election by
/// another voter can end the transfer.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn transfer_to_a_voter_that_falls_silent_is_ended_by_another_one() {
    let cluster = Cluster::simulated(3, Timings::Patient).await;
    let leader = cluster.leader().await;
    cluster.produce(0, &["record 0".to_owned()]).await;
    let others: Vec<NodeId> = cluster.ids().into_iter().filter(|id| *id != leader).collect();
    let (target, third) = (others[0], others[1]);
    let status = || cluster.partition(leader).raft_status();
    until("all followers have the whole log", || {
        let now = status();
        let matched = |id: &NodeId| now.matched.get(id).copied().flatten();
        others.iter().all(|id| matched(id) == now.last.map(|last| last.index))
    })
    .await;

    // The failure timeout is long, so the target still counts as alive when the transfer begins.
    cluster.silence(target);
    let moved = cluster.partition(leader).transfer_leader(target);
    let moved = timeout(TIMEOUT, moved).await.expect("it ends");
    cluster.produce(1, &["record 1".to_owned()]).await;
    assert_eq!(cluster.leader().await, third);
    moved.expect("leadership has moved, if not to whom it was meant for");
    for id in [leader, third] {
        assert_eq!(cluster.read(id, Offset(2)).await, ["record 0", "record 1"], "on node {id}");
    }
}

/// The transfer request reaches no follower. They must still replace the leader, even while it
/// keeps being asked to confirm reads.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_whose_transfer_reached_nobody_is_replaced_while_reads_go_on() {
    let cluster = Cluster::cuttable(Timings::Usual).await;
    let leader = cluster.leader().await;
    let resigned = cluster.partition(leader);
    let others: Vec<NodeId> = cluster.ids().into_iter().filter(|id| *id != leader).collect();
    until("the target has the whole log", || {
        let now = resigned.raft_status();
        now.matched.get(&others[0]).copied().flatten() == now.last.map(|last| last.index)
    })
    .await;
    let cut_leader = |is_cut| others.iter().for_each(|id| cluster.cut(leader, *id, is_cut));
    cluster.cut(others[0], others[1], true);
    cut_leader(true);
    resigned.transfer_leader(others[0]).await.unwrap_err();

    let record = ["record 0".to_owned()];
    let reads = async {
        loop {
            let _confirmed = resigned.linearize().await;
            sleep(Duration::from_millis(5)).await;
        }
    };
    cut_leader(false);
    tokio::select! {
        () = reads => {}
        _ = cluster.produce(0, &record) => {}
    }
}

/// One connection per Raft group and peer would add up to thousands.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_groups_share_two_connections_per_ordered_pair_of_nodes() {
    const GROUPS: u32 = 20;
    let cluster = Cluster::simulated(3, Timings::Usual).await;
    cluster.leader().await;
    let voters: Vec<NodeId> = cluster.ids().into_iter().collect();
    for group in 1..=GROUPS {
        let group = RaftGroupId::new(TopicId(0xfeed << 100), PartitionId(group));
        let mut replicas = Vec::new();
        for (id, running) in cluster.running.iter().rev() {
            let config = PartitionConfig::default();
            let first = *id == voters[0];
            let bootstrap = if first { Bootstrap::Leads } else { Bootstrap::Follows };
            let opened = running.node.open_partition(group, &voters, config, bootstrap);
            replicas.push(opened.await.unwrap());
        }
        until("the group has a leader", || {
            replicas.iter().any(|replica| replica.leadership().borrow().ready)
        })
        .await;
    }
    for (id, world) in &cluster.worlds {
        assert_eq!(world.open.load(Ordering::Relaxed), 2 * (voters.len() - 1), "of node {id}");
    }
}

/// The followers keep committing while the leader's disk hangs, so the node must detect the hang
/// itself.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_hanging_disk_is_detected_and_writes_are_rejected() {
    let cluster = Cluster::start(3, PartitionConfig::default()).await;
    cluster.produce(0, &["a".to_owned()]).await;
    let leader = cluster.leader().await;
    let node = &cluster.running[&leader].node;
    assert_eq!(node.space(), DiskSpace::Enough);
    cluster.valve(leader).hold();
    cluster.produce(1, &["b".to_owned()]).await;
    until("the disk counts as one that hangs", || node.space() == DiskSpace::Hangs).await;
    let batch = batch(2, &["c".to_owned()]);
    let refused = cluster.partition(leader).enqueue(
        batch.clone(),
        Info::read(&batch).unwrap(),
        FirstSequence::Zero,
        (),
    );
    assert!(matches!(refused, Err(ProposeError::DiskHangs)), "{refused:?}");
    cluster.valve(leader).release();
    until("it answers again", || node.space() == DiskSpace::Enough).await;
    cluster.produce(2, &["c".to_owned()]).await;
    assert_eq!(cluster.read(leader, Offset(3)).await, ["a", "b", "c"]);
}

/// The leader hands over once, to the voter that reaches both. The follower that was cut off never
/// deposes a leader, not even when it reconnects.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cut_between_a_leader_and_a_follower_costs_one_transfer() {
    let cluster = Cluster::cuttable(Timings::Usual).await;
    let leader = cluster.leader().await;
    let term = cluster.partition(leader).leadership().borrow().term;
    // Pick the follower that would be first to take over.
    let ids: Vec<NodeId> = cluster.ids().into_iter().collect();
    let next = ids.iter().position(|id| *id == leader).map(|at| ids[(at + 1) % ids.len()]).unwrap();
    let third = ids.iter().copied().find(|id| ![leader, next].contains(id)).unwrap();
    let leadership = || *cluster.partition(third).leadership().borrow();
    let mut sequence = 0;
    for is_cut in [true, false] {
        cluster.cut(leader, next, is_cut);
        let since = Instant::now();
        while since.elapsed() < Duration::from_secs(3) || leadership().role != Role::Leader {
            assert!(since.elapsed() < Duration::from_secs(60), "the leader does not hand over");
            cluster.produce(sequence, &[format!("record {sequence}")]).await;
            sequence += 1;
        }
        assert_eq!(cluster.read(next, Offset(sequence as u64)).await.len(), sequence as usize);
    }
    assert_eq!((leadership().role, leadership().term), (Role::Leader, Term(term.0 + 1)));
}

/// openraft gives a restarted follower's leader a new lease. Here that leader is up again, but has
/// lost entries and cannot win.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restarted_followers_do_not_wait_for_the_lease_of_a_leader_that_cannot_win() {
    let mut cluster = Cluster::simulated(3, Timings::Patient).await;
    let leader = cluster.leader().await;
    cluster.valve(leader).hold();
    cluster.produce(0, &["record 0".to_owned()]).await;
    let followers: Vec<NodeId> = cluster.ids().into_iter().filter(|id| *id != leader).collect();
    for id in cluster.ids() {
        cluster.cut_power(id).await;
    }
    for id in [leader].iter().chain(&followers) {
        cluster.restart(*id).await;
    }
    assert_eq!(cluster.produce(1, &["record 1".to_owned()]).await, Offset(1));
}

/// The election must not wait for the election timeout, which is at least 20 s in this test.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_is_led_as_soon_as_a_majority_is_back() {
    for is_the_leader_back in [true, false] {
        let mut cluster = Cluster::simulated(3, Timings::Patient).await;
        cluster.produce(0, &["record 0".to_owned()]).await;
        let leader = cluster.leader().await;
        let other = cluster.ids().into_iter().find(|id| *id != leader).unwrap();
        cluster.kill(other).await;
        cluster.produce(1, &["record 1".to_owned()]).await;
        cluster.kill(leader).await;
        cluster.restart(if is_the_leader_back { leader } else { other }).await;
        timeout(Duration::from_secs(10), cluster.leader()).await.expect("somebody leads");
        assert_eq!(cluster.produce(2, &["record 2".to_owned()]).await, Offset(2));
    }
}
