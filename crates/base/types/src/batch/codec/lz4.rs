//! The LZ4 frame format, with any block size, linked or independent blocks, and any checksums.
//!
//! ```text
//! frame:  magic 4 · flags 1 · block size 1 · [content size 8] · header checksum 1
//!         (length u32 · block · [block checksum 4])* · end mark u32 = 0 · [content checksum 4]
//! ```
//! Numbers are little endian. This module reads the frames, and the library decodes their blocks.
//! The library's own frame decoder clears a buffer of the frame's block size, which Go's clients
//! set to 4 MiB even for a batch of one record.

use std::io::{self, Write};

use lz4_flex::block::{DecompressError, decompress_into, decompress_into_with_dict};
use lz4_flex::frame::{BlockMode, BlockSize, FrameDecoder, FrameEncoder, FrameInfo};
use twox_hash::XxHash32;

use super::output::Output;

const MAGIC: [u8; 4] = 0x184d_2204_u32.to_le_bytes();

const FLAG_CONTENT_CHECKSUM: u8 = 1 << 2;
const FLAG_CONTENT_SIZE: u8 = 1 << 3;
const FLAG_BLOCK_CHECKSUM: u8 = 1 << 4;
const FLAG_INDEPENDENT_BLOCKS: u8 = 1 << 5;
const OPTIONAL_FLAGS: u8 =
    FLAG_CONTENT_CHECKSUM | FLAG_CONTENT_SIZE | FLAG_BLOCK_CHECKSUM | FLAG_INDEPENDENT_BLOCKS;
/// The other flags: version 1, without a dictionary.
const FIXED_FLAGS: u8 = 1 << 6;

/// The bit of a block's length field that marks the block as uncompressed.
const UNCOMPRESSED_BIT: u32 = 1 << 31;

/// The maximum number of LZ4 frames in a batch. Clients write only one. Each frame can make a
/// consumer clear a buffer of 4 MiB, so a batch of thousands of tiny frames would keep it busy for
/// seconds.
const FRAMES_MAX: usize = 64;

/// A block does not state its decompressed size. The decoder starts with a buffer of this many times
/// the block's size. If that is too small, it grows the buffer by the same factor and retries.
const RATIO_GUESS: usize = 4;

pub(super) fn compress(records: &[u8]) -> io::Result<Vec<u8>> {
    // Compress each block independently, because Kafka's Java client rejects blocks that refer to
    // earlier ones. Small blocks keep the encoder's and the decoder's buffers small.
    let frame = FrameInfo::new().block_mode(BlockMode::Independent).block_size(BlockSize::Max64KB);
    let mut encoder = FrameEncoder::with_frame_info(frame, Vec::new());
    encoder.write_all(records)?;
    Ok(encoder.finish()?)
}

pub(super) fn decompress(block: &[u8], output: &mut Output) -> io::Result<()> {
    match frames(block) {
        Ok(frames) => frames.iter().try_for_each(|frame| frame.decode(output)),
        // The data is not a sequence of complete LZ4 frames. Older versions of Tidelog stored such
        // batches without validating them, so return whatever the LZ4 library can decode.
        Err(_) => match output.read_from(FrameDecoder::new(block)) {
            // The end mark may be missing. If records are missing too, parsing them fails.
            Err(err) if err.kind() == io::ErrorKind::UnexpectedEof => Ok(()),
            read => read,
        },
    }
}

/// Splits `block` into frames. Fails unless it consists of complete frames only.
pub(super) fn frames(mut block: &[u8]) -> io::Result<Vec<Frame<'_>>> {
    let mut frames = Vec::new();
    while !block.is_empty() {
        require(frames.len() < FRAMES_MAX, format_args!("more than {FRAMES_MAX} LZ4 frames"))?;
        let frame = Frame::take(&mut block);
        frames.push(frame.ok_or_else(|| io::Error::other("not a complete LZ4 frame"))?);
    }
    Ok(frames)
}

/// A complete frame, whose contents are not checked yet.
pub(super) struct Frame<'a> {
    flags: u8,
    /// The flags, the block size and the content size, which the header checksum covers.
    descriptor: &'a [u8],
    header_checksum: u8,
    /// The blocks, with the end mark.
    blocks: &'a [u8],
    content_checksum: &'a [u8],
}

impl<'a> Frame<'a> {
    fn take(rest: &mut &'a [u8]) -> Option<Self> {
        *rest = rest.strip_prefix(&MAGIC)?;
        let flags = *rest.first()?;
        let descriptor = rest.split_off(..2 + optional(flags, FLAG_CONTENT_SIZE, 8))?;
        let header_checksum = *rest.split_off_first()?;
        let mut after_blocks = *rest;
        while Block::take(&mut after_blocks, flags)?.is_some() {}
        let blocks = rest.split_off(..rest.len() - after_blocks.len())?;
        let content_checksum = rest.split_off(..optional(flags, FLAG_CONTENT_CHECKSUM, 4))?;
        Some(Self { flags, descriptor, header_checksum, blocks, content_checksum })
    }

    fn decode(&self, output: &mut Output) -> io::Result<()> {
        let block_bytes_max = self.check_header()?;
        let start = output.bytes().len();
        let linked_from = (self.flags & FLAG_INDEPENDENT_BLOCKS == 0).then_some(start);
        let mut rest = self.blocks;
        while let Some(block) = Block::take(&mut rest, self.flags).flatten() {
            block.decode(block_bytes_max, linked_from, output)?;
        }
        let content = &output.bytes()[start..];
        let size = &self.descriptor[2..];
        let has_size = size.is_empty() || size == (content.len() as u64).to_le_bytes();
        require(has_size, format_args!("an LZ4 frame with a wrong content size"))?;
        verify(self.content_checksum, content)
    }

    /// Returns the most bytes that a block of the frame may have.
    fn check_header(&self) -> io::Result<usize> {
        let size_code = self.descriptor[1];
        let is_valid = self.flags & !OPTIONAL_FLAGS == FIXED_FLAGS
            && matches!(size_code, 0x40 | 0x50 | 0x60 | 0x70)
            && self.header_checksum == XxHash32::oneshot(0, self.descriptor).to_le_bytes()[1];
        require(is_valid, format_args!("an invalid LZ4 frame header"))?;
        Ok(1 << (8 + 2 * (size_code >> 4)))
    }
}

struct Block<'a> {
    bytes: &'a [u8],
    is_compressed: bool,
    checksum: &'a [u8],
}

impl<'a> Block<'a> {
    /// Returns `Some(None)` at the end mark, and `None` if the frame is truncated.
    fn take(rest: &mut &'a [u8], flags: u8) -> Option<Option<Self>> {
        let length = u32::from_le_bytes(rest.split_off(..4)?.try_into().ok()?);
        if length == 0 {
            return Some(None);
        }
        let bytes = rest.split_off(..(length & !UNCOMPRESSED_BIT) as usize)?;
        let checksum = rest.split_off(..optional(flags, FLAG_BLOCK_CHECKSUM, 4))?;
        Some(Some(Self { bytes, is_compressed: length & UNCOMPRESSED_BIT == 0, checksum }))
    }

    /// Appends the block's content. It may refer to the output from `linked_from` on.
    fn decode(
        &self,
        bytes_max: usize,
        linked_from: Option<usize>,
        output: &mut Output,
    ) -> io::Result<()> {
        let too_large = format_args!("an LZ4 block that exceeds its frame's block size");
        require(self.bytes.len() <= bytes_max, too_large)?;
        verify(self.checksum, self.bytes)?;
        if !self.is_compressed {
            return output.grow(self.bytes.len()).map(|room| room.copy_from_slice(self.bytes));
        }
        let decode = |earlier: &[u8], room: &mut [u8]| {
            let decoded = match linked_from {
                Some(start) => decompress_into_with_dict(self.bytes, room, &earlier[start..]),
                None => decompress_into(self.bytes, room),
            };
            match decoded {
                Err(DecompressError::OutputTooSmall { .. }) => Ok(None),
                decoded => decoded.map(Some).map_err(io::Error::other),
            }
        };
        let mut room = bytes_max.min(self.bytes.len() * RATIO_GUESS);
        while !output.try_append(room, decode)? {
            require(room < bytes_max, too_large)?;
            room = bytes_max.min(room * RATIO_GUESS);
        }
        Ok(())
    }
}

/// The length of a field that a frame has only with `flag`.
const fn optional(flags: u8, flag: u8, length: usize) -> usize {
    if flags & flag == 0 { 0 } else { length }
}

/// Checks an optional checksum.
fn verify(checksum: &[u8], bytes: &[u8]) -> io::Result<()> {
    let matches = checksum.is_empty() || checksum == XxHash32::oneshot(0, bytes).to_le_bytes();
    require(matches, format_args!("a wrong LZ4 checksum"))
}

fn require(condition: bool, defect: std::fmt::Arguments<'_>) -> io::Result<()> {
    if condition { Ok(()) } else { Err(io::Error::other(format!("the batch has {defect}"))) }
}
