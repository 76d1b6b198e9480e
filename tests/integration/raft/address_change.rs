//! A node that comes back at another address.

use tidelog_raft::Bootstrap;
use tidelog_types::{NodeId, Offset};

use crate::cluster::{Cluster, until};

/// The leader knows only the old address, and the broker cannot register its new one until the
/// leader reaches it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn peers_find_a_moved_node_at_its_advertised_address() {
    let mut cluster = Cluster::reserved(3).await;
    let nodes = [1, 2, 3].map(|broker| NodeId::new(broker, 1));
    for node in nodes {
        let bootstrap = if node == nodes[0] { Bootstrap::Leads } else { Bootstrap::Follows };
        cluster.open(node, bootstrap).await;
    }
    let leader = cluster.leader().await;
    let moved = *nodes.iter().find(|node| **node != leader).unwrap();
    cluster.kill(moved).await;
    cluster.produce(0, &["written meanwhile".to_owned()]).await;

    cluster.restart_elsewhere(moved).await;
    until("the leader reaches it", || cluster.running[&leader].node.live().contains(&moved)).await;
    assert_eq!(cluster.read(moved, Offset(1)).await, ["written meanwhile"]);
}
