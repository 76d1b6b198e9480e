//! Finds the ids in a partition's batches.

use tidelog_types::batch::{self, BatchError, BatchKind, Codec, Info, SharedBatch};
use tidelog_types::{Offset, Timestamp, queue};

use crate::limits;

/// The number of ids after which a step takes no further batch.
const IDS_PER_STEP: usize = 4_096;

/// The most ids of one batch that are indexed. A queue's own batches have far fewer.
const IDS_PER_BATCH_MAX: usize = 16_384;

/// The ids in consecutive batches.
#[derive(Debug, Default)]
pub(super) struct Step {
    /// Each id with its record's offset and time.
    pub(super) ids: Vec<(Vec<u8>, Offset, Timestamp)>,
    /// The end of the last batch.
    pub(super) next: Offset,
    pub(super) last_crc: u32,
}

impl Step {
    /// Decodes the first of `batches`, and as many more as fit. Ignores records from before `since`.
    pub(super) fn decode(batches: Vec<SharedBatch>, since: Timestamp, now: Timestamp) -> Self {
        let mut step = Self::default();
        for batch in batches {
            let (kind, next, bytes) = (batch.kind(), batch.next_offset(), batch.into_bytes());
            // An id in a transaction suppresses nothing, because the transaction may abort.
            if kind == BatchKind::Plain {
                // A queue's own batches are always readable. Another one must not block the queue.
                drop(step.add(&bytes, since, now));
            }
            (step.next, step.last_crc) = (next, crc(&bytes));
            if step.ids.len() >= IDS_PER_STEP {
                break;
            }
        }
        step
    }

    fn add(
        &mut self,
        batch: &bytes::Bytes,
        since: Timestamp,
        now: Timestamp,
    ) -> Result<(), BatchError> {
        let ids_max = self.ids.len() + IDS_PER_BATCH_MAX;
        for record in batch::records(batch, limits::DECOMPRESSED_BYTES_MAX)? {
            let record = record?;
            let header = record.headers.iter().rfind(|it| it.name.as_str() == queue::ID);
            let id = header.and_then(|it| it.value.as_deref()).unwrap_or_default();
            if self.ids.len() == ids_max {
                break;
            } else if (1..=limits::RECORD_ID_BYTES_MAX).contains(&id.len())
                && record.timestamp >= since
            {
                // The window of a record from the future starts when the record is indexed.
                self.ids.push((id.to_vec(), record.offset, record.timestamp.min(now)));
            }
        }
        Ok(())
    }
}

pub(super) fn is_compressed(batch: &SharedBatch) -> bool {
    !Info::read(&batch.clone().into_bytes()).is_ok_and(|info| info.codec == Codec::None)
}

/// The CRC in a batch's header.
pub(super) fn crc(batch: &[u8]) -> u32 {
    Info::read(batch).map_or(0, |info| info.crc)
}
