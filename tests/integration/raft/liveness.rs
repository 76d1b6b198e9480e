//! Coalesced heartbeats replace those of each Raft group, without hiding a failure.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use tidelog_raft::{Bootstrap, PartitionConfig};
use tidelog_types::{LogIndex, NodeId, Offset, PartitionId, RaftGroupId, TopicId};
use tokio::time::{sleep, timeout};

use crate::cluster::{Cluster, TIMEOUT, Timings, until};
use crate::quiescence::{LONG, sleeps, terms};

/// More Raft groups than a node has recovery slots.
const MANY: u32 = 150;

/// Returns a quiesced cluster with one record, its leader and its followers.
async fn settled() -> (Cluster, NodeId, Vec<NodeId>) {
    let cluster = Cluster::quiescing(3).await;
    cluster.produce(0, &["record 0".to_owned()]).await;
    sleeps(&cluster).await;
    let leader = cluster.leader().await;
    let followers = cluster.ids().into_iter().filter(|id| *id != leader).collect();
    (cluster, leader, followers)
}

fn heartbeats(cluster: &Cluster, leader: NodeId) -> u64 {
    cluster.running[&leader].node.stats().heartbeat_requests
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_active_leader_needs_no_heartbeats_of_its_own() {
    let mut cluster = Cluster::reserved(3).await;
    cluster.sleep_after = Some(Duration::from_secs(3_600));
    cluster.start_all().await;
    cluster.produce(0, &["record 0".to_owned()]).await;
    let leader = cluster.leader().await;
    sleep(LONG).await;
    let before = (heartbeats(&cluster, leader), terms(&cluster));
    sleep(LONG).await;
    assert_eq!((heartbeats(&cluster, leader), terms(&cluster)), before);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn neither_a_read_nor_a_starting_follower_wakes_a_current_partition() {
    let (mut cluster, leader, followers) = settled().await;
    sleep(LONG).await;
    let before = heartbeats(&cluster, leader);
    cluster.kill(followers[0]).await;
    cluster.partition(leader).linearize().await.unwrap();
    cluster.restart(followers[0]).await;
    sleeps(&cluster).await;
    assert_eq!(heartbeats(&cluster, leader), before);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_was_just_cut_off_confirms_no_read() {
    let (cluster, leader, _) = settled().await;
    cluster.silence(leader);
    timeout(TIMEOUT, cluster.partition(leader).linearize()).await.unwrap().unwrap_err();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn late_confirmations_stop_a_leader_from_serving_but_start_no_heartbeats() {
    let (cluster, leader, _) = settled().await;
    let before = heartbeats(&cluster, leader);
    cluster.silence(leader);
    // The bound is 2 s. A leader that took its silent peers to be busy would serve for over 7 s.
    let mut leadership = cluster.partition(leader).leadership();
    timeout(Duration::from_secs(6), leadership.wait_for(|now| !now.ready)).await.unwrap().unwrap();
    assert_eq!(heartbeats(&cluster, leader), before);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn live_nodes_without_their_replicas_do_not_confirm_a_leader() {
    let (cluster, leader, followers) = settled().await;
    let partition = cluster.partition(leader);
    for follower in followers {
        cluster.running[&follower]
            .node
            .delete_replica(partition.group(), LogIndex::ZERO)
            .await
            .unwrap();
    }
    until("the leader stops serving", || !partition.leadership().borrow().ready).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_has_stopped_on_a_live_node_is_replaced() {
    let (mut cluster, leader, _) = settled().await;
    cluster.delete_replica(leader).await;
    assert_eq!(cluster.produce(1, &["record 1".to_owned()]).await, Offset(1));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_idle_leader_refills_a_follower_that_lost_acked_entries() {
    let (mut cluster, _, followers) = settled().await;
    cluster.delete_replica(followers[0]).await;
    cluster.take_up(followers[0], Bootstrap::Over).await;
    assert_eq!(cluster.read(followers[0], Offset(1)).await, ["record 0"]);
    sleeps(&cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_node_knows_of_a_follower_that_lacks_one_old_entry() {
    let (cluster, leader, followers) = settled().await;
    let group = cluster.partition(leader).group();
    let reports =
        |voter| cluster.running.values().filter(|one| one.node.is_lagging(group, voter)).count();
    cluster.valve(followers[0]).hold();
    cluster.produce(1, &["record 1".to_owned()]).await;
    until("all nodes report the lag", || reports(followers[0]) == 3).await;
    assert_eq!(reports(followers[1]), 0);
    cluster.valve(followers[0]).release();
    until("no node reports it", || reports(followers[0]) == 0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lagging_follower_is_still_reported_after_its_leader_loses_the_connection() {
    let cluster = Cluster::cuttable(Timings::Patient).await;
    cluster.produce(0, &["record 0".to_owned()]).await;
    // A quorum's ack is not enough: the third node may still be starting, or campaigning.
    for id in cluster.ids() {
        assert_eq!(cluster.read(id, Offset(1)).await, ["record 0"]);
    }
    let leader = cluster.leader().await;
    let followers = Vec::from_iter(cluster.ids().into_iter().filter(|id| *id != leader));
    let observer = &cluster.running[&followers[1]].node;
    cluster.valve(followers[0]).hold();
    cluster.produce(1, &["record 1".to_owned()]).await;
    until("the lag is reported", || observer.is_lagging(cluster.group, followers[0])).await;
    cluster.cut(leader, followers[0], true);
    until("it seems dead", || !cluster.running[&leader].node.live().contains(&followers[0])).await;
    sleep(Duration::from_millis(1_500)).await;
    assert!(observer.is_lagging(cluster.group, followers[0]));
    cluster.valve(followers[0]).release();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_that_has_had_no_request_since_its_restart_can_take_over() {
    let (mut cluster, leader, followers) = settled().await;
    sleep(LONG).await;
    // If the target does not take over, the leader asks the other follower first.
    cluster.kill(followers[1]).await;
    cluster.restart(followers[1]).await;
    sleeps(&cluster).await;
    cluster.partition(leader).transfer_leader(followers[1]).await.unwrap();
    assert_eq!(cluster.leader().await, followers[1]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_whose_proposals_are_stuck_must_send_its_own_heartbeats() {
    let (cluster, leader, followers) = settled().await;
    followers.iter().for_each(|follower| cluster.valve(*follower).hold());
    let _first = cluster.enqueue(leader, 1).await;
    let last = || cluster.partition(followers[0]).raft_status().last;
    until("the entry is proposed", || last() > cluster.partition(leader).raft_status().committed)
        .await;
    let _second = cluster.enqueue(leader, 2).await;
    let before = heartbeats(&cluster, leader);
    until("the leader has left the list", || heartbeats(&cluster, leader) > before + 2).await;
    followers.iter().for_each(|follower| cluster.valve(*follower).release());
}

/// Nodes that start together all campaign, so a late one can depose the winner and then lose.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn competing_first_elections_need_no_election_timeout() {
    join_all((0..10).map(async |_| {
        let cluster = Cluster::simulated(5, Timings::Patient).await;
        assert_eq!(cluster.produce(0, &["record 0".to_owned()]).await, Offset(0));
    }))
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_is_unfit_to_lead_until_it_has_opened_its_replicas() {
    let (cluster, leader, followers) = settled().await;
    let is_unfit = || cluster.running[&leader].node.unfit_to_lead().contains(&followers[0]);
    for is_opening in [true, false] {
        cluster.running[&followers[0]].node.set_opening(is_opening);
        until("the leader knows", || is_unfit() == is_opening).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_whose_flushes_take_a_second_is_slow() {
    let (cluster, leader, followers) = settled().await;
    let valve = cluster.valve(followers[0]);
    valve.hold();
    let mut sequences = 1..100;
    while !cluster.running[&leader].node.slow().contains(&followers[0]) {
        cluster.produce(sequences.next().expect("the node is slow"), &["record".to_owned()]).await;
        sleep(Duration::from_secs(1)).await;
        valve.let_through();
    }
    assert!(cluster.running[&leader].node.unfit_to_lead().contains(&followers[0]));
    valve.release();
}

fn many() -> impl Iterator<Item = RaftGroupId> {
    (0..MANY).map(|number| RaftGroupId::new(TopicId(7 << 100), PartitionId(number)))
}

async fn open_many(cluster: &Cluster, bootstraps: &[(NodeId, Bootstrap)]) {
    let voters = Vec::from_iter(cluster.ids());
    for group in many() {
        for (id, bootstrap) in bootstraps {
            let node = &cluster.running[id].node;
            node.open_partition(group, &voters, PartitionConfig::default(), *bootstrap)
                .await
                .unwrap();
        }
    }
}

/// Waits until all replicas have quiesced, and returns how many partitions each node leads.
async fn leaders_of_many(cluster: &Cluster) -> BTreeMap<NodeId, u32> {
    let led = || {
        let leads = |id, group| {
            cluster.running[&id].node.partition(group).unwrap().leadership().borrow().ready
        };
        BTreeMap::from_iter(
            cluster
                .ids()
                .into_iter()
                .map(|id| (id, many().filter(|group| leads(id, *group)).count() as u32)),
        )
    };
    let is_quiesced =
        || cluster.running.values().all(|one| one.node.stats().groups_asleep > MANY as usize);
    until("all partitions quiesce", || led().values().sum::<u32>() == MANY && is_quiesced()).await;
    led()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_leaderships_spread_over_the_survivors_and_stay_when_the_node_returns() {
    let (mut cluster, first, others) = settled().await;
    open_many(
        &cluster,
        &[
            (others[0], Bootstrap::Follows),
            (others[1], Bootstrap::Follows),
            (first, Bootstrap::Leads),
        ],
    )
    .await;
    leaders_of_many(&cluster).await;
    cluster.kill(first).await;
    let led = leaders_of_many(&cluster).await;
    assert!(led.values().all(|count| *count >= MANY / 5), "{led:?}");
    cluster.restart(first).await;
    open_many(&cluster, &[(first, Bootstrap::Over)]).await;
    assert_eq!(leaders_of_many(&cluster).await[&first], 0);
}
