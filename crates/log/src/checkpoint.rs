//! Checkpoints: snapshots of a replica's state just before a segment's first entry. A restarted or
//! new replica loads one and replays the log from there.

use bytes::{BufMut, Bytes, BytesMut};
use tidelog_types::LogIndex;

use crate::log_tail::{LOG_TAIL_BYTES, LogTail};
use crate::wire::Reader;

/// The state of a Raft group just before the first entry of a segment.
///
/// It serves as the Raft snapshot of a partition, and contains no records. Its layout on disk and
/// on the wire:
///
/// ```text
///  0  magic        8  "tidestrt"
///  8  format       4  1
/// 12  crc32c       4  of all that follows, seeded with the format minus 1
/// 16  index        8
/// 24  log tail    64
/// 88  machine         all remaining bytes
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Checkpoint {
    /// The Raft index of the first entry of the segment that this checkpoint belongs to.
    pub index: LogIndex,
    /// The state of the log just before `index`: its last entry, next offset and checksum.
    pub frontier: LogTail,
    /// The encoded state machine and membership before `index`. This crate does not interpret them.
    pub machine: Bytes,
}

const MAGIC: &[u8; 8] = b"tidestrt";
pub(crate) const FORMAT: u32 = 1;
const HEADER_BYTES: usize = 24 + LOG_TAIL_BYTES;

/// Why a checkpoint could not be decoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MalformedCheckpoint {
    /// The checkpoint was written by a newer version of Tidelog.
    #[error("checkpoint has format {0}, but this version only reads formats up to {FORMAT}")]
    NewerFormat(u32),
    /// The bytes are corrupt, or are not a checkpoint.
    #[error("malformed checkpoint: {0}")]
    Damaged(&'static str),
}

impl Checkpoint {
    /// The newest format that this version reads.
    pub(crate) const FORMAT: u32 = FORMAT;

    /// Encodes the checkpoint for the disk or the wire.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut covered = BytesMut::with_capacity(8 + LOG_TAIL_BYTES);
        covered.put_u64(self.index.0);
        covered.put_slice(&self.frontier.encode());
        let crc = crc32c::crc32c_append(checksum(FORMAT, &covered), &self.machine);

        let mut out = BytesMut::with_capacity(HEADER_BYTES + self.machine.len());
        out.put_slice(MAGIC);
        out.put_u32(FORMAT);
        out.put_u32(crc);
        out.put_slice(&covered);
        out.put_slice(&self.machine);
        out.freeze()
    }

    /// Decodes the output of [`Checkpoint::encode`].
    pub fn decode(bytes: &Bytes) -> Result<Self, MalformedCheckpoint> {
        let mut reader = Reader::new(bytes);
        if &reader.array::<8>() != MAGIC {
            return Err(MalformedCheckpoint::Damaged("wrong magic"));
        }
        let format = reader.u32();
        if format == 0 {
            return Err(MalformedCheckpoint::Damaged("invalid format version 0"));
        }
        let crc = reader.u32();
        if checksum(format, reader.rest()) != crc {
            return Err(MalformedCheckpoint::Damaged("CRC mismatch"));
        }
        if format > FORMAT {
            return Err(MalformedCheckpoint::NewerFormat(format));
        }
        let index = LogIndex(reader.u64());
        let log_tail = LogTail::decode(&mut reader);
        if reader.overrun() {
            return Err(MalformedCheckpoint::Damaged("too short"));
        }
        let log_tail =
            log_tail.ok_or(MalformedCheckpoint::Damaged("index or offset is out of range"))?;
        if log_tail.next_index() != index {
            return Err(MalformedCheckpoint::Damaged(
                "its index is not one past the index of the last entry that it covers",
            ));
        }
        Ok(Self { index, frontier: log_tail, machine: bytes.slice(HEADER_BYTES..) })
    }
}

fn checksum(format: u32, bytes: &[u8]) -> u32 {
    crc32c::crc32c_append(format - 1, bytes)
}

#[cfg(test)]
mod tests {
    use tidelog_types::{LogPosition, Offset, Term, Timestamp};

    use super::*;

    fn sample() -> Checkpoint {
        let log_tail = LogTail {
            last: Some(LogPosition { term: Term(3), index: LogIndex(41) }),
            next_offset: Offset(77),
            ordinal_term: Term(3),
            ordinal_next: 5,
            append_time: Timestamp(1_700_000_000_000),
            chain: 0xdead_beef,
        };
        Checkpoint {
            index: LogIndex(42),
            frontier: log_tail,
            machine: Bytes::from_static(b"machine"),
        }
    }

    #[test]
    fn encoding_round_trips() {
        assert_eq!(Checkpoint::decode(&sample().encode()), Ok(sample()));
    }

    #[test]
    fn every_flipped_bit_is_rejected() {
        let good = sample().encode();
        for bit in 0..good.len() * 8 {
            let mut bytes = good.to_vec();
            bytes[bit / 8] ^= 1 << (bit % 8);
            let decoded = Checkpoint::decode(&bytes.into());
            assert!(matches!(decoded, Err(MalformedCheckpoint::Damaged(_))), "bit {bit}");
        }
        for end in 0..good.len() {
            assert!(Checkpoint::decode(&good.slice(..end)).is_err(), "cut at {end}");
        }
    }

    #[test]
    fn newer_format_is_named() {
        let mut bytes = sample().encode().to_vec();
        bytes[11] = 9;
        let crc = checksum(9, &bytes[16..]);
        bytes[12..16].copy_from_slice(&crc.to_be_bytes());
        assert_eq!(Checkpoint::decode(&bytes.into()), Err(MalformedCheckpoint::NewerFormat(9)));
    }
}
