//! Maps a key to its partition.

use tidelog_metadata::Topic;
use tidelog_types::PartitionId;
use tidelog_types::key::before_delimiter;
use tidelog_types::partitioner::KeyPlacement;

/// The partition of `key`, by the topic's `key.hash` and `key.partition.delimiter`.
pub fn partition_of(topic: &Topic, key: &[u8]) -> PartitionId {
    let delimiter = topic.configs.key_config().map_or("", |keys| keys.delimiter);
    let hashed = before_delimiter(key, delimiter).unwrap_or(key);
    let hash = topic.configs.key_hash().unwrap_or_default();
    PartitionId(hash.partition(hashed, topic.partitions.len() as u32))
}

/// Tells which keys [`partition_of`] maps to `partition`. `None` if no key can be in the wrong
/// partition, because there is only one, or the broker places all keys itself.
pub fn key_placement(topic: &Topic, partition: PartitionId) -> Option<KeyPlacement> {
    let partitions = topic.partitions.len() as u32;
    let hash = topic.configs.key_hash().unwrap_or_default();
    let mut placement = KeyPlacement::new(hash, partition.0, partitions);
    placement.is_confirmed = topic.has_placed_keys();
    topic.producers_place_keys().then_some(placement)
}
