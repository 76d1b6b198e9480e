//! The state that a partition keeps to deduplicate the batches of idempotent producers (KIP-98).

use std::collections::{BTreeMap, BTreeSet};

use smallvec::SmallVec;
use tidelog_types::transaction::ProducerIdentity;
use tidelog_types::{ErrorCode, Offset, ProducerEpoch, ProducerId, Timestamp, batch};

/// The number of batches remembered per producer, as in Kafka. A producer must not have more in
/// flight.
pub const BATCHES_REMEMBERED: usize = 5;

/// The number of producers above which a partition forgets those that can no longer retry. It is also
/// the most recent producers that a leader admits, unless it is given a higher limit.
pub const PRODUCERS_MAX: u32 = 10_000;

/// How long a partition remembers a producer after its last write: 24 hours, measured by the append
/// times of log entries. Producers don't expire while the partition tracks only a few.
pub const PRODUCER_EXPIRY_MS: i64 = 24 * 60 * 60 * 1_000;

/// Idle producers expire only while the producer table is more than `1 / EXPIRY_FROM_SHARE` full.
/// A forgotten producer must send its next batch twice, so the partition keeps idle producers while
/// they cost little memory.
///
/// Older builds expire every idle producer, so their tables can differ. The replicas' logs still
/// agree, because the table never affects how an entry is applied. Only the leader reads the table,
/// to decide whether to accept a batch.
const EXPIRY_FROM_SHARE: usize = 10;

/// How long after its last write a producer is safe from eviction from a full table: 10 minutes. A
/// retry by an evicted producer could be written twice, so this is well above the 2 minutes for
/// which clients retry.
pub const PRODUCER_KEPT_MS_MIN: i64 = 10 * 60 * 1_000;

/// The limits of a producer table. They are stored in snapshots, so that a build with different
/// constants still evicts the same producers as the other replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Limits {
    pub(super) producers_max: u32,
    pub(super) expiry_ms: i64,
}

impl Default for Limits {
    fn default() -> Self {
        Self { producers_max: PRODUCERS_MAX, expiry_ms: PRODUCER_EXPIRY_MS }
    }
}

/// The sequence number after `count` records starting at `base`. Wraps from `i32::MAX` to 0.
pub(super) const fn sequence_after(base: i32, count: u32) -> i32 {
    ((base as u32).wrapping_add(count) & i32::MAX as u32) as i32
}

/// The header fields that identify an idempotent batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct BatchId {
    pub(super) producer: ProducerId,
    pub(super) epoch: ProducerEpoch,
    pub(super) base_sequence: i32,
    pub(super) count: u32,
}

impl BatchId {
    /// Reads the fields from a batch header. `None` if the batch has no producer id.
    pub(super) fn of(batch: &batch::Info) -> Option<Self> {
        (batch.producer_id.0 >= 0).then_some(Self {
            producer: batch.producer_id,
            epoch: batch.producer_epoch,
            base_sequence: batch.base_sequence,
            count: batch.count,
        })
    }

    /// Whether the whole batch certainly precedes `sequence`.
    ///
    /// Sequence numbers wrap around, so the order can be ambiguous. This returns false if the
    /// numbers wrapped in between, or are at least half their range apart. A wrong `true` would
    /// tell the producer that an unwritten batch was written.
    pub(super) fn precedes(&self, sequence: i32) -> bool {
        const HALF_RANGE: i64 = 1 << 30;
        let end = i64::from(self.base_sequence) + i64::from(self.count);
        (0..HALF_RANGE).contains(&(i64::from(sequence) - end))
    }
}

/// A committed batch, remembered so that a retry gets the original offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct BatchMetadata {
    pub(super) base_sequence: i32,
    pub(super) count: u32,
    pub(super) base_offset: Offset,
    pub(super) append_time: Timestamp,
}

/// One producer's latest batches, oldest first. There is at least one, and all have the same epoch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Producer {
    pub(super) epoch: ProducerEpoch,
    /// A short-lived producer often writes only one, which needs no allocation.
    pub(super) batches: SmallVec<BatchMetadata, 1>,
}

impl Producer {
    fn last(&self) -> &BatchMetadata {
        self.batches.last().expect("a producer has at least one batch")
    }

    pub(super) fn append_time(&self) -> Timestamp {
        self.last().append_time
    }

    pub(super) fn sequence_next(&self) -> i32 {
        sequence_after(self.last().base_sequence, self.last().count)
    }

    /// Finds the remembered batch with exactly the same sequence range.
    pub(super) fn find(&self, batch_id: &BatchId) -> Option<&BatchMetadata> {
        let range = (batch_id.base_sequence, batch_id.count);
        self.batches.iter().find(|batch| (batch.base_sequence, batch.count) == range)
    }
}

/// The idempotent producers of a partition.
///
/// The table is computed only from the log entries that hold records, so every replica has the same
/// table. The leader's sequencer keeps its own copy, and updates it when it learns that an entry
/// was applied.
///
/// Invariants: the table exceeds `producers_max` only if all its producers could still retry at the last
/// append. The leader decides by how much. `by_age` lists each producer once, under its last append time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct ProducerTable {
    limits: Limits,
    producers: BTreeMap<ProducerId, Producer>,
    by_age: BTreeSet<(Timestamp, ProducerId)>,
}

impl ProducerTable {
    pub(super) fn new(limits: Limits) -> Self {
        Self { limits, ..Self::default() }
    }

    pub(super) fn limits(&self) -> Limits {
        self.limits
    }

    pub(super) fn len(&self) -> usize {
        self.producers.len()
    }

    pub(super) fn find(&self, id: ProducerId) -> Option<&Producer> {
        self.producers.get(&id)
    }

    /// The producers, sorted by id.
    pub(super) fn iter(&self) -> impl ExactSizeIterator<Item = (ProducerId, &Producer)> {
        self.producers.iter().map(|(id, producer)| (*id, producer))
    }

    /// The producers, sorted by last append time, oldest first.
    pub(super) fn by_age(&self) -> impl Iterator<Item = (Timestamp, ProducerId)> {
        self.by_age.iter().copied()
    }

    /// Records an appended batch. Also drops expired producers, and the oldest ones if the table is
    /// full.
    pub(super) fn append(
        &mut self,
        batch_id: BatchId,
        base_offset: Offset,
        append_time: Timestamp,
    ) {
        self.expire(append_time);
        let BatchId { producer: id, epoch, base_sequence, count } = batch_id;
        let mut producer = self
            .remove(id)
            .filter(|known| known.epoch == epoch)
            .unwrap_or(Producer { epoch, batches: SmallVec::new() });
        if producer.batches.len() == BATCHES_REMEMBERED {
            producer.batches.remove(0);
        }
        producer.batches.push(BatchMetadata { base_sequence, count, base_offset, append_time });
        self.insert(id, producer);
        let evictable = Timestamp(append_time.0.saturating_sub(PRODUCER_KEPT_MS_MIN));
        while self.len() > self.limits.producers_max as usize
            && self.by_age.first().is_some_and(|(last, _)| *last <= evictable)
        {
            self.forget_oldest();
        }
    }

    /// Records a marker. The producer no longer retries its batches, so a full table may evict it
    /// at once. Otherwise, producers that each run one transaction would fill the table.
    pub(super) fn end_transaction(&mut self, marked: ProducerIdentity, now: Timestamp) {
        // After a marker with a higher epoch, the next batch starts at sequence 0 anyway.
        let kept = self.remove(marked.id).filter(|producer| producer.epoch >= marked.epoch);
        let Some(mut producer) = kept else { return };
        let evictable = Timestamp(now.0.saturating_sub(PRODUCER_KEPT_MS_MIN));
        let last = producer.batches.last_mut().expect("a producer has at least one batch");
        last.append_time = last.append_time.min(evictable);
        self.insert(marked.id, producer);
    }

    /// Adds a producer that is not in the table.
    pub(super) fn insert(&mut self, id: ProducerId, producer: Producer) {
        self.by_age.insert((producer.append_time(), id));
        let replaced = self.producers.insert(id, producer);
        assert!(replaced.is_none(), "a producer is in the table once");
        assert_eq!(self.by_age.len(), self.producers.len(), "`by_age` lists every producer");
    }

    fn expire(&mut self, append_time: Timestamp) {
        let kept_from = Timestamp(append_time.0.saturating_sub(self.limits.expiry_ms));
        let kept = self.limits.producers_max as usize / EXPIRY_FROM_SHARE;
        while self.len() > kept && self.by_age.first().is_some_and(|(last, _)| *last < kept_from) {
            self.forget_oldest();
        }
    }

    fn forget_oldest(&mut self) {
        if let Some((_, id)) = self.by_age.pop_first() {
            self.producers.remove(&id);
        }
    }

    fn remove(&mut self, id: ProducerId) -> Option<Producer> {
        let producer = self.producers.remove(&id)?;
        self.by_age.remove(&(producer.append_time(), id));
        Some(producer)
    }
}

/// The result of checking a batch's epoch and sequence number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SequenceCheck {
    /// The batch is the next in sequence and can be appended.
    InSequence,
    /// The epoch matches but the sequence doesn't. The batch is either a retry or out of order.
    NotNext,
    /// The batch must be rejected with this error.
    Rejected(ErrorCode),
}

/// The sequence at which a producer that the partition does not know may start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum FirstSequence {
    /// Only 0. Any other batch may have overtaken one that failed, which would then be lost.
    #[default]
    Zero,
    /// That of this batch, which is the oldest one that its producer still wants written. The
    /// partition has forgotten the producer, or was created after the producer's earlier writes.
    Any,
}

/// Applies Kafka's sequence rules. `newest` is the producer's latest epoch and next expected
/// sequence number, or `None` for an unknown producer.
pub(super) fn check_sequence(
    batch_id: &BatchId,
    newest: Option<(ProducerEpoch, i32)>,
    start: FirstSequence,
) -> SequenceCheck {
    let first = batch_id.base_sequence == 0;
    match newest {
        None if first || start == FirstSequence::Any => SequenceCheck::InSequence,
        None if tidelog_types::canary!(UnknownProducerAccepted) => SequenceCheck::InSequence,
        None => SequenceCheck::Rejected(ErrorCode::UnknownProducerId),
        Some((epoch, _)) if batch_id.epoch < epoch => {
            SequenceCheck::Rejected(ErrorCode::InvalidProducerEpoch)
        }
        Some((epoch, _)) if batch_id.epoch > epoch => {
            if first {
                SequenceCheck::InSequence
            } else {
                SequenceCheck::Rejected(ErrorCode::OutOfOrderSequence)
            }
        }
        Some((_, next)) if batch_id.base_sequence == next => SequenceCheck::InSequence,
        Some(_) => SequenceCheck::NotNext,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn batch_id(producer: i64, base_sequence: i32, count: u32) -> BatchId {
        let (producer, epoch) = (ProducerId(producer), ProducerEpoch(0));
        BatchId { producer, epoch, base_sequence, count }
    }

    #[test]
    fn sequences_wrap_after_the_largest() {
        assert_eq!(sequence_after(i32::MAX, 1), 0);
        assert_eq!(sequence_after(i32::MAX - 1, 4), 2);
        assert!(!batch_id(1, i32::MAX - 1, 2).precedes(0));
        assert!(!batch_id(1, 5, 2).precedes(5));
        assert!(batch_id(1, 3, 2).precedes(5));
        assert!(!batch_id(1, 9, 2).precedes(5));
        assert!(!batch_id(1, 20, 2).precedes(i32::MAX - 5), "it follows the wraparound");
    }

    #[test]
    fn the_oldest_producer_is_evicted_first_then_the_lowest_id() {
        let limits = Limits { producers_max: 2, expiry_ms: 2 * PRODUCER_KEPT_MS_MIN };
        let mut table = ProducerTable::new(limits);
        for (id, time) in [(7, 10), (3, 10), (5, 10 + PRODUCER_KEPT_MS_MIN)] {
            table.append(batch_id(id, 0, 1), Offset(0), Timestamp(time));
        }
        let ids: Vec<_> = table.iter().map(|(id, _)| id.0).collect();
        assert_eq!(ids, [5, 7]);
        table.append(batch_id(9, 0, 1), Offset(0), Timestamp(11 + 2 * PRODUCER_KEPT_MS_MIN));
        let ids: Vec<_> = table.iter().map(|(id, _)| id.0).collect();
        assert_eq!(ids, [5, 9], "7 has expired");
    }

    #[test]
    fn a_new_epoch_forgets_the_batches_of_the_old_one() {
        let mut table = ProducerTable::default();
        (0..7).for_each(|n| table.append(batch_id(1, n, 1), Offset(n as u64), Timestamp(0)));
        assert_eq!(table.find(ProducerId(1)).unwrap().batches.len(), BATCHES_REMEMBERED);
        let renewed = BatchId { epoch: ProducerEpoch(1), ..batch_id(1, 0, 1) };
        table.append(renewed, Offset(7), Timestamp(0));
        assert_eq!(table.find(ProducerId(1)).unwrap().batches.len(), 1);
    }
}
