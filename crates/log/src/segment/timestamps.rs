//! The newest record timestamp of batches and segments, for searches by time.
//!
//! Brokers correct the max timestamp of every batch that they append. Logs can still hold
//! compressed batches from before that validation whose header says -1. Trusting it would hide
//! their records from a search by time, and a trim by time would delete them however fresh they
//! are.

use bytes::Bytes;
use tidelog_types::Timestamp;
use tidelog_types::batch::{self, Codec, Info};

use super::{Segment, lock};
use crate::error::Error;

/// The max timestamp of a batch whose producer did not set it.
pub(super) const UNSET: Timestamp = Timestamp(-1);

/// The most bytes that a batch may decompress to when its timestamps are read.
const DECOMPRESSED_BYTES_MAX: usize = 16 << 20;

/// The newest record timestamp of a batch. It decompresses the batch only if the header's max
/// timestamp is below its base timestamp, and so must be wrong.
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
