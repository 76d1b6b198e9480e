//! The record type that a consumer delivers.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use tidelog_types::Offset;

use super::cursor::Cursor;
use crate::ReadRecord;

/// A [`ReadRecord`] that a consumer delivered, and that can be marked as processed.
///
/// Mark every record, also one that you skip. An unmarked record keeps all later offsets of its
/// partition from being committed, and the consumer warns if you drop one. A rebalance waits until you
/// have marked or dropped the records of the partitions that move.
#[derive(Clone, derive_more::Debug, derive_more::Deref)]
#[debug("{record:?}")]
pub struct ConsumerRecord {
    #[deref]
    record: ReadRecord,
    claim: Claim,
}

impl ConsumerRecord {
    pub(super) fn new(record: ReadRecord, cursor: Arc<Cursor>) -> Self {
        let (offset, is_marked, clones) = (record.offset, AtomicBool::new(false), OnceLock::new());
        Self { record, claim: Claim { cursor, offset, is_marked, clones } }
    }

    /// Marks the record as processed, see [`super::Consumer::mark`].
    pub fn mark(&self) {
        self.claim.mark();
    }

    /// Returns whether the consumer still owns the record's partition, with no seek or reassignment
    /// since the delivery. It is also `false` while the coordinator has been silent for longer than the
    /// session timeout, because another member may then have the partition.
    #[must_use]
    pub fn is_owned(&self) -> bool {
        self.claim.cursor.is_owned()
    }

    pub(crate) const fn cursor(&self) -> &Arc<Cursor> {
        &self.claim.cursor
    }

    pub(super) const fn claim(&self) -> &Claim {
        &self.claim
    }

    /// Returns the underlying record. Mark it first, because it can no longer be marked afterwards.
    #[must_use]
    pub fn into_record(self) -> ReadRecord {
        self.record
    }
}

/// The ability to mark one record. The cursor learns when the last clone is dropped without a mark.
#[derive(Debug)]
pub(super) struct Claim {
    cursor: Arc<Cursor>,
    pub(super) offset: Offset,
    is_marked: AtomicBool,
    /// Counts the clones. Most records are never cloned, and so need no allocation.
    clones: OnceLock<Arc<()>>,
}

impl Claim {
    pub(super) fn mark(&self) {
        self.is_marked.store(true, Ordering::Relaxed);
        self.cursor.mark(self.offset);
    }
}

impl Clone for Claim {
    fn clone(&self) -> Self {
        Self {
            cursor: Arc::clone(&self.cursor),
            offset: self.offset,
            is_marked: self.is_marked.load(Ordering::Relaxed).into(),
            clones: Arc::clone(self.clones.get_or_init(Arc::default)).into(),
        }
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        let is_last = self.clones.take().is_none_or(|clones| Arc::into_inner(clones).is_some());
        if is_last && !*self.is_marked.get_mut() {
            self.cursor.abandon(self.offset);
        }
    }
}
