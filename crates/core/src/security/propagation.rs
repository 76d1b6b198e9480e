//! Confirms that the other brokers have applied a change to the metadata, such as a revoked token.

use std::time::Duration;

use futures_util::future::join_all;
use tidelog_proto::v1::AwaitMetadataRequest;
use tidelog_types::BrokerId;

use crate::Core;
use crate::cluster::Cluster;

/// How long a broker may take to confirm a change.
pub(crate) const CONFIRM_TIMEOUT: Duration = Duration::from_secs(2);

/// Waits until all brokers use the tables that this broker has applied. Returns the ids of those
/// that are down or did not confirm in time.
pub(crate) async fn confirm(core: &Core, cluster: &Cluster) -> Vec<u32> {
    core.security.update(cluster);
    let (machine, dead) = (cluster.machine(), &cluster.dead_brokers());
    let request = &AwaitMetadataRequest { index: machine.applied().unwrap_or_default().index.0 };
    let unconfirmed = async |id: BrokerId| {
        let failed =
            dead.contains(&id) || cluster.forward(id, request, CONFIRM_TIMEOUT).await.is_err();
        failed.then_some(id.0)
    };
    let others: Vec<_> =
        machine.brokers().map(|it| it.id).filter(|id| *id != cluster.me.broker).collect();
    join_all(others.into_iter().map(unconfirmed)).await.into_iter().flatten().collect()
}
