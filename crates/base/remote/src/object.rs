//! Builds a data object: one frame per block, and a frame with the footer.

use bytes::Bytes;
use tidelog_state::archive::Extent;
use tidelog_types::Offset;
use tidelog_types::batch::{Info, newest_in_batch};

use crate::Block;
use crate::frame::Payload;

/// The size of a block. Smaller blocks take more requests, and larger ones waste more on a short read.
pub const BLOCK_BYTES: usize = 1 << 20;

/// The size at which an object is full. An upload holds it in memory, and sends it in one request.
pub const OBJECT_BYTES: u64 = 32 << 20;

/// A data object that has no name yet.
#[derive(Debug)]
pub struct ObjectBuilder {
    start: Offset,
    pub(crate) payloads: Vec<Payload>,
    pub(crate) blocks: Vec<Extent>,
}

impl ObjectBuilder {
    /// Starts an object at `start`.
    #[must_use]
    pub const fn new(start: Offset) -> Self {
        Self { start, payloads: Vec::new(), blocks: Vec::new() }
    }

    /// The offset at which the next block starts.
    #[must_use]
    pub fn end(&self) -> Offset {
        self.blocks.last().map_or(self.start, |block| block.end)
    }

    /// Whether the object should get no more blocks.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.blocks.iter().map(|block| block.bytes).sum::<u64>() >= OBJECT_BYTES
    }

    /// Adds the next block. It may decompress batches, so call it on a thread that may block.
    ///
    /// # Panics
    /// If the block has no batch after the object's end.
    pub fn push(&mut self, block: &Block) {
        let bytes = Bytes::from(block.encode());
        let stored = Block::decode(bytes.clone(), self.end(), usize::MAX)
            .expect("the block continues the object");
        let mut extent = Extent::empty(self.end());
        for batch in stored.batches {
            let mut next = Extent::empty(extent.end);
            next.end = batch.next_offset();
            next.first_append = batch.append_time().unwrap_or_default();
            next.last_append = next.first_append;
            let batch = batch.into_bytes();
            next.max_timestamp =
                newest_in_batch(&Info::read(&batch).expect("the batch was just decoded"), &batch);
            extent = extent.then(next);
        }
        let payload = Payload::new(bytes);
        extent.bytes = payload.frame_bytes();
        self.payloads.push(payload);
        self.blocks.push(extent);
    }
}
