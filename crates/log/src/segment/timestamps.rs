//! The newest record timestamp of batches and segments, for searches by time.
//!
//! A broker corrects the max timestamp in the header of every batch that it appends. Older versions
//! did not, so a log may still hold compressed batches whose max timestamp is -1. If we trusted
//! that value, a search by time would miss their records, and deleting records by time would remove
//! them however new they are.

use bytes::Bytes;
use tidelog_types::Timestamp;
use tidelog_types::batch::{self, Codec, Info};

use super::{Segment, lock};
use crate::error::Error;

/// The max timestamp of a batch whose producer did not set it.
pub(super) const UNSET: Timestamp = Timestamp(-1);

/// The most bytes that a batch may decompress to when its timestamps are read.
const DECOMPRESSED_BYTES_MAX: usize = 16 << 20;

/// Returns the newest record timestamp of a batch, normally the max timestamp in its header. If
/// that is below the base timestamp, it must be wrong. A compressed batch is then decompressed to
/// find the real value.
pub(crate) fn newest_in_batch(info: &Info, batch: &Bytes) -> Timestamp {
    if info.codec == Codec::None || info.max_timestamp >= info.base_timestamp {
        return info.max_timestamp;
    }
    let records = batch::records(batch, DECOMPRESSED_BYTES_MAX).into_iter().flatten();
    let timestamps = records.map_while(Result::ok).map(|record| record.timestamp);
    // If the batch's records cannot be decoded, its base timestamp is the best estimate.
    timestamps.max().unwrap_or(info.base_timestamp)
}

impl Segment {
    /// The newest record timestamp of the segment. May block.
    ///
    /// If the index file gives -1, it may have been built from batch headers whose max timestamp
    /// was not set. The segment is then scanned instead, once per process.
    pub(crate) fn newest(&self) -> Result<Option<Timestamp>, Error> {
        let indexed = self.indexed_newest()?;
        if indexed != Some(UNSET) || lock(&self.writer).is_some() {
            return Ok(indexed);
        }
        if let Some(scanned) = *lock(&self.scanned_newest) {
            return Ok(scanned);
        }
        let scanned = self.rebuild_index()?.newest();
        *lock(&self.scanned_newest) = Some(scanned);
        Ok(scanned)
    }
}
