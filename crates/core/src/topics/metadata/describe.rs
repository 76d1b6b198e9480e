//! Completes the stored descriptions of brokers and topics (see `cluster::view`) with what only the
//! responding broker knows: which brokers are alive, the current leaders, and addresses on the
//! listener that received the call.

use crate::cluster::replication::can_lead;
use std::collections::{BTreeMap, BTreeSet};

use tidelog_metadata::Machine;
use tidelog_proto::v1::{Broker, BrokerSoftware, TopicDescription};
use tidelog_state::partition::WriteMode;
use tidelog_types::{BrokerId, PartitionId, RaftGroupId, TopicId};

use crate::Session;
use crate::auth::Resource;
use crate::cluster::Cluster;
use crate::cluster::view::describe_address;
use crate::config::HostPort;

/// Fills in whether each broker is alive, and its address on the caller's listener. Its other
/// addresses are removed unless the caller may describe the cluster.
pub(super) fn complete_brokers(
    session: &Session,
    cluster: &Cluster,
    live: &BTreeSet<BrokerId>,
    brokers: &mut [Broker],
) {
    let shows_all = session.may_describe(Resource::Cluster);
    let listener = session.listener().name();
    for broker in brokers {
        broker.alive = live.contains(&BrokerId(broker.id));
        // Without a quorum, a broker cannot register a new address, and a recovery must reach it.
        if broker.id == cluster.me.broker.0 {
            broker.addresses = cluster.addresses.iter().map(describe_address).collect();
        }
        broker.addresses.retain(|address| shows_all || address.listener == listener);
        let address = broker.addresses.iter().find(|address| address.listener == listener);
        broker.address = address
            .map(|at| HostPort { host: at.host.clone(), port: at.port as u16 }.to_string())
            .unwrap_or_default();
    }
}

/// Counts the replicas on each broker, including those that a reassignment has yet to remove.
pub(super) fn count_replicas(machine: &Machine, brokers: &mut [Broker]) {
    let mut counts: BTreeMap<u32, u32> = BTreeMap::new();
    for (_, partition) in machine.live_partitions() {
        for broker in partition.brokers() {
            *counts.entry(broker.0).or_default() += 1;
        }
    }
    for broker in brokers {
        broker.replicas = counts.get(&broker.id).copied().unwrap_or_default();
    }
}

/// Fills in the software version and supported feature levels of each broker.
pub(super) fn complete_software(machine: &Machine, brokers: &mut [Broker]) {
    for broker in brokers {
        let known = machine.broker(BrokerId(broker.id));
        let software = known.and_then(|known| known.software.as_ref());
        broker.software = software.map(|software| BrokerSoftware {
            version: software.version().to_owned(),
            commit: software.commit().to_owned(),
            feature_level_min: software.levels.min.0,
            feature_level_max: software.levels.max.0,
        });
    }
}

/// Fills in each broker's disk, and whether it votes on the metadata.
pub(super) fn complete_capacity(cluster: &Cluster, brokers: &mut [Broker]) {
    let (disks, voters) = (cluster.disks(), cluster.metadata.raft_status().voters);
    for broker in brokers {
        let disk = disks.get(&BrokerId(broker.id));
        broker.disk_used_bytes = disk.map(|disk| disk.used());
        broker.disk_free_bytes = disk.map(|disk| disk.free);
        broker.is_voter = Some(voters.iter().any(|node| node.broker.0 == broker.id));
    }
}

/// Fills in the current leader and the state of the replicas of each partition.
pub(super) fn complete_topic(
    session: &Session,
    cluster: &Cluster,
    live: &BTreeSet<BrokerId>,
    topic: &mut TopicDescription,
) {
    let id = topic.id.parse().unwrap_or(TopicId(0));
    let machine = cluster.machine();
    topic.write_restriction = match machine.mirrors().mode(id).map(|mode| mode.mode) {
        Some(WriteMode::ReadOnly) => "read-only".to_owned(),
        Some(WriteMode::Mirror) => "mirror".to_owned(),
        _ => String::new(),
    };
    let stopped = cluster.stopped_brokers(live);
    for partition in &mut topic.partitions {
        let group = RaftGroupId::new(id, PartitionId(partition.partition));
        // A local replica may know a newer leader than the stored description names, so take the
        // leader with the higher epoch.
        let known = cluster.leader_hint(group).into_iter().chain(partition.leader.take());
        let leader = known.max_by_key(|hint| hint.leader_epoch);
        partition.leader = leader.map(|hint| cluster.locate(hint, &session.listener()));
        let replicas = partition.replicas.iter().copied();
        partition.alive_replicas = replicas.filter(|id| live.contains(&BrokerId(*id))).collect();
        if let Some(stored) = machine.partition(group) {
            let replication = cluster.replication(&machine, live, group, stored);
            partition.under_replicated = Some(replication.is_under_replicated());
            partition.out_of_sync_replicas =
                replication.out_of_sync.iter().map(|broker| broker.0).collect();
            // A move is complete although a broker that is down has yet to delete its released replica.
            let deletes_later = |id: BrokerId| {
                stopped.contains(&id)
                    && stored.leaving.iter().any(|old| old.node.broker == id && old.released)
            };
            partition.leaving_replicas.retain(|id| !deletes_later(BrokerId(*id)));
            partition.last_leader =
                partition.leader.take_if(|hint| !can_lead(hint.broker(), stored, &stopped));
        }
    }
}
