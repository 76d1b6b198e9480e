//! Rewrites the header fields that change after a batch is encoded.

use bytes::{Bytes, BytesMut};

use super::layout::{self, STAMP_BYTES};
use super::{BatchError, BatchView};
use crate::{Offset, ProducerEpoch, ProducerId};

/// Returns the first 16 bytes of a batch with the given base offset and leader epoch.
///
/// `head` is the batch, or at least its first 16 bytes. The CRC does not cover them. Writing the
/// result followed by the rest of the batch avoids copying the whole batch.
///
/// # Panics
/// If `head` is shorter than 16 bytes. Validate a batch before stamping it.
#[must_use]
pub fn stamp(head: &[u8], base_offset: Offset, leader_epoch: i32) -> [u8; STAMP_BYTES] {
    let mut stamped = *head.first_chunk().expect("a batch is checked before it is stamped");
    stamp_in_place(&mut stamped, base_offset, leader_epoch);
    stamped
}

/// Writes the base offset and leader epoch into `batch`: a whole batch, or at least its first 16
/// bytes.
///
/// # Panics
/// If `batch` is shorter than 16 bytes. Validate a batch before stamping it.
pub fn stamp_in_place(batch: &mut [u8], base_offset: Offset, leader_epoch: i32) {
    layout::put(batch, layout::BASE_OFFSET, base_offset.to_wire().to_be_bytes());
    layout::put(batch, layout::LEADER_EPOCH, leader_epoch.to_be_bytes());
}

/// Replaces the batch's producer id, epoch and base sequence, and recomputes its CRC.
///
/// A producer uses this to resend an encoded batch after bumping its epoch. The bytes are changed
/// in place unless they are shared, in which case they are copied. `None` clears the producer
/// fields.
///
/// # Errors
/// Fails if `batch` is not exactly one batch, or if its CRC is wrong. Recomputing the CRC of a
/// corrupt batch would hide the corruption.
pub fn set_producer(
    batch: Bytes,
    producer: Option<(ProducerId, ProducerEpoch, i32)>,
) -> Result<Bytes, BatchError> {
    super::verify_crc(&batch)?;
    BatchView::new(&batch)?;
    let mut batch = batch.try_into_mut().unwrap_or_else(|shared| BytesMut::from(&shared[..]));
    put_producer(&mut batch, producer);
    layout::seal(&mut batch);
    Ok(batch.freeze())
}

/// Marks a batch that a broker has built for a queue, which shows that the broker has verified its
/// records' [senders](crate::queue::VERIFIED_USER) and routing keys. No client may set this
/// attribute, and consumers ignore it.
///
/// # Errors
/// If `batch` is not exactly one batch.
pub fn vouch(batch: Bytes) -> Result<Bytes, BatchError> {
    let attributes = BatchView::new(&batch)?.attributes() | layout::VOUCHED_BIT;
    let mut batch = BytesMut::from(batch);
    layout::put(&mut batch, layout::ATTRIBUTES, attributes.to_be_bytes());
    layout::seal(&mut batch);
    Ok(batch.freeze())
}

pub(super) fn put_producer(batch: &mut [u8], producer: Option<(ProducerId, ProducerEpoch, i32)>) {
    let (id, epoch, base_sequence) =
        producer.unwrap_or((ProducerId::NONE, ProducerEpoch::NONE, -1));
    layout::put(batch, layout::PRODUCER_ID, id.0.to_be_bytes());
    layout::put(batch, layout::PRODUCER_EPOCH, epoch.0.to_be_bytes());
    layout::put(batch, layout::BASE_SEQUENCE, base_sequence.to_be_bytes());
}
