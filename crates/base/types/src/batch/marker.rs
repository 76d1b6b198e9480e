//! Transaction markers, and the part that a batch plays in a transaction.
//!
//! A marker is a control batch with one uncompressed record (KIP-98):
//!
//! ```text
//! key    version i16 = 0 | type i16: 0 abort, 1 commit
//! value  version i16 = 0 | coordinator epoch i32
//! ```
//!
//! Tidelog stores the transaction's number in place of the coordinator epoch, which clients ignore.

use bytes::{Bytes, BytesMut};

use super::layout::{self, HEADER_BYTES, LENGTH_EXCLUDES};
use super::{Builder, Codec, NewRecord};
use crate::Timestamp;
use crate::transaction::{Marker, TransactionNumber, TransactionResult};

/// The position of the type in a marker. All varints before it take one byte.
const TYPE_AT: usize = HEADER_BYTES + 7;
/// The position of the coordinator epoch in a marker.
const NUMBER_AT: usize = HEADER_BYTES + 12;
/// The size of a marker.
const MARKER_BYTES: usize = HEADER_BYTES + 17;

/// The part that a batch plays in a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum BatchKind {
    /// Records outside any transaction.
    Plain,
    /// Records of its producer's open transaction.
    Transactional,
    /// The end of its producer's transaction.
    Marker {
        /// Whether the transaction commits or aborts.
        result: TransactionResult,
        /// See [`Marker::number`].
        number: Option<TransactionNumber>,
    },
}

impl BatchKind {
    /// The kind of a stored batch. Bytes that are neither a transactional batch nor a marker count
    /// as plain.
    #[must_use]
    pub fn of(batch: &[u8]) -> Self {
        let Some(head) = batch.first_chunk() else { return Self::Plain };
        let attributes = layout::i16_at(head, layout::ATTRIBUTES);
        if attributes & layout::TRANSACTIONAL_BIT == 0 {
            return Self::Plain;
        }
        if attributes & layout::CONTROL_BIT == 0 {
            return Self::Transactional;
        }
        let Ok(marker) = <&[u8; MARKER_BYTES]>::try_from(batch) else { return Self::Plain };
        let number = i32::from_be_bytes(std::array::from_fn(|at| marker[NUMBER_AT + at]));
        Self::Marker {
            result: TransactionResult::from_committed(marker[TYPE_AT..TYPE_AT + 2] == [0, 1]),
            number: u32::try_from(number).ok().map(TransactionNumber::new),
        }
    }
}

/// Encodes a marker as a control batch with the timestamp `now`.
#[must_use]
pub fn encode_marker(marker: &Marker, now: Timestamp) -> Bytes {
    let key = [0, 0, 0, u8::from(marker.result.is_commit())];
    let number = marker.number.map_or(-1, |number| number.get() as i32);
    let value = [&[0, 0][..], &number.to_be_bytes()].concat();
    let record = NewRecord { key: Some(&key), value: Some(&value), headers: &[], timestamp: now };
    let mut builder = Builder::new();
    builder.push(&record).expect("one small record fits in a batch");
    let producer = Some((marker.producer.id, marker.producer.epoch, -1));
    let attributes = layout::TRANSACTIONAL_BIT | layout::CONTROL_BIT;
    let batch = builder.finish_with(Codec::None, producer, attributes);
    batch.expect("an uncompressed batch with a record can be encoded")
}

/// Returns a plain batch without records that covers the offsets of `batch`.
pub(super) fn placeholder(batch: &[u8]) -> Bytes {
    let mut head = BytesMut::from(&batch[..HEADER_BYTES]);
    let length = (HEADER_BYTES - LENGTH_EXCLUDES) as i32;
    layout::put(&mut head, layout::BATCH_LENGTH, length.to_be_bytes());
    layout::put(&mut head, layout::ATTRIBUTES, 0_i16.to_be_bytes());
    layout::put(&mut head, layout::RECORD_COUNT, 0_i32.to_be_bytes());
    layout::seal(&mut head);
    head.freeze()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::{BatchView, SharedBatch, verify_crc};
    use crate::transaction::ProducerIdentity;
    use crate::{Offset, ProducerEpoch, ProducerId};

    fn marker(number: Option<u32>, committed: bool) -> Marker {
        let producer = ProducerIdentity::new(ProducerId(7), ProducerEpoch(3));
        let result = TransactionResult::from_committed(committed);
        Marker::new(producer, number.map(TransactionNumber::new), result)
    }

    #[test]
    fn a_marker_reads_back() {
        for marker in [marker(Some(0x0102_0304), true), marker(Some(0), false), marker(None, false)]
        {
            let Marker { result, number, .. } = marker;
            let batch = encode_marker(&marker, Timestamp(5));
            assert_eq!(BatchKind::of(&batch), BatchKind::Marker { result, number });
            assert_eq!(verify_crc(&batch), Ok(()));
        }
    }

    #[test]
    fn a_placeholder_keeps_only_the_offsets() {
        let stored = encode_marker(&marker(Some(1), true), Timestamp(5));
        let hidden = SharedBatch::new(stored, Offset(40), 3).into_placeholder().into_bytes();
        assert_eq!(verify_crc(&hidden), Ok(()));
        let view = BatchView::new(&hidden).unwrap();
        assert_eq!((view.base_offset(), view.next_offset()), (Offset(40), Offset(41)));
        assert_eq!((view.attributes(), view.records_held(), view.leader_epoch()), (0, 0, 3));
    }
}
