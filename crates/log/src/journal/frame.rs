//! The format of a journal file: a sequence of frames, followed by zeros or, in a reused file, by
//! old data.
//!
//! A frame holds the writes that one fdatasync made durable. It starts at a multiple of 4,096 bytes
//! and is padded with zeros, so writing a frame never touches a disk block of an earlier one.
//!
//! ```text
//! frame:   0  magic        8  "tidejrnl"
//!          8  format       4  1 or 2
//!         12  crc32c       4  of all other bytes of the frame, without the padding
//!         16  position     8  where the frame starts in the file
//!         24  bytes        4  the size of the frame, without the padding
//!         28  next block   4  format 2: the fingerprint of the block after the frame
//!         32  the manifest, then the writes
//!
//! write:   0  Raft group  20
//!         20  bytes        4  the size of the data
//!         24  first index  8  names the segment
//!         32  generation   8  from the segment's header
//!         40  position     8  where the data starts in the segment
//!         48  the data: whole entries, exactly as they are in the segment
//! ```
//!
//! The manifest lists the Raft groups of the frame's writes under a checksum of its own, so that
//! recovery knows which logs an incomplete or corrupt frame affects. It has the form of a write to
//! the metadata Raft group, which never uses the journal. Versions without manifests therefore skip
//! it, and their frames have none.
//!
//! ```text
//! manifest data:  Raft groups  20 each
//!                 crc32c        4  of the frame's bytes from its position field up to here
//! ```
//!
//! Only files of format 2 are reused. Two fields keep their frames apart from the old data:
//!
//! - Each use of a file has a random generation, which is in the generation field of every manifest.
//!   The first frame decides the generation of the file. A reused file starts with an empty frame.
//! - A fingerprint is the CRC of a block's first 128 bytes. If the block after the last frame has
//!   changed since that frame was written, it held a frame that is torn or corrupt. An end marker
//!   would tell the same, but would cost one more block in every write.

use std::num::NonZeroU64;

use tidelog_types::{LogIndex, RaftGroupId};

use crate::disk::BLOCK_BYTES;
use crate::wire::Reader;

/// The newest format version that this build reads and writes.
pub(crate) const FORMAT: u32 = 2;

/// The format version of files that are not reused, which have no generation.
const SINGLE_USE_FORMAT: u32 = 1;

/// The generation of a file of format 2.
pub(super) type Generation = NonZeroU64;

/// The size at which a frame takes no more writes. A larger frame delays its first write longer.
const BYTES_TARGET: usize = 1024 * 1024;

/// A frame that claims to be larger than this is corrupt.
const BYTES_MAX: usize = 2 * BYTES_TARGET;

const MAGIC: &[u8; 8] = b"tidejrnl";
const HEADER_BYTES: usize = 32;
const WRITE_HEADER_BYTES: usize = 48;
const GROUP_BYTES: usize = 20;
const CRC_BYTES: usize = 4;

/// How many bytes at the start of a block its fingerprint covers. They include the generation of a
/// frame that starts there.
const FINGERPRINT_BYTES: usize = 128;

/// The destination that marks a write as the manifest, apart from its generation.
const MANIFEST: Destination = Destination {
    group: RaftGroupId::METADATA,
    first_index: LogIndex::ZERO,
    generation: 0,
    position: 0,
};

/// A position in a segment file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Destination {
    pub(crate) group: RaftGroupId,
    pub(crate) first_index: LogIndex,
    /// Distinguishes the file from earlier and later files with the same name.
    pub(crate) generation: u64,
    pub(crate) position: u64,
}

impl Destination {
    fn is_manifest(self) -> bool {
        Self { generation: 0, ..self } == MANIFEST
    }
}

/// Where a frame is written.
#[derive(Clone, Copy, Debug)]
pub(super) struct Place {
    pub(super) position: u64,
    pub(super) generation: Option<Generation>,
    /// The fingerprint of the block after the frame.
    pub(super) next_block: u32,
}

/// A frame that is being filled.
pub(crate) struct Frame {
    writes: Vec<u8>,
    groups: Vec<RaftGroupId>,
}

impl Frame {
    pub(super) fn new() -> Self {
        Self { writes: Vec::with_capacity(16 * BLOCK_BYTES), groups: Vec::new() }
    }

    pub(super) fn is_full(&self) -> bool {
        self.writes.len() >= BYTES_TARGET
    }

    /// Adds a write, whose data `encode` appends to the buffer.
    pub(crate) fn push(&mut self, to: Destination, encode: impl FnOnce(&mut Vec<u8>)) {
        assert!(!to.group.topic.is_internal(), "only partitions use the journal");
        self.groups.push(to.group);
        let start = self.writes.len();
        put_write_header(&mut self.writes, to, 0);
        encode(&mut self.writes);
        let bytes = (self.writes.len() - start - WRITE_HEADER_BYTES) as u32;
        self.writes[start + GROUP_BYTES..][..4].copy_from_slice(&bytes.to_be_bytes());
    }

    /// The size of the finished frame, with its padding.
    pub(super) fn padded_bytes(&self) -> usize {
        self.bytes().next_multiple_of(BLOCK_BYTES)
    }

    fn bytes(&self) -> usize {
        HEADER_BYTES + WRITE_HEADER_BYTES + self.manifest_bytes() + self.writes.len()
    }

    fn manifest_bytes(&self) -> usize {
        self.groups.len() * GROUP_BYTES + CRC_BYTES
    }

    /// Returns the two buffers to write: the header with the manifest, and the writes with the
    /// padding.
    pub(super) fn finish(mut self, place: Place) -> [Vec<u8>; 2] {
        let bytes = self.bytes();
        assert!(bytes <= BYTES_MAX, "only small writes are journaled");
        let (format, generation, next_block) = match place.generation {
            Some(generation) => (FORMAT, generation.get(), place.next_block),
            None => (SINGLE_USE_FORMAT, 0, 0),
        };
        let mut frame = Vec::with_capacity(bytes - self.writes.len());
        frame.resize(HEADER_BYTES, 0);
        frame[..8].copy_from_slice(MAGIC);
        frame[8..12].copy_from_slice(&format.to_be_bytes());
        frame[16..24].copy_from_slice(&place.position.to_be_bytes());
        frame[24..28].copy_from_slice(&(bytes as u32).to_be_bytes());
        frame[28..32].copy_from_slice(&next_block.to_be_bytes());
        put_write_header(&mut frame, Destination { generation, ..MANIFEST }, self.manifest_bytes());
        frame.extend(self.groups.iter().flat_map(|group| group.to_bytes()));
        let manifest_crc = crc32c::crc32c(&frame[16..]);
        frame.extend_from_slice(&manifest_crc.to_be_bytes());
        let crc = crc32c::crc32c_append(checksum(&frame), &self.writes);
        frame[12..16].copy_from_slice(&crc.to_be_bytes());
        self.writes.resize(bytes.next_multiple_of(BLOCK_BYTES) - frame.len(), 0);
        [frame, self.writes]
    }
}

fn put_write_header(out: &mut Vec<u8>, to: Destination, bytes: usize) {
    out.extend_from_slice(&to.group.to_bytes());
    out.extend_from_slice(&(bytes as u32).to_be_bytes());
    for number in [to.first_index.0, to.generation, to.position] {
        out.extend_from_slice(&number.to_be_bytes());
    }
}

fn checksum(frame: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(&frame[..12]), &frame[16..])
}

/// The fingerprint of a block that starts with `bytes`. Missing bytes count as zeros.
pub(super) fn fingerprint<'a>(bytes: impl IntoIterator<Item = &'a u8>) -> u32 {
    let mut start = [0; FINGERPRINT_BYTES];
    start.iter_mut().zip(bytes).for_each(|(to, from)| *to = *from);
    crc32c::crc32c(&start)
}

/// The generation that `block` claims for its frame, if it starts one of format 2.
pub(super) fn claimed_generation(block: &[u8]) -> Option<Generation> {
    let format = Reader::new(block.get(8..)?).u32();
    let (to, _) = take_write_header(&mut Reader::new(block.get(HEADER_BYTES..)?));
    Generation::new(to.generation).filter(|_| to.is_manifest() && format != SINGLE_USE_FORMAT)
}

/// The fingerprint that a frame of format 2 gives for the block after it.
pub(super) fn claimed_next_block(frame: &[u8]) -> u32 {
    Reader::new(frame.get(28..).unwrap_or_default()).u32()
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
        (SINGLE_USE_FORMAT | FORMAT, true) => {}
        (format, true) if format > FORMAT => return Err(FrameError::NewerFormat(format)),
        _ => return Err(FrameError::Invalid),
    }
    let mut writes = Vec::new();
    while !rest.is_empty() {
        writes.push(take_write(&mut rest).ok_or(FrameError::Invalid)?);
    }
    writes.retain(|(to, _)| !to.is_manifest());
    Ok(writes)
}

/// What the manifest of a frame says about it.
pub(super) struct Manifest {
    /// The size of the frame, without the padding.
    pub(super) bytes: usize,
    pub(super) groups: Vec<RaftGroupId>,
}

/// Reads the manifest of the frame at `position`, of which `start` holds the first bytes. The rest
/// of the frame may be missing or corrupt. Returns `None` unless the manifest is intact.
pub(super) fn manifest(start: &[u8], position: u64) -> Option<Manifest> {
    let bytes = claimed_bytes(start, position)?;
    let mut rest = start.get(HEADER_BYTES..)?;
    let (_, data) = take_write(&mut rest).filter(|(to, _)| to.is_manifest())?;
    let (groups, crc) = data.split_last_chunk::<CRC_BYTES>()?;
    let covered = &start[16..HEADER_BYTES + WRITE_HEADER_BYTES + groups.len()];
    let groups = groups.as_chunks::<GROUP_BYTES>().0.iter().copied().map(RaftGroupId::from_bytes);
    let is_intact = crc32c::crc32c(covered) == u32::from_be_bytes(*crc);
    is_intact.then(|| Manifest { bytes, groups: groups.collect() })
}

/// Splits the first write off `rest`.
fn take_write<'a>(rest: &mut &'a [u8]) -> Option<(Destination, &'a [u8])> {
    let mut reader = Reader::new(rest);
    let (to, bytes) = take_write_header(&mut reader);
    let (data, later) = reader.rest().split_at_checked(bytes).filter(|_| !reader.overrun())?;
    *rest = later;
    Some((to, data))
}

/// Reads where a write goes, and its size.
fn take_write_header(reader: &mut Reader<'_>) -> (Destination, usize) {
    let (group, bytes) = (RaftGroupId::from_bytes(reader.array()), reader.u32() as usize);
    let (first_index, generation) = (LogIndex(reader.u64()), reader.u64());
    (Destination { group, first_index, generation, position: reader.u64() }, bytes)
}
