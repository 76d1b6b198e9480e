//! The hashes that map a record key to a partition, shared by clients and brokers.

/// The topic config that names the [`KeyHash`].
pub const KEY_HASH_CONFIG: &str = "key.hash";

/// A value of the topic config `key.hash`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum KeyHash {
    /// The default of Tidelog's clients and of Kafka's Java client.
    #[default]
    Murmur2,
    /// The default of librdkafka.
    Crc32,
}

impl KeyHash {
    /// All hashes, with the default first.
    pub const ALL: [Self; 2] = [Self::Murmur2, Self::Crc32];

    /// Looks up a hash by its value in `key.hash`.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|hash| hash.name() == name)
    }

    /// The value of `key.hash`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Murmur2 => "murmur2",
            Self::Crc32 => "crc32",
        }
    }

    /// The value of librdkafka's setting `partitioner` that uses this hash.
    #[must_use]
    pub const fn librdkafka_partitioner(self) -> &'static str {
        match self {
            Self::Murmur2 => "murmur2_random",
            Self::Crc32 => "consistent_random",
        }
    }

    /// Returns the partition of `key`. `partitions` must not be 0.
    #[must_use]
    pub fn partition(self, key: &[u8], partitions: u32) -> u32 {
        match self {
            Self::Murmur2 => partition_for_key(key, partitions),
            Self::Crc32 => crc32fast::hash(key) % partitions,
        }
    }
}

/// Tells which keys belong in one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct KeyPlacement {
    /// The topic's hash.
    pub hash: KeyHash,
    /// The partition.
    pub partition: u32,
    /// The topic's number of partitions.
    pub partitions: u32,
    /// Whether reads by key rely on the partition having no misplaced key, not even an empty one.
    pub is_confirmed: bool,
}

impl KeyPlacement {
    /// Describes `partition` of a topic with `partitions` partitions.
    #[must_use]
    pub const fn new(hash: KeyHash, partition: u32, partitions: u32) -> Self {
        Self { hash, partition, partitions, is_confirmed: false }
    }

    /// Returns the partition that `key` belongs in, if that is another one. librdkafka spreads
    /// empty keys at random, so they belong anywhere, unless reads rely on their partition.
    #[must_use]
    pub fn other_partition(self, key: &[u8]) -> Option<u32> {
        let expected = self.hash.partition(key, self.partitions);
        (expected != self.partition && (self.is_confirmed || !key.is_empty())).then_some(expected)
    }
}

/// Returns the partition that Kafka's producers choose for `key` in a topic with `partitions`
/// partitions. `partitions` must not be 0.
#[must_use]
pub fn partition_for_key(key: &[u8], partitions: u32) -> u32 {
    // Like Kafka, clear the sign bit instead of taking the absolute value, which can overflow.
    (murmur2(key) & 0x7fff_ffff) % partitions
}

/// The 32-bit MurmurHash2 that Kafka's Java client uses, with its seed.
#[must_use]
pub fn murmur2(bytes: &[u8]) -> u32 {
    const SEED: u32 = 0x9747_b28c;
    const M: u32 = 0x5bd1_e995;
    const R: u32 = 24;
    let mut hash = SEED ^ bytes.len() as u32;
    let (words, rest) = bytes.as_chunks();
    for word in words {
        let mut k = u32::from_le_bytes(*word).wrapping_mul(M);
        k = (k ^ (k >> R)).wrapping_mul(M);
        hash = hash.wrapping_mul(M) ^ k;
    }
    for (place, byte) in rest.iter().enumerate() {
        hash ^= u32::from(*byte) << (8 * place);
    }
    if !rest.is_empty() {
        hash = hash.wrapping_mul(M);
    }
    hash = (hash ^ (hash >> 13)).wrapping_mul(M);
    hash ^ (hash >> 15)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn crc32_is_the_ieee_checksum() {
        assert_eq!(KeyHash::Crc32.partition(b"123456789", u32::MAX), 0xcbf4_3926);
    }

    /// The test vectors from Kafka's own test suite.
    #[test]
    fn murmur2_matches_kafka() {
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
}
