//! Writing whole, aligned blocks, as direct I/O requires.

use std::io;
use std::ops::{Deref, DerefMut};
use std::sync::Mutex;

use tidelog_types::sync::MutexExt;

use super::File;

/// The unit of direct I/O, and the allocation unit of most file systems.
pub const BLOCK_BYTES: usize = 4096;

/// The most bytes that one direct read or write transfers.
const BUFFER_BYTES: usize = 1024 * 1024;

/// The buffers that no thread is using. There are as many as threads have used at once.
static IDLE_BUFFERS: Mutex<Vec<Vec<u8>>> = Mutex::new(Vec::new());

/// How bytes travel between the process and the device.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Route {
    /// Past the page cache (`O_DIRECT`), which saves the kernel a copy and the allocation of pages.
    /// The call waits for the device, but only a sync makes a write durable.
    Direct,
    /// Through the page cache.
    PageCache,
}

/// A borrowed buffer whose address is a multiple of [`BLOCK_BYTES`].
pub(super) struct AlignedBuffer {
    bytes: Vec<u8>,
    start: usize,
}

impl AlignedBuffer {
    pub(super) fn take() -> Self {
        let idle = IDLE_BUFFERS.locked().pop();
        let bytes = idle.unwrap_or_else(|| vec![0; BUFFER_BYTES + BLOCK_BYTES]);
        Self { start: bytes.as_ptr().align_offset(BLOCK_BYTES), bytes }
    }
}

impl Deref for AlignedBuffer {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.bytes[self.start..][..BUFFER_BYTES]
    }
}

impl DerefMut for AlignedBuffer {
    fn deref_mut(&mut self) -> &mut [u8] {
        &mut self.bytes[self.start..][..BUFFER_BYTES]
    }
}

impl Drop for AlignedBuffer {
    fn drop(&mut self) {
        IDLE_BUFFERS.locked().push(std::mem::take(&mut self.bytes));
    }
}

/// Writes consecutive bytes to a file in whole blocks. After an error it ignores further bytes, and
/// [`BlockWriter::finish`] returns that error.
pub(crate) struct BlockWriter<'a> {
    file: &'a dyn File,
    route: Route,
    buffer: AlignedBuffer,
    /// The position in the file of the buffer's first byte.
    start: u64,
    filled: usize,
    outcome: io::Result<()>,
}

impl<'a> BlockWriter<'a> {
    pub(crate) fn new(file: &'a dyn File, start: u64, route: Route) -> Self {
        assert!(start.is_multiple_of(BLOCK_BYTES as u64), "a write starts at a block");
        Self { file, route, buffer: AlignedBuffer::take(), start, filled: 0, outcome: Ok(()) }
    }

    pub(crate) fn put(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let (now, later) = bytes.split_at(bytes.len().min(BUFFER_BYTES - self.filled));
            self.buffer[self.filled..][..now.len()].copy_from_slice(now);
            self.filled += now.len();
            if self.filled == BUFFER_BYTES {
                self.write_buffer();
            }
            bytes = later;
        }
    }

    /// Adds zeros up to the position `end`.
    pub(crate) fn pad_to(&mut self, end: u64) {
        while let missing @ 1.. = end.saturating_sub(self.position()) {
            self.put(&[0; BLOCK_BYTES][..BLOCK_BYTES.min(missing as usize)]);
        }
    }

    /// The position in the file of the next byte.
    pub(crate) const fn position(&self) -> u64 {
        self.start + self.filled as u64
    }

    /// The bytes after the last whole block.
    pub(crate) fn partial_block(&self) -> &[u8] {
        &self.buffer[self.filled - self.filled % BLOCK_BYTES..self.filled]
    }

    /// Pads the last block with zeros, writes the remaining bytes, and returns where they end.
    pub(crate) fn finish(mut self) -> io::Result<u64> {
        self.pad_to(self.position().next_multiple_of(BLOCK_BYTES as u64));
        self.write_buffer();
        self.outcome.map(|()| self.start)
    }

    fn write_buffer(&mut self) {
        if self.outcome.is_ok() && self.filled > 0 {
            let blocks = &self.buffer[..self.filled];
            self.outcome = self.file.write_blocks(blocks, self.start, self.route);
        }
        self.start += std::mem::take(&mut self.filled) as u64;
    }
}
