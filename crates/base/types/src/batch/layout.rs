//! The byte positions of the batch header's fields, and helpers to read and write them.

use super::BatchError;

/// The size of the batch header, which precedes the records.
pub const HEADER_BYTES: usize = 61;

/// The position of the first byte that the batch CRC covers. The log protects the bytes before it
/// with a checksum of its own.
pub const CRC_FROM: usize = 21;

/// The size of the batch prefix that a leader rewrites: base offset, length and leader epoch.
pub const STAMP_BYTES: usize = 16;

/// The version of Kafka's record batch format that Tidelog uses, stored in the header's magic byte.
pub const MAGIC: u8 = 2;

/// How many bytes at the start of a batch its length field does not count: the base offset (8) and
/// the length field itself (4).
pub(super) const LENGTH_EXCLUDES: usize = 12;

pub(super) const BASE_OFFSET: usize = 0;
pub(super) const BATCH_LENGTH: usize = 8;
pub(super) const LEADER_EPOCH: usize = 12;
pub(super) const MAGIC_AT: usize = 16;
pub(super) const CRC: usize = 17;
pub(super) const ATTRIBUTES: usize = 21;
pub(super) const LAST_OFFSET_DELTA: usize = 23;
pub(super) const BASE_TIMESTAMP: usize = 27;
pub(super) const MAX_TIMESTAMP: usize = 35;
pub(super) const PRODUCER_ID: usize = 43;
pub(super) const PRODUCER_EPOCH: usize = 51;
pub(super) const BASE_SEQUENCE: usize = 53;
pub(super) const RECORD_COUNT: usize = 57;

pub(super) const CODEC_BITS: i16 = 0b111;
pub(super) const LOG_APPEND_TIME_BIT: i16 = 1 << 3;
pub(super) const TRANSACTIONAL_BIT: i16 = 1 << 4;
pub(super) const CONTROL_BIT: i16 = 1 << 5;
/// Tidelog's own attribute; see [`super::vouch`]. Kafka assigns its bits from the low end.
pub(super) const VOUCHED_BIT: i16 = 1 << 14;

/// The raw bytes of a batch header. Its fields have not been validated.
pub(super) type Head = [u8; HEADER_BYTES];

/// Returns the header at the start of `bytes`, after checking its magic.
pub(super) fn head(bytes: &[u8]) -> Result<&Head, BatchError> {
    let head = bytes
        .first_chunk()
        .ok_or(BatchError::Truncated { bytes: bytes.len(), needed: HEADER_BYTES })?;
    let magic = head[MAGIC_AT];
    if magic == MAGIC { Ok(head) } else { Err(BatchError::Magic { magic }) }
}

/// The size of the whole batch according to its length field.
pub(super) fn batch_bytes(head: &Head) -> Result<u32, BatchError> {
    let length = i32_at(head, BATCH_LENGTH);
    let shortest = (HEADER_BYTES - LENGTH_EXCLUDES) as i32;
    if length < shortest {
        return Err(BatchError::Length { length, bytes: HEADER_BYTES });
    }
    Ok(length as u32 + LENGTH_EXCLUDES as u32)
}

/// Returns the header, after checking that `bytes` are exactly one batch by its length field.
pub(super) fn whole(bytes: &[u8]) -> Result<&Head, BatchError> {
    let head = head(bytes)?;
    let needed = batch_bytes(head)? as usize;
    if bytes.len() < needed {
        return Err(BatchError::Truncated { bytes: bytes.len(), needed });
    }
    if bytes.len() > needed {
        let length = i32_at(head, BATCH_LENGTH);
        return Err(BatchError::Length { length, bytes: bytes.len() });
    }
    Ok(head)
}

/// Computes the CRC of `batch`, which must contain at least a header.
pub(super) fn crc_of(batch: &[u8]) -> u32 {
    #[cfg(feature = "fast-crc")]
    use crc_fast::crc32_iscsi as crc32c;
    // A feature cannot remove a dependency, and Cargo would report this one as unused.
    #[cfg(feature = "fast-crc")]
    use ::crc32c as _;
    #[cfg(not(feature = "fast-crc"))]
    use crc32c::crc32c;
    crc32c(&batch[CRC_FROM..])
}

/// Computes the CRC of `batch` and stores it in the header.
pub(super) fn seal(batch: &mut [u8]) {
    let crc = crc_of(batch);
    put(batch, CRC, crc.to_be_bytes());
}

pub(super) fn i16_at(head: &Head, at: usize) -> i16 {
    i16::from_be_bytes(field(head, at))
}

pub(super) fn i32_at(head: &Head, at: usize) -> i32 {
    i32::from_be_bytes(field(head, at))
}

pub(super) fn u32_at(head: &Head, at: usize) -> u32 {
    u32::from_be_bytes(field(head, at))
}

pub(super) fn i64_at(head: &Head, at: usize) -> i64 {
    i64::from_be_bytes(field(head, at))
}

pub(super) fn put<const N: usize>(batch: &mut [u8], at: usize, field: [u8; N]) {
    batch[at..at + N].copy_from_slice(&field);
}

fn field<const N: usize>(head: &Head, at: usize) -> [u8; N] {
    let mut field = [0; N];
    field.copy_from_slice(&head[at..at + N]);
    field
}
