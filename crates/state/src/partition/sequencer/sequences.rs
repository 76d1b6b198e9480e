//! The sequencer's checks of idempotent producers (KIP-98).

use tidelog_types::{ErrorCode, ProducerId, Timestamp, batch};

use super::Sequencer;
use crate::partition::Decision;
use crate::partition::producers::{
    BATCHES_REMEMBERED, BatchId, BatchMetadata, FirstSequence, PRODUCER_KEPT_MS_MIN, SequenceCheck,
    check_sequence,
};

impl Sequencer {
    /// Admits up to `max` recent producers, if that is more than the partition's own limit. It needs
    /// the feature level `producers`: an older replica would forget producers that can still retry.
    pub const fn set_producers_max(&mut self, max: u32) {
        self.producers_max = max;
    }

    /// Rejects a batch with `code`, unless it is a retry of a batch that was written. The producer
    /// would otherwise report a failure for records that are in the log.
    #[must_use]
    pub fn refuse(&self, batch: &batch::Info, code: ErrorCode) -> Decision {
        match BatchId::of(batch).map(|batch_id| self.find_original(&batch_id)) {
            Some(retry @ Decision::Duplicate { .. }) => retry,
            _ => Decision::Reject(code),
        }
    }

    /// Checks a batch's producer epoch and sequence number against the producer's earlier batches,
    /// both applied and in flight.
    pub(super) fn check(
        &self,
        batch_id: &BatchId,
        start: FirstSequence,
        now: Timestamp,
    ) -> Result<(), Decision> {
        let applied = self.producers.find(batch_id.producer);
        let newest = self.expected(batch_id.producer);
        // A producer that has been idle for long may be evicted from the producer table before this
        // batch is applied. Treat it like a new producer, which needs room in the table.
        let is_kept = self.overlay.contains(batch_id.producer)
            || applied.is_some_and(|it| now.0 - it.append_time().0 < PRODUCER_KEPT_MS_MIN);
        match check_sequence(batch_id, newest, start) {
            SequenceCheck::InSequence
                if !is_kept && !self.has_capacity_for(batch_id.producer, now) =>
            {
                Err(Decision::Reject(ErrorCode::ResourceExhausted))
            }
            SequenceCheck::InSequence => Ok(()),
            SequenceCheck::Rejected(code) => Err(Decision::Reject(code)),
            SequenceCheck::NotNext => Err(self.find_original(batch_id)),
        }
    }

    fn find_original(&self, batch_id: &BatchId) -> Decision {
        if let Some(ticket) = self.overlay.find(batch_id) {
            return Decision::InFlight { ticket };
        }
        let applied =
            self.producers.find(batch_id.producer).filter(|known| known.epoch == batch_id.epoch);
        if let Some(&BatchMetadata { base_offset, append_time, .. }) =
            applied.and_then(|producer| producer.find(batch_id))
        {
            return Decision::Duplicate { base_offset, append_time };
        }
        // Clients treat DUPLICATE_SEQUENCE_NUMBER as success. Return it only if the whole batch
        // precedes the oldest batch that the partition remembers for this producer. A batch that
        // overlaps the remembered ones has different boundaries, and may contain unwritten records.
        // With fewer batches, the oldest one is the producer's first here, whatever its sequence.
        let full = applied.filter(|producer| producer.batches.len() == BATCHES_REMEMBERED);
        let oldest = full.and_then(|producer| producer.batches.first());
        Decision::Reject(match oldest {
            Some(oldest) if batch_id.precedes(oldest.base_sequence) => ErrorCode::DuplicateSequence,
            _ => ErrorCode::OutOfOrderSequence,
        })
    }

    /// Whether `producer` fits in the table without evicting a producer that may still retry.
    fn has_capacity_for(&self, producer: ProducerId, now: Timestamp) -> bool {
        let max = self.producers.limits().producers_max.max(self.producers_max) as usize;
        let unknown = |id: &_| self.producers.find(*id).is_none();
        let arriving = self.overlay.producers().chain([producer]).filter(unknown).count();
        let Some(excess) = (self.producers.len() + arriving).checked_sub(max + 1) else {
            return true;
        };
        // Producers with batches in flight are about to have the most recent writes, so leave them
        // out of the candidates for eviction.
        let arrives = |id| id == producer || self.overlay.contains(id);
        let mut idle = self.producers.by_age().filter(|(_, id)| !arrives(*id));
        idle.nth(excess).is_some_and(|(last, _)| now.0 - last.0 >= PRODUCER_KEPT_MS_MIN)
    }
}
