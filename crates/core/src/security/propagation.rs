//! Confirms that the other brokers have applied a change to the metadata, such as a revoked token.

use std::time::Duration;

use tidelog_proto::v1::AwaitMetadataRequest;

use crate::Core;
use crate::cluster::Cluster;

/// How long a broker may take to confirm a change.
pub(crate) const CONFIRM_TIMEOUT: Duration = Duration::from_secs(2);

/// Waits until all brokers use the tables that this broker has applied. Returns the ids of those
/// that are down or did not confirm in time.
pub async fn confirm(core: &Core, cluster: &Cluster) -> Vec<u32> {
    core.security.update(cluster);
    let (machine, dead) = (cluster.machine(), &cluster.dead_brokers());
    let request = &AwaitMetadataRequest { index: machine.applied().unwrap_or_default().index.0 };
    let alive =
        Vec::from_iter(machine.brokers().map(|broker| broker.id).filter(|id| !dead.contains(id)));
    let silent = cluster.ask_all(alive, request, CONFIRM_TIMEOUT).await.silent;
    let brokers = machine.brokers().map(|broker| broker.id);
    brokers.filter(|id| dead.contains(id) || silent.contains_key(id)).map(|id| id.0).collect()
}
