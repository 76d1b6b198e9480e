//! The buffer that codecs decompress into. It never grows past its size limit.

use std::io;

use crate::batch::{BatchError, Codec};

/// A typical compression ratio, used to choose the initial size of the buffer.
const RATIO_GUESS: usize = 4;

/// Runs `decompress` on `block` and returns its output, unless that exceeds `bytes_max`.
pub(super) fn collect(
    codec: Codec,
    block: &[u8],
    bytes_max: usize,
    decompress: fn(&[u8], &mut Output) -> io::Result<()>,
) -> Result<Vec<u8>, BatchError> {
    let capacity = block.len().saturating_mul(RATIO_GUESS).min(bytes_max);
    let mut output = Output { bytes: Vec::with_capacity(capacity), bytes_max, rejected: None };
    let ended = decompress(block, &mut output);
    if let Some(bytes) = output.rejected {
        return Err(BatchError::TooLarge { bytes, bytes_max });
    }
    ended.map(|()| output.bytes).map_err(super::failed(codec))
}

/// Decompressed records.
pub(super) struct Output {
    bytes: Vec<u8>,
    bytes_max: usize,
    /// If the decompressed output exceeded its size limit: the size that it had reached.
    rejected: Option<usize>,
}

impl Output {
    /// Appends the output of `decoder`, reading at most one byte past the limit.
    #[cfg(any(feature = "gzip", feature = "lz4", feature = "zstd"))]
    pub(super) fn read_from(&mut self, decoder: impl io::Read) -> io::Result<()> {
        let remaining = (self.bytes_max - self.bytes.len()) as u64;
        io::Read::read_to_end(&mut decoder.take(remaining.saturating_add(1)), &mut self.bytes)?;
        self.check_size(self.bytes.len())
    }

    /// Appends `bytes` zeros for the caller to overwrite.
    #[cfg(any(feature = "snappy", feature = "lz4"))]
    pub(super) fn grow(&mut self, bytes: usize) -> io::Result<&mut [u8]> {
        let start = self.bytes.len();
        self.check_size(start.saturating_add(bytes))?;
        self.bytes.resize(start + bytes, 0);
        Ok(&mut self.bytes[start..])
    }

    /// The output so far.
    #[cfg(feature = "lz4")]
    pub(super) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Lets `decode` append up to `room` bytes. Returns `false` if it needs more room.
    ///
    /// `decode` receives the output so far and a buffer to write into. It returns the number of
    /// bytes written, or `None` if the buffer is too small.
    #[cfg(feature = "lz4")]
    pub(super) fn try_append(
        &mut self,
        room: usize,
        decode: impl FnOnce(&[u8], &mut [u8]) -> io::Result<Option<usize>>,
    ) -> io::Result<bool> {
        let start = self.bytes.len();
        let end = self.bytes_max.min(start + room);
        self.bytes.resize(end, 0);
        let (earlier, room) = self.bytes.split_at_mut(start);
        let used = decode(earlier, room)?;
        self.bytes.truncate(start + used.unwrap_or(0));
        if used.is_none() {
            self.check_size(end + 1)?;
        }
        Ok(used.is_some())
    }

    fn check_size(&mut self, bytes: usize) -> io::Result<()> {
        if bytes > self.bytes_max {
            self.rejected = Some(bytes);
            return Err(io::ErrorKind::OutOfMemory.into());
        }
        Ok(())
    }
}
