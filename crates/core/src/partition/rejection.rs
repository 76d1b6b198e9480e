//! The error of a batch, with the records that caused it (KIP-467).

use std::sync::Arc;

use tidelog_types::batch::{BatchError, Invalid};

use super::invalid_batch;
use crate::{Budget, Error, Reservation};

/// Why a batch was not appended.
#[derive(Debug)]
#[non_exhaustive]
pub struct AppendError {
    /// The error for the whole batch.
    pub error: Error,
    /// The first records that break a rule of the topic, in order. Empty if the batch failed for
    /// another reason.
    pub records: Box<[RecordError]>,
    /// Whether those records are all misplaced tombstones, whose keys the partition may store.
    pub(crate) is_for_tombstones: bool,
    /// Boxed, because the result of every batch has room for this error.
    _memory: Option<Box<Reservation>>,
}

/// A record that breaks a rule of its topic.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RecordError {
    /// The position of the record in its batch, counted from zero.
    pub index: u32,
    /// What is wrong with the record.
    pub message: String,
}

impl AppendError {
    pub(crate) fn new(error: Error, records: Vec<RecordError>) -> Self {
        Self { error, records: records.into(), is_for_tombstones: false, _memory: None }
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
        Self { records: records.into(), _memory: Some(Box::new(memory)), ..self }
    }
}

impl From<Invalid> for AppendError {
    fn from(invalid: Invalid) -> Self {
        let may_be_stored = |error: &BatchError| matches!(error, BatchError::Misplaced { is_tombstone: true, placement, .. } if !placement.is_confirmed);
        let is_for_tombstones = may_be_stored(&invalid.error)
            && invalid.records.iter().all(|(_, error)| may_be_stored(error));
        let records = invalid.records.into_iter();
        let records = records.map(|(index, err)| RecordError { index, message: err.to_string() });
        Self { is_for_tombstones, ..Self::new(invalid_batch(invalid.error), records.collect()) }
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
