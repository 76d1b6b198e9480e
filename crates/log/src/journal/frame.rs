//! The format of a journal file: a sequence of frames, followed by zeros.
//!
//! A frame holds the writes that one fdatasync made durable. It starts at a multiple of 4,096 bytes
//! and is padded with zeros, so writing a frame never touches a disk block of an earlier one.
//!
//! ```text
//! frame:   0  magic        8  "tidejrnl"
//!          8  format       4  1
//!         12  crc32c       4  of all other bytes of the frame, without the padding
//!         16  position     8  where the frame starts in the file
//!         24  bytes        4  the size of the frame, without the padding
//!         28  zero         4
//!         32  the writes
//!
//! write:   0  Raft group  20
//!         20  bytes        4  the size of the data
//!         24  first index  8  names the segment
//!         32  generation   8  from the segment's header
//!         40  position     8  where the data starts in the segment
//!         48  the data: whole entries, exactly as they are in the segment
//! ```

use tidelog_types::{LogIndex, RaftGroupId};

use crate::wire::Reader;

/// The format version that this build writes.
pub(crate) const FORMAT: u32 = 1;

/// Frames start at multiples of this size.
pub(super) const BLOCK_BYTES: usize = 4096;

/// The size at which a frame takes no more writes. A larger frame delays its first write longer.
const BYTES_TARGET: usize = 1024 * 1024;

/// A frame that claims to be larger than this is corrupt.
const BYTES_MAX: usize = 2 * BYTES_TARGET;

const MAGIC: &[u8; 8] = b"tidejrnl";
const HEADER_BYTES: usize = 32;

/// A position in a segment file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Destination {
    pub(crate) group: RaftGroupId,
    pub(crate) first_index: LogIndex,
    /// Distinguishes the file from earlier and later files with the same name.
    pub(crate) generation: u64,
    pub(crate) position: u64,
}

/// A frame that is being filled.
pub(crate) struct Frame(Vec<u8>);

impl Frame {
    pub(super) fn new() -> Self {
        let mut bytes = Vec::with_capacity(16 * BLOCK_BYTES);
        bytes.resize(HEADER_BYTES, 0);
        Self(bytes)
    }

    pub(super) fn is_full(&self) -> bool {
        self.0.len() >= BYTES_TARGET
    }

    /// Adds a write of `bytes` bytes, which consists of `slices`.
    pub(crate) fn push<'a>(
        &mut self,
        to: Destination,
        bytes: u64,
        slices: impl Iterator<Item = &'a [u8]>,
    ) {
        self.0.extend_from_slice(&to.group.to_bytes());
        self.0.extend_from_slice(&(bytes as u32).to_be_bytes());
        for number in [to.first_index.0, to.generation, to.position] {
            self.0.extend_from_slice(&number.to_be_bytes());
        }
        let start = self.0.len();
        slices.for_each(|slice| self.0.extend_from_slice(slice));
        assert_eq!((self.0.len() - start) as u64, bytes, "a write has the size that it states");
        assert!(self.0.len() <= BYTES_MAX, "only small writes are journaled");
    }

    /// Returns the bytes to write at `position`, including the padding.
    pub(super) fn finish(self, position: u64) -> Vec<u8> {
        let Self(mut frame) = self;
        let bytes = frame.len();
        frame[..8].copy_from_slice(MAGIC);
        frame[8..12].copy_from_slice(&FORMAT.to_be_bytes());
        frame[16..24].copy_from_slice(&position.to_be_bytes());
        frame[24..28].copy_from_slice(&(bytes as u32).to_be_bytes());
        let crc = checksum(&frame);
        frame[12..16].copy_from_slice(&crc.to_be_bytes());
        frame.resize(bytes.next_multiple_of(BLOCK_BYTES), 0);
        frame
    }
}

fn checksum(frame: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(&frame[..12]), &frame[16..])
}

/// The size of the frame that `block` claims to start, or `None` if it has no plausible header.
pub(super) fn claimed_bytes(block: &[u8], position: u64) -> Option<usize> {
    let mut reader = Reader::new(block);
    let (magic, _format_and_crc) = (reader.array::<8>(), reader.u64());
    let (claimed_position, bytes) = (reader.u64(), reader.u32() as usize);
    let is_header = &magic == MAGIC && claimed_position == position;
    (is_header && (HEADER_BYTES..=BYTES_MAX).contains(&bytes)).then_some(bytes)
}

/// Why a frame could not be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FrameError {
    NewerFormat(u32),
    Invalid,
}

/// Verifies a frame, which has the size that its header claims, and returns its writes.
pub(super) fn decode(frame: &[u8]) -> Result<Vec<(Destination, &[u8])>, FrameError> {
    let (header, mut rest) = frame.split_at_checked(HEADER_BYTES).ok_or(FrameError::Invalid)?;
    let mut header = Reader::new(&header[8..]);
    match (header.u32(), header.u32() == checksum(frame)) {
        (FORMAT, true) => {}
        (format, true) if format > FORMAT => return Err(FrameError::NewerFormat(format)),
        _ => return Err(FrameError::Invalid),
    }
    let mut writes = Vec::new();
    while !rest.is_empty() {
        let mut reader = Reader::new(rest);
        let (group, bytes) = (RaftGroupId::from_bytes(reader.array()), reader.u32() as usize);
        let (first_index, generation) = (LogIndex(reader.u64()), reader.u64());
        let to = Destination { group, first_index, generation, position: reader.u64() };
        let split = reader.rest().split_at_checked(bytes).filter(|_| !reader.overrun());
        let (data, later) = split.ok_or(FrameError::Invalid)?;
        writes.push((to, data));
        rest = later;
    }
    Ok(writes)
}
