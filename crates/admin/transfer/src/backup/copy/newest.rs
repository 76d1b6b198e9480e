//! Finds each key's newest value in a compacted or indexed topic that has misplaced keys.
//!
//! Such a topic can have a key in several partitions. The copy has it in one, where compaction and reads by key
//! take the record that was copied last. So the partition with the newest record is copied last for that key. The
//! others are copied before it, unless the topic is compacted.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};

use tidelog_client::admin::{OffsetAt, TopicDescription};
use tidelog_client::{Client, Position};
use tidelog_terminal::Failure;
use tidelog_terminal::connection::offsets;
use tidelog_terminal::record::Consumed;
use tidelog_terminal::record::conversion::consumed;
use tidelog_types::{PartitionId, Timestamp};

use super::placement::Placement;
use crate::backup::stored;

/// The partition to copy for each key that is in several. Keys are held as 128-bit hashes.
#[derive(Debug, Default)]
pub(super) struct Newest {
    hashers: [RandomState; 2],
    partitions: HashMap<[u64; 2], PartitionId>,
    /// The number of keys that are only in partitions where producers no longer write them.
    strays: usize,
    is_compacted: bool,
}

/// A key's last record in one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Last {
    timestamp: Timestamp,
    /// Whether producers write the key to this partition now.
    is_current: bool,
    partition: PartitionId,
    offset: u64,
}

impl Newest {
    /// Reads such a topic once. Fails if a key's newest record is in doubt.
    pub(super) async fn find(
        client: &Client,
        source: &TopicDescription,
        placement: &Placement<'_>,
    ) -> Result<Self, Failure> {
        let mut newest = Self { is_compacted: is_compacted(source), ..Self::default() };
        if !is_table(source) || source.partitions.len() == 1 || !placement.allows_misplaced() {
            return Ok(newest);
        }
        let partitions = stored::partitions(&source.name, source.partitions.len());
        let ends = offsets::list(client, &partitions, OffsetAt::Latest).await?;
        let mut reader = stored::reader(
            client,
            partitions
                .into_iter()
                .zip(ends)
                .map(|(partition, end)| (partition, Position::Earliest, end)),
        )
        .await?;
        let mut keys = HashMap::<_, Vec<Last>>::new();
        while let Some(record) = reader.recv().await?.map(consumed) {
            let Some(key) = newest.key_of(&record) else { continue };
            let known = keys.entry(key).or_insert_with(|| Vec::with_capacity(1));
            known.retain(|last| last.partition != record.partition);
            known.push(Last {
                timestamp: record.timestamp,
                is_current: placement.is_placed(&record),
                partition: record.partition,
                offset: record.offset.0,
            });
        }
        if newest.is_compacted {
            let is_stray = |records: &&Vec<Last>| !records.iter().any(|last| last.is_current);
            newest.strays = keys.values().filter(is_stray).count();
        }
        for (key, records) in keys.into_iter().filter(|(_, records)| records.len() > 1) {
            newest.partitions.insert(key, choose(source, records)?);
        }
        Ok(newest)
    }

    /// Whether another partition has a newer record with the same key.
    pub(super) fn supersedes(&self, record: &Consumed) -> bool {
        !self.partitions.is_empty()
            && self
                .key_of(record)
                .and_then(|key| self.partitions.get(&key))
                .is_some_and(|newest| *newest != record.partition)
    }

    /// Whether there are superseded records that the copy must have too.
    pub(super) fn keeps_superseded(&self) -> bool {
        !self.is_compacted && !self.partitions.is_empty()
    }

    pub(super) fn warnings(&self) -> impl Iterator<Item = String> {
        let counts = [
            (
                self.partitions.len(),
                "keys in several partitions",
                match self.is_compacted {
                    true => "each was copied only from the partition with its newest record",
                    false => {
                        "each has kept its order within each partition, and its newest record is last"
                    }
                },
            ),
            (
                self.strays,
                "keys that are only outside their current partition",
                "the copy has them, even if compaction has removed a later tombstone",
            ),
        ];
        let found = counts.into_iter().filter(|(count, ..)| *count > 0);
        found.map(|(count, what, result)| format!("{what}: {count}; {result}"))
    }

    fn key_of(&self, record: &Consumed) -> Option<[u64; 2]> {
        let key = record.content.key.as_ref()?;
        Some(self.hashers.each_ref().map(|hasher| hasher.hash_one(key)))
    }
}

/// Whether a key's last record stands for the key.
pub(super) fn is_table(topic: &TopicDescription) -> bool {
    is_compacted(topic) || topic.config("key.index") == Some("true")
}

fn is_compacted(topic: &TopicDescription) -> bool {
    topic.config("cleanup.policy").is_some_and(|policy| policy.contains("compact"))
}

/// Producers choose timestamps, so those count only if they agree with the key's current partition.
fn choose(source: &TopicDescription, mut records: Vec<Last>) -> Result<PartitionId, Failure> {
    records.sort();
    let newest = records.pop().expect("the key is in several partitions");
    let Some(rival) = records.iter().find(|other| {
        !newest.is_current && (other.is_current || other.timestamp == newest.timestamp)
    }) else {
        return Ok(newest.partition);
    };
    let [first, second] = [*rival, newest]
        .map(|last| format!("offset {} of {}/{}", last.offset, source.name, last.partition));
    Err(Failure::new(format!("cannot tell which is the newest value of the key at {first} and at {second}"))
        .next_step("check that --partitioner is the hash of the producers, or write the key's current value again"))
}
