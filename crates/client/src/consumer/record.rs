//! The record type that a consumer delivers.

use std::fmt;
use std::ops::Deref;
use std::sync::Arc;

use tidelog_types::Offset;

use super::cursor::Cursor;
use crate::ReadRecord;

/// A [`ReadRecord`] that a consumer delivered, and that can be marked as processed.
#[derive(Clone)]
pub struct ConsumerRecord {
    record: ReadRecord,
    cursor: Arc<Cursor>,
}

impl ConsumerRecord {
    pub(super) fn new(record: ReadRecord, cursor: Arc<Cursor>) -> Self {
        Self { record, cursor }
    }

    /// Marks the record as processed, see [`super::Consumer::mark`].
    pub fn mark(&self) {
        self.cursor.mark(self.record.offset);
    }

    /// Returns whether the consumer still owns the record's partition, with no seek or reassignment
    /// since the delivery. If not, marking the record has no effect.
    #[must_use]
    pub fn is_owned(&self) -> bool {
        self.cursor.is_owned()
    }

    /// The former name of [`Self::is_owned`].
    #[deprecated(note = "renamed to `is_owned`")]
    #[must_use]
    pub fn is_held(&self) -> bool {
        self.is_owned()
    }

    pub(super) fn cursor(&self) -> &Arc<Cursor> {
        &self.cursor
    }

    /// Returns the first record of this partition that would be unprocessed after marking `offsets`.
    pub(crate) fn first_unmarked(&self, offsets: &[Offset]) -> Offset {
        self.cursor.first_unmarked(offsets)
    }

    /// Returns the underlying record.
    #[must_use]
    pub fn into_record(self) -> ReadRecord {
        self.record
    }
}

impl Deref for ConsumerRecord {
    type Target = ReadRecord;

    fn deref(&self) -> &ReadRecord {
        &self.record
    }
}

impl fmt::Debug for ConsumerRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.record.fmt(f)
    }
}
