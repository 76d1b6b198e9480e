//! Converts the metadata state machine into the key-value rows that describe and list calls read.

use std::collections::BTreeSet;
use std::sync::Arc;

use prost::Message;
use tidelog_metadata::{Broker, ConfigScope, ConfigSource, Machine, ScopedConfig, Topic};
use tidelog_proto::v1;
use tidelog_types::CollectTree;

use super::{BROKERS, CLUSTER, TOPICS};
use crate::maps::Put;

/// The key of a topic's row.
pub(super) fn topic_key(name: &str) -> Vec<u8> {
    [TOPICS, name.as_bytes()].concat()
}

fn broker_key(broker: &Broker) -> Vec<u8> {
    [BROKERS, &broker.id.0.to_be_bytes()].concat()
}

/// The changes that turn the rows of `before` into those of `after`.
pub(super) fn changes(before: &Arc<Machine>, after: &Arc<Machine>) -> Vec<Put> {
    let mut changes = Vec::new();
    if before.cluster() != after.cluster() {
        let id = after.cluster().map(|id| id.to_string().into_bytes());
        changes.push((CLUSTER.to_vec(), id));
    }
    for broker in after.brokers().filter(|broker| before.broker(broker.id) != Some(*broker)) {
        changes.push((broker_key(broker), Some(describe_broker(broker).encode_to_vec())));
    }
    for broker in before.brokers().filter(|broker| after.broker(broker.id).is_none()) {
        changes.push((broker_key(broker), None));
    }
    let changed = after.changed_topics(before).into_iter().filter(|id| !id.is_internal());
    // A deleted topic's name may belong to a new topic already, so go by the name.
    let names: BTreeSet<_> = changed
        .flat_map(|id| [before.topic(id), after.topic(id)])
        .flatten()
        .map(|topic| topic.name.as_str())
        .collect_tree();
    for name in names {
        let row = |machine: &Machine| Some(describe_topic(machine, machine.topic_by_name(name)?));
        let new = row(after);
        if new != row(before) {
            changes.push((topic_key(name), new.map(|row| row.encode_to_vec())));
        }
    }
    changes
}

pub(crate) fn describe_address(address: &tidelog_metadata::Address) -> v1::ListenerAddress {
    v1::ListenerAddress {
        listener: address.listener.clone(),
        host: address.host.clone(),
        port: address.port.into(),
    }
}

fn describe_broker(broker: &Broker) -> v1::Broker {
    v1::Broker {
        id: broker.id.0,
        incarnation: broker.incarnation.0,
        addresses: broker.addresses.iter().map(describe_address).collect(),
        rack: broker.rack.clone().unwrap_or_default(),
        draining: broker.is_draining,
        ..v1::Broker::default()
    }
}

/// The assigned brokers that are not voters yet, including any that restarted with an empty disk.
fn joining(machine: &Machine, partition: &tidelog_metadata::Partition) -> Vec<u32> {
    let target = machine.target_nodes(partition).into_iter();
    target.filter(|node| !partition.voters.contains(node)).map(|node| node.broker.0).collect()
}

/// The effective configs of a topic or of the cluster, with their sources. The configs that exist
/// for compatibility with Kafka are listed only if they are set.
pub(crate) fn describe_configs(machine: &Machine, scope: ConfigScope) -> Vec<v1::ConfigEntry> {
    let config = |config: &ScopedConfig| v1::ConfigEntry {
        name: config.spec.name().to_owned(),
        value: config.value(),
        source: match config.source() {
            ConfigSource::Default => v1::ConfigSource::Default.into(),
            ConfigSource::Cluster => v1::ConfigSource::Cluster.into(),
            ConfigSource::Topic => v1::ConfigSource::Topic.into(),
        },
    };
    let is_listed = |config: &&ScopedConfig| {
        config.spec.key().is_some() || config.source() != ConfigSource::Default
    };
    machine.scoped_configs(scope).iter().flatten().filter(is_listed).map(config).collect()
}

fn describe_topic(machine: &Machine, topic: &Topic) -> v1::TopicDescription {
    let partition =
        |(number, partition): (usize, &tidelog_metadata::Partition)| v1::PartitionDescription {
            partition: number as u32,
            leader: partition.leader.map(|leader| {
                v1::LeaderHint::new(leader.node.broker, None, leader.term.to_leader_epoch())
            }),
            replicas: partition.replicas.iter().map(|broker| broker.0).collect(),
            leaving_replicas: partition.leaving.iter().map(|one| one.node.broker.0).collect(),
            joining_replicas: joining(machine, partition),
            ..Default::default()
        };
    v1::TopicDescription {
        name: topic.name.to_string(),
        id: topic.id.to_string(),
        create_time_ms: topic.created.0,
        partitions: topic.partitions.iter().enumerate().map(partition).collect(),
        configs: describe_configs(machine, ConfigScope::Topic(topic.id)),
        ..v1::TopicDescription::default()
    }
}
