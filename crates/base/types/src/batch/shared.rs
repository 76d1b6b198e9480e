//! A stored batch that shares its bytes with the log's cache.

use std::ops::Range;

use bytes::{Bytes, BytesMut};

use super::layout::{self, HEADER_BYTES, Head, STAMP_BYTES};
use super::stamp::put_producer;
use super::{BatchKind, Codec, Info, marker};
use crate::{Offset, ProducerId, Timestamp};

/// A validated batch, together with the base offset and leader epoch that the log gave it.
///
/// The log's cache holds a batch as its producer sent it, so the batch's first 16 bytes lack the
/// assigned base offset and leader epoch. This type holds a corrected copy of those 16 bytes. A
/// vectored write can then send them together with the rest of the batch, which is not copied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SharedBatch {
    stamp: [u8; STAMP_BYTES],
    bytes: Bytes,
    append_time: Option<Timestamp>,
}

impl SharedBatch {
    /// The most offsets that one batch covers. Clients add 1 to the last offset delta in 32 bits.
    pub const OFFSETS_MAX: u64 = i32::MAX as u64;

    /// Wraps the stored batch `bytes`, so that readers see it with this base offset and leader
    /// epoch.
    ///
    /// # Panics
    /// If `bytes` is shorter than a batch header.
    #[must_use]
    pub fn new(bytes: Bytes, base_offset: Offset, leader_epoch: i32) -> Self {
        assert!(bytes.len() >= HEADER_BYTES, "a stored batch has a header");
        Self { stamp: super::stamp(&bytes, base_offset, leader_epoch), bytes, append_time: None }
    }

    /// A batch whose bytes already have its base offset and leader epoch.
    ///
    /// # Panics
    /// If `bytes` is shorter than a batch header.
    #[must_use]
    pub fn stamped(bytes: Bytes) -> Self {
        assert!(bytes.len() >= HEADER_BYTES, "a stored batch has a header");
        let stamp = *bytes.first_chunk().expect("the stamp is part of the header");
        Self { stamp, bytes, append_time: None }
    }

    /// Adds the time at which the leader appended the batch.
    #[must_use]
    pub const fn appended_at(mut self, time: Timestamp) -> Self {
        self.append_time = Some(time);
        self
    }

    /// When the leader appended the batch. Every batch that was read from a log has this time.
    #[must_use]
    pub const fn append_time(&self) -> Option<Timestamp> {
        self.append_time
    }

    /// The size of the batch in bytes.
    #[must_use]
    pub const fn size(&self) -> usize {
        self.bytes.len()
    }

    /// The offset of the first record.
    #[must_use]
    pub fn base_offset(&self) -> Offset {
        Offset(u64::from_be_bytes(*self.stamp.first_chunk().expect("the stamp starts with it")))
    }

    /// The epoch of the leader that appended the batch.
    #[must_use]
    pub fn leader_epoch(&self) -> i32 {
        i32::from_be_bytes(*self.stamp.last_chunk().expect("the stamp ends with it"))
    }

    /// The first offset after the batch.
    #[must_use]
    pub fn next_offset(&self) -> Offset {
        let last_offset_delta = layout::u32_at(self.head(), layout::LAST_OFFSET_DELTA);
        self.base_offset().plus(u64::from(last_offset_delta) + 1)
    }

    /// Whether the batch has any records. Compaction may have removed all of them.
    #[must_use]
    pub fn has_records(&self) -> bool {
        layout::i32_at(self.head(), layout::RECORD_COUNT) > 0
    }

    /// The batch's producer, or [`ProducerId::NONE`].
    #[must_use]
    pub fn producer_id(&self) -> ProducerId {
        ProducerId(layout::i64_at(self.head(), layout::PRODUCER_ID))
    }

    /// Whether reading the records takes decompression. A malformed header counts as compressed.
    #[must_use]
    pub fn is_compressed(&self) -> bool {
        !Info::read(&self.bytes).is_ok_and(|info| info.codec == Codec::None)
    }

    /// The CRC in the batch's header.
    #[must_use]
    pub fn crc(&self) -> u32 {
        layout::u32_at(self.head(), layout::CRC)
    }

    /// The part that the batch plays in a transaction.
    #[must_use]
    pub fn kind(&self) -> BatchKind {
        BatchKind::of(&self.bytes)
    }

    /// Returns a plain batch that has the same offsets and no records. Compaction leaves such
    /// batches too, so every client skips them.
    #[must_use]
    pub fn into_placeholder(self) -> Self {
        Self::stamped(marker::placeholder(
            &[&self.stamp[..], &self.bytes[STAMP_BYTES..HEADER_BYTES]].concat(),
        ))
    }

    /// Returns a plain batch without records or a producer that covers `offsets`. It has the leader
    /// epoch and the times of this batch.
    ///
    /// # Panics
    /// If `offsets` is empty, or longer than [`Self::OFFSETS_MAX`].
    #[must_use]
    pub fn placeholder_for(&self, offsets: Range<Offset>) -> Self {
        let count = offsets.end.0.saturating_sub(offsets.start.0);
        assert!((1..=Self::OFFSETS_MAX).contains(&count), "a batch cannot cover {offsets:?}");
        let mut head = *self.head();
        head[..STAMP_BYTES].copy_from_slice(&self.stamp);
        put_producer(&mut head, None);
        layout::put(&mut head, layout::BASE_OFFSET, offsets.start.0.to_be_bytes());
        layout::put(&mut head, layout::LAST_OFFSET_DELTA, (count as i32 - 1).to_be_bytes());
        Self { append_time: self.append_time, ..Self::stamped(marker::placeholder(&head)) }
    }

    /// Returns the batch as two buffers for a vectored write: its first 16 bytes, with the assigned
    /// base offset and leader epoch, and the rest, which is shared instead of copied.
    #[must_use]
    pub fn into_parts(self) -> [Bytes; 2] {
        let (stamp, rest) = self.into_stamp_and_rest();
        [Bytes::copy_from_slice(&stamp), rest]
    }

    /// Like [`SharedBatch::into_parts`], without an allocation.
    #[must_use]
    pub fn into_stamp_and_rest(mut self) -> ([u8; STAMP_BYTES], Bytes) {
        bytes::Buf::advance(&mut self.bytes, STAMP_BYTES);
        (self.stamp, self.bytes)
    }

    /// Returns the batch as one contiguous buffer. This copies it, unless the stored bytes already
    /// have the assigned base offset and leader epoch.
    #[must_use]
    pub fn into_bytes(self) -> Bytes {
        if self.bytes.starts_with(&self.stamp) {
            return self.bytes;
        }
        let mut stamped = BytesMut::with_capacity(self.bytes.len());
        stamped.extend_from_slice(&self.stamp);
        stamped.extend_from_slice(&self.bytes[STAMP_BYTES..]);
        stamped.freeze()
    }

    fn head(&self) -> &Head {
        self.bytes.first_chunk().expect("the constructors check the length")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_share_the_batch_and_add_up_to_the_stamped_bytes() {
        let mut bytes = vec![9; HEADER_BYTES + 7];
        layout::put(&mut bytes, layout::LAST_OFFSET_DELTA, 2_i32.to_be_bytes());
        let bytes = Bytes::from(bytes);
        let batch = SharedBatch::new(bytes.clone(), Offset(40), 3);
        assert_eq!((batch.base_offset(), batch.next_offset()), (Offset(40), Offset(43)));

        let parts = batch.clone().into_parts();
        assert_eq!(parts[1].as_ptr(), bytes[STAMP_BYTES..].as_ptr());
        let whole = batch.into_bytes();
        assert_eq!(parts.concat(), whole);
        assert_eq!(SharedBatch::stamped(whole.clone()).into_bytes().as_ptr(), whole.as_ptr());
    }
}
