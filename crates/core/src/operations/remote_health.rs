//! Asks another broker for the cluster's health.

use std::time::Duration;

use tidelog_proto::v1::{ClusterHealthRequest, ClusterHealthResponse};
use tidelog_types::BrokerId;
use tracing::debug;

use crate::cluster::Cluster;

/// The other broker may survey all brokers twice before it responds.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(2_500);

/// Asks a broker whose storage works. The controller is preferred, because it has the latest metadata.
pub(super) async fn ask_sound_broker(cluster: &Cluster) -> Option<ClusterHealthResponse> {
    let (failures, cuts) = (cluster.storage_failures(), cluster.node.cut_links());
    let is_cut_off = |id: BrokerId| cuts.iter().any(|(one, other)| id == *one || id == *other);
    let controller = cluster.controller().map(|node| node.broker);
    let sound = cluster.live_brokers().into_iter().filter(|id| !failures.contains_key(id));
    ask_broker(cluster, sound.min_by_key(|id| (is_cut_off(*id), Some(*id) != controller))?).await
}

/// Returns `None` if `broker` is this one or is unreachable.
pub(super) async fn ask_broker(
    cluster: &Cluster,
    broker: BrokerId,
) -> Option<ClusterHealthResponse> {
    if broker == cluster.me.broker || !cluster.live_brokers().contains(&broker) {
        return None;
    }
    let health = cluster.forward(broker, &ClusterHealthRequest {}, RESPONSE_TIMEOUT).await;
    health.inspect_err(|err| debug!(%broker, %err, "cannot ask another broker for the health")).ok()
}
