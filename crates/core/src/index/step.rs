//! Finds the ids and keys in a partition's batches.

use tidelog_types::batch::{self, BatchError, BatchKind, Record, SharedBatch};
use tidelog_types::transaction::AbortedSet;
use tidelog_types::{Offset, Timestamp, queue};

use super::keys::{IndexKey, KeyRow};
use crate::limits;
use crate::partition::is_visible;

/// The most ids and keys in one step. A step can end within a batch.
const ENTRIES_PER_STEP: usize = 8_192;

/// What to index.
#[derive(Clone, Debug)]
pub(super) struct Selection {
    /// The first offset.
    pub(super) from: Offset,
    /// The ids of older records are ignored.
    pub(super) ids_since: Timestamp,
    pub(super) now: Timestamp,
    /// If keys are indexed, the transactions whose records to skip.
    pub(super) keys: Option<AbortedSet>,
}

/// An id, with its record's offset and append time.
pub(crate) type FoundId = (Vec<u8>, Offset, Timestamp);

/// Finds the ids in `batches` from offset `from` on. Also returns the offset at which to continue.
pub(crate) fn ids_in(
    batches: Vec<SharedBatch>,
    from: Offset,
    now: Timestamp,
) -> (Vec<FoundId>, Offset) {
    let selection = Selection { from, ids_since: Timestamp(i64::MIN), now, keys: None };
    let step = Step::decode(batches, &selection).expect("only keys make a batch an error");
    (step.ids, step.next)
}

/// The ids and keys in consecutive records.
#[derive(Debug, Default)]
pub(super) struct Step {
    pub(super) ids: Vec<FoundId>,
    pub(super) keys: Vec<(IndexKey, KeyRow)>,
    /// The offset after the last record.
    pub(super) next: Offset,
    /// The CRC of that record's batch.
    pub(super) last_crc: u32,
}

/// The CRC that identifies a batch. That of an empty batch depends on where the read began, so it is 0.
pub(super) fn fingerprint(batch: &SharedBatch) -> u32 {
    if batch.has_records() { batch.crc() } else { 0 }
}

impl Step {
    /// Decodes `batches` until the step is full. Fails with the offset of an unreadable batch if that
    /// could hide a key.
    pub(super) fn decode(
        batches: Vec<SharedBatch>,
        selection: &Selection,
    ) -> Result<Self, (Offset, BatchError)> {
        let mut step = Self::default();
        for batch in batches {
            let base = batch.base_offset();
            (step.next, step.last_crc) = (batch.next_offset(), fingerprint(&batch));
            match step.add_batch(batch, selection) {
                Err(err) if selection.keys.is_some() => return Err((base, err)),
                // Skip an unreadable batch if only ids are indexed. A producer wrote it, not the queue,
                // and failing would block every send to the queue.
                _ if step.is_full() => break,
                _ => {}
            }
        }
        Ok(step)
    }

    fn is_full(&self) -> bool {
        self.ids.len() + self.keys.len() >= ENTRIES_PER_STEP
    }

    fn add_batch(&mut self, batch: SharedBatch, selection: &Selection) -> Result<(), BatchError> {
        let is_plain = batch.kind() == BatchKind::Plain;
        if !is_plain && !selection.keys.as_ref().is_some_and(|aborted| is_visible(&batch, aborted))
        {
            return Ok(());
        }
        // The window of a record from the future starts when the record is indexed.
        let appended = batch.append_time().map_or(selection.now, |time| time.min(selection.now));
        for record in batch::records(&batch.into_bytes(), limits::DECOMPRESSED_BYTES_MAX)? {
            let record = record?;
            if self.is_full() {
                self.next = record.offset;
                break;
            } else if record.offset < selection.from {
                continue;
            }
            // An id in a transaction suppresses nothing, because the transaction may abort.
            if is_plain && appended >= selection.ids_since {
                self.add_id(&record, appended);
            }
            if let Some(key) = record.key.as_ref().filter(|_| selection.keys.is_some()) {
                self.keys.push((IndexKey::of(key), KeyRow::of(&record)));
            }
        }
        Ok(())
    }

    fn add_id(&mut self, record: &Record, appended: Timestamp) {
        let header = record.headers.iter().rfind(|it| it.name.as_str() == queue::ID);
        let id = header.and_then(|it| it.value.as_deref()).unwrap_or_default();
        if (1..=limits::RECORD_ID_BYTES_MAX).contains(&id.len()) {
            self.ids.push((id.to_vec(), record.offset, appended));
        }
    }
}
