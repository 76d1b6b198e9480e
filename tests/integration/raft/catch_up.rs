//! What a leader sends to a follower that returns with a backlog.

use tidelog_types::Offset;

use crate::cluster::{Cluster, Timings, until};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backlog_is_sent_only_after_the_follower_has_opened_its_replica() {
    let mut cluster = Cluster::simulated(3, Timings::Patient).await;
    // The second record is larger than a new link's window.
    let records = ["small".to_owned(), "x".repeat(512 * 1024)];
    cluster.produce(0, &records[..1]).await;
    let leader = cluster.leader().await;
    let followers: Vec<_> = cluster.ids().into_iter().filter(|id| *id != leader).collect();
    let [returning, other] = followers.try_into().unwrap();
    cluster.read(returning, Offset(1)).await;
    cluster.kill(returning).await;
    cluster.produce(1, &records[1..]).await;

    // The leader's counters include every follower, so only the returning one may be reachable.
    cluster.kill(other).await;
    let node = cluster.running[&leader].node.clone();
    until("the leader has no connection", || node.live() == [leader].into()).await;

    let await_empty_requests = async |count| {
        let expected = node.stats().commit_requests + count;
        until("the leader sends empty requests", || node.stats().commit_requests >= expected).await;
    };
    let while_closed = async || {
        // Skip the first attempts: openraft may start with an empty request of its own, and a new
        // connection has no window until its first probe returns.
        await_empty_requests(3).await;
        let entry_requests = node.stats().entry_requests;
        await_empty_requests(2).await;
        assert_eq!(node.stats().entry_requests, entry_requests);
    };
    cluster.restart_in_steps(returning, while_closed).await;

    assert!(cluster.read(returning, Offset(2)).await == records, "the records differ");
}
