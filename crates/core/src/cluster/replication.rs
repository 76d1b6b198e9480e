//! Which replicas of a partition are complete and current. Health, metrics, topic descriptions and
//! Kafka's in-sync replicas all report this one result.

use std::collections::BTreeSet;

use tidelog_metadata::{Machine, Partition};
use tidelog_raft::Role;
use tidelog_types::{BrokerId, RaftGroupId, canary};

use super::Cluster;
use super::hosted::Replica;

#[derive(Debug, Default)]
pub(crate) struct Replication {
    /// The live voters that have every committed record.
    pub(crate) in_sync: Vec<BrokerId>,
    /// The live voters that lag, have lost records or their disk, or are out of service.
    pub(crate) out_of_sync: Vec<BrokerId>,
    factor: usize,
}

impl Replication {
    /// Only voters count. A learner neither replaces a lost replica, nor causes under-replication if it fails.
    pub(crate) const fn is_under_replicated(&self) -> bool {
        self.in_sync.len() < self.factor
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
        let mut replication =
            Replication { factor: partition.replicas.len(), ..Replication::default() };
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
        if canary!(LearnerCountsAsReplica) {
            replication.in_sync.extend(machine.arriving(partition));
        }
        replication
    }

    /// Returns a check whether a replica of this broker shows that its partition has no working leader.
    pub(crate) fn leaderless_check(&self) -> impl Fn(&Replica) -> bool {
        let (machine, live) = (self.machine(), self.running_brokers());
        let stopped = self.stopped_brokers(&live);
        // With failed storage, this broker learns neither of new leaders nor of its replicas' removal.
        let is_current = !self.has_failed_storage();
        move |replica| {
            // A learner or a removed replica may not know the leader of a healthy partition.
            let stored = machine.partition(replica.group);
            let Some(partition) = stored.filter(|stored| stored.voters.contains(&self.me)) else {
                return false;
            };
            match replica.leadership().filter(|_| is_current && !replica.is_out_of_service()) {
                _ if replica.is_writable() => false,
                // A leader that loses its quorum does not step down, but it stops serving.
                Some(now) if now.role == Role::Leader => true,
                // A follower that cannot reach a quorum starts no new term, so it still names its old leader.
                Some(now) => {
                    !now.leader.is_some_and(|node| can_lead(node.broker, partition, &stopped))
                }
                // This replica follows no leader, but the others may.
                None => {
                    let others =
                        self.replication(&machine, &live, replica.group, partition).in_sync;
                    !partition
                        .has_majority(|node| *node != self.me && others.contains(&node.broker))
                }
            }
        }
    }

    /// The last known controller, unless it or a majority of the metadata's voters is down.
    pub(crate) fn possible_controller(&self) -> Option<BrokerId> {
        let stopped = self.stopped_brokers(&self.running_brokers());
        let voters = self.metadata.raft_status().voters;
        let running = voters.iter().filter(|node| !stopped.contains(&node.broker)).count();
        let controller = self.controller()?.broker;
        (!stopped.contains(&controller) && running * 2 > voters.len()).then_some(controller)
    }

    /// The brokers that are known to be down. Unlike the absence from [`Cluster::running_brokers`], this
    /// leaves out those that have not been probed yet.
    pub(crate) fn stopped_brokers(&self, running: &BTreeSet<BrokerId>) -> Vec<BrokerId> {
        let mut dead = self.dead_brokers();
        dead.retain(|id| !running.contains(id));
        dead
    }
}

/// Whether the last known `leader` can still be the leader while the `stopped` brokers are down.
pub(crate) fn can_lead(leader: BrokerId, partition: &Partition, stopped: &[BrokerId]) -> bool {
    !stopped.contains(&leader) && partition.has_majority(|node| !stopped.contains(&node.broker))
}
