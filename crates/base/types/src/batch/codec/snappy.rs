//! Snappy. Clients send either one raw block (librdkafka, Sarama) or the stream format of the
//! snappy-java library, known as xerial framing.
//!
//! ```text
//! xerial:  magic 8 · version i32 · compatible version i32 · (length u32 · raw block)*
//! ```
//! Numbers are big endian. Streams may be concatenated, so a header may follow any block. The magic
//! tells the two formats apart. A valid raw block cannot start with those bytes, because they would
//! tell the decoder to copy earlier output before there is any.

use std::io;

use snap::raw::{Decoder, Encoder, decompress_len};

use super::output::Output;

const MAGIC: &[u8; 8] = b"\x82SNAPPY\0";

/// The two version fields in the header of snappy-java's stream format (xerial framing), as that
/// library writes them. The decoder ignores them, because clients disagree on their byte order.
const VERSIONS: [u8; 8] = [0, 0, 0, 1, 0, 0, 0, 1];

/// The default block size of snappy-java, before compression.
const BLOCK_BYTES: usize = 32 << 10;

pub(super) fn compress(records: &[u8]) -> io::Result<Vec<u8>> {
    let mut encoder = Encoder::new();
    let mut stream = [*MAGIC, VERSIONS].concat();
    for chunk in records.chunks(BLOCK_BYTES) {
        let block = encoder.compress_vec(chunk)?;
        stream.extend_from_slice(&(block.len() as u32).to_be_bytes());
        stream.extend_from_slice(&block);
    }
    Ok(stream)
}

pub(super) fn decompress(block: &[u8], output: &mut Output) -> io::Result<()> {
    if !block.starts_with(MAGIC) {
        return decompress_raw(block, output);
    }
    let truncated = || io::Error::other("the snappy-java (xerial) stream is truncated");
    let mut rest = block;
    while !rest.is_empty() {
        if let Some(header) = rest.strip_prefix(MAGIC) {
            rest = header.get(VERSIONS.len()..).ok_or_else(truncated)?;
            continue;
        }
        let (length, blocks) = rest.split_first_chunk().ok_or_else(truncated)?;
        let length = u32::from_be_bytes(*length) as usize;
        let (raw, following) = blocks.split_at_checked(length).ok_or_else(truncated)?;
        decompress_raw(raw, output)?;
        rest = following;
    }
    Ok(())
}

fn decompress_raw(block: &[u8], output: &mut Output) -> io::Result<()> {
    Decoder::new().decompress(block, output.grow(decompress_len(block)?)?)?;
    Ok(())
}
