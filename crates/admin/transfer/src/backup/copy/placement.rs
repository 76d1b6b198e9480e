//! Chooses each record's partition in the copy.

use std::cell::Cell;

use tidelog_client::Client;
use tidelog_client::admin::TopicDescription;
use tidelog_terminal::Failure;
use tidelog_terminal::key_hash::{KeySample, Partitioner, hashed_part};
use tidelog_terminal::record::Consumed;
use tidelog_types::PartitionId;

use crate::backup::CopyArgs;

const ADVICE: &str = "name the hash for the copy with --partitioner (Tidelog and Java use murmur2); a key that is in several partitions then keeps its order only within each";

#[derive(Debug)]
pub(super) struct Placement<'a> {
    pub(super) hash: Partitioner,
    source: &'a TopicDescription,
    args: &'a CopyArgs,
    /// Whether the source has a record that `hash` has not placed.
    has_misplaced: Cell<bool>,
}

impl<'a> Placement<'a> {
    pub(super) async fn choose(
        client: &Client,
        source: &'a TopicDescription,
        args: &'a CopyArgs,
    ) -> Result<Self, Failure> {
        let hash = match (Partitioner::required_by(source), args.partitioner) {
            (Some(required), Some(named)) if required != named => {
                return Err(Failure::usage(format!(
                    "the configs of {} need the partitioner {}",
                    source.name,
                    required.name()
                )));
            }
            (Some(hash), _) | (_, Some(hash)) => hash,
            (None, None) => detect(client, source, args.partitions).await?,
        };
        Ok(Self { hash, source, args, has_misplaced: Cell::new(false) })
    }

    /// Records without a key stay together, and so keep their order too.
    pub(super) fn place(&self, record: &Consumed) -> Result<PartitionId, Failure> {
        let Some(key) = &record.content.key else {
            return Ok(PartitionId(record.partition.0 % self.args.partitions));
        };
        let key = hashed_part(self.source, key);
        if !self.is_placed(record) {
            // The sample has only recent keys. Older ones may predate added partitions.
            if !self.allows_misplaced() {
                let Consumed { partition, offset, .. } = record;
                let message = format!(
                    "the key at offset {offset} of {}/{partition} was not placed by {}",
                    self.source.name,
                    self.hash.name()
                );
                return Err(Failure::new(message).next_step(ADVICE));
            }
            self.has_misplaced.set(true);
        }
        Ok(PartitionId(self.hash.partition(key, self.args.partitions)))
    }

    /// Whether the hash puts a record's key into the source partition that has it.
    pub(super) fn is_placed(&self, record: &Consumed) -> bool {
        let key = record.content.key.as_ref().map(|key| hashed_part(self.source, key));
        key.is_none_or(|key| {
            key.is_empty()
                || self.hash.partition(key, self.source.partitions.len() as u32)
                    == record.partition.0
        })
    }

    pub(super) const fn allows_misplaced(&self) -> bool {
        self.args.partitioner.is_some()
    }

    pub(super) fn warning(&self) -> Option<String> {
        self.has_misplaced.get().then(|| format!("{} had not placed all keys of the source: a key that was in several partitions has kept its order only within each", self.hash.name()))
    }
}

async fn detect(
    client: &Client,
    source: &TopicDescription,
    partitions: u32,
) -> Result<Partitioner, Failure> {
    let sample = KeySample::of(client, source).await?;
    match sample.matching()[..] {
        [hash] => Ok(hash),
        [hash, ..] if sample.count() == 0 || partitions == 1 => Ok(hash),
        [] => Err(Failure::new(format!("the keys of {} match no known hash, as happens after partitions were added", source.name)).next_step(ADVICE)),
        _ => Err(Failure::new(format!("{} has too few partitions or keys to show which hash its producers use", source.name))
            .next_step("name it with --partitioner: murmur2 for Tidelog and Java, crc32 for librdkafka, or fnv1a for Sarama")),
    }
}
