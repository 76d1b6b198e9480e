//! A leader whose outgoing connections are dropped, while the other nodes still reach it.

use crate::cluster::{Cluster, Timings, until};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_cannot_connect_is_replaced_and_gets_no_leadership_back() {
    // With these timings, no election timeout expires during the test.
    let cluster = Cluster::cuttable(Timings::Patient).await;
    cluster.produce(0, &["before".to_owned()]).await;
    let isolated = cluster.leader().await;
    cluster.block_outgoing(isolated, true);

    let is_leader = |id| cluster.partition(id).leadership().borrow().ready;
    until("the isolated node follows another", || !is_leader(isolated)).await;
    cluster.produce(1, &["during".to_owned()]).await;
    let leader = cluster.leader().await;
    let refused = cluster.partition(leader).transfer_leader(isolated).await.unwrap_err();
    assert!(refused.to_string().contains("cannot connect to a majority"), "{refused}");

    let others = cluster.ids().into_iter().filter(|id| *id != isolated);
    let expected: Vec<_> = others.map(|id| (isolated.broker, id.broker)).collect();
    let all_report = |expected: &[_]| {
        cluster.running.values().all(|running| {
            let links = running.node.one_way_links();
            links.iter().map(|link| (link.from, link.to)).eq(expected.iter().copied())
        })
    };
    until("every node names both broken directions", || all_report(&expected)).await;

    cluster.block_outgoing(isolated, false);
    let voters = Vec::from_iter(cluster.ids());
    let node = &cluster.running[&leader].node;
    until("the links work again", || all_report(&[]) && node.reaches_quorum(isolated, &voters))
        .await;
    cluster.transfer_to(isolated).await;
}
