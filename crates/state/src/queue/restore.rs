//! Fits uploaded queue tables to the records that a restore brings back.

use tidelog_types::Offset;

use super::{Boundary, EntryState, QueueId, Table, Tables};

impl Tables {
    /// Keeps the tables of the queues that `exists`, forgets all records from `end` on, and ends all
    /// leases.
    pub fn fit_to_restore(&mut self, end: Offset, exists: impl Fn(QueueId) -> bool) {
        self.tables.retain(|id, _| exists(*id));
        self.tables.values_mut().for_each(|table| table.fit_to_restore(end));
    }

    /// Adds the table of a queue that has none.
    pub fn add_if_missing(&mut self, id: QueueId, table: Table) {
        self.tables.entry(id).or_insert(table);
    }
}

impl Table {
    fn fit_to_restore(&mut self, end: Offset) {
        if self.cursor > end {
            self.cursor = end;
            self.lanes.retain(|_, lane| lane.next < end);
            self.lanes.values_mut().for_each(|lane| lane.doubt(end));
        }
        self.entries.split_off(&end);
        self.dead_lettered.split_off(&end);
        for entry in self.entries.values_mut().filter(|entry| entry.is_leased()) {
            entry.state = EntryState::Available;
        }
        let history = &mut self.history;
        history.start =
            Boundary::new(history.start.end.min(end), std::mem::take(&mut history.start.open));
        history.replay.end = history.replay.end.min(end);
    }
}
