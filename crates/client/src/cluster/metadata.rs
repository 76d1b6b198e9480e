//! The client's cache of brokers, topics and partition leaders. It can be stale, but a cached
//! leader is never replaced by one with an older leader epoch.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex};

use tidelog_proto::v1;
use tidelog_types::partitioner::{KEY_HASH_CONFIG, KeyHash};
use tidelog_types::sync::MutexExt;
use tidelog_types::{BrokerId, CollectTree, PartitionId, TopicName, TopicPartition};

use super::broker_list::BrokerListSchedule;

/// The last known leader of a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Leader {
    pub(crate) broker: BrokerId,
    pub(crate) address: Arc<str>,
    pub(crate) epoch: i32,
}

/// The cached metadata of a topic.
#[derive(Clone, Debug)]
pub(crate) struct TopicMetadata {
    pub(crate) id: String,
    pub(crate) partitions: u32,
    /// The topic's `max.message.bytes`, if a broker has reported it.
    pub(crate) batch_bytes_max: Option<usize>,
    /// The topic's `key.partition.delimiter`, which may be empty.
    pub(crate) key_delimiter: String,
    /// The topic's `key.hash`, or else the default hash.
    pub(crate) key_hash: KeyHash,
    create_time_ms: i64,
    /// Set when a broker did not recognize this topic's id, so the topic may have been re-created.
    /// If a broker then describes a topic with the same name and a different id, that topic
    /// replaces this entry, whatever its creation time.
    is_suspect: bool,
    leaders: Vec<Option<Leader>>,
}

#[derive(Debug, Default)]
pub(crate) struct Metadata {
    known: Mutex<Cache>,
    pub(super) broker_list: BrokerListSchedule,
}

#[derive(Debug, Default)]
struct Cache {
    brokers: BTreeMap<u32, String>,
    topics: HashMap<TopicName, TopicMetadata>,
}

impl Metadata {
    /// Forgets everything, because the client has switched to the cluster with these brokers.
    pub(super) fn reset(&self, brokers: &[v1::Broker]) {
        *self.known.locked() = Cache::default();
        self.update_brokers(brokers);
    }

    pub(crate) fn broker_addresses(&self) -> Vec<String> {
        self.known.locked().brokers.values().cloned().collect()
    }

    pub(crate) fn broker_address(&self, broker: BrokerId) -> Option<String> {
        self.known.locked().brokers.get(&broker.0).cloned()
    }

    pub(crate) fn topic(&self, topic: &TopicName) -> Option<TopicMetadata> {
        self.known.locked().topics.get(topic).cloned()
    }

    pub(crate) fn leader(&self, topic: &TopicName, partition: PartitionId) -> Option<Leader> {
        let known = self.known.locked();
        known.topics.get(topic)?.leaders.get(partition.0 as usize)?.clone()
    }

    pub(crate) fn forget_topic(&self, topic: &TopicName) {
        self.known.locked().topics.remove(topic);
    }

    /// Records that a broker did not recognize this topic id. Either that broker's metadata is
    /// stale, or the topic was re-created.
    ///
    /// If a broker later describes the topic with a different id, the cache accepts that
    /// description. It does not compare creation times, because clock skew can make a re-created
    /// topic look older.
    pub(crate) fn mark_topic_suspect(&self, topic: &TopicName, id: &str) {
        if let Some(entry) =
            self.known.locked().topics.get_mut(topic).filter(|entry| entry.id == id)
        {
            entry.is_suspect = true;
        }
    }

    pub(crate) fn update_brokers(&self, brokers: &[v1::Broker]) {
        let mut known = self.known.locked();
        if brokers.is_empty() {
            return;
        }
        let named = brokers.iter().filter(|broker| !broker.address.is_empty());
        known.brokers = named.map(|broker| (broker.id, broker.address.clone())).collect_tree();
        self.broker_list.note_refresh();
    }

    /// Merges a broker's description of a topic into the cache. For each partition, the cache keeps
    /// the leader with the higher leader epoch.
    ///
    /// If the topic was re-created, the cached and the described topic have different ids, and the
    /// one created later wins. The exception is a cached topic whose id a broker did not recognize:
    /// it is always replaced.
    pub(crate) fn update_topic(&self, topic: &TopicName, described: v1::TopicDescription) {
        let mut known = self.known.locked();
        let Cache { brokers, topics, .. } = &mut *known;
        let config = |name| described.configs.iter().find(|it| it.name == name).map(|it| &it.value);
        let batch_bytes_max = config("max.message.bytes").and_then(|value| value.parse().ok());
        let key_delimiter = config("key.partition.delimiter").cloned().unwrap_or_default();
        let key_hash = config(KEY_HASH_CONFIG).and_then(|name| KeyHash::from_name(name));
        let entry = TopicMetadata {
            id: described.id,
            partitions: described.partitions.len() as u32,
            batch_bytes_max,
            key_delimiter,
            key_hash: key_hash.unwrap_or_default(),
            create_time_ms: described.create_time_ms,
            is_suspect: false,
            leaders: Vec::new(),
        };
        let kept = topics.entry(topic.clone()).or_insert_with(|| entry.clone());
        if kept.id != entry.id {
            if entry.create_time_ms < kept.create_time_ms && !kept.is_suspect {
                return;
            }
            *kept = entry;
        } else {
            kept.partitions = kept.partitions.max(entry.partitions);
            kept.batch_bytes_max = entry.batch_bytes_max.or(kept.batch_bytes_max);
            kept.key_hash = entry.key_hash;
        }
        kept.leaders.resize(kept.partitions as usize, None);
        for partition in described.partitions {
            let hint =
                partition.leader.or(partition.last_leader).and_then(|hint| leader(hint, brokers));
            if let (Some(slot), Some(leader)) =
                (kept.leaders.get_mut(partition.partition as usize), hint)
            {
                take_newer(slot, leader);
            }
        }
    }

    /// Caches the leader that a broker named in a response, unless the cached one is newer. Returns
    /// whether the cached leader changed.
    pub(crate) fn update_leader(&self, partition: &TopicPartition, hint: v1::LeaderHint) -> bool {
        let mut known = self.known.locked();
        let Cache { brokers, topics, .. } = &mut *known;
        let slot = topics
            .get_mut(&partition.topic)
            .and_then(|topic| topic.leaders.get_mut(partition.partition.0 as usize));
        match (slot, leader(hint, brokers)) {
            (Some(slot), Some(leader)) => take_newer(slot, leader),
            _ => false,
        }
    }
}

/// Converts the leader that a broker named in a response to a cache entry. Returns `None` if the
/// leader's address is unknown.
fn leader(hint: v1::LeaderHint, brokers: &BTreeMap<u32, String>) -> Option<Leader> {
    let address = match hint.known_address() {
        Some(address) => address,
        None => brokers.get(&hint.broker_id)?,
    };
    Some(Leader { broker: hint.broker(), address: address.into(), epoch: hint.leader_epoch })
}

fn take_newer(slot: &mut Option<Leader>, leader: Leader) -> bool {
    let newer = slot.as_ref().is_none_or(|known| {
        // A leader with a higher epoch is newer. The same leader and epoch at a different address
        // also counts as newer, because the broker has restarted at that address.
        known.epoch < leader.epoch
            || (known.epoch == leader.epoch
                && known.broker == leader.broker
                && known.address != leader.address)
    });
    if newer {
        *slot = Some(leader);
    }
    newer
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hint(broker_id: u32, leader_epoch: i32) -> v1::LeaderHint {
        v1::LeaderHint { broker_id, address: format!("b{broker_id}:1"), leader_epoch }
    }

    fn description(id: &str, create_time_ms: i64, leader: v1::LeaderHint) -> v1::TopicDescription {
        let partition = v1::PartitionDescription {
            leader: Some(leader),
            ..v1::PartitionDescription::default()
        };
        let partitions = vec![partition];
        v1::TopicDescription { id: id.to_owned(), create_time_ms, partitions, ..Default::default() }
    }

    #[test]
    fn only_a_higher_epoch_moves_a_leader() {
        let metadata = Metadata::default();
        let topic = TopicName::new("t").unwrap();
        let partition = TopicPartition { topic: topic.clone(), partition: PartitionId(0) };
        let epoch = || metadata.leader(&topic, PartitionId(0)).map(|leader| leader.epoch);
        metadata.update_topic(&topic, description("a", 1, hint(1, 5)));
        assert!(!metadata.update_leader(&partition, hint(2, 5)));
        assert!(!metadata.update_leader(&partition, hint(2, 4)));
        assert!(metadata.update_leader(&partition, hint(2, 6)));
        metadata.update_topic(&topic, description("a", 1, hint(1, 5)));
        assert_eq!(epoch(), Some(6));
    }

    #[test]
    fn a_recreated_topic_replaces_only_an_older_one() {
        let metadata = Metadata::default();
        let topic = TopicName::new("t").unwrap();
        metadata.update_topic(&topic, description("a", 1, hint(1, 9)));
        metadata.update_topic(&topic, description("b", 2, hint(2, 1)));
        metadata.update_topic(&topic, description("a", 1, hint(1, 9)));
        assert_eq!(metadata.topic(&topic).unwrap().id, "b");
        assert_eq!(metadata.leader(&topic, PartitionId(0)).unwrap().epoch, 1);
    }
}
