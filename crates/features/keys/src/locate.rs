//! Decides what a key's current record is, in a topic that may have misplaced keys.
//!
//! Partitions have no common order. So if a key's records in several partitions disagree, the read fails
//! instead of guessing.

use tidelog_core::key_placement::copy_advice;
use tidelog_core::{Error, invalid};
use tidelog_metadata::Topic;
use tidelog_proto::v1::KeyRecord;
use tidelog_types::partitioner::KeyHash;

use crate::quoted;

/// Whether a read must look for a key in all partitions of `topic`.
pub(crate) fn needs_all_partitions(topic: &Topic) -> bool {
    topic.producers_place_keys() && !topic.has_placed_keys()
}

/// Chooses among the latest records of one key, at most one per partition.
pub(crate) fn current(topic: &Topic, latest: &[KeyRecord]) -> Result<Option<KeyRecord>, Error> {
    let Some(value) = latest.iter().find(|record| !is_tombstone(record)) else {
        return Ok(latest.iter().max_by_key(|record| time_of(record)).cloned());
    };
    let mut others = latest.iter().filter(|other| other.partition != value.partition);
    let rival = others.find(|other| !is_tombstone(other) || time_of(other) >= time_of(value));
    let found = match rival {
        Some(rival) => format!("in partitions {} and {}", value.partition, rival.partition),
        None if is_in_own_partition(topic, value) => return Ok(Some(value.clone())),
        // Compaction may have removed a later tombstone from the key's own partition.
        None => format!("in partition {}, which is not its own", value.partition),
    };
    Err(invalid(format!(
        "key {} of topic {} is {found}, so the answer could be stale: name a partition in the read, \
         or {}",
        quoted(key_of(value)),
        topic.name,
        copy_advice(topic)
    )))
}

/// A topic without `key.hash` may have producers of either hash.
fn is_in_own_partition(topic: &Topic, record: &KeyRecord) -> bool {
    let (own, partitions) = (topic.configs.key_hash(), topic.partitions.len() as u32);
    let mut hashes = KeyHash::ALL.into_iter().filter(|hash| own.is_none_or(|own| own == *hash));
    hashes.any(|hash| hash.partition(key_of(record), partitions) == record.partition)
}

pub(crate) fn key_of(record: &KeyRecord) -> &[u8] {
    record.record.as_ref().and_then(|record| record.key.as_deref()).unwrap_or_default()
}

pub(crate) fn is_tombstone(record: &KeyRecord) -> bool {
    record.record.as_ref().is_none_or(|record| record.value.is_none())
}

pub(crate) fn time_of(record: &KeyRecord) -> Option<i64> {
    record.record.as_ref()?.time_ms
}
