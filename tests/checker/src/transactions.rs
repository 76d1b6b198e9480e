//! The transactions of a history, with their records and what consumers saw of them.

use std::collections::{BTreeMap, BTreeSet};

use crate::history::{Fact, History, Log, Place};

/// The transactions and the reads of their records.
#[derive(Debug, Default)]
pub(crate) struct Transactions {
    /// By transaction number.
    pub(crate) all: BTreeMap<u64, Transaction>,
    /// By record id: each position at which the record was read, with the first such read.
    pub(crate) reads: BTreeMap<u64, BTreeMap<(Log, u64), Place>>,
    /// The ids of the records in the final read.
    last: BTreeSet<u64>,
}

/// One transaction.
#[derive(Debug, Default)]
pub(crate) struct Transaction {
    /// The id of each record, and its `written` event.
    pub(crate) records: Vec<(u64, Place)>,
    /// Whether it has committed, or `None` if that is unknown.
    pub(crate) committed: Option<bool>,
}

impl Transactions {
    pub(crate) fn of(history: &History) -> Self {
        let mut found = Self::default();
        for entry in history.entries() {
            match entry.fact {
                Fact::Written { transaction, id } => {
                    found.all.entry(transaction).or_default().records.push((id, entry.place));
                }
                Fact::Decided { transaction, committed } => {
                    found.all.entry(transaction).or_default().committed = Some(committed);
                }
                Fact::Observed { log, offset, id, last } => {
                    found.reads.entry(id).or_default().entry((log, offset)).or_insert(entry.place);
                    found.last.extend(last.then_some(id));
                }
                _ => {}
            }
        }
        found
    }

    /// The records of `transaction` that the final read lacks.
    pub(crate) fn missing(&self, transaction: &Transaction) -> impl Iterator<Item = (u64, Place)> {
        transaction.records.iter().copied().filter(|(id, _)| !self.last.contains(id))
    }
}
