//! Records transactions in the format of `tests/checker`.

use std::borrow::Cow;

use tidelog_checker::{Decided, Event, History, Observed, Span, Written};

use super::{ACCOUNTS, PARTITIONS};
use crate::dice::Dice;
use crate::figures::Figures;
use crate::history::{Place, Violation};
use crate::workload::now;

/// The history of all transactions. A record's value is its id.
#[derive(Debug, Default)]
pub(crate) struct Recorder {
    /// The events, as JSON lines.
    lines: String,
    /// The last transaction number or record id.
    counter: u64,
    /// The keys that each partition's records have, except those that are sure to abort.
    keys: [Vec<u64>; PARTITIONS as usize],
    /// The transactions that commit their own number as an offset, each with one of its records.
    positions: Vec<(u64, u64)>,
    pub(crate) figures: Figures,
}

/// A transaction that a producer is about to run.
#[derive(Debug)]
pub(crate) struct Planned {
    pub(crate) number: u64,
    /// At least one record.
    pub(crate) records: Vec<PlannedRecord>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct PlannedRecord {
    pub(crate) partition: u32,
    pub(crate) key: u64,
    pub(crate) id: u64,
}

impl Recorder {
    /// Draws a transaction. One that `aborts` reuses earlier keys, whose records compaction must keep
    /// anyway. All other keys are unique.
    pub(crate) fn plan(&mut self, aborts: bool, dice: &mut Dice) -> Planned {
        let transaction = self.next();
        let draw = |_| {
            let (id, partition) = (self.next(), dice.within(0..PARTITIONS.into()) as u32);
            self.push(&Event::Written(Written { at: span(), transaction, id }));
            let keys = &mut self.keys[partition as usize];
            let key = if aborts && !keys.is_empty() { dice.pick(keys) } else { id };
            keys.extend((!aborts).then_some(id));
            PlannedRecord { partition, key, id }
        };
        let count = 1 + transaction % 5;
        let records = (0..count).map(draw).collect();
        self.figures.count("transactions begun", 1);
        Planned { number: transaction, records }
    }

    /// Records that a transaction has committed, or that it never will.
    pub(crate) fn decide(&mut self, planned: &Planned, committed: bool) {
        self.push(&Event::Decided(Decided { at: span(), transaction: planned.number, committed }));
        let outcome = if committed { "committed" } else { "aborted" };
        self.figures.count(format!("transactions {outcome}"), 1);
    }

    /// Records that a transaction includes its number as the offset of the group `POSITIONS`.
    pub(crate) fn stage_position(&mut self, planned: &Planned) {
        self.positions.push((planned.number, planned.records[0].id));
    }

    /// The offset that the group must have, given the sorted ids of all committed records.
    pub(super) fn last_position(&self, committed: &[u64]) -> Option<u64> {
        let last = self.positions.iter().rfind(|(_, id)| committed.binary_search(id).is_ok());
        last.map(|(number, _)| *number)
    }

    /// Records a read of [`ACCOUNTS`].
    pub(crate) fn observe(&mut self, (partition, offset): Place, id: u64, last: bool) {
        let (topic, partition, offset) = (Cow::Borrowed(ACCOUNTS), partition.0, offset.0);
        self.push(&Event::Observed(Observed { at: span(), topic, partition, offset, id, last }));
    }

    /// Applies the checker's rules. The history must include the final read.
    pub(super) fn check(&self) -> Vec<Violation> {
        let mut history = History::default();
        history.read("transactions", self.lines.as_bytes()).expect("the events are well formed");
        // The only possible error is that no transaction has begun.
        let found = tidelog_checker::check(&history).map(|it| it.examples).unwrap_or_default();
        found
            .into_iter()
            .map(|it| Violation { invariant: it.rule.name(), what: it.sentence })
            .collect()
    }

    const fn next(&mut self) -> u64 {
        self.counter += 1;
        self.counter
    }

    fn push(&mut self, event: &Event<'_>) {
        self.lines += &serde_json::to_string(event).expect("an event is valid JSON");
        self.lines.push('\n');
    }
}

fn span() -> Span {
    let ms = now().as_millis() as u64;
    Span { invoke: ms, complete: ms }
}
