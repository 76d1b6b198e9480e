//! Encodes records into a batch.

use bytes::{BufMut, Bytes, BytesMut};

use super::layout::{self, HEADER_BYTES, LENGTH_EXCLUDES, MAGIC};
use super::{BatchError, Codec, HEADERS_MAX, RECORDS_MAX, codec, stamp, varint};
use crate::{ProducerEpoch, ProducerId, Timestamp};

/// A record to append to a batch.
#[derive(Clone, Copy, Debug, Default)]
pub struct NewRecord<'a> {
    /// The record key, if any.
    pub key: Option<&'a [u8]>,
    /// The record value. `None` is a tombstone.
    pub value: Option<&'a [u8]>,
    /// The record headers, as name and value. Names may repeat.
    pub headers: &'a [(&'a str, Option<&'a [u8]>)],
    /// The record's creation time.
    pub timestamp: Timestamp,
}

/// Collects records into one batch.
///
/// Invariants:
/// - `out` holds a placeholder for the batch header, followed by `count` encoded records.
/// - `headers` is the total number of record headers in those records.
/// - The batch stays within [`RECORDS_MAX`] and [`HEADERS_MAX`], and its size fits in its length
///   field.
#[derive(Clone, Debug)]
pub struct Builder {
    out: BytesMut,
    count: u32,
    headers: usize,
    base_timestamp: Timestamp,
    min_timestamp: Timestamp,
    max_timestamp: Timestamp,
}

impl Builder {
    /// Creates an empty builder.
    #[must_use]
    pub fn new() -> Self {
        Self::with_capacity(HEADER_BYTES)
    }

    /// Creates an empty builder that can hold a batch of `bytes` without reallocating.
    #[must_use]
    pub fn with_capacity(bytes: usize) -> Self {
        let mut out = BytesMut::with_capacity(bytes.max(HEADER_BYTES));
        out.put_bytes(0, HEADER_BYTES);
        let (base_timestamp, max_timestamp) = (Timestamp(0), Timestamp(i64::MIN));
        let min_timestamp = Timestamp(i64::MAX);
        Self { out, count: 0, headers: 0, base_timestamp, min_timestamp, max_timestamp }
    }

    /// The number of records.
    #[must_use]
    pub const fn count(&self) -> u32 {
        self.count
    }

    /// Whether the batch has no records yet.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// The exact size of the uncompressed batch, header included. Compression never increases it.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.out.len()
    }

    /// What [`Builder::bytes`] would be with `record` appended.
    #[must_use]
    pub fn bytes_with(&self, record: &NewRecord<'_>) -> usize {
        let delta = record.timestamp.0.wrapping_sub(self.base_timestamp(record).0);
        let body = body_bytes(record, delta, self.count);
        self.out.len() + varint::bytes_of(body as i64) + body
    }

    /// Whether `record` can be added without exceeding [`RECORDS_MAX`] or [`HEADERS_MAX`], and
    /// without a timestamp delta that overflows an `i64`.
    #[must_use]
    pub fn may_hold(&self, record: &NewRecord<'_>) -> bool {
        // Timestamps are stored as differences from the first record's. If the batch is split
        // later, any record can become the first. So check that even the difference between the
        // oldest and the newest timestamp fits.
        let min = self.min_timestamp.min(record.timestamp);
        let max = self.max_timestamp.max(record.timestamp);
        self.has_capacity(record) && max.0.checked_sub(min.0).is_some()
    }

    fn has_capacity(&self, record: &NewRecord<'_>) -> bool {
        self.count < RECORDS_MAX && self.headers + record.headers.len() <= HEADERS_MAX
    }

    /// Appends `record`. Nothing is appended on an error.
    ///
    /// # Errors
    /// The batch would exceed 2 GiB, or one of the limits that [`Builder::may_hold`] checks.
    pub fn push(&mut self, record: &NewRecord<'_>) -> Result<(), BatchError> {
        const BYTES_MAX: usize = i32::MAX as usize;
        if !self.has_capacity(record) {
            let reason = "exceeds the limit on records or headers per batch";
            return Err(BatchError::Record { index: self.count, reason });
        }
        let base_timestamp = self.base_timestamp(record);
        let delta = record.timestamp.0.checked_sub(base_timestamp.0);
        let delta =
            delta.ok_or(BatchError::Timestamp { reason: "timestamps that are too far apart" })?;
        let bytes = self.bytes_with(record);
        if bytes > BYTES_MAX {
            return Err(BatchError::TooLarge { bytes, bytes_max: BYTES_MAX });
        }
        self.out.reserve(bytes - self.out.len());
        put_record(&mut self.out, record, delta, self.count);
        assert_eq!(self.out.len(), bytes, "a record has the size that was computed");
        self.base_timestamp = base_timestamp;
        self.min_timestamp = self.min_timestamp.min(record.timestamp);
        self.max_timestamp = self.max_timestamp.max(record.timestamp);
        self.count += 1;
        self.headers += record.headers.len();
        Ok(())
    }

    /// Returns the encoded batch, with base offset 0 and leader epoch -1. The leader sets both.
    ///
    /// `producer` is the producer id, the producer epoch and the sequence number of the first
    /// record. The records stay uncompressed if the codec would not make them smaller.
    ///
    /// # Errors
    /// The batch is empty, or the codec is not compiled into this build.
    pub fn finish(
        self,
        codec: Codec,
        producer: Option<(ProducerId, ProducerEpoch, i32)>,
    ) -> Result<Bytes, BatchError> {
        self.finish_with(codec, producer, 0)
    }

    /// Like [`Builder::finish`], for a batch that is part of the producer's transaction.
    ///
    /// # Errors
    /// As for [`Builder::finish`].
    pub fn finish_transactional(
        self,
        codec: Codec,
        producer: (ProducerId, ProducerEpoch, i32),
    ) -> Result<Bytes, BatchError> {
        self.finish_with(codec, Some(producer), layout::TRANSACTIONAL_BIT)
    }

    pub(super) fn finish_with(
        self,
        codec: Codec,
        producer: Option<(ProducerId, ProducerEpoch, i32)>,
        attributes: i16,
    ) -> Result<Bytes, BatchError> {
        if self.count == 0 {
            return Err(BatchError::Count { count: 0, last_offset_delta: -1 });
        }
        let Self { out: mut batch, count, base_timestamp, max_timestamp, .. } = self;
        let codec = codec::pack(&mut batch, codec)?;
        let length = (batch.len() - LENGTH_EXCLUDES) as i32;
        layout::put(&mut batch, layout::BATCH_LENGTH, length.to_be_bytes());
        layout::put(&mut batch, layout::LEADER_EPOCH, (-1_i32).to_be_bytes());
        layout::put(&mut batch, layout::MAGIC_AT, [MAGIC]);
        let attributes = attributes | i16::from(codec.number());
        layout::put(&mut batch, layout::ATTRIBUTES, attributes.to_be_bytes());
        layout::put(&mut batch, layout::LAST_OFFSET_DELTA, (count - 1).to_be_bytes());
        layout::put(&mut batch, layout::BASE_TIMESTAMP, base_timestamp.0.to_be_bytes());
        layout::put(&mut batch, layout::MAX_TIMESTAMP, max_timestamp.0.to_be_bytes());
        layout::put(&mut batch, layout::RECORD_COUNT, count.to_be_bytes());
        stamp::put_producer(&mut batch, producer);
        layout::seal(&mut batch);
        Ok(batch.freeze())
    }

    /// The timestamp that the batch's timestamp deltas are relative to: that of its first record,
    /// or of `record` if the batch is still empty.
    fn base_timestamp(&self, record: &NewRecord<'_>) -> Timestamp {
        if self.count == 0 { record.timestamp } else { self.base_timestamp }
    }
}

impl Default for Builder {
    fn default() -> Self {
        Self::new()
    }
}

/// The encoded size of a record, excluding its length prefix.
fn body_bytes(record: &NewRecord<'_>, timestamp_delta: i64, offset_delta: u32) -> usize {
    let headers = record.headers.iter();
    let headers: usize = headers
        .map(|(name, value)| nullable_bytes(Some(name.as_bytes())) + nullable_bytes(*value))
        .sum();
    1 + varint::bytes_of(timestamp_delta)
        + varint::bytes_of(i64::from(offset_delta))
        + nullable_bytes(record.key)
        + nullable_bytes(record.value)
        + varint::bytes_of(record.headers.len() as i64)
        + headers
}

fn nullable_bytes(bytes: Option<&[u8]>) -> usize {
    bytes.map_or(varint::bytes_of(-1), |bytes| varint::bytes_of(bytes.len() as i64) + bytes.len())
}

fn put_record(out: &mut BytesMut, record: &NewRecord<'_>, timestamp_delta: i64, offset_delta: u32) {
    const NO_ATTRIBUTES: u8 = 0;
    varint::put(out, body_bytes(record, timestamp_delta, offset_delta) as i64);
    out.put_u8(NO_ATTRIBUTES);
    varint::put(out, timestamp_delta);
    varint::put(out, i64::from(offset_delta));
    put_nullable(out, record.key);
    put_nullable(out, record.value);
    varint::put(out, record.headers.len() as i64);
    for (name, value) in record.headers {
        put_nullable(out, Some(name.as_bytes()));
        put_nullable(out, *value);
    }
}

fn put_nullable(out: &mut BytesMut, bytes: Option<&[u8]>) {
    varint::put(out, bytes.map_or(-1, |bytes| bytes.len() as i64));
    out.put_slice(bytes.unwrap_or_default());
}
