//! The transactions of a partition, as its readers need to know them.

use std::collections::BTreeMap;
use std::sync::Arc;

use tidelog_types::transaction::{AbortedTransaction, Marker, ProducerIdentity};
use tidelog_types::{Offset, ProducerEpoch, ProducerId, Timestamp, canary};

use super::AbortedIndex;
use super::stable_times::StableTimes;
use crate::codec::TAGGED;

/// A transaction that has records in the partition, but no marker yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OpenTransaction {
    /// The producer's epoch.
    pub epoch: ProducerEpoch,
    /// The offset of the transaction's first record.
    pub first: Offset,
    /// The offset after its last record.
    pub end: Offset,
    /// When its first record was appended.
    pub since: Timestamp,
}

/// The open and the aborted transactions of a partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Transactions {
    open: BTreeMap<ProducerId, OpenTransaction>,
    /// Shared between copies, because it changes less often than `open`.
    aborted: Arc<AbortedIndex>,
    /// The offset after the last plain or committed record, unless that is the high watermark.
    records_end: Option<Offset>,
    /// Kept only for the records that a queue has yet to read.
    pub(super) stable_times: Arc<StableTimes>,
}

stored! {
    struct Transactions { open, aborted, records_end, stable_times since TAGGED };
    struct OpenTransaction { epoch, first, end, since } check |open| open.first < open.end;
}

impl Transactions {
    /// The open transactions, by producer id.
    #[must_use]
    pub const fn open(&self) -> &BTreeMap<ProducerId, OpenTransaction> {
        &self.open
    }

    /// The index of the aborted transactions.
    #[must_use]
    pub fn aborted(&self) -> &AbortedIndex {
        &self.aborted
    }

    /// The offset below which every transaction has ended: the first record of the oldest open
    /// transaction, or `high_watermark` if that is lower.
    #[must_use]
    pub fn decided_end(&self, high_watermark: Offset) -> Offset {
        let open = self.open.values().filter(|_| !canary!(OpenTransactionVisible));
        open.map(|open| open.first).fold(high_watermark, Offset::min)
    }

    /// The offset after the last record that a read-committed consumer can get. It is below
    /// [`Transactions::decided_end`] if the log ends with markers or aborted records.
    #[must_use]
    pub fn records_end(&self, high_watermark: Offset) -> Offset {
        self.decided_end(high_watermark).min(self.records_end.unwrap_or(high_watermark))
    }

    /// When the record at `offset` became stable, if a transaction held it back and a queue has yet
    /// to read it.
    #[must_use]
    pub fn stable_since(&self, offset: Offset) -> Option<Timestamp> {
        self.stable_times.of(offset)
    }

    /// Whether [`Transactions::append_plain`] would change anything.
    pub(super) const fn ends_with_transaction(&self) -> bool {
        self.records_end.is_some()
    }

    pub(super) const fn append_plain(&mut self) {
        self.records_end = None;
    }

    /// Records a transactional batch with the offsets `first..end`.
    pub(super) fn append(
        &mut self,
        producer: ProducerIdentity,
        first: Offset,
        end: Offset,
        now: Timestamp,
    ) {
        self.records_end.get_or_insert(first);
        let new = OpenTransaction { epoch: producer.epoch, first, end, since: now };
        self.open.entry(producer.id).or_insert(new).end = end;
    }

    /// Records the marker at `offset`. The transaction may have no records in this partition.
    pub(super) fn end(&mut self, marker: &Marker, offset: Offset) {
        let records_end = self.records_end.get_or_insert(offset);
        let Some(open) = self.open.remove(&marker.producer.id) else { return };
        if marker.result.is_commit() {
            *records_end = open.end.max(*records_end);
        } else if !canary!(AbortForgotten) {
            let aborted = AbortedTransaction::new(marker.producer.id, open.first, offset);
            Arc::make_mut(&mut self.aborted).push(aborted);
        }
    }

    pub(super) fn trim(&mut self, log_start: Offset) {
        Arc::make_mut(&mut self.aborted).trim(log_start);
    }
}
