//! The newest record timestamp of batches and segments, for searches by time.
//!
//! A broker corrects the max timestamp in the header of every batch that it appends. Older versions
//! did not, so a log may still hold compressed batches whose max timestamp is -1. If we trusted
//! that value, a search by time would miss their records, and deleting records by time would remove
//! them however new they are.

use tidelog_types::Timestamp;

use super::{Segment, lock};
use crate::error::Error;

/// The max timestamp of a batch whose producer did not set it.
pub(super) const UNSET: Timestamp = Timestamp(-1);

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
