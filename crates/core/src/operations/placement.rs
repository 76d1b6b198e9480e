//! Finds what depends on one rack, and the brokers whose racks or networks differ from the others'.

use std::collections::{BTreeMap, BTreeSet};

use tidelog_metadata::{Broker, Machine};
use tidelog_text::ListenerId;
use tidelog_types::{RaftGroupId, TopicId, Tree};

use crate::cluster::Cluster;
use crate::controller::balancer::mode_warning;
use crate::replicas::reassignment::format_ids;

/// How many partitions a warning names.
const NAMES_MAX: usize = 5;

/// The Raft groups that would lose their majority with one rack, by that rack. A cluster in a single
/// rack has none, because it cannot do better.
pub(crate) fn rack_dependents<'a>(
    cluster: &Cluster,
    machine: &'a Machine,
) -> BTreeMap<&'a str, Vec<RaftGroupId>> {
    let mut dependents: BTreeMap<_, Vec<_>> = BTreeMap::new();
    if machine.racks().len() < 2 {
        return dependents;
    }
    let metadata_voters = cluster.metadata.raft_status().voters;
    let partitions = machine.live_partitions().map(|(group, partition)| (group, &partition.voters));
    for (group, voters) in [(RaftGroupId::METADATA, &metadata_voters)].into_iter().chain(partitions)
    {
        if let Some(rack) = machine.essential_rack(voters.iter().map(|node| node.broker)) {
            dependents.entry(rack).or_default().push(group);
        }
    }
    dependents
}

/// One line for each problem of the racks, the networks and the balancer's mode.
pub(super) fn warnings(cluster: &Cluster) -> Vec<String> {
    let machine = cluster.machine();
    let dependents = rack_dependents(cluster, &machine);
    let dependents =
        dependents.iter().map(|(rack, groups)| describe_dependents(&machine, rack, groups));
    rack_settings(&machine)
        .into_iter()
        .chain(dependents)
        .chain(missing_networks(&machine))
        .chain(mode_warning(&machine))
        .collect()
}

fn describe_dependents(machine: &Machine, rack: &str, groups: &[RaftGroupId]) -> String {
    let is_coordinator = |group: &&RaftGroupId| group.topic == TopicId::CONSUMER_GROUPS;
    let is_partition =
        |group: &&RaftGroupId| !is_coordinator(group) && **group != RaftGroupId::METADATA;
    let mut parts =
        Vec::from_iter(groups.contains(&RaftGroupId::METADATA).then(|| "the metadata".to_owned()));
    let coordinators = groups.iter().filter(is_coordinator).count();
    parts.extend((coordinators > 0).then(|| format!("{coordinators} of the coordinators")));
    let partitions = Vec::from_iter(groups.iter().filter(is_partition));
    parts.extend(partitions.iter().take(NAMES_MAX).map(|group| machine.partition_name(**group)));
    let more = partitions.len().saturating_sub(NAMES_MAX);
    parts.extend((more > 0).then(|| format!("and {more} more")));
    format!("the loss of rack {rack:?} would stop {}", parts.join(", "))
}

/// A broker without a rack counts as its own rack, which would hide a missing setting.
fn rack_settings(machine: &Machine) -> Option<String> {
    let without =
        Vec::from_iter(registered(machine).filter(|it| it.rack.is_none()).map(|it| it.id));
    match (machine.racks().len(), &without[..]) {
        (0, _) => None,
        (2, []) => Some(
            "the brokers are in two racks, but surviving the loss of one needs three".to_owned(),
        ),
        (_, []) => None,
        (_, _) => Some(format!(
            "only some brokers have a rack: set rack on broker {}",
            format_ids(without)
        )),
    }
}

fn missing_networks(machine: &Machine) -> Vec<String> {
    let listeners = registered(machine).flat_map(|broker| &broker.addresses);
    let names = BTreeSet::from_items(listeners.map(|address| &*address.listener));
    let missing = names.into_iter().filter_map(|listener| {
        let section = ListenerId::parse(listener).filter(|id| id.network.is_some())?.section();
        let without = registered(machine).filter(|broker| broker.address(listener).is_none());
        let ids = format_ids(without.map(|broker| broker.id));
        (!ids.is_empty()).then(|| {
            format!("{section} is missing on broker {ids}: that network's clients cannot reach the partitions there")
        })
    });
    missing.collect()
}

fn registered(machine: &Machine) -> impl Iterator<Item = &Broker> {
    machine.brokers().filter(|broker| !broker.addresses.is_empty())
}
