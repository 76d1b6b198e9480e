//! The batches of a mirror: copies of another cluster's batches, and gap batches between them.
//!
//! A log has no holes, because each replica derives the offsets by counting. So a mirror fills the
//! offsets that have no record at its source with *gap batches*: headers without records, like those
//! that compaction leaves.

use std::ops::Range;

use bytes::BytesMut;

use super::layout::{self, HEADER_BYTES, LENGTH_EXCLUDES};
use super::record::Walk;
use super::stamp::put_producer;
use super::{
    BATCH_BYTES_MAX, Batch, BatchError, BatchView, Info, RECORDS_MAX, SharedBatch, codec, compact,
    varint, verify_crc,
};
use crate::{Offset, Timestamp};

/// The base sequence that tells a gap batch from a batch that compaction has emptied.
const GAP_SEQUENCE: i32 = -2;
/// Kafka's cleaner sets this attribute when it stores a tombstone's expiry as the base timestamp.
const DELETE_HORIZON_BIT: i16 = 1 << 6;

/// The software of a mirror's source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Origin {
    /// Tidelog, where only brokers can [vouch](super::vouch) for a batch.
    Tidelog,
    /// Any other broker, whose producers may be able to set that attribute.
    Other,
}

/// The result of [`mirror`].
#[derive(Debug)]
#[non_exhaustive]
pub struct Mirrored {
    /// The batch to append at its base offset, or `None` if it would have no records.
    pub batch: Option<Batch>,
    /// The size of the records after decompression.
    pub decoded_bytes: usize,
}

impl Info {
    /// Whether a batch that a mirror has written is a gap batch.
    #[must_use]
    pub const fn is_gap(&self) -> bool {
        self.base_sequence == GAP_SEQUENCE && self.bytes as usize == HEADER_BYTES
    }
}

/// Returns the gap batches that cover `offsets`.
///
/// # Panics
/// If the range ends above `i64::MAX`.
pub fn gap_batches(offsets: Range<Offset>) -> impl Iterator<Item = Batch> {
    (offsets.start.0..offsets.end.0).step_by(SharedBatch::OFFSETS_MAX as usize).map(move |start| {
        let last_offset_delta = (offsets.end.0 - start).min(SharedBatch::OFFSETS_MAX) as i32 - 1;
        let mut head = BytesMut::zeroed(HEADER_BYTES);
        head[layout::MAGIC_AT] = layout::MAGIC;
        put_producer(&mut head, None);
        layout::put(&mut head, layout::BASE_OFFSET, start.to_be_bytes());
        layout::put(&mut head, layout::LAST_OFFSET_DELTA, last_offset_delta.to_be_bytes());
        layout::put(&mut head, layout::BASE_TIMESTAMP, (-1_i64).to_be_bytes());
        layout::put(&mut head, layout::MAX_TIMESTAMP, (-1_i64).to_be_bytes());
        layout::put(&mut head, layout::BASE_SEQUENCE, GAP_SEQUENCE.to_be_bytes());
        finish(head).expect("the offsets fit in an i64")
    })
}

/// Validates a committed data batch of another cluster, and returns its records from offset `from` on.
///
/// The copy has no producer and no transaction, because the source's producer ids would collide
/// with this cluster's. The record bytes stay as they are, unless the batch starts below `from`.
///
/// # Errors
/// If the batch is corrupt or too large, or has an attribute that this version does not know.
pub fn mirror(
    batch: &[u8],
    from: Offset,
    origin: Origin,
    decompressed_bytes_max: usize,
) -> Result<Mirrored, BatchError> {
    verify_crc(batch)?;
    let view = BatchView::new(batch)?;
    let mut attributes = attributes(&view, origin)?;
    if view.records_held() == 0 {
        return Ok(Mirrored { batch: None, decoded_bytes: 0 });
    }
    let mut decompressed = Vec::new();
    let block = compact::block(&view, &mut decompressed, decompressed_bytes_max)?;
    let decoded_bytes = block.len();
    let Some(max_timestamp) = max_timestamp(&view, block, from)? else {
        return Ok(Mirrored { batch: None, decoded_bytes });
    };
    let mut copy = if view.base_offset() < from {
        let mut rest = rebase(&view, block, from)?;
        let codec = codec::pack(&mut rest, view.codec())?;
        attributes = attributes & !layout::CODEC_BITS | i16::from(codec.number());
        rest
    } else {
        BytesMut::from(batch)
    };
    put_producer(&mut copy, None);
    layout::put(&mut copy, layout::ATTRIBUTES, attributes.to_be_bytes());
    layout::put(&mut copy, layout::MAX_TIMESTAMP, max_timestamp.0.to_be_bytes());
    Ok(Mirrored { batch: Some(finish(copy)?), decoded_bytes })
}

fn attributes(batch: &BatchView<'_>, origin: Origin) -> Result<i16, BatchError> {
    const KEPT: i16 = layout::CODEC_BITS | layout::LOG_APPEND_TIME_BIT;
    const KNOWN: i16 = KEPT | layout::TRANSACTIONAL_BIT | DELETE_HORIZON_BIT | layout::VOUCHED_BIT;
    let attributes = batch.attributes();
    match origin {
        _ if attributes & !KNOWN != 0 => {
            Err(BatchError::Attributes { attributes, mark: "with an unknown bit" })
        }
        Origin::Tidelog => Ok(attributes & (KEPT | layout::VOUCHED_BIT)),
        Origin::Other => Ok(attributes & KEPT),
    }
}

/// Parses all records, and returns the largest timestamp of those from offset `from` on.
fn max_timestamp(
    batch: &BatchView<'_>,
    block: &[u8],
    from: Offset,
) -> Result<Option<Timestamp>, BatchError> {
    if batch.records_held() > RECORDS_MAX {
        let reason = "exceeds the limit on records per batch";
        return Err(BatchError::Record { index: RECORDS_MAX, reason });
    }
    let mut walk = Walk::new(batch);
    let mut max = None;
    while let Some(record) = walk.step(block).transpose()? {
        max = max.max((record.offset >= from).then_some(record.timestamp));
    }
    Ok(max)
}

/// Builds an uncompressed batch that starts at `from`, by rewriting each record's offset delta.
fn rebase(batch: &BatchView<'_>, block: &[u8], from: Offset) -> Result<BytesMut, BatchError> {
    let after_varint =
        |mut at: usize| varint::read(block, &mut at).map(|_| at).expect("it was parsed");
    let mut out = BytesMut::from(&batch.as_bytes()[..HEADER_BYTES]);
    let mut walk = Walk::new(batch);
    let mut count = 0_u32;
    while let (start, Some(record)) = (walk.at(), walk.step(block).transpose()?) {
        let Some(delta) = record.offset.0.checked_sub(from.0) else { continue };
        let attributes_at = after_varint(start);
        let delta_at = after_varint(attributes_at + 1);
        let before = &block[attributes_at..delta_at];
        let after = &block[after_varint(delta_at)..walk.at()];
        varint::put(&mut out, (before.len() + varint::bytes_of(delta as i64) + after.len()) as i64);
        out.extend_from_slice(before);
        varint::put(&mut out, delta as i64);
        out.extend_from_slice(after);
        count += 1;
    }
    let last_offset_delta = (batch.last_offset().0 - from.0) as i32;
    layout::put(&mut out, layout::BASE_OFFSET, from.0.to_be_bytes());
    layout::put(&mut out, layout::LAST_OFFSET_DELTA, last_offset_delta.to_be_bytes());
    layout::put(&mut out, layout::RECORD_COUNT, count.to_be_bytes());
    Ok(out)
}

fn finish(mut batch: BytesMut) -> Result<Batch, BatchError> {
    if batch.len() > BATCH_BYTES_MAX {
        return Err(BatchError::TooLarge { bytes: batch.len(), bytes_max: BATCH_BYTES_MAX });
    }
    let length = (batch.len() - LENGTH_EXCLUDES) as i32;
    layout::put(&mut batch, layout::BATCH_LENGTH, length.to_be_bytes());
    layout::seal(&mut batch);
    Batch::new(batch.freeze())
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::batch::{Builder, Codec, NewRecord, Record, records, stamp_in_place};
    use crate::{ProducerEpoch, ProducerId};

    /// 200 records from offset 1,000 on, with the attribute bits `set`.
    fn source(set: i16) -> Bytes {
        let mut builder = Builder::new();
        for n in 0..200_u8 {
            let timestamp = Timestamp(9_000 - i64::from(n));
            builder
                .push(&NewRecord { value: Some(&[n]), timestamp, ..NewRecord::default() })
                .unwrap();
        }
        let producer = Some((ProducerId(7), ProducerEpoch(1), 40));
        let mut batch = BytesMut::from(builder.finish(Codec::None, producer).unwrap());
        stamp_in_place(&mut batch, Offset(1_000), 3);
        layout::put(&mut batch, layout::ATTRIBUTES, set.to_be_bytes());
        finish(batch).unwrap().into_bytes()
    }

    fn copy(batch: &[u8], from: u64, origin: Origin) -> Result<Option<Batch>, BatchError> {
        mirror(batch, Offset(from), origin, 1 << 20).map(|copy| copy.batch)
    }

    fn decoded(batch: &Bytes) -> Vec<Record> {
        verify_crc(batch).unwrap();
        records(batch, 1 << 20).unwrap().map(Result::unwrap).collect()
    }

    #[test]
    fn copy_has_the_same_records_from_any_offset() {
        let source = source(layout::TRANSACTIONAL_BIT | DELETE_HORIZON_BIT);
        for skipped in [0, 1, 63, 64, 150, 199] {
            let copy = copy(&source, 1_000 + skipped, Origin::Other).unwrap().unwrap();
            assert_eq!(decoded(copy.as_bytes()), decoded(&source)[skipped as usize..]);
            assert_eq!(copy.info().base_offset, Offset(1_000 + skipped));
            assert_eq!(copy.info().next_offset(), Offset(1_200));
            assert_eq!((copy.view().attributes(), copy.info().has_producer()), (0, false));
        }
        assert!(copy(&source, 1_200, Origin::Other).unwrap().is_none());
    }

    #[test]
    fn only_tidelog_can_vouch_for_a_batch() {
        let is_vouched = |origin| {
            copy(&source(layout::VOUCHED_BIT), 0, origin).unwrap().unwrap().view().is_vouched()
        };
        assert_eq!([Origin::Tidelog, Origin::Other].map(is_vouched), [true, false]);
        assert!(copy(&source(1 << 9), 0, Origin::Tidelog).is_err());
    }

    #[test]
    fn gap_batches_cover_a_wide_range_exactly() {
        let mut next = Offset(5);
        for gap in gap_batches(next..Offset(1_000_000_000_000)) {
            assert!(gap.info().is_gap() && decoded(gap.as_bytes()).is_empty());
            assert_eq!(gap.info().base_offset, next);
            next = gap.info().next_offset();
        }
        assert_eq!(next, Offset(1_000_000_000_000));
    }
}
