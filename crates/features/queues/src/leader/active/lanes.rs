//! Reads ahead for a queue with priorities or a byte limit: sorts new records into lanes, and takes
//! them out again, highest priority first. `tidelog_state::queue::Lane` explains the lanes.

use std::time::Duration;

use tidelog_core::Error;
use tidelog_types::{Offset, Timestamp};
use tokio::time::Instant;

use super::cursor::Peeked;
use super::leasing::Waiter;
use crate::leader::Context;
use crate::leader::active::ActiveQueue;
use crate::leader::budget::ReadBudget;
use crate::leader::records::{Next, not_on_disk};

/// How long workers wait while the leader sorts new records, one of which could be urgent. After that
/// they get the best record so far, so that fast producers cannot starve them.
const SORTING_WAIT_MAX: Duration = Duration::from_secs(1);

/// The lanes keep a tenth of a queue's entries.
const LANE_RESERVE_DIVISOR: usize = 10;

impl ActiveQueue {
    /// Moves the cursor to the end of the log, and admits as many records as the workers want.
    pub(super) async fn read_lanes(&mut self, cx: &Context, now: Timestamp) -> Result<(), Error> {
        let sorted = self.sort_new_records(cx, now).await;
        let is_sorted =
            sorted.inspect_err(|_| _ = self.sorting_since.get_or_insert_with(Instant::now))?;
        let wanted_end = self.waiters.iter().map(Waiter::end).max().unwrap_or_default();
        if is_sorted && self.records.seen_end(cx) >= wanted_end {
            self.sorting_since = None;
        } else {
            self.sorting_since.get_or_insert_with(Instant::now);
        }
        self.backlog.doubt_lanes_below(cx.partition.watermarks().progress.compaction.to);
        self.admit_from_lanes(cx, now).await
    }

    /// The record to lease next, unless the leader is about to find a more urgent one.
    pub(super) fn next_leasable(&self) -> Option<Offset> {
        let offset = self.backlog.leasable().next()?;
        let table = self.backlog.table();
        if self.backlog.queue().settings.priority_max == 0 {
            return Some(offset);
        }
        let most_urgent = table.lanes.last_key_value().map(|(priority, _)| *priority);
        // A full table must drain before a lane can move.
        let is_outranked = most_urgent > Some(table.entries[&offset].priority) && self.has_room();
        (!is_outranked && self.sorting_wait_end().is_none()).then_some(offset)
    }

    /// Until when the workers wait for the leader to sort new records, if they do.
    pub(super) fn sorting_wait_end(&self) -> Option<Instant> {
        let end = self.sorting_since.map(|since| since + SORTING_WAIT_MAX);
        end.filter(|end| *end > Instant::now())
    }

    /// Whether a lane lacks an available record. Each needs one, so that its TTL runs.
    pub(super) fn has_idle_lane(&self) -> bool {
        let is_idle = |priority: &u8| self.backlog.oldest_available(*priority).is_none();
        self.has_room() && self.backlog.table().lanes.keys().any(is_idle)
    }

    /// Whether the record at the cursor may get an entry. Delayed records must leave some entries to
    /// the lanes, or they would stall the ready records before them.
    pub(super) fn has_room_at_cursor(&self) -> bool {
        let table = self.backlog.table();
        let reserved =
            if table.lanes.is_empty() { 0 } else { self.entries_max / LANE_RESERVE_DIVISOR };
        table.entries.len() + reserved < self.entries_max
    }

    /// Whether a record without an entry may be unfinished, because a seek has put it into a lane again.
    pub(super) async fn may_be_in_lane(&mut self, cx: &Context, offset: Offset) -> bool {
        if self.backlog.table().lanes.values().all(|lane| lane.next > offset) {
            return false;
        }
        match self.records.get(cx, offset).await {
            Ok(record) => record.is_some_and(|record| self.is_in_lane(&record)),
            Err(_) => true,
        }
    }

    /// Reads the record at a lane's position, and admits it if it belongs to the lane. Returns the
    /// bytes that it admitted.
    pub(super) async fn advance_lane(
        &mut self,
        cx: &Context,
        priority: u8,
        budget: &mut ReadBudget,
        now: Timestamp,
    ) -> Result<usize, Error> {
        let Some(&lane) = self.backlog.table().lanes.get(&priority) else { return Ok(0) };
        let mut admitted_bytes = 0;
        let end = match self.records.next(cx, lane.next).await? {
            Next::Record(record) => {
                budget.spend(record.bytes());
                let info = self.enqueued(cx, &record);
                if self.backlog.priority_of(&info) == priority && self.is_in_lane(&record) {
                    admitted_bytes = record.bytes();
                    self.backlog.admit_from_lane(&info, now);
                }
                info.offset.next()
            }
            Next::GapUntil(end) => {
                budget.spend(0);
                end
            }
            Next::End => return Err(not_on_disk(lane.next)),
        };
        let is_compacted = cx.partition.watermarks().progress.compaction.to > Offset::ZERO;
        self.backlog.skip_lane_to(priority, end, is_compacted);
        Ok(admitted_bytes)
    }

    /// Returns whether the cursor is as far as it can go.
    async fn sort_new_records(&mut self, cx: &Context, now: Timestamp) -> Result<bool, Error> {
        let mut budget = ReadBudget::new();
        while !budget.is_spent() {
            let head = match self.peek(cx).await? {
                Peeked::Record(head) => head,
                Peeked::Skipped => return Ok(false),
                Peeked::End => return Ok(true),
            };
            if head.info.due.is_none() {
                self.tally.remove(head.info.offset);
                self.backlog.defer(&head.info);
            } else if self.has_room_at_cursor() {
                self.admit(head, now);
            } else {
                return Ok(true);
            }
            budget.spend(head.bytes);
        }
        self.resume_at = Some(Instant::now());
        Ok(false)
    }

    async fn admit_from_lanes(&mut self, cx: &Context, now: Timestamp) -> Result<(), Error> {
        let (wanted, bytes_wanted) = self.demand();
        let mut budget = ReadBudget::new();
        let mut admitted_bytes = 0;
        let priorities = Vec::from_iter(self.backlog.table().lanes.keys().rev().copied());
        for priority in priorities {
            while self.has_room() && self.backlog.table().lanes.contains_key(&priority) {
                let is_wanted = admitted_bytes < bytes_wanted
                    && !self.backlog.has_leasable_before_lane(priority, wanted);
                if !is_wanted && self.backlog.oldest_available(priority).is_some() {
                    break;
                } else if budget.is_spent() {
                    self.resume_at = Some(Instant::now());
                    return Ok(());
                }
                admitted_bytes += self.advance_lane(cx, priority, &mut budget, now).await?;
                self.backlog.fire_timers(now);
            }
        }
        Ok(())
    }
}
