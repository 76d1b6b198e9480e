//! A voter whose broker has returned as a new incarnation.

use tidelog_raft::PeerStatus;
use tidelog_types::NodeId;

use crate::cluster::{Cluster, until};

/// A node that starts after the replacement has no address at which it could find the voter dead.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replaced_voter_counts_as_dead_without_a_connection_attempt() {
    let mut cluster = Cluster::replicated().await;
    let [first, second, old] = [1, 2, 3].map(|broker| NodeId::new(broker, 1));
    for id in [first, second, old] {
        cluster.kill(id).await;
    }
    cluster.replaced.insert(old);
    for id in [first, second] {
        cluster.restart(id).await;
    }
    let liveness = cluster.running[&cluster.leader().await].node.liveness_changes();
    until("it is dead", || liveness.borrow().get(&old) == Some(&PeerStatus::Dead)).await;
}
