//! Checks of a batch that need no decompression.

use super::layout;
use super::record::Walk;
use super::{BatchError, BatchView, Codec, Info, Rules, TimestampType};
use crate::ProducerEpoch;

/// The size of the smallest possible record: one byte each for the length, attributes, timestamp
/// delta, offset delta, null key, null value and header count.
const RECORD_BYTES_MIN: u64 = 7;

/// The largest batch that any topic can allow, in bytes.
pub const BATCH_BYTES_MAX: usize = 16 << 20;

/// The most bytes that a batch may decompress to, when it is produced and for `FetchRecords`.
pub const DECOMPRESSED_BYTES_MAX: usize = 64 << 20;

/// The maximum number of records in a batch. It protects the memory of consumers, which a size
/// limit alone would not. A record can be as small as 7 bytes, and compression can shrink it a
/// thousandfold, but a decoded record takes far more memory.
pub const RECORDS_MAX: u32 = 1 << 20;

/// The limits that a topic puts on produced batches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The largest batch in bytes, header included: `max.message.bytes`.
    pub batch_bytes_max: usize,
}

/// Checks a batch that a client wants appended. `bytes` must be exactly one batch.
///
/// The rules are those of Kafka's `LogValidator`, with two additions. Unassigned attribute bits
/// are rejected, and so is the transactional bit. No record may be newer
/// than the batch's max timestamp, because searches by time rely on that field.
///
/// Compressed records are not inspected. Brokers use [`validate`](super::validate), which inspects
/// them too.
///
/// # Errors
/// The first rule that the batch breaks. [`BatchError::error_code`] is the code for the response.
pub fn check(bytes: &[u8], limits: &Limits) -> Result<Info, BatchError> {
    let batch = check_header(bytes, &Rules::new(limits.batch_bytes_max, 0))?;
    if batch.codec() == Codec::None {
        check_records(&batch)?;
    }
    Ok(batch.info())
}

/// Checks the size, the checksum and the header fields of a produced batch.
pub(super) fn check_header<'a>(
    bytes: &'a [u8],
    rules: &Rules,
) -> Result<BatchView<'a>, BatchError> {
    let bytes_max = rules.batch_bytes_max;
    // Check the size first, so that no CPU is spent on the checksum of an oversized batch.
    if bytes.len() > bytes_max {
        return Err(BatchError::TooLarge { bytes: bytes.len(), bytes_max });
    }
    verify_crc(bytes)?;
    let batch = BatchView::new(bytes)?;
    check_attributes(&batch, rules)?;
    check_count(&batch)?;
    check_producer(&batch)?;
    Ok(batch)
}

/// Checks that `bytes` are exactly one v2 batch with a valid CRC.
///
/// # Errors
/// The magic, the length or the CRC is wrong. No other field is checked.
pub fn verify_crc(bytes: &[u8]) -> Result<(), BatchError> {
    let head = layout::whole(bytes)?;
    let stated = layout::u32_at(head, layout::CRC);
    let computed = layout::crc_of(bytes);
    if stated == computed { Ok(()) } else { Err(BatchError::Crc { stated, computed }) }
}

/// Checks that every record has a key, as a compacted topic requires. Decompresses the batch if
/// necessary.
///
/// # Errors
/// A record has no key or is malformed, or the records decompress to more than
/// `decompressed_bytes_max`.
pub fn check_keys(bytes: &[u8], decompressed_bytes_max: usize) -> Result<(), BatchError> {
    let (mut index, mut without) = (0, None);
    super::each_key(bytes, decompressed_bytes_max, |record| {
        if record.key.is_none() {
            without.get_or_insert(index);
        }
        index += 1;
    })?;
    match without {
        Some(index) => Err(BatchError::Record {
            index,
            reason: "has no key, which a compacted topic requires",
        }),
        None => Ok(()),
    }
}

fn check_attributes(batch: &BatchView<'_>, rules: &Rules) -> Result<(), BatchError> {
    const KNOWN: i16 = layout::CODEC_BITS
        | layout::LOG_APPEND_TIME_BIT
        | layout::TRANSACTIONAL_BIT
        | layout::CONTROL_BIT;
    let attributes = batch.attributes();
    let is_transactional = rules.is_transactional;
    let known = if rules.is_from_broker { KNOWN | layout::VOUCHED_BIT } else { KNOWN };
    let reject = |mark| Err(BatchError::Attributes { attributes, mark });
    if batch.is_control() {
        return reject("control");
    }
    // Without a transactional id, the leader cannot ask a coordinator to end the transaction.
    if batch.is_transactional() && !is_transactional {
        return reject("transactional");
    }
    if is_transactional && !(batch.is_transactional() && batch.info().has_producer()) {
        return Err(BatchError::NotTransactional);
    }
    if attributes & !known != 0 {
        return reject("with an unknown bit");
    }
    if batch.timestamp_type() == TimestampType::LogAppend {
        return Err(BatchError::Timestamp {
            reason: "timestamp type LogAppendTime, which only a broker may set",
        });
    }
    Ok(())
}

/// Checks that the batch has one record for each offset that it claims, and is large enough to hold
/// that many records. Otherwise a client could use up the partition's offsets with empty batches.
fn check_count(batch: &BatchView<'_>) -> Result<(), BatchError> {
    let count = batch.records_held();
    if count != batch.info().count {
        let last_offset_delta = batch.last_offset_delta();
        return Err(BatchError::Count { count: count as i32, last_offset_delta });
    }
    let decompressed = batch.records_bytes().len() as u64 * batch.codec().ratio_max();
    let count_max = decompressed / RECORD_BYTES_MIN;
    if u64::from(count) > count_max {
        return Err(BatchError::Record {
            index: count_max as u32,
            reason: "is missing: the batch is too small for its record count",
        });
    }
    if count > RECORDS_MAX {
        let reason = "exceeds the limit on records per batch";
        return Err(BatchError::Record { index: RECORDS_MAX, reason });
    }
    Ok(())
}

fn check_producer(batch: &BatchView<'_>) -> Result<(), BatchError> {
    let Info { producer_id, producer_epoch, base_sequence, .. } = batch.info();
    let complete = producer_epoch > ProducerEpoch::NONE && base_sequence >= 0;
    if !batch.info().has_producer() || complete {
        return Ok(());
    }
    Err(BatchError::Producer { id: producer_id.0, epoch: producer_epoch.0, base_sequence })
}

fn check_records(batch: &BatchView<'_>) -> Result<(), BatchError> {
    let mut walk = Walk::new(batch);
    while let Some(record) = walk.step(batch.records_bytes()) {
        if record?.timestamp > batch.max_timestamp() {
            return Err(BatchError::Timestamp {
                reason: "a record that is newer than its max timestamp",
            });
        }
    }
    Ok(())
}
