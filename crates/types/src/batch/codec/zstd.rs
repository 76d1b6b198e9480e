//! Zstandard (RFC 8878). The records may be spread over several frames.

use std::io;

use ::zstd::stream::read::Decoder;

use super::output::Output;

/// The library's default level.
const LEVEL: i32 = 3;

/// The largest zstd window (history buffer) that the decoder accepts, as a power of two. At
/// compression level 22, streaming encoders ask for 2^27 bytes even for a small batch. Standard
/// decoders accept no more than that either. A large window is harmless: the decoder uses only as
/// much of it as it outputs, and the output has a size limit.
const WINDOW_LOG_MAX: u32 = 27;

pub(super) fn compress(records: &[u8]) -> io::Result<Vec<u8>> {
    ::zstd::bulk::compress(records, LEVEL)
}

pub(super) fn decompress(block: &[u8], output: &mut Output) -> io::Result<()> {
    let mut decoder = Decoder::with_buffer(block)?;
    decoder.window_log_max(WINDOW_LOG_MAX)?;
    output.read_from(decoder)
}
