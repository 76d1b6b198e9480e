//! Drains the brokers that an unsafe recovery has declared permanently lost.

use std::collections::BTreeSet;

use tidelog_metadata::Command;
use tidelog_types::{BrokerId, CollectTree, NodeId};
use tokio::time::Instant;
use tracing::{info, warn};

use super::PROPOSE_TIMEOUT;
use crate::cluster::Cluster;

/// The registered brokers that an operator declared permanently lost, in an unsafe recovery.
pub(super) fn declared_lost(cluster: &Cluster) -> BTreeSet<BrokerId> {
    let (machine, out) = (cluster.machine(), cluster.node.lost());
    let is_known = |node: &&NodeId| machine.broker(node.broker).is_some_and(|b| b.node() == **node);
    out.iter().filter(is_known).map(|node| node.broker).collect_tree()
}

/// Marks the brokers that an operator declared lost as draining, once enough other brokers can take
/// their replicas. The mark is stored in the metadata, so it also reaches a later controller that
/// never heard of the loss.
pub(super) async fn mark_draining(cluster: &Cluster, declared_lost: &BTreeSet<BrokerId>) {
    for broker in declared_lost.iter().copied() {
        let machine = cluster.machine();
        if machine.broker(broker).is_none_or(|known| known.is_draining) {
            continue;
        }
        let command = Command::DrainBroker { broker, draining: true };
        if machine.dry_run(&command, cluster.node.now()).is_err() {
            continue;
        }
        match cluster.propose(&command, Instant::now() + PROPOSE_TIMEOUT).await {
            Ok(_) => info!(%broker, "started draining a broker that was declared permanently lost"),
            Err(err) => {
                warn!(%err, %broker, "failed to start draining a broker that was declared permanently lost, retrying")
            }
        }
    }
}
