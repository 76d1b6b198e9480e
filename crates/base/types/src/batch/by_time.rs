//! Searches a stored batch by the timestamps of its records.

use bytes::Bytes;

use super::{Codec, Info};
use crate::{Offset, Timestamp, batch};

/// The most bytes that a batch may decompress to when its timestamps are read.
const DECOMPRESSED_BYTES_MAX: usize = 16 << 20;

/// Returns the newest record timestamp of a batch, normally the max timestamp in its header. If
/// that is below the base timestamp, it must be wrong. A compressed batch is then decompressed to
/// find the real value.
#[must_use]
pub fn newest_in_batch(info: &Info, batch: &Bytes) -> Timestamp {
    if info.codec == Codec::None || info.max_timestamp >= info.base_timestamp {
        return info.max_timestamp;
    }
    let records = batch::records(batch, DECOMPRESSED_BYTES_MAX).into_iter().flatten();
    let timestamps = records.map_while(Result::ok).map(|record| record.timestamp);
    // If the batch's records cannot be decoded, its base timestamp is the best estimate.
    timestamps.max().unwrap_or(info.base_timestamp)
}

/// Finds the first record in a batch whose offset is at least `start` and whose timestamp is at
/// least `timestamp`. If the batch is too large or malformed, returns its first offset that is at
/// least `start`. Returns `None` if no record matches, for example because compaction removed it.
#[must_use]
pub fn record_at(
    info: &Info,
    bytes: &Bytes,
    timestamp: Timestamp,
    start: Offset,
) -> Option<(Offset, Timestamp)> {
    let whole = Some((info.base_offset.max(start), info.max_timestamp));
    let Ok(records) = batch::records(bytes, DECOMPRESSED_BYTES_MAX) else { return whole };
    for record in records {
        let Ok(record) = record else { return whole };
        if record.timestamp >= timestamp && record.offset >= start {
            return Some((record.offset, record.timestamp));
        }
    }
    None
}
