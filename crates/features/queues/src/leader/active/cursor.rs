//! Moves a queue's cursor as far as its workers and its timers need.

use tidelog_core::Error;
use tidelog_state::queue::RecordInfo;
use tidelog_types::queue::DropReason;
use tidelog_types::{Offset, Timestamp};
use tokio::time::Instant;

use crate::leader::Context;
use crate::leader::active::{ActiveQueue, Head};
use crate::leader::budget::{BYTES_PER_ROUND_MAX, RECORDS_PER_ROUND_MAX, ReadBudget};
use crate::leader::records::Next;
use crate::leader::stored::Stored;

/// What the leader found at a queue's cursor.
#[derive(Clone, Copy, Debug)]
pub(super) enum Peeked {
    Record(Head),
    /// The cursor has moved past a gap or past records that it must skip. The next round continues.
    Skipped,
    /// The cursor is at the end of the readable records.
    End,
}

impl ActiveQueue {
    /// Reads the records that may have expired under another TTL or leader, and fires their timers.
    pub(super) async fn resolve_doubts(
        &mut self,
        cx: &Context,
        now: Timestamp,
    ) -> Result<(), Error> {
        let mut bytes = 0;
        while let Some(offset) = self.backlog.next_doubted(now)
            && bytes < BYTES_PER_ROUND_MAX
        {
            let Some(record) = self.records.get(cx, offset).await? else {
                self.backlog.drop_record(offset, DropReason::Compacted);
                continue;
            };
            bytes += record.memory_bytes();
            self.backlog.resolve_doubt(&self.enqueued(cx, &record));
        }
        self.backlog.fire_timers(now);
        Ok(())
    }

    /// Describes a record by the time at which it entered the queue: its append, the marker that
    /// made it stable, or the start or seek that reached it.
    pub(super) fn enqueued(&self, cx: &Context, record: &Stored) -> RecordInfo {
        let mut info = record.info;
        let replay = self.backlog.table().history.replay;
        if info.offset < replay.end {
            info.timestamp = info.timestamp.max(replay.time);
        }
        if self.backlog.queue().settings.read_committed
            && let Some(time) = cx.partition.transactions().stable_since(info.offset)
        {
            info.timestamp = info.timestamp.max(time);
        }
        info
    }

    /// Admits as many records as the workers want. A delayed or expired record is admitted even
    /// without a worker, so that its timer runs.
    pub(super) async fn read_ahead(&mut self, cx: &Context, now: Timestamp) -> Result<(), Error> {
        if self.backlog.queue().settings.has_lanes() {
            return self.read_lanes(cx, now).await;
        }
        let (wanted, bytes_wanted) = self.demand();
        let mut budget = ReadBudget::new();
        while !budget.is_spent() {
            let Peeked::Record(head) = self.peek(cx).await? else { return Ok(()) };
            if !self.has_room() {
                return Ok(());
            }
            let leasable = self.backlog.leasable().len();
            let is_wanted =
                leasable < wanted && (leasable == 0 || budget.bytes_spent() < bytes_wanted);
            let has_timer = head.info.due.is_some_and(|due| due > now)
                || self.backlog.expiry_of(&head.info).is_some_and(|expiry| expiry < now);
            if !is_wanted && !has_timer {
                return Ok(());
            }
            budget.spend(head.bytes);
            self.admit(head, now);
            self.backlog.fire_timers(now);
        }
        self.resume_at = Some(Instant::now());
        Ok(())
    }

    /// Gives the record at the cursor an entry.
    pub(super) fn admit(&mut self, head: Head, now: Timestamp) {
        self.tally.remove(head.info.offset);
        self.backlog.admit(&head.info, now);
        if head.is_misplaced {
            self.backlog.count_misplaced();
        }
    }

    /// Returns the record at the cursor, after moving the cursor past any gap.
    pub(super) async fn peek(&mut self, cx: &Context) -> Result<Peeked, Error> {
        for _ in 0..RECORDS_PER_ROUND_MAX {
            let cursor = self.backlog.table().cursor;
            self.head.take_if(|head| head.info.offset < cursor);
            if let Some(head) = self.head {
                return Ok(Peeked::Record(head));
            }
            match self.records.next(cx, cursor).await? {
                Next::Record(record) if self.includes(&record) => {
                    self.skip_gap(cx, record.info.offset);
                    let info = self.enqueued(cx, &record);
                    let is_misplaced = record.is_misplaced;
                    self.head = Some(Head { info, bytes: record.bytes(), is_misplaced });
                }
                Next::Record(skipped) => self.backlog.skip_to(skipped.info.offset.next()),
                Next::GapUntil(end) => {
                    self.skip_gap(cx, end);
                    break;
                }
                Next::End => return Ok(Peeked::End),
            }
        }
        self.resume_at = Some(Instant::now());
        Ok(Peeked::Skipped)
    }

    /// Moves the cursor to `end`, and counts the records on the way that compaction has removed.
    fn skip_gap(&mut self, cx: &Context, end: Offset) {
        let (table, compacted_end) =
            (self.backlog.table(), cx.partition.watermarks().progress.compaction.to);
        // After another compaction, the gaps that the queue started with cannot be told from new ones.
        let known_gaps =
            Some(table.history.replay.compacted_end).filter(|end| *end == compacted_end);
        let start = table.cursor.max(table.history.start.end).max(known_gaps.unwrap_or_default());
        if start < end && start < compacted_end {
            let outside_gaps = cx.partition.write_state().gaps.records_in(start..end);
            self.backlog.count_drops(
                DropReason::Compacted,
                self.records.compacted_in(start..end).min(outside_gaps),
            );
        }
        self.backlog.skip_to(end);
    }
}
