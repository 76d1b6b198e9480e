//! Finds the brokers that have room for new replicas, and collects the planner's facts.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tidelog_metadata::plan::{Facts, Mark};
use tidelog_metadata::{Broker, Machine, Partition, REPLICATION_FACTOR_DEFAULT_MAX};
use tidelog_proto::v1::{DescribeReplicasRequest, DescribeReplicasResponse, HostedReplica};
use tidelog_raft::StorageFault;
use tidelog_types::{BrokerId, CollectTree, DiskUsage, PartitionId, RaftGroupId, Tree};

use super::Cluster;

/// How long another broker may take to list its replicas. After that, their peers' sizes must do.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// The facts for a plan, and the replicas that make no progress.
#[derive(Debug)]
pub(crate) struct Survey {
    pub(crate) facts: Facts,
    /// The new replicas that wait for disk space.
    pub(crate) waiting: BTreeSet<(RaftGroupId, BrokerId)>,
    /// The new replicas that are out of service.
    pub(crate) failed_copies: BTreeSet<(RaftGroupId, BrokerId)>,
    /// The voters that are out of service.
    pub(crate) out_of_service: BTreeSet<(RaftGroupId, BrokerId)>,
    pub(crate) failures: BTreeMap<BrokerId, StorageFault>,
    /// The metadata from before the brokers were asked.
    pub(crate) machine: Arc<Machine>,
    /// The brokers that have responded.
    pub(crate) respondents: BTreeSet<BrokerId>,
    /// How many voters have reported each partition's size.
    reports: BTreeMap<RaftGroupId, usize>,
}

impl Cluster {
    /// The disks of the live brokers, where their sizes are known.
    pub(crate) fn disks(&self) -> BTreeMap<BrokerId, DiskUsage> {
        self.node.disks().into_iter().map(|(node, usage)| (node.broker, usage)).collect_tree()
    }

    /// What this broker knows without asking the others. It includes no partition's size.
    pub(crate) fn local_facts(&self, machine: &Machine) -> Facts {
        let (reachable, faults) = (self.live_brokers(), self.node.storage_faults());
        let takes = |broker: &&Broker| {
            !broker.addresses.is_empty()
                && reachable.contains(&broker.id)
                && !faults.contains_key(&broker.node())
        };
        let takers =
            machine.eligible_brokers().filter(takes).map(|broker| broker.id).collect_tree();
        Facts {
            live: self.running_brokers(),
            failed: self.storage_failures().into_keys().collect_tree(),
            takers,
            disks: self.disks(),
            now: self.node.now(),
            ..Facts::default()
        }
    }

    /// The live brokers with a hung disk, no free inodes or a failed metadata replica.
    pub(crate) fn storage_failures(&self) -> BTreeMap<BrokerId, StorageFault> {
        let faults = self.node.storage_faults().into_iter().filter(|(_, fault)| fault.is_failure());
        faults.map(|(node, fault)| (node.broker, fault)).collect_tree()
    }

    pub(crate) fn has_failed_storage(&self) -> bool {
        self.storage_failures().contains_key(&self.me.broker)
    }

    /// Asks all live brokers for the sizes of their replicas. A partition's size is its largest replica's.
    pub(crate) async fn survey_replicas(&self) -> Survey {
        let (request, machine) = (DescribeReplicasRequest {}, self.machine());
        let replies = self.ask_all(self.live_brokers(), &request, RESPONSE_TIMEOUT).await;
        let mut responses = replies.responses;
        responses.insert(self.me.broker, self.describe_replicas().await);
        let mut survey = Survey {
            facts: self.local_facts(&machine),
            waiting: BTreeSet::new(),
            failed_copies: BTreeSet::new(),
            out_of_service: BTreeSet::new(),
            failures: self.storage_failures(),
            machine,
            respondents: responses.keys().copied().collect_tree(),
            reports: BTreeMap::new(),
        };
        for (id, response) in responses {
            // A probe can be older than the last copy or deletion, which the plan would then repeat.
            if let Some(disk) = survey.facts.disks.get_mut(&id) {
                disk.free = response.disk_free_bytes.unwrap_or(disk.free);
            }
            survey.facts.journals.insert(id, response.journal_bytes);
            response.replicas.iter().for_each(|replica| survey.add(id, replica));
            tokio::task::yield_now().await;
        }
        survey
    }

    /// Describes this broker's replicas.
    pub(crate) async fn describe_replicas(&self) -> DescribeReplicasResponse {
        let waiting = BTreeSet::from_items(self.node.waiting_for_space());
        let hosted = self.hosted.all().into_iter().map(|replica| HostedReplica {
            topic: replica.topic.to_string(),
            partition: replica.group.partition.0,
            log_bytes: replica.log_bytes(),
            copy_bytes: replica.partition().map_or(0, tidelog_raft::Partition::copy_bytes),
            out_of_service: replica.is_out_of_service(),
            waits_for_space: waiting.contains(&replica.group),
        });
        DescribeReplicasResponse {
            broker_id: self.me.broker.0,
            replicas: hosted.collect(),
            disk_free_bytes: self.node.measure_free_bytes().await,
            journal_bytes: self.node.journal_bytes(),
        }
    }

    /// The brokers that should get no replica of a new partition: the dead ones, and those with full disks
    /// as far as the others suffice for the replication `factor`.
    pub fn unsuitable_brokers(&self, factor: Option<u32>) -> Vec<BrokerId> {
        let (machine, dead) = (self.machine(), self.dead_brokers());
        let (low, disks) = (self.node.storage_faults(), self.disks());
        let host = |broker: &'_ Broker| {
            let is_high = |disk: &DiskUsage| disk.used() > Mark::High.on(disk, &machine);
            let fill = match (
                low.contains_key(&broker.node()),
                disks.get(&broker.id).is_some_and(is_high),
            ) {
                (true, _) => Fill::Full,
                (false, true) => Fill::High,
                (false, false) => Fill::Normal,
            };
            Host { id: broker.id, rack: broker.rack.clone(), fill }
        };
        let live = machine.eligible_brokers().filter(|broker| !dead.contains(&broker.id));
        let factor = factor.unwrap_or(REPLICATION_FACTOR_DEFAULT_MAX) as usize;
        let avoided = too_full(live.map(host).collect(), factor);
        dead.into_iter().chain(avoided).collect()
    }
}

impl Survey {
    /// Whether a partition may be larger than reported. A majority of its voters includes one with all
    /// committed records. A partition without a live majority cannot grow, and is never copied.
    pub(crate) fn is_size_in_doubt(&self, group: RaftGroupId) -> bool {
        let may_grow = |partition: &Partition| {
            partition.has_majority(|node| self.facts.live.contains(&node.broker))
        };
        !self.is_size_known(group) && self.machine.partition(group).is_none_or(may_grow)
    }

    pub(crate) fn known_sizes(&self) -> BTreeMap<RaftGroupId, u64> {
        let known = self.facts.bytes.iter().filter(|(group, _)| self.is_size_known(**group));
        known.map(|(group, bytes)| (*group, *bytes)).collect_tree()
    }

    /// Whether a majority of the voters has reported the size.
    fn is_size_known(&self, group: RaftGroupId) -> bool {
        let reports = self.reports.get(&group).copied().unwrap_or_default();
        self.machine.partition(group).is_some_and(|partition| reports * 2 > partition.voters.len())
    }

    fn add(&mut self, id: BrokerId, replica: &HostedReplica) {
        let machine = &self.machine;
        let Some(topic) = machine.topic_by_name(&replica.topic) else { return };
        let group = RaftGroupId::new(topic.id, PartitionId(replica.partition));
        let bytes = self.facts.bytes.entry(group).or_default();
        *bytes = replica.log_bytes.max(*bytes);
        let Some(partition) = machine.partition(group) else { return };
        let is_voter = partition.voters.iter().any(|node| node.broker == id);
        *self.reports.entry(group).or_default() += usize::from(is_voter && !replica.out_of_service);
        self.out_of_service.extend((is_voter && replica.out_of_service).then_some((group, id)));
        if machine.arriving(partition).any(|new| new == id) {
            self.facts.copied.insert((group, id), replica.log_bytes.max(replica.copy_bytes));
            self.waiting.extend(replica.waits_for_space.then_some((group, id)));
            self.failed_copies.extend(replica.out_of_service.then_some((group, id)));
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Fill {
    Normal,
    /// The balancer relieves the disk.
    High,
    /// The broker refuses records.
    Full,
}

#[derive(Debug)]
struct Host {
    id: BrokerId,
    rack: Option<String>,
    fill: Fill,
}

/// The `hosts` to avoid, so that at least `factor` remain. A disk that still takes records is avoided only
/// if that loses no rack.
fn too_full(mut hosts: Vec<Host>, factor: usize) -> Vec<BrokerId> {
    hosts.sort_by_key(|host| host.fill);
    let below = |fill| hosts.partition_point(|host| host.fill < fill);
    let racks =
        |count: usize| BTreeSet::from_items(hosts[..count].iter().map(|host| &host.rack)).len();
    let (normal, writable) = (below(Fill::High), below(Fill::Full));
    let kept = match writable {
        0 => hosts.len(),
        _ if normal >= factor && racks(normal) == racks(writable) => normal,
        _ => writable.max(factor),
    };
    hosts.iter().skip(kept).map(|host| host.id).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_disks_are_avoided_while_enough_brokers_and_racks_remain() {
        // One letter for each broker's disk, and one for its rack.
        for (fills, racks, factor, expected) in [
            ("FFnnn", "aaaaa", 3, &[1, 2][..]),
            ("FFFnn", "aaaaa", 3, &[2, 3]),
            ("FFFFF", "aaaaa", 3, &[]),
            ("Fnn", "aaa", 1, &[1]),
            ("HFnnn", "aaaaa", 3, &[1, 2]),
            ("HHHHH", "aaaaa", 3, &[]),
            ("HHFnn", "aaaaa", 3, &[3]),
            ("Hnnnn", "abbcc", 3, &[]),
        ] {
            let host = |(id, (fill, rack)): (u32, (char, char))| Host {
                id: BrokerId(id),
                rack: Some(rack.to_string()),
                fill: [Fill::Normal, Fill::High, Fill::Full]["nHF".find(fill).unwrap()],
            };
            let hosts = (1..).zip(fills.chars().zip(racks.chars())).map(host).collect();
            let avoided = Vec::from_iter(too_full(hosts, factor).into_iter().map(|id| id.0));
            assert_eq!(avoided, expected, "{fills} in {racks}");
        }
    }
}
