//! Chooses the partition of a record from its key.

use std::fmt;

use tidelog_types::partitioner;

/// Chooses the partition of a record that has a key. Records without a key bypass the partitioner:
/// they stick to one partition until its batch is closed.
pub trait Partitioner: Send + Sync + fmt::Debug + 'static {
    /// Returns the partition for `key`. The result must be less than `partitions`, which is at
    /// least 1.
    fn partition(&self, key: &[u8], partitions: u32) -> u32;
}

/// The default partitioner. It maps each key to the same partition as Kafka's Java client.
#[derive(Clone, Copy, Debug, Default)]
pub struct Murmur2;

impl Partitioner for Murmur2 {
    fn partition(&self, key: &[u8], partitions: u32) -> u32 {
        partitioner::partition_for_key(key, partitions)
    }
}

/// The 32-bit MurmurHash2 that Kafka's Java client uses, with its seed.
#[must_use]
pub fn murmur2(bytes: &[u8]) -> u32 {
    partitioner::murmur2(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The vectors of Kafka's own test of its hash.
    #[test]
    fn murmur2_is_kafkas() {
        let vectors: [(&str, i32); 6] = [
            ("21", -973_932_308),
            ("foobar", -790_332_482),
            ("a-little-bit-long-string", -985_981_536),
            ("a-little-bit-longer-string", -1_486_304_829),
            ("lkjh234lh9fiuh90y23oiuhsafujhadof229phr9h19h89h8", -58_897_971),
            ("abc", 479_470_107),
        ];
        for (key, hash) in vectors {
            assert_eq!(murmur2(key.as_bytes()) as i32, hash, "{key}");
        }
    }

    #[test]
    fn partitions_stay_in_bounds() {
        for n in 0..1_000_u32 {
            assert!(Murmur2.partition(&n.to_be_bytes(), 7) < 7);
        }
    }
}
