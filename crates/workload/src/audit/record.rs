//! The data that an audit compares: the id and content hash of each record that was acked or read.

use tidelog_types::{Offset, PartitionId};

/// Identifies a record within a run. It is stored in the payload so that readers can recover it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RecordId {
    /// The producer's number, starting at zero.
    pub producer: u32,
    /// The record's position in the producer's send order, starting at zero without gaps.
    pub sequence: u64,
}

/// One acknowledged send.
///
/// Times are microseconds on one monotonic clock that all producers of a run share.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ack {
    /// The id of the acked record.
    pub id: RecordId,
    /// The partition that the record was written to.
    pub partition: PartitionId,
    /// The offset in the ack.
    pub offset: Offset,
    /// The [`fingerprint`] of the record as sent.
    pub hash: u64,
    /// The time just before the record was passed to the producer.
    pub invoked_us: u64,
    /// The time just after the ack arrived.
    pub completed_us: u64,
}

/// A record as a reader received it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Read {
    /// The partition that the record was read from.
    pub partition: PartitionId,
    /// The record's offset.
    pub offset: Offset,
    /// The id in the payload, or `None` if the record does not belong to this run.
    pub id: Option<RecordId>,
    /// The [`fingerprint`] of the key.
    pub key: u64,
    /// The [`fingerprint`] of the record as read.
    pub hash: u64,
}

/// Computes a 64-bit FNV-1a hash over `parts`. Each part is followed by its length, so moving bytes
/// between parts changes the hash. The result is the same in every process and build, because acks
/// are compared across processes.
#[must_use]
pub fn fingerprint(parts: &[&[u8]]) -> u64 {
    let mut hash = 0xcbf2_9ce4_8422_2325_u64;
    let mut eat = |byte: u8| hash = (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
    for part in parts {
        part.iter().copied().for_each(&mut eat);
        (part.len() as u64).to_le_bytes().into_iter().for_each(&mut eat);
    }
    hash
}

/// Scrambles the bits of a number, so that every input bit affects every output bit. This is the
/// last step of the splitmix64 generator (Steele, Lea, Flood 2014).
#[must_use]
pub const fn mix(x: u64) -> u64 {
    let x = x.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let x = (x ^ (x >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let x = (x ^ (x >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    x ^ (x >> 31)
}
