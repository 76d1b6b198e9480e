//! The values that producers, coordinators, partitions and readers share about transactions.

use std::collections::BTreeMap;

use crate::batch::BatchKind;
use crate::{Offset, ProducerEpoch, ProducerId};

/// A producer id with an epoch. A higher epoch of the same id fences the lower ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, derive_more::Display)]
#[non_exhaustive]
#[display("producer {id} with epoch {epoch}")]
pub struct ProducerIdentity {
    /// The producer id.
    pub id: ProducerId,
    /// The producer epoch.
    pub epoch: ProducerEpoch,
}

impl ProducerIdentity {
    /// Pairs an id with an epoch.
    #[must_use]
    pub const fn new(id: ProducerId, epoch: ProducerEpoch) -> Self {
        Self { id, epoch }
    }
}

/// Counts the transactions of one transactional id. It has 31 bits and wraps around.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TransactionNumber(u32);

impl TransactionNumber {
    const MASK: u32 = i32::MAX as u32;

    /// Keeps the low 31 bits of `number`.
    #[must_use]
    pub const fn new(number: u32) -> Self {
        Self(number & Self::MASK)
    }

    /// The number, which is at most `i32::MAX`.
    #[must_use]
    pub const fn get(self) -> u32 {
        self.0
    }

    /// The number of the following transaction.
    #[must_use]
    pub const fn next(self) -> Self {
        Self::new(self.0 + 1)
    }

    /// Whether this transaction is later than `other`, by less than half of the range.
    #[must_use]
    pub const fn is_after(self, other: Self) -> bool {
        let distance = self.0.wrapping_sub(other.0) & Self::MASK;
        distance > 0 && distance <= Self::MASK / 2
    }
}

/// How a transaction ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum TransactionResult {
    /// Read-committed consumers skip its records, and its offsets are discarded.
    Abort,
    /// Its records become visible, and its offsets are committed.
    Commit,
}

impl TransactionResult {
    /// `Commit` for `true`, and `Abort` for `false`.
    #[must_use]
    pub const fn from_committed(committed: bool) -> Self {
        if committed { Self::Commit } else { Self::Abort }
    }

    /// Whether the transaction commits.
    #[must_use]
    pub const fn is_commit(self) -> bool {
        matches!(self, Self::Commit)
    }
}

/// Tells a partition or a consumer group how a transaction has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Marker {
    /// The transaction's producer. From now on, the receiver rejects lower epochs.
    pub producer: ProducerIdentity,
    /// The transaction, or `None` if an operator aborts one that no coordinator knows.
    pub number: Option<TransactionNumber>,
    /// Whether the transaction commits or aborts.
    pub result: TransactionResult,
}

impl Marker {
    /// Creates a marker.
    #[must_use]
    pub const fn new(
        producer: ProducerIdentity,
        number: Option<TransactionNumber>,
        result: TransactionResult,
    ) -> Self {
        Self { producer, number, result }
    }
}

/// Which transactional records a read returns: Kafka's `isolation.level`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Isolation {
    /// Skips aborted records, and stops at the first record of an open transaction.
    #[default]
    ReadCommitted,
    /// Returns all records below the high watermark, whether or not they commit.
    ReadUncommitted,
}

/// The offsets of an aborted transaction in one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct AbortedTransaction {
    /// The transaction's producer.
    pub producer: ProducerId,
    /// The offset of its first record.
    pub first: Offset,
    /// The offset of its abort marker.
    pub marker: Offset,
}

impl AbortedTransaction {
    /// Describes an aborted transaction.
    #[must_use]
    pub const fn new(producer: ProducerId, first: Offset, marker: Offset) -> Self {
        Self { producer, first, marker }
    }
}

/// The aborted transactions in a range of a partition. They come from the partition's index, or
/// from reading the range and the markers that follow it.
#[derive(Clone, Debug, Default)]
pub struct AbortedSet {
    /// The first offset of each aborted transaction, by producer and marker offset.
    aborted: BTreeMap<(ProducerId, Offset), Offset>,
    /// The first observed offset of each transaction whose marker has not been observed.
    unresolved: BTreeMap<ProducerId, Offset>,
}

impl AbortedSet {
    /// Adds a transaction. If it is already in the set, the lower first offset wins.
    pub fn insert(&mut self, aborted: AbortedTransaction) {
        let first = self.aborted.entry((aborted.producer, aborted.marker)).or_insert(aborted.first);
        *first = aborted.first.min(*first);
    }

    /// Observes the next batch of the range, which starts at `offset`.
    pub fn observe(&mut self, producer: ProducerId, offset: Offset, kind: BatchKind) {
        match kind {
            BatchKind::Plain => {}
            BatchKind::Transactional => _ = self.unresolved.entry(producer).or_insert(offset),
            BatchKind::Marker { result, .. } => {
                let first = self.unresolved.remove(&producer).unwrap_or(offset);
                if !result.is_commit() {
                    self.insert(AbortedTransaction::new(producer, first, offset));
                }
            }
        }
    }

    /// Observes the next batch after the range, which matters only if it is a missing marker.
    pub fn observe_later(&mut self, producer: ProducerId, offset: Offset, kind: BatchKind) {
        if self.unresolved.contains_key(&producer) {
            self.observe(producer, offset, kind);
        }
    }

    /// Whether the marker of every observed transaction has been observed.
    #[must_use]
    pub fn is_resolved(&self) -> bool {
        self.unresolved.is_empty()
    }

    /// Whether the transactional batch of `producer` at `offset` was aborted.
    #[must_use]
    pub fn contains(&self, producer: ProducerId, offset: Offset) -> bool {
        let mut later = self.aborted.range((producer, offset)..=(producer, Offset(u64::MAX)));
        later.next().is_some_and(|(_, first)| *first <= offset)
    }

    /// The aborted transactions, by producer and then by offset.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = AbortedTransaction> {
        let entries = self.aborted.iter();
        entries.map(|(&(producer, marker), &first)| AbortedTransaction { producer, first, marker })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_compare_across_the_wraparound() {
        let last = TransactionNumber::new(i32::MAX as u32);
        assert_eq!(last.next().get(), 0);
        assert!(last.next().is_after(last));
        assert!(!last.is_after(last.next()));
        assert!(!last.is_after(last));
    }

    #[test]
    fn a_scan_separates_the_transactions_of_interleaved_producers() {
        let marker = |committed| BatchKind::Marker {
            result: TransactionResult::from_committed(committed),
            number: None,
        };
        let (data, mut set) = (BatchKind::Transactional, AbortedSet::default());
        let range = [(1, data), (2, data), (1, marker(true)), (1, data)];
        for (offset, (producer, kind)) in (0..).zip(range) {
            set.observe(ProducerId(producer), Offset(offset), kind);
        }
        assert!(!set.is_resolved());
        let later = [(3, data), (1, marker(false)), (2, marker(true)), (2, marker(false))];
        for (offset, (producer, kind)) in (4..).zip(later) {
            set.observe_later(ProducerId(producer), Offset(offset), kind);
        }
        assert!(set.is_resolved());
        let is_aborted = |(producer, offset)| set.contains(ProducerId(producer), Offset(offset));
        assert_eq!([(1, 0), (2, 1), (1, 3)].map(is_aborted), [false, false, true]);
    }
}
