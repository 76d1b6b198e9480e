//! What the application has done, and what the client has told it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard};

use tidelog_client::monitor::EventKind;
use tidelog_client::{Offset, PartitionId, ReadRecord};
use tidelog_types::sync::MutexExt;

use super::FINISHED;
use super::scenario::Scenario;
use crate::figures::Figures;
use crate::history::Shared;

pub(super) struct Ledger {
    history: Shared,
    entries: Mutex<Entries>,
}

#[derive(Default)]
pub(super) struct Entries {
    pub(super) is_writing_over: bool,
    /// The ids that a successful flush has covered.
    pub(super) flushed: BTreeSet<u64>,
    /// The ids that the reader has delivered, by partition.
    pub(super) read: BTreeMap<PartitionId, Vec<u64>>,
    /// How often each id was finished.
    pub(super) finished: BTreeMap<u64, u32>,
    pub(super) forgotten: BTreeSet<u64>,
    /// The positions that the view has saved.
    pub(super) view: BTreeMap<PartitionId, Offset>,
    /// The events that each client has reported.
    pub(super) reported: BTreeSet<(String, EventKind)>,
    /// The events that each client must report.
    pub(super) owed: BTreeSet<(String, EventKind)>,
}

impl Ledger {
    pub(super) fn new(history: Shared) -> Self {
        Self { history, entries: Mutex::default() }
    }

    pub(super) fn entries(&self) -> MutexGuard<'_, Entries> {
        self.entries.locked()
    }

    pub(super) fn violated(&self, invariant: &'static str, what: String) {
        self.history.violated(invariant, what);
    }

    pub(super) fn end_writing(&self) {
        self.entries().is_writing_over = true;
    }

    pub(super) fn finish(&self, record: &ReadRecord) {
        *self.entries().finished.entry(id(record)).or_default() += 1;
    }

    pub(super) fn note_event(&self, client: &str, kind: EventKind) {
        self.entries().reported.insert((client.to_owned(), kind));
    }

    pub(super) fn expect_event(&self, client: &str, kind: EventKind) {
        self.entries().owed.insert((client.to_owned(), kind));
    }

    pub(super) fn figures(&self, scenario: &Scenario) -> Figures {
        let (entries, mut figures) = (self.entries(), Figures::default());
        figures.count(FINISHED, entries.finished.len() as u64);
        figures.count(format!("service {:?}", scenario.service), 1);
        figures.count(format!("clean service {:?}", scenario.service), scenario.is_clean().into());
        for kind in BTreeSet::from_iter(entries.reported.iter().map(|(_, kind)| *kind)) {
            figures.count(format!("event {kind:?}"), 1);
        }
        figures
    }
}

/// The number with which a record's value starts.
pub(super) fn id(record: &ReadRecord) -> u64 {
    let bytes = record.value.as_ref().and_then(|value| value.first_chunk());
    u64::from_be_bytes(*bytes.expect("every record has an id"))
}
