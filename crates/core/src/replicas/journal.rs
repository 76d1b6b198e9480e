//! Turns on the broker's journal for small writes, once the cluster's feature level allows it.

use std::sync::Arc;

use tidelog_types::FeatureLevel;

use crate::cluster::Cluster;
use crate::config::JournalConfig;

/// Enables the journal once the cluster has reached its feature level. Below that level, the
/// broker may be downgraded to a version that would ignore the journal and lose its entries.
pub(crate) async fn enable(cluster: Arc<Cluster>, config: JournalConfig) {
    let mut changes = cluster.machine_changes();
    while changes.borrow_and_update().feature_level() < FeatureLevel::JOURNAL {
        if changes.changed().await.is_err() {
            return;
        }
    }
    cluster.node.enable_journal(config.partitions_min as usize);
}
