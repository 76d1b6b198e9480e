//! The header of a segment file.

use std::io::{self, IoSlice};

use tidelog_types::{LogIndex, RaftGroupId};

use crate::disk::File;
use crate::log_tail::{LOG_TAIL_BYTES, LogTail};
use crate::wire::Reader;

/// The header of a segment file. It never changes once the file is part of a log.
///
/// ```text
///   0  magic       8  "tidesegm"
///   8  format      4  1, or 2 for a merged segment
///  12  head bytes  4  128: where the first entry begins
///  16  group      20
///  36  zero        4
///  40  generation  8  random; every CRC in the file is seeded with it
///  48  log tail   64  the state of the log just before this segment
/// 112  merged end  8  zero in format 1
/// 120  zero        4
/// 124  crc32c      4  of the bytes before
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Head {
    pub(crate) group: RaftGroupId,
    pub(crate) generation: u64,
    pub(crate) log_tail: LogTail,
    /// For a merged segment, the first index of the next segment. The file replaces all segments from
    /// its own first index up to that one.
    pub(crate) merged_end: Option<LogIndex>,
}

const MAGIC: &[u8; 8] = b"tidesegm";

/// Why a segment header could not be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HeadError {
    NewerFormat(u32),
    Bad(&'static str),
}

impl Head {
    pub(crate) const BYTES: usize = 128;
    pub(crate) const FORMAT: u32 = 2;
    const UNMERGED_FORMAT: u32 = 1;

    pub(crate) const fn new(group: RaftGroupId, generation: u64, log_tail: LogTail) -> Self {
        Self { group, generation, log_tail, merged_end: None }
    }

    /// Whether a segment with this header, whose entries end at `end`, is followed by `next` without
    /// a gap. A merged segment renumbers its entries, so only its end offset is compared.
    pub(crate) fn leads_to(&self, end: LogTail, next: LogTail) -> bool {
        if self.merged_end.is_some() { end.next_offset == next.next_offset } else { end == next }
    }

    pub(crate) fn encode(&self) -> [u8; Self::BYTES] {
        let mut out = [0; Self::BYTES];
        out[..8].copy_from_slice(MAGIC);
        let format = self.merged_end.map_or(Self::UNMERGED_FORMAT, |_| Self::FORMAT);
        out[8..12].copy_from_slice(&format.to_be_bytes());
        out[12..16].copy_from_slice(&(Self::BYTES as u32).to_be_bytes());
        out[16..36].copy_from_slice(&self.group.to_bytes());
        out[40..48].copy_from_slice(&self.generation.to_be_bytes());
        out[48..48 + LOG_TAIL_BYTES].copy_from_slice(&self.log_tail.encode());
        out[112..120].copy_from_slice(&self.merged_end.map_or(0, |end| end.0).to_be_bytes());
        let crc = crc32c::crc32c(&out[..124]);
        out[124..].copy_from_slice(&crc.to_be_bytes());
        out
    }

    /// Writes the header to a new file, without syncing it.
    pub(crate) fn write(&self, file: &dyn File) -> io::Result<()> {
        file.write_at(&[IoSlice::new(&self.encode())], 0)
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, HeadError> {
        let mut reader = Reader::new(bytes);
        if &reader.array::<8>() != MAGIC {
            return Err(HeadError::Bad("no segment header found"));
        }
        let format = reader.u32();
        let intact = bytes.len() >= Self::BYTES
            && crc32c::crc32c(&bytes[..124]) == Reader::new(&bytes[124..]).u32();
        if intact && format > Self::FORMAT {
            return Err(HeadError::NewerFormat(format));
        }
        if !intact || format < Self::UNMERGED_FORMAT {
            return Err(HeadError::Bad("segment header fails its CRC"));
        }
        reader.u32();
        let group = RaftGroupId::from_bytes(reader.array());
        reader.u32();
        let generation = reader.u64();
        let log_tail = LogTail::decode(&mut reader);
        let log_tail =
            log_tail.ok_or(HeadError::Bad("segment header has an index or offset out of range"))?;
        let merged_end = (format > Self::UNMERGED_FORMAT).then(|| LogIndex(reader.u64()));
        if merged_end.is_some_and(|end| end <= log_tail.next_index()) {
            return Err(HeadError::Bad("merged segment ends before it begins"));
        }
        Ok(Self { group, generation, log_tail, merged_end })
    }
}
