//! Zstandard (RFC 8878). The records may be spread over several frames.

use std::io;

use ::zstd::stream::read::Decoder;

use super::output::Output;

/// The library's default level.
const LEVEL: i32 = 3;

/// Streaming encoders declare a window of 2^27 bytes at level 22, however small the batch is.
/// Standard decoders reject larger windows. The decoder reserves the window but touches no more of
/// it than it outputs, so the limit on the output also limits resident memory.
const WINDOW_LOG_MAX: u32 = 27;

pub(super) fn compress(records: &[u8]) -> io::Result<Vec<u8>> {
    ::zstd::bulk::compress(records, LEVEL)
}

pub(super) fn decompress(block: &[u8], output: &mut Output) -> io::Result<()> {
    let mut decoder = Decoder::with_buffer(block)?;
    decoder.window_log_max(WINDOW_LOG_MAX)?;
    output.read_from(decoder)
}
