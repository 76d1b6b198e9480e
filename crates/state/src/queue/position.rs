//! The operations that move a whole backlog: trims, purges, seeks and restores.

use std::collections::BTreeSet;

use tidelog_types::queue::DropReason;
use tidelog_types::{Offset, Timestamp};

use super::index::Index;
use super::{Backlog, Boundary, Entry, EntryState, RecordInfo, Replay};

impl Backlog {
    /// Forgets the records below `log_start`, and returns how many of them were unfinished.
    pub fn trim(&mut self, log_start: Offset) -> u64 {
        self.trim_counted(log_start, log_start.0.saturating_sub(self.table.cursor.0))
    }

    /// Like [`Backlog::trim`], for a log with gaps. `unread` records lie between the cursor and `log_start`.
    pub fn trim_counted(&mut self, log_start: Offset, unread: u64) -> u64 {
        let gone: Vec<_> = self.table.entries.range(..log_start).map(|(at, _)| *at).collect();
        let count = gone.len() as u64 + unread;
        let count = count + self.deferred_below(log_start);
        self.cut_lanes(log_start);
        gone.into_iter().for_each(|offset| self.set(offset, None));
        while let Some(offset) = self.table.dead_lettered.range(..log_start).next() {
            self.forget_dead_letter(*offset);
        }
        self.skip_to(log_start);
        self.count_drops(DropReason::Deleted, count);
        count
    }

    /// Finishes all records below `end` that are ready or delayed, and returns their number.
    pub fn purge(&mut self, end: Offset) -> u64 {
        let unread = end.0.saturating_sub(self.table.cursor.0);
        self.purge_before(Boundary::new(end, []), unread)
    }

    /// Like [`Backlog::purge`], for the records before `boundary`. `unread` of them are at or above
    /// the cursor.
    pub fn purge_before(&mut self, boundary: Boundary, unread: u64) -> u64 {
        let is_idle =
            |entry: &Entry| matches!(entry.state, EntryState::Available | EntryState::Waiting(_));
        let start = boundary.start();
        let idle = self.table.entries.range(..start).filter(|(_, entry)| is_idle(entry));
        let purged: Vec<_> = idle.map(|(offset, _)| *offset).collect();
        let count = purged.len() as u64 + self.deferred_below(boundary.end) + unread;
        self.doubt_lanes_below(boundary.end);
        self.cut_lanes(start);
        purged.into_iter().for_each(|offset| self.set(offset, None));
        self.skip_to(start);
        if boundary.end > self.table.history.start.end {
            self.history_mut().start = boundary;
        }
        self.count_drops(DropReason::Purged, count);
        count
    }

    /// Makes exactly the records from `offset` on unfinished, and ends all leases.
    pub fn seek(&mut self, offset: Offset) {
        self.seek_to(Boundary::new(offset, []), self.table.history.replay);
    }

    /// Like [`Backlog::seek`], for the records after `boundary`. The count of skipped records
    /// includes those of the open transactions, so it is an upper bound.
    pub fn seek_to(&mut self, boundary: Boundary, replay: Replay) {
        let unread = boundary.end.0.saturating_sub(self.table.cursor.0);
        self.seek_counted(boundary, replay, unread);
    }

    /// Like [`Backlog::seek_to`], for a log with gaps. `unread` records lie between the cursor and the
    /// end of `boundary`.
    pub fn seek_counted(&mut self, boundary: Boundary, replay: Replay, unread: u64) {
        let skipped = self.table.entries.range(..boundary.end).count() as u64
            + self.deferred_below(boundary.end);
        self.count_drops(DropReason::Skipped, skipped + unread);
        self.restart(boundary, replay);
    }

    /// Like [`Backlog::seek_to`], but counts no record as skipped.
    pub fn restart(&mut self, boundary: Boundary, replay: Replay) {
        self.restart_keeping(boundary.start(), &BTreeSet::new(), boundary, replay);
    }

    /// Like [`Backlog::restart`], at `cursor`. The entries in `kept` stay, and are not replicated again.
    pub fn restart_keeping(
        &mut self,
        cursor: Offset,
        kept: &BTreeSet<Offset>,
        boundary: Boundary,
        replay: Replay,
    ) {
        assert!(kept.last() < Some(&cursor), "entries are below the cursor");
        if kept.is_empty() {
            self.index = Index::default();
            self.is_cleared = true;
            self.table.entries.clear();
            self.changed.clear();
            self.doubted.clear();
        }
        let finished = self.table.entries.keys().filter(|offset| !kept.contains(offset));
        for offset in Vec::from_iter(finished.copied()) {
            self.set(offset, None);
        }
        self.table.cursor = cursor;
        self.is_changed = true;
        if self.queue.settings.has_lanes() {
            self.lanes_mut().clear();
        }
        let history = self.history_mut();
        (history.start, history.replay) = (boundary, replay);
    }

    /// Gives a record below the cursor the entry that it had in a backup.
    pub fn restore(&mut self, record: &RecordInfo, deliveries: u32, failures: u32, now: Timestamp) {
        if record.offset < self.table.cursor {
            let entry = self.new_entry(record, now);
            let first_delivered = if deliveries > 0 { now } else { entry.first_delivered };
            self.set(record.offset, Some(Entry { deliveries, failures, first_delivered, ..entry }));
        }
    }
}
