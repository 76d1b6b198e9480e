//! Keeps a queue within its limits on ready records and their bytes.

use tidelog_core::Error;
use tidelog_types::{Timestamp, canary};
use tokio::time::Instant;

use super::cursor::Peeked;
use super::tally::Tally;
use crate::Overflow;
use crate::leader::Context;
use crate::leader::active::ActiveQueue;
use crate::leader::budget::{RECORDS_PER_ROUND_MAX, ReadBudget};

impl ActiveQueue {
    /// Counts the records of a queue that may be too long. If it is, dead-letters the oldest ready
    /// records of the lowest priority.
    pub(super) async fn limit_length(&mut self, cx: &Context, now: Timestamp) -> Result<(), Error> {
        let settings = &self.backlog.queue().settings;
        let drops_head = settings.overflow == Overflow::DropHead;
        if let Some(max) = settings.length_max
            && self.ready_min() <= max
            && self.ready_max(cx) >= max
            && !self.count_unread(cx, now).await?
        {
            self.resume_at = Some(Instant::now());
        }
        let mut budget = ReadBudget::new();
        for _ in 0..RECORDS_PER_ROUND_MAX {
            let may_evict = self.is_too_long(cx)
                && drops_head
                && !budget.is_spent()
                && !self.may_count_repeats(cx);
            if !may_evict {
                break;
            }
            let has_evicted = self.backlog.drop_head(now);
            if !has_evicted && !self.admit_next(cx, &mut budget, now).await? {
                break;
            }
            // More records may wait to be counted.
            self.resume_at = Some(Instant::now());
        }
        Ok(())
    }

    /// After a failover, some ready records were finished at the source, and must not push out one that was
    /// not. So nothing is evicted until the later records alone exceed a limit.
    fn may_count_repeats(&self, cx: &Context) -> bool {
        let queue = self.backlog.queue();
        let machine = cx.cluster.machine();
        let partition = cx.partition.group().partition.0;
        let Some(mode) = machine
            .mirrors()
            .mode(queue.topic)
            .filter(|mode| mode.source_id != 0 && mode.gap(partition) > 0)
        else {
            return false;
        };
        let writes = cx.partition.write_state();
        let later = cx
            .partition
            .watermarks()
            .progress
            .high_watermark
            .0
            .saturating_sub(writes.handover.end.0);
        let later_bytes =
            later.saturating_mul(self.backlog.ready_bytes_min() / self.ready_min().max(1));
        writes.revision < mode.revision
            || self.backlog.table().first_unfinished() < writes.handover.start
                && queue.settings.length_max.is_none_or(|max| later <= max)
                && queue.settings.length_bytes_max.is_none_or(|max| later_bytes <= max)
    }

    fn is_too_long(&mut self, cx: &Context) -> bool {
        let settings = &self.backlog.queue().settings;
        let bytes_max = settings.length_bytes_max;
        // A record that is not sorted yet may be the one to evict, so it must not push out another.
        let unsorted = if settings.priority_max > 0 { self.tally.ready } else { 0 };
        let has_too_many = settings.length_max.is_some_and(|max| {
            if canary!(OffsetsCountedAsRecords) {
                self.tally = Tally::default();
                return self.ready_max(cx) > max;
            }
            self.ready_min() - unsorted > max
        });
        has_too_many || bytes_max.is_some_and(|max| self.backlog.ready_bytes_min() > max)
    }

    /// Reads on toward the next record to evict. Returns whether that was possible.
    async fn admit_next(
        &mut self,
        cx: &Context,
        budget: &mut ReadBudget,
        now: Timestamp,
    ) -> Result<bool, Error> {
        if !self.has_room() {
            return Ok(false);
        } else if let Some(lowest) = self.backlog.table().lanes.keys().next().copied() {
            return self.advance_lane(cx, lowest, budget, now).await.map(|_| true);
        }
        let Peeked::Record(head) = self.peek(cx).await? else { return Ok(false) };
        self.admit(head, now);
        Ok(true)
    }
}
