//! Turns on the features of the Raft node, each once the cluster's feature level allows it.

use std::sync::Arc;

use tidelog_types::FeatureLevel;

use crate::Core;
use crate::cluster::Cluster;

/// Completes when all features are on, or the broker stops.
pub(crate) async fn enable(core: Arc<Core>, cluster: Arc<Cluster>) {
    // An older version would ignore the journal and lose its entries.
    if reaches(&cluster, FeatureLevel::JOURNAL).await {
        cluster.node.enable_journal(core.config.journal.partitions_min as usize);
    }
    // An older version would forget producers that can still retry.
    if reaches(&cluster, FeatureLevel::PRODUCERS).await {
        cluster.node.set_producers_max(core.config.limits.producers_per_partition);
    }
    // An older version would install a snapshot without its records.
    if reaches(&cluster, FeatureLevel::MERGING).await {
        cluster.node.enable_merging();
    }
    // An older version could not replay the journal.
    if reaches(&cluster, FeatureLevel::JOURNAL_REUSE).await {
        cluster.node.enable_journal_reuse();
    }
}

async fn reaches(cluster: &Cluster, level: FeatureLevel) -> bool {
    cluster.machine_changes().wait_for(|machine| machine.feature_level() >= level).await.is_ok()
}
