//! The error of a batch, with the records that caused it (KIP-467).

use std::sync::Arc;

use tidelog_types::batch::{BatchError, Invalid};

use super::invalid_batch;
use crate::{Budget, Error, Reservation};

/// Why a batch was not appended.
#[derive(Debug)]
pub struct AppendError {
    /// The error for the whole batch.
    pub error: Error,
    /// The first records that break a rule of the topic, in order. Empty if the batch failed for
    /// another reason.
    pub records: Box<[RecordError]>,
    /// Boxed, because the result of every batch has room for this error.
    details: Option<Box<Details>>,
}

#[derive(Debug, Default)]
struct Details {
    is_for_tombstones: bool,
    memory: Option<Reservation>,
}

/// A record that breaks a rule of its topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordError {
    /// The position of the record in its batch, counted from zero.
    pub index: u32,
    /// What is wrong with the record.
    pub message: String,
}

impl AppendError {
    /// Creates the error for a batch, with the records that caused it.
    pub fn new(error: Error, records: Vec<RecordError>) -> Self {
        Self { error, records: records.into(), details: None }
    }

    /// Whether the batch failed only for misplaced tombstones, whose keys the partition may store.
    pub(crate) fn is_for_tombstones(&self) -> bool {
        self.details.as_ref().is_some_and(|details| details.is_for_tombstones)
    }

    /// Keeps the first record, and as many more as `budget` has room for. A tiny compressed batch can
    /// have many invalid records, and the error waits until the client has read all earlier responses.
    pub(crate) fn within(self, budget: &Arc<Budget>) -> Self {
        let mut memory = budget.empty();
        let mut records = self.records.into_vec();
        let fits =
            |record: &&RecordError| memory.grow(size_of::<RecordError>() + record.message.len());
        let more = records.iter().skip(1).take_while(fits).count();
        records.truncate(1 + more);
        let mut details = self.details.unwrap_or_default();
        details.memory = Some(memory);
        Self { error: self.error, records: records.into(), details: Some(details) }
    }
}

impl From<Invalid> for AppendError {
    fn from(invalid: Invalid) -> Self {
        let may_be_stored = |error: &BatchError| match error {
            BatchError::Misplaced { is_tombstone, placement, .. } => {
                *is_tombstone && !placement.is_confirmed
            }
            _ => false,
        };
        let is_for_tombstones = may_be_stored(&invalid.error)
            && invalid.records.iter().all(|(_, error)| may_be_stored(error));
        let records = invalid.records.into_iter();
        let records = records.map(|(index, err)| RecordError { index, message: err.to_string() });
        let details = Some(Box::new(Details { is_for_tombstones, memory: None }));
        Self { details, ..Self::new(invalid_batch(invalid.error), records.collect()) }
    }
}

impl From<Error> for AppendError {
    fn from(error: Error) -> Self {
        Self::new(error, Vec::new())
    }
}

impl From<AppendError> for Error {
    fn from(failed: AppendError) -> Self {
        failed.error
    }
}
