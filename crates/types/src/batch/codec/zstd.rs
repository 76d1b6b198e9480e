//! Zstandard (RFC 8878). The records may be spread over several frames.

use std::io;

use ::zstd::stream::read::Decoder;

use super::output::Output;

/// The library's default level.
const LEVEL: i32 = 3;

/// The base-2 logarithm of the largest zstd window (history buffer) that the decoder accepts.
/// Streaming encoders declare 2^27 bytes at level 22, however small the batch is, and standard
/// decoders reject more. The decoder reserves the window but touches no more of it than it outputs,
/// so the limit on the output also limits resident memory.
const WINDOW_LOG_MAX: u32 = 27;

pub(super) fn compress(records: &[u8]) -> io::Result<Vec<u8>> {
    ::zstd::bulk::compress(records, LEVEL)
}

pub(super) fn decompress(block: &[u8], output: &mut Output) -> io::Result<()> {
    let mut decoder = Decoder::with_buffer(block)?;
    decoder.window_log_max(WINDOW_LOG_MAX)?;
    output.read_from(decoder)
}
