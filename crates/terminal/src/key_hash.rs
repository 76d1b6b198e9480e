//! Finds out from a sample of recent keys which hash a topic's producers use. Kafka clients choose
//! the partition themselves, and their defaults differ.

use std::collections::BTreeSet;

use crate::Failure;
use crate::connection::offsets::last_records;
use crate::connection::select_partitions;
use clap::ValueEnum;
use tidelog_client::admin::TopicDescription;
use tidelog_client::{Client, Position, Until};
use tidelog_types::key::before_delimiter;
use tidelog_types::partitioner::{KEY_HASH_CONFIG, KeyHash};

use crate::record::bounded::BoundedReader;

/// With this many different keys, a share is almost always within one percentage point.
const SAMPLE_RECORDS: u64 = 20_000;

/// A hash that maps keys to partitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Partitioner {
    /// The default of Tidelog, Java, KafkaJS and kafka-python
    Murmur2,
    /// The default of librdkafka
    Crc32,
    /// The default of Sarama
    Fnv1a,
}

impl Partitioner {
    /// The name in options and configs.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Murmur2 => "murmur2",
            Self::Crc32 => "crc32",
            Self::Fnv1a => "fnv1a",
        }
    }

    /// The partition of `key` among `partitions`.
    pub fn partition(self, key: &[u8], partitions: u32) -> u32 {
        match self {
            Self::Murmur2 => KeyHash::Murmur2.partition(key, partitions),
            Self::Crc32 => KeyHash::Crc32.partition(key, partitions),
            Self::Fnv1a => {
                let hash = key.iter().fold(0x811c_9dc5_u32, |hash, byte| {
                    (hash ^ u32::from(*byte)).wrapping_mul(0x0100_0193)
                });
                hash.cast_signed().unsigned_abs() % partitions
            }
        }
    }

    /// The hash that the brokers use or enforce for a topic.
    pub fn required_by(topic: &TopicDescription) -> Option<Self> {
        match topic.config("key.versions") {
            Some("true") => Some(Self::Murmur2),
            _ => Self::from_str(topic.config(KEY_HASH_CONFIG)?, false).ok(),
        }
    }
}

/// The part of a key that chooses its partition.
pub fn hashed_part<'a>(topic: &TopicDescription, key: &'a [u8]) -> &'a [u8] {
    before_delimiter(key, topic.config("key.partition.delimiter").unwrap_or_default())
        .unwrap_or(key)
}

/// The different keys among a topic's latest records, each with its partition.
#[derive(Debug)]
pub struct KeySample {
    keys: BTreeSet<(Vec<u8>, u32)>,
    partitions: u32,
}

impl KeySample {
    /// Reads the latest records of each of the topic's partitions.
    pub async fn of(client: &Client, topic: &TopicDescription) -> Result<Self, Failure> {
        let partitions = select_partitions(client, &topic.name, &[]).await?;
        let ranges =
            last_records(client, &partitions, SAMPLE_RECORDS.div_ceil(partitions.len() as u64))
                .await?;
        let mut reader = client.reader().until(Until::End);
        for (name, range) in partitions.iter().zip(&ranges) {
            reader = reader.partition(&name.topic, name.partition, Position::Offset(range.start));
        }
        let mut sample = Self { keys: BTreeSet::new(), partitions: partitions.len() as u32 };
        let ends = partitions.into_iter().zip(ranges.iter().map(|range| range.end)).collect();
        let mut reader = BoundedReader::new(reader.build().await?, Some(ends));
        while let Some(record) = reader.recv().await? {
            // librdkafka spreads empty keys at random.
            if let Some(key) = record.key.filter(|key| !key.is_empty()) {
                sample.keys.insert((hashed_part(topic, &key).to_vec(), record.partition.0));
            }
        }
        Ok(sample)
    }

    /// The number of different keys.
    pub fn count(&self) -> u64 {
        self.keys.len() as u64
    }

    /// The hashes that explain the partition of every key. With one partition or few keys, several do.
    pub fn matching(&self) -> Vec<Partitioner> {
        Partitioner::value_variants()
            .iter()
            .copied()
            .filter(|hash| self.moving(*hash, self.partitions) == 0)
            .collect()
    }

    /// How many keys would be in another partition if there were `partitions`.
    pub fn moving(&self, hash: Partitioner, partitions: u32) -> u64 {
        self.keys.iter().filter(|(key, now)| hash.partition(key, partitions) != *now).count() as u64
    }
}
