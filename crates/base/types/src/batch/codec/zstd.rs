//! Zstandard (RFC 8878). The records may be spread over several frames.

use std::io;
use std::sync::Mutex;

use ::zstd::stream::read::Decoder;
use ::zstd::zstd_safe::DCtx;

use super::output::Output;
use crate::sync::MutexExt;

/// The library's default level.
const LEVEL: i32 = 3;

/// The largest zstd window (history buffer) that the decoder accepts, as a power of two. At
/// compression level 22, streaming encoders ask for 2^27 bytes even for a small batch. Standard
/// decoders accept no more than that either. A large window is harmless: the decoder uses only as
/// much of it as it outputs, and the output has a size limit.
const WINDOW_LOG_MAX: u32 = 27;

/// Decoder contexts that are ready for another frame. Creating one takes longer than decoding a
/// small batch, above all in a virtual machine, where its query for the CPU's features traps.
static IDLE: Mutex<Vec<DCtx<'static>>> = Mutex::new(Vec::new());
const IDLE_MAX: usize = 4;

/// The largest context that is kept for reuse. A context retains its window buffer, which has 2 MiB
/// after a frame of the default compression level.
const IDLE_BYTES_MAX: usize = 3 << 20;

pub(super) fn compress(records: &[u8]) -> io::Result<Vec<u8>> {
    ::zstd::bulk::compress(records, LEVEL)
}

pub(super) fn decompress(block: &[u8], output: &mut Output) -> io::Result<()> {
    let idle = IDLE.locked().pop();
    let mut context = idle.or_else(DCtx::try_create).ok_or(io::ErrorKind::OutOfMemory)?;
    let mut decoder = Decoder::with_context(block, &mut context);
    decoder.window_log_max(WINDOW_LOG_MAX)?;
    // After an error, the context may be in the middle of a frame, so it is not reused.
    output.read_from(decoder)?;
    let mut idle = IDLE.locked();
    if idle.len() < IDLE_MAX && context.sizeof() <= IDLE_BYTES_MAX {
        idle.push(context);
    }
    Ok(())
}
