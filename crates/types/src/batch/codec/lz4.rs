//! The LZ4 frame format, with any block size, linked or independent blocks, and any checksums.
//!
//! ```text
//! frame:  magic 4 · flags 1 · block size 1 · [content size 8] · header checksum 1
//!         (length u32 · block · [block checksum 4])* · end mark u32 = 0 · [content checksum 4]
//! ```
//! Numbers are little endian. The library's decoder stops after one frame and tolerates a missing
//! end mark, so this module finds the frame boundaries itself.

use std::io::{self, Write};

use lz4_flex::frame::{BlockMode, BlockSize, FrameDecoder, FrameEncoder, FrameInfo};

use super::output::Output;

const MAGIC: [u8; 4] = 0x184d_2204_u32.to_le_bytes();

const FLAG_CONTENT_CHECKSUM: u8 = 1 << 2;
const FLAG_CONTENT_SIZE: u8 = 1 << 3;
const FLAG_BLOCK_CHECKSUM: u8 = 1 << 4;

/// The mask that extracts the length from an LZ4 block's size field. It omits the top bit, which
/// marks the block as uncompressed.
const LENGTH_BITS: u32 = u32::MAX >> 1;

/// The maximum number of LZ4 frames in a batch. Clients write only one. Each frame can make the
/// decoder clear a buffer of 4 MiB, so a batch of thousands of tiny frames would keep a thread busy
/// for seconds.
const FRAMES_MAX: usize = 64;

pub(super) fn compress(records: &[u8]) -> io::Result<Vec<u8>> {
    // Compress each block independently, because Kafka's Java client rejects blocks that refer to
    // earlier ones. Small blocks keep the encoder's and the decoder's buffers small.
    let frame = FrameInfo::new().block_mode(BlockMode::Independent).block_size(BlockSize::Max64KB);
    let mut encoder = FrameEncoder::with_frame_info(frame, Vec::new());
    encoder.write_all(records)?;
    Ok(encoder.finish()?)
}

pub(super) fn decompress(block: &[u8], output: &mut Output) -> io::Result<()> {
    let Ok(frames) = frames(block) else {
        // The data is not a sequence of complete LZ4 frames. Older versions of Tidelog stored such
        // batches without validating them, so return whatever the LZ4 library can decode.
        return output.read_from(FrameDecoder::new(block));
    };
    for frame in frames {
        let mut decoder = FrameDecoder::new(frame);
        // The decoder stops at an empty block as if the frame had ended, so keep reading until its
        // input is used up.
        while !decoder.get_ref().is_empty() {
            output.read_from(&mut decoder)?;
        }
    }
    Ok(())
}

/// Splits `block` into frames. Fails unless it consists of complete frames only.
pub(super) fn frames(block: &[u8]) -> io::Result<Vec<&[u8]>> {
    let mut frames = Vec::new();
    let mut rest = block;
    while !rest.is_empty() {
        if frames.len() == FRAMES_MAX {
            return Err(io::Error::other(format!(
                "the batch has more than {FRAMES_MAX} LZ4 frames"
            )));
        }
        let frame = first_frame(rest);
        let frame = frame.ok_or_else(|| io::Error::other("not a complete LZ4 frame"))?;
        frames.push(frame);
        rest = &rest[frame.len()..];
    }
    Ok(frames)
}

fn first_frame(bytes: &[u8]) -> Option<&[u8]> {
    let flags = *bytes.strip_prefix(&MAGIC)?.first()?;
    let optional = |flag: u8, length: usize| if flags & flag == 0 { 0 } else { length };
    let mut rest = bytes.get(MAGIC.len() + 3 + optional(FLAG_CONTENT_SIZE, 8)..)?;
    loop {
        let (length, following) = rest.split_first_chunk()?;
        let length = u32::from_le_bytes(*length);
        if length == 0 {
            let end = bytes.len() - following.len() + optional(FLAG_CONTENT_CHECKSUM, 4);
            return bytes.get(..end);
        }
        rest =
            following.get((length & LENGTH_BITS) as usize + optional(FLAG_BLOCK_CHECKSUM, 4)..)?;
    }
}
