//! Which replicas of a partition are complete and current. Health, metrics, topic descriptions and
//! Kafka's in-sync replicas all report this one result.

use std::collections::BTreeSet;

use tidelog_metadata::{Machine, Partition};
use tidelog_types::{BrokerId, RaftGroupId};

use super::Cluster;

#[derive(Debug, Default)]
pub(crate) struct Replication {
    /// The live voters that have every committed record.
    pub(crate) in_sync: Vec<BrokerId>,
    /// The live voters that lag, have lost records or their disk, or are out of service.
    pub(crate) out_of_sync: Vec<BrokerId>,
    has_dead_replica: bool,
}

impl Replication {
    pub(crate) const fn is_under_replicated(&self) -> bool {
        self.has_dead_replica || !self.out_of_sync.is_empty()
    }
}

impl Cluster {
    pub(crate) fn replication(
        &self,
        machine: &Machine,
        live: &BTreeSet<BrokerId>,
        group: RaftGroupId,
        partition: &Partition,
    ) -> Replication {
        let has_dead_replica = partition.replicas.iter().any(|id| !live.contains(id));
        let mut replication = Replication { has_dead_replica, ..Replication::default() };
        // The heartbeats report this broker's own quarantines too, but a moment later.
        let is_quarantined =
            || self.hosted.find(group).is_some_and(|replica| replica.leadership().is_none());
        for node in partition.voters.iter().copied().filter(|node| live.contains(&node.broker)) {
            let is_behind = machine.has_removed(node)
                || self.node.is_lagging(group, node)
                || node == self.me && is_quarantined();
            match is_behind {
                true => replication.out_of_sync.push(node.broker),
                false => replication.in_sync.push(node.broker),
            }
        }
        replication
    }
}
