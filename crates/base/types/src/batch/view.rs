//! Access to the header fields of one batch, over borrowed or shared bytes.

use bytes::Bytes;

use super::layout::{self, HEADER_BYTES, Head};
use super::{BatchError, Codec, Info, Records};
use crate::{Offset, ProducerEpoch, ProducerId, Timestamp};

/// Whether the producer or the broker set the records' timestamps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimestampType {
    /// The producer set a timestamp on each record (Kafka's `CreateTime`).
    Create,
    /// The broker set the time (Kafka's `LogAppendTime`): all records have the batch's max
    /// timestamp.
    LogAppend,
}

/// One whole batch, borrowed.
///
/// Invariants: the bytes are exactly one batch by its length field, and [`Info::read`] accepts its
/// header. The CRC and the records are not checked.
#[derive(Clone, Copy, Debug)]
pub struct BatchView<'a> {
    bytes: &'a [u8],
    head: &'a Head,
    info: Info,
}

impl<'a> BatchView<'a> {
    /// Views `bytes` as one batch.
    ///
    /// # Errors
    /// When the bytes are not exactly one batch, or a header field is out of bounds.
    pub fn new(bytes: &'a [u8]) -> Result<Self, BatchError> {
        let head = layout::whole(bytes)?;
        Ok(Self { bytes, head, info: Info::of(head)? })
    }

    /// The parsed header.
    #[must_use]
    pub const fn info(&self) -> Info {
        self.info
    }

    /// The whole batch.
    #[must_use]
    pub const fn as_bytes(&self) -> &'a [u8] {
        self.bytes
    }

    /// The encoded records, still compressed if the batch has a codec.
    #[must_use]
    pub fn records_bytes(&self) -> &'a [u8] {
        &self.bytes[HEADER_BYTES..]
    }

    /// The offset of the first record.
    #[must_use]
    pub const fn base_offset(&self) -> Offset {
        self.info.base_offset
    }

    /// The offset of the last record.
    #[must_use]
    pub const fn last_offset(&self) -> Offset {
        self.info.last_offset()
    }

    /// The first offset after the batch.
    #[must_use]
    pub const fn next_offset(&self) -> Offset {
        self.info.next_offset()
    }

    /// The distance from the base offset to the last offset.
    #[must_use]
    pub const fn last_offset_delta(&self) -> i32 {
        self.info.last_offset_delta
    }

    /// The epoch of the leader that appended the batch, or -1 if it has not been appended.
    #[must_use]
    pub fn leader_epoch(&self) -> i32 {
        layout::i32_at(self.head, layout::LEADER_EPOCH)
    }

    /// The CRC stored in the header.
    #[must_use]
    pub const fn crc(&self) -> u32 {
        self.info.crc
    }

    /// The attribute bits.
    #[must_use]
    pub fn attributes(&self) -> i16 {
        layout::i16_at(self.head, layout::ATTRIBUTES)
    }

    /// The codec of the records.
    #[must_use]
    pub const fn codec(&self) -> Codec {
        self.info.codec
    }

    /// Whether the producer or the broker set the records' timestamps.
    #[must_use]
    pub fn timestamp_type(&self) -> TimestampType {
        if self.attributes() & layout::LOG_APPEND_TIME_BIT == 0 {
            TimestampType::Create
        } else {
            TimestampType::LogAppend
        }
    }

    /// Whether the batch is part of a transaction.
    #[must_use]
    pub fn is_transactional(&self) -> bool {
        self.attributes() & layout::TRANSACTIONAL_BIT != 0
    }

    /// Whether this is a control batch, whose records are markers and not application data.
    #[must_use]
    pub fn is_control(&self) -> bool {
        self.attributes() & layout::CONTROL_BIT != 0
    }

    /// Whether a broker has [vouched](super::vouch) for the batch.
    #[must_use]
    pub fn is_vouched(&self) -> bool {
        self.attributes() & layout::VOUCHED_BIT != 0
    }

    /// The timestamp that the records' timestamp deltas are relative to.
    #[must_use]
    pub const fn base_timestamp(&self) -> Timestamp {
        self.info.base_timestamp
    }

    /// The largest timestamp of the batch.
    #[must_use]
    pub const fn max_timestamp(&self) -> Timestamp {
        self.info.max_timestamp
    }

    /// The producer, or [`ProducerId::NONE`].
    #[must_use]
    pub const fn producer_id(&self) -> ProducerId {
        self.info.producer_id
    }

    /// The producer's epoch, or [`ProducerEpoch::NONE`].
    #[must_use]
    pub const fn producer_epoch(&self) -> ProducerEpoch {
        self.info.producer_epoch
    }

    /// The producer's sequence number for the first record, or -1 if the producer is not
    /// idempotent.
    #[must_use]
    pub const fn base_sequence(&self) -> i32 {
        self.info.base_sequence
    }

    /// The record count in the header. After compaction it can be less than the number of offsets.
    #[must_use]
    pub fn records_held(&self) -> u32 {
        layout::u32_at(self.head, layout::RECORD_COUNT)
    }
}

/// One whole batch over shared bytes, cheap to clone. It has the same invariants as [`BatchView`].
#[derive(Clone, Debug)]
pub struct Batch {
    bytes: Bytes,
    info: Info,
}

impl Batch {
    /// Wraps `bytes` as one batch.
    ///
    /// # Errors
    /// When the bytes are not exactly one batch, or a header field is out of bounds.
    pub fn new(bytes: Bytes) -> Result<Self, BatchError> {
        let info = BatchView::new(&bytes)?.info();
        Ok(Self { bytes, info })
    }

    /// All fields of the header.
    #[must_use]
    pub fn view(&self) -> BatchView<'_> {
        let head = self.bytes.first_chunk().expect("a batch is at least its header");
        BatchView { bytes: &self.bytes, head, info: self.info }
    }

    /// The parsed header.
    #[must_use]
    pub const fn info(&self) -> Info {
        self.info
    }

    /// The whole batch.
    #[must_use]
    pub const fn as_bytes(&self) -> &Bytes {
        &self.bytes
    }

    /// The whole batch.
    #[must_use]
    pub fn into_bytes(self) -> Bytes {
        self.bytes
    }

    /// The records, see [`super::records`].
    ///
    /// # Errors
    /// The records cannot be decompressed within `decompressed_bytes_max`.
    pub fn records(&self, decompressed_bytes_max: usize) -> Result<Records, BatchError> {
        Records::of(&self.view(), &self.bytes, decompressed_bytes_max)
    }
}
