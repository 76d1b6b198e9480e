//! Full validation of a produced batch, as in Kafka's `LogValidator`.

use bytes::{Bytes, BytesMut};

use super::check::check_header;
use super::recompress::recompress;
use super::record::{Span, Walk};
use super::{Batch, BatchError, BatchView, Codec, codec, layout};
use crate::Timestamp;
use crate::partitioner::KeyPlacement;

/// The value that marks a record as having no timestamp. As in Kafka, it is exempt from the topic's
/// limits on timestamps.
const NO_TIMESTAMP: Timestamp = Timestamp(-1);

/// The rules that a batch must meet to be appended to a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Rules {
    /// The largest batch in bytes, header included: `max.message.bytes`.
    pub batch_bytes_max: usize,
    /// The most bytes that compressed records may decompress to.
    pub decompressed_bytes_max: usize,
    /// Whether every record needs a key, as in a compacted topic.
    pub needs_keys: bool,
    /// The time that replaces the producer's timestamps, if the topic uses `LogAppendTime`. The
    /// bounds on timestamps don't apply then.
    pub log_append_time: Option<Timestamp>,
    /// The earliest valid timestamp: `message.timestamp.before.max.ms` before the leader's time.
    pub timestamp_min: Timestamp,
    /// The latest valid timestamp: `message.timestamp.after.max.ms` after the leader's time.
    pub timestamp_max: Timestamp,
    /// Whether the batch must be transactional. If not, it must not be.
    pub is_transactional: bool,
    /// Whether the batch comes from a broker, and so may be [vouched](super::vouch) for.
    pub is_from_broker: bool,
    /// The largest record in bytes, uncompressed.
    pub record_bytes_max: usize,
    /// The keys that the partition accepts, if the topic has `key.hash`.
    pub placement: Option<KeyPlacement>,
    /// The codec that the batch is stored with, if the topic has a `compression.type`.
    pub codec: Option<Codec>,
}

impl Rules {
    /// Rules with these size limits, for a topic that accepts any timestamp and needs no keys.
    #[must_use]
    pub const fn new(batch_bytes_max: usize, decompressed_bytes_max: usize) -> Self {
        Self {
            batch_bytes_max,
            decompressed_bytes_max,
            needs_keys: false,
            log_append_time: None,
            timestamp_min: Timestamp(i64::MIN),
            timestamp_max: Timestamp(i64::MAX),
            is_transactional: false,
            is_from_broker: false,
            record_bytes_max: usize::MAX,
            placement: None,
            codec: None,
        }
    }

    /// Checks a well-formed record of the uncompressed `records`.
    fn check_record(&self, index: u32, record: &Span, records: &[u8]) -> Result<(), BatchError> {
        if self.needs_keys && record.key.is_none() {
            let reason = "has no key, which a compacted topic requires";
            return Err(BatchError::Record { index, reason });
        }
        self.check_timestamp(index, record.timestamp)?;
        self.check_size(index, record)?;
        self.check_partition(index, record, records)
    }

    fn check_size(&self, index: u32, record: &Span) -> Result<(), BatchError> {
        let (bytes, bytes_max) = (record.bytes(), self.record_bytes_max);
        if bytes > bytes_max {
            return Err(BatchError::RecordTooLarge { index, bytes, bytes_max });
        }
        Ok(())
    }

    fn check_partition(&self, index: u32, record: &Span, records: &[u8]) -> Result<(), BatchError> {
        let Some(placement) = self.placement else { return Ok(()) };
        match record.key.clone().and_then(|key| placement.other_partition(&records[key])) {
            Some(expected) => {
                let is_tombstone = record.value.is_none();
                Err(BatchError::Misplaced { index, expected, placement, is_tombstone })
            }
            None => Ok(()),
        }
    }

    fn check_timestamp(&self, index: u32, timestamp: Timestamp) -> Result<(), BatchError> {
        let (limit, config) = if timestamp < self.timestamp_min {
            (self.timestamp_min.0, "message.timestamp.before.max.ms")
        } else if timestamp > self.timestamp_max {
            (self.timestamp_max.0, "message.timestamp.after.max.ms")
        } else {
            return Ok(());
        };
        if timestamp == NO_TIMESTAMP || self.log_append_time.is_some() {
            return Ok(());
        }
        Err(BatchError::TimestampOutOfRange { index, timestamp: timestamp.0, limit, config })
    }
}

/// Why [`validate_each`] rejected a batch.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Invalid {
    /// The error for the whole batch. As in Kafka, an invalid timestamp takes precedence over the
    /// errors of earlier records.
    pub error: BatchError,
    /// The positions of the records that break a rule of the topic, in order, each with its error.
    /// Empty if the batch is malformed or too large.
    pub records: Vec<(u32, BatchError)>,
}

impl From<BatchError> for Invalid {
    fn from(error: BatchError) -> Self {
        Self { error, records: Vec::new() }
    }
}

/// Validates the header and every record of a batch, and returns the batch to append.
///
/// Compressed records are decompressed for the check, which can be slow. An async worker should pass
/// only small compressed batches, with a low `decompressed_bytes_max` in the rules. The returned
/// batch keeps its original compressed bytes, unless [`Rules::codec`] names another codec.
///
/// This also corrects the max timestamp in the header, which searches by time rely on and some
/// clients leave at -1. The field is set to the largest record timestamp. If
/// [`Rules::log_append_time`] is set, that time is used instead, and the batch is marked so that
/// consumers apply it to every record. A changed batch gets a new CRC. An unchanged batch is not
/// copied.
///
/// # Errors
/// The first rule that the batch breaks. [`BatchError::error_code`] is the code for the response.
pub fn validate(batch: Bytes, rules: &Rules) -> Result<Batch, BatchError> {
    validate_each(batch, rules, 1).map_err(|invalid| invalid.error)
}

/// Like [`validate`], but continues after a record that breaks a rule of the topic, until it has
/// found `invalid_max` such records (KIP-467).
///
/// # Errors
/// See [`Invalid`].
pub fn validate_each(batch: Bytes, rules: &Rules, invalid_max: usize) -> Result<Batch, Invalid> {
    let view = check_header(&batch, rules)?;
    let decompressed;
    let records = match view.codec() {
        Codec::None => view.records_bytes(),
        codec => {
            codec::check_framing(codec, view.records_bytes())?;
            decompressed =
                codec::decompress(codec, view.records_bytes(), rules.decompressed_bytes_max)?;
            &decompressed
        }
    };
    let newest = validate_records(&view, records, rules, invalid_max)?;
    let is_right = rules.log_append_time.is_none() && newest == view.max_timestamp();
    let mut batch = match recompress(&batch, &view, records, rules)? {
        Some(recompressed) => recompressed,
        None if is_right => return Ok(Batch::new(batch)?),
        None => BytesMut::from(batch),
    };
    if rules.log_append_time.is_some() {
        let attributes = BatchView::new(&batch)?.attributes() | layout::LOG_APPEND_TIME_BIT;
        layout::put(&mut batch, layout::ATTRIBUTES, attributes.to_be_bytes());
    }
    let max_timestamp = rules.log_append_time.unwrap_or(newest);
    layout::put(&mut batch, layout::MAX_TIMESTAMP, max_timestamp.0.to_be_bytes());
    layout::seal(&mut batch);
    Ok(Batch::new(batch.freeze())?)
}

/// Validates each record of a batch, and returns the largest record timestamp.
///
/// This also proves that the offset deltas are 0, 1, 2 and so on. The header check has shown that
/// the record count equals the number of offsets. The parser requires exactly that many records,
/// with increasing deltas that do not exceed the header's last offset delta.
fn validate_records(
    batch: &BatchView<'_>,
    records: &[u8],
    rules: &Rules,
    invalid_max: usize,
) -> Result<Timestamp, Invalid> {
    let mut walk = Walk::new(batch);
    let mut max_timestamp = Timestamp(i64::MIN);
    let mut invalid = Vec::new();
    for (index, record) in (0..).zip(std::iter::from_fn(|| walk.step(records))) {
        let record = record?;
        if let Err(error) = rules.check_record(index, &record, records) {
            invalid.push((index, error));
            if invalid.len() >= invalid_max {
                break;
            }
        }
        max_timestamp = max_timestamp.max(record.timestamp);
    }
    let untimely =
        invalid.iter().find(|(_, error)| matches!(error, BatchError::TimestampOutOfRange { .. }));
    match untimely.or(invalid.first()) {
        Some((_, error)) => Err(Invalid { error: error.clone(), records: invalid }),
        None => Ok(max_timestamp),
    }
}
