//! Counts the records above a queue's cursor.
//!
//! A distance in offsets is only an upper bound, because markers and aborted, delayed and compacted
//! records have offsets too. An exact count must read the records. So the leader counts only while a
//! length limit may be exceeded, or a client asks.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use tidelog_core::Error;
use tidelog_state::queue::{ENTRIES_PER_QUEUE_MAX, RecordInfo};
use tidelog_types::{Offset, Timestamp};

use crate::leader::Context;
use crate::leader::active::ActiveQueue;
use crate::leader::budget::ReadBudget;
use crate::leader::records::Next;

/// The most bytes that one round counts.
const BYTES_PER_ROUND_MAX: usize = 1 << 20;

/// The records in a range of offsets that the queue has not admitted yet.
#[derive(Debug, Default)]
pub(crate) struct Tally {
    range: Range<Offset>,
    /// The end of the compacted part of the log. Records below it can vanish, and are not counted.
    compacted_end: Offset,
    pub(super) ready: u64,
    delayed: BTreeMap<Offset, Timestamp>,
    due: BTreeSet<(Timestamp, Offset)>,
}

impl Tally {
    pub(super) fn delayed(&self) -> u64 {
        self.delayed.len() as u64
    }

    /// The number of offsets in `unread` that were not looked at.
    pub(super) fn uncounted(&self, cx: &Context, unread: Range<Offset>) -> u64 {
        let gaps = cx.partition.write_state().gaps;
        let length = |start: Offset, end: Offset| gaps.records_in(start..end);
        let counted = length(self.range.start.max(unread.start), self.range.end.min(unread.end));
        length(unread.start, unread.end) - counted
    }

    /// Takes out a record that the queue admits.
    pub(super) fn remove(&mut self, offset: Offset) {
        match self.delayed.remove(&offset) {
            Some(due) => _ = self.due.remove(&(due, offset)),
            None => self.ready -= u64::from(self.range.contains(&offset)),
        }
    }

    /// Starts again if the cursor or compaction has overtaken the count, and ends the delays that
    /// have passed.
    pub(super) fn update(&mut self, cursor: Offset, compacted_end: Offset, now: Timestamp) {
        if cursor >= self.range.end || compacted_end != self.compacted_end {
            let start = cursor.max(compacted_end);
            *self = Self { range: start..start, compacted_end, ..Self::default() };
        }
        while let Some((_, offset)) = self.due.first().copied().filter(|(due, _)| *due <= now) {
            self.due.pop_first();
            self.delayed.remove(&offset);
            self.ready += 1;
        }
    }

    fn add(&mut self, record: &RecordInfo, now: Timestamp) {
        match record.due.filter(|due| *due > now) {
            Some(due) => {
                self.delayed.insert(record.offset, due);
                self.due.insert((due, record.offset));
            }
            None => self.ready += 1,
        }
    }
}

impl ActiveQueue {
    /// Counts further records. Returns whether the count has reached the last readable one.
    pub(super) async fn count_unread(
        &mut self,
        cx: &Context,
        now: Timestamp,
    ) -> Result<bool, Error> {
        self.update_tally(cx, now);
        let mut budget = ReadBudget::with_bytes(BYTES_PER_ROUND_MAX);
        while !budget.is_spent() {
            if self.tally.delayed.len() >= ENTRIES_PER_QUEUE_MAX {
                return Ok(true);
            }
            self.tally.range.end = match self.records.next(cx, self.tally.range.end).await? {
                Next::Record(record) => {
                    if self.includes(&record) {
                        self.tally.add(&record.info, now);
                    }
                    budget.spend(record.bytes());
                    record.info.offset.next()
                }
                Next::GapUntil(end) => {
                    budget.spend(0);
                    end
                }
                Next::End => return Ok(true),
            };
        }
        Ok(false)
    }

    pub(super) fn update_tally(&mut self, cx: &Context, now: Timestamp) {
        let compacted_end = cx.partition.watermarks().progress.compaction.to;
        self.tally.update(self.backlog.table().cursor, compacted_end, now);
    }
}
