//! Tracks the batches of idempotent producers that the leader has accepted but not yet applied.

use std::collections::{BTreeMap, VecDeque};

use tidelog_types::{ProducerEpoch, ProducerId};

use super::Ticket;
use super::producers::{BatchId, sequence_after};

/// One producer's batches in flight, oldest first. Never empty.
type Waiting = VecDeque<(Ticket, BatchId)>;

/// Each producer's batches that are accepted but not yet applied. Sequence checks look here first,
/// because these batches are newer than the producer state in the state machine.
#[derive(Clone, Debug, Default)]
pub(super) struct Overlay {
    producers: BTreeMap<ProducerId, Waiting>,
}

impl Overlay {
    /// The epoch of the producer's latest batch in flight, and the sequence number after that
    /// batch.
    pub(super) fn newest(&self, id: ProducerId) -> Option<(ProducerEpoch, i32)> {
        let (_, last) = self.producers.get(&id)?.back()?;
        Some((last.epoch, sequence_after(last.base_sequence, last.count)))
    }

    /// If the batch is a retry of one in flight, the ticket of the original.
    pub(super) fn find(&self, batch_id: &BatchId) -> Option<Ticket> {
        let waiting = self.producers.get(&batch_id.producer)?;
        waiting.iter().find(|(_, known)| known == batch_id).map(|(ticket, _)| *ticket)
    }

    pub(super) fn contains(&self, id: ProducerId) -> bool {
        self.producers.contains_key(&id)
    }

    pub(super) fn producers(&self) -> impl Iterator<Item = ProducerId> {
        self.producers.keys().copied()
    }

    pub(super) fn push(&mut self, ticket: Ticket, batch_id: BatchId) {
        self.producers.entry(batch_id.producer).or_default().push_back((ticket, batch_id));
    }

    /// Drops the producer's oldest batch, which has been applied.
    pub(super) fn settle(&mut self, batch_id: &BatchId) {
        let Some(waiting) = self.producers.get_mut(&batch_id.producer) else { return };
        waiting.pop_front();
        if waiting.is_empty() {
            self.producers.remove(&batch_id.producer);
        }
    }

    pub(super) fn clear(&mut self) {
        self.producers.clear();
    }
}
