//! Decoded records, and the parser that finds them in a batch.

use std::ops::{Deref, Range};

use bytes::Bytes;

use super::{BatchError, BatchView, TimestampType, varint};
use crate::{Offset, Timestamp};

/// A record decoded from a batch.
///
/// Its key, value and headers are slices of the batch's (decompressed) buffer. Holding any of them
/// keeps that whole buffer in memory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// The record's offset in the partition.
    pub offset: Offset,
    /// The creation time or the log append time, depending on the [`TimestampType`].
    pub timestamp: Timestamp,
    /// The record key, if any.
    pub key: Option<Bytes>,
    /// The record value. `None` is a tombstone.
    pub value: Option<Bytes>,
    /// The record headers, in the producer's order. Names may repeat.
    pub headers: Vec<Header>,
}

/// A record header: a name and an optional value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Header {
    /// The header name, which Kafka calls the header key.
    pub name: HeaderName,
    /// The header value, which may be null.
    pub value: Option<Bytes>,
}

/// The name of a header: text over shared bytes, cheap to clone.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, derive_more::Display, derive_more::Debug)]
#[display("{}", self.as_str())]
#[debug("{:?}", self.as_str())]
pub struct HeaderName(Bytes);

impl HeaderName {
    /// The name as text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        std::str::from_utf8(&self.0).expect("checked when the name was made")
    }

    /// Converts the bytes of a record header's name to text, replacing invalid UTF-8 as Kafka's
    /// clients do. Returning an error instead would block the consumer at this record forever.
    fn from_wire(bytes: Bytes) -> Self {
        match String::from_utf8_lossy(&bytes) {
            std::borrow::Cow::Borrowed(_) => Self(bytes),
            std::borrow::Cow::Owned(text) => Self(text.into()),
        }
    }
}

impl From<&str> for HeaderName {
    fn from(name: &str) -> Self {
        Self(Bytes::copy_from_slice(name.as_bytes()))
    }
}

impl From<String> for HeaderName {
    fn from(name: String) -> Self {
        Self(name.into())
    }
}

impl Deref for HeaderName {
    type Target = str;

    fn deref(&self) -> &str {
        self.as_str()
    }
}

impl AsRef<str> for HeaderName {
    fn as_ref(&self) -> &str {
        self.as_str()
    }
}

impl PartialEq<str> for HeaderName {
    fn eq(&self, other: &str) -> bool {
        self.0 == other.as_bytes()
    }
}

impl PartialEq<&str> for HeaderName {
    fn eq(&self, other: &&str) -> bool {
        self.0 == other.as_bytes()
    }
}

/// The byte ranges of a record's fields within the batch's uncompressed records (the block). All
/// ranges are in bounds.
#[derive(Clone, Debug)]
pub(super) struct Span {
    pub(super) offset: Offset,
    pub(super) timestamp: Timestamp,
    pub(super) key: Option<Range<usize>>,
    pub(super) value: Option<Range<usize>>,
    headers: Range<usize>,
    header_count: usize,
}

impl Span {
    /// An upper bound on the record's size in any protocol, which allows for the framing of each
    /// field.
    pub(super) fn bytes(&self) -> usize {
        const FIELD_BYTES: usize = 12;
        let length = |field: &Option<Range<usize>>| field.as_ref().map_or(0, Range::len);
        let content = length(&self.key) + length(&self.value) + self.headers.len();
        content + FIELD_BYTES * (3 + self.header_count)
    }

    /// Builds the record without copying, from slices of `block`, the batch's uncompressed records.
    pub(super) fn record(self, block: &Bytes) -> Record {
        let slice = |range: Range<usize>| block.slice(range);
        let mut cursor = Cursor { bytes: &block[..self.headers.end], at: self.headers.start };
        let mut headers = Vec::with_capacity(self.header_count);
        // These headers were parsed once already, when the record was located in its batch, so
        // parsing cannot fail here.
        while let (true, Ok((name, value))) = (headers.len() < self.header_count, cursor.header()) {
            let name = HeaderName::from_wire(slice(name));
            headers.push(Header { name, value: value.map(slice) });
        }
        Record {
            offset: self.offset,
            timestamp: self.timestamp,
            key: self.key.map(slice),
            value: self.value.map(slice),
            headers,
        }
    }
}

/// The maximum number of record headers in a batch, over all its records. It protects the memory of
/// consumers. A header can be as small as 2 bytes, and compression can shrink it a thousandfold,
/// but a decoded header takes 64 bytes.
pub const HEADERS_MAX: usize = 1 << 20;

/// A parser that steps through the records of one batch. It stores only its position, so the caller
/// must pass the batch's uncompressed record bytes (`block`) to each step.
#[derive(Clone, Debug)]
pub(super) struct Walk {
    base_offset: Offset,
    base_timestamp: Timestamp,
    /// The timestamp of every record, if the batch uses log append time.
    append_time: Option<Timestamp>,
    last_offset_delta: i64,
    records: u32,
    /// The position of the next record in the batch.
    index: u32,
    at: usize,
    /// The lowest offset delta allowed for the next record: offsets must increase.
    offset_delta_min: i64,
    /// How many more headers the batch may have before it exceeds [`HEADERS_MAX`].
    headers_left: usize,
    ended: bool,
}

impl Walk {
    pub(super) fn new(batch: &BatchView<'_>) -> Self {
        let append_time =
            (batch.timestamp_type() == TimestampType::LogAppend).then(|| batch.max_timestamp());
        Self {
            base_offset: batch.base_offset(),
            base_timestamp: batch.base_timestamp(),
            append_time,
            last_offset_delta: i64::from(batch.last_offset_delta()),
            records: batch.records_held(),
            index: 0,
            at: 0,
            offset_delta_min: 0,
            headers_left: HEADERS_MAX,
            ended: false,
        }
    }

    /// Parses the next record of `block`. Returns `None` after the last record or after an error.
    pub(super) fn step(&mut self, block: &[u8]) -> Option<Result<Span, BatchError>> {
        if self.ended {
            return None;
        }
        if self.index == self.records {
            self.ended = true;
            return (self.at != block.len()).then_some(Err(BatchError::Record {
                index: self.index,
                reason: "is beyond the record count in the header",
            }));
        }
        let span = self.read(block);
        let index = self.index;
        self.index += 1;
        self.ended = span.is_err();
        Some(span.map_err(|reason| BatchError::Record { index, reason }))
    }

    /// The byte position of the next record within the batch's uncompressed records.
    pub(super) const fn at(&self) -> usize {
        self.at
    }

    /// The most items that this parser can still return: one for each remaining record, plus one
    /// for a possible error.
    pub(super) fn left(&self) -> usize {
        if self.ended { 0 } else { (self.records - self.index) as usize + 1 }
    }

    fn read(&mut self, block: &[u8]) -> Result<Span, &'static str> {
        let mut cursor = Cursor { bytes: block, at: self.at };
        let length = cursor.length()?.ok_or("has no length")?;
        let end = cursor.take(length)?.end;
        let mut cursor = Cursor { bytes: &block[..end], at: end - length };
        self.at = end;
        // Skip the record's attributes byte. It is unused, and Kafka ignores it too.
        cursor.take(1)?;
        let timestamp = self.timestamp(cursor.number()?)?;
        let offset = self.offset(cursor.number()?)?;
        let key = cursor.nullable()?;
        let value = cursor.nullable()?;
        let header_count = cursor.length()?.ok_or("has a negative number of headers")?;
        let left = self.headers_left.checked_sub(header_count);
        self.headers_left = left.ok_or("exceeds the limit on headers per batch")?;
        let headers = cursor.at..end;
        for _ in 0..header_count {
            cursor.header()?;
        }
        if cursor.at != end {
            return Err("is shorter than its length field says");
        }
        Ok(Span { offset, timestamp, key, value, headers, header_count })
    }

    fn timestamp(&self, delta: i64) -> Result<Timestamp, &'static str> {
        if let Some(append_time) = self.append_time {
            return Ok(append_time);
        }
        let timestamp = self.base_timestamp.0.checked_add(delta);
        timestamp.map(Timestamp).ok_or("has a timestamp out of bounds")
    }

    fn offset(&mut self, delta: i64) -> Result<Offset, &'static str> {
        if !(self.offset_delta_min..=self.last_offset_delta).contains(&delta) {
            return Err("has an offset that is out of order or out of range");
        }
        self.offset_delta_min = delta + 1;
        Ok(self.base_offset.plus(delta as u64))
    }
}

/// Reads the fields of one record. Invariant: `at <= bytes.len()`.
struct Cursor<'a> {
    bytes: &'a [u8],
    at: usize,
}

impl Cursor<'_> {
    fn number(&mut self) -> Result<i64, &'static str> {
        varint::read(self.bytes, &mut self.at).ok_or("has a malformed varint")
    }

    /// Reads a length or a count. Returns `None` for -1, which means null.
    fn length(&mut self) -> Result<Option<usize>, &'static str> {
        let length = self.number()?;
        match i32::try_from(length) {
            Ok(-1) => Ok(None),
            Ok(length) if length >= 0 => Ok(Some(length as usize)),
            _ => Err("has a length out of bounds"),
        }
    }

    fn take(&mut self, length: usize) -> Result<Range<usize>, &'static str> {
        if length > self.bytes.len() - self.at {
            return Err("is truncated");
        }
        let start = self.at;
        self.at += length;
        Ok(start..self.at)
    }

    fn nullable(&mut self) -> Result<Option<Range<usize>>, &'static str> {
        let length = self.length()?;
        length.map(|length| self.take(length)).transpose()
    }

    fn header(&mut self) -> Result<(Range<usize>, Option<Range<usize>>), &'static str> {
        let name = self.nullable()?.ok_or("has a header without a name")?;
        Ok((name, self.nullable()?))
    }
}
