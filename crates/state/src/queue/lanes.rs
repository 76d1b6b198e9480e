//! Keeps a backlog sorted by priority without an entry for each record.
//!
//! An urgent record must overtake a backlog of any size, and a byte limit needs the size of all ready
//! records. So a queue with priorities or a byte limit moves its cursor past each record as it
//! arrives, and only counts the record in the [`Lane`] of its priority. The leader reads the log again
//! from the lane's position when workers need those records, and gives them entries then.
//!
//! ```text
//! priority  0 0 2 0 1 0 2 1 0 0 |
//!               lane 0 ^   ^    ^ cursor
//!                   lane 1 |
//! ```
//!
//! A record with a due time is never in a lane. It gets an entry at once, so that its timer runs.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use tidelog_types::queue::DropReason;
use tidelog_types::{Offset, Timestamp};

use super::{Backlog, RecordInfo, TableChange};

/// A queue's lanes in one partition, by priority. No lane is empty.
pub type Lanes = BTreeMap<u8, Lane>;

/// The ready records of one priority that are below the cursor, and have no entry yet.
///
/// Invariant: `next <= counted_from <= cursor`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Lane {
    /// The lane has all records of its priority from this offset up to the cursor.
    pub next: Offset,
    /// The offset from which the counts are exact. Some earlier records may have been deleted.
    pub counted_from: Offset,
    /// The number of records from `counted_from` on.
    pub records: u64,
    /// The size of their values.
    pub bytes: u64,
    /// An upper bound on the number of records before `counted_from`.
    pub doubtful: u64,
}

stored! {
    struct Lane { next, counted_from, records, bytes, doubtful }
        check |lane| lane.next <= lane.counted_from;
}

impl Lane {
    /// An upper bound on the number of records.
    #[must_use]
    pub const fn records_max(&self) -> u64 {
        self.records.saturating_add(self.doubtful)
    }

    /// Gives up the exact counts of the records below `cursor`.
    pub(super) fn doubt(&mut self, cursor: Offset) {
        let doubtful = self.records_max();
        *self = Self { next: self.next, counted_from: cursor, doubtful, records: 0, bytes: 0 };
    }

    const fn is_empty(&self) -> bool {
        self.records == 0 && self.next.0 >= self.counted_from.0
    }
}

impl Backlog {
    /// The priority that a record has in this queue.
    #[must_use]
    pub fn priority_of(&self, record: &RecordInfo) -> u8 {
        record.priority.min(self.queue.settings.priority_max)
    }

    /// Whether a lane has a record that the queue has not skipped.
    #[must_use]
    pub fn is_in_lane(&self, record: &RecordInfo) -> bool {
        let lane = self.table.lanes.get(&self.priority_of(record));
        record.due.is_none()
            && lane.is_some_and(|lane| (lane.next..self.table.cursor).contains(&record.offset))
    }

    /// The oldest available record of a priority, unless its lane may have an older one. That happens
    /// when a delayed record has come due.
    #[must_use]
    pub fn oldest_available(&self, priority: u8) -> Option<Offset> {
        let end = self.lane_position(priority);
        if self.queue.settings.priority_max == 0 {
            // The order of its key may keep an available record from being leasable.
            return self.index.available.range(..end).next().copied();
        }
        let ranks = (Reverse(priority), Offset::ZERO)..(Reverse(priority), end);
        self.index.leasable.range(ranks).next().map(|(_, offset)| *offset)
    }

    /// Whether at least `count` leasable records come before the records in a lane.
    #[must_use]
    pub fn has_leasable_before_lane(&self, priority: u8, count: usize) -> bool {
        let before = self.index.leasable.range(..(Reverse(priority), self.lane_position(priority)));
        count <= self.index.leasable.len() && before.take(count).count() == count
    }

    fn lane_position(&self, priority: u8) -> Offset {
        self.table.lanes.get(&priority).map_or(Offset(u64::MAX), |lane| lane.next)
    }

    /// Moves the cursor past a record without a due time, and adds the record to its lane.
    pub fn defer(&mut self, record: &RecordInfo) {
        assert!(record.offset >= self.table.cursor, "a record is deferred once");
        assert!(record.due.is_none(), "a delayed record needs an entry");
        self.skip_to(record.offset.next());
        let (priority, next) = (self.priority_of(record), record.offset);
        let new = Lane { next, counted_from: next, ..Lane::default() };
        let lane = self.lanes_mut().entry(priority).or_insert(new);
        lane.records += 1;
        lane.bytes += u64::from(record.value_bytes);
    }

    /// Gives the first record of its lane an entry.
    pub fn admit_from_lane(&mut self, record: &RecordInfo, now: Timestamp) {
        assert!(self.is_in_lane(record), "a record leaves its lane once");
        let priority = self.priority_of(record);
        let lane = self.lanes_mut().get_mut(&priority).expect("the lane has the record");
        if record.offset < lane.counted_from {
            lane.doubtful = lane.doubtful.saturating_sub(1);
        } else {
            lane.records = lane.records.saturating_sub(1);
            lane.bytes = lane.bytes.saturating_sub(record.value_bytes.into());
        }
        // A backup can name a record both in a lane and on its own.
        if !self.table.entries.contains_key(&record.offset) {
            self.set(record.offset, Some(self.new_entry(record, now)));
        }
    }

    /// Moves a lane past offsets that have no further record for it. If the partition
    /// `is_compacted`, the records that the lane has counted but not found are drops. Otherwise a
    /// trim or a purge has counted them.
    pub fn skip_lane_to(&mut self, priority: u8, offset: Offset, is_compacted: bool) {
        let cursor = self.table.cursor;
        let Some(lane) = self.lanes_mut().get_mut(&priority) else { return };
        lane.next = offset.clamp(lane.next, cursor);
        let mut missing = 0;
        if lane.next >= lane.counted_from {
            lane.counted_from = lane.next;
            missing += std::mem::take(&mut lane.doubtful);
        }
        if lane.next == cursor {
            missing += std::mem::take(&mut lane.records);
        }
        if lane.is_empty() {
            self.table.lanes.remove(&priority);
        }
        self.count_drops(DropReason::Compacted, if is_compacted { missing } else { 0 });
    }

    /// Notes that compaction may remove any record below `end`. A limit must not evict records
    /// because of others that no longer exist.
    pub fn doubt_lanes_below(&mut self, end: Offset) {
        let cursor = self.table.cursor;
        let is_affected = |lane: &Lane| lane.counted_from < end.min(cursor);
        if self.table.lanes.values().any(is_affected) {
            let affected = self.lanes_mut().values_mut().filter(|lane| is_affected(lane));
            affected.for_each(|lane| lane.doubt(cursor));
        }
    }

    /// Returns the lanes if they have changed since the last call. The change needs the feature
    /// level `priorities`, and must follow that of [`Backlog::take_change`].
    pub fn take_lanes_change(&mut self) -> Option<TableChange> {
        let (queue, lanes) = (self.queue.id, &self.table.lanes);
        std::mem::take(&mut self.are_lanes_changed)
            .then(|| TableChange::UpdateLanes { queue, lanes: lanes.clone() })
    }

    /// Restores a lane of at most `records` records from a backup.
    pub fn restore_lane(&mut self, priority: u8, next: Offset, records: u64) {
        let cursor = self.table.cursor;
        if next < cursor {
            let doubtful = records.min(cursor.0 - next.0);
            let lane = Lane { next, counted_from: cursor, doubtful, ..Lane::default() };
            self.lanes_mut().insert(priority, lane);
        }
    }

    /// An upper bound on the lanes' records below `end`.
    pub(super) fn deferred_below(&self, end: Offset) -> u64 {
        let end = end.min(self.table.cursor);
        let offsets = |lane: &Lane| end.0.saturating_sub(lane.next.0);
        let lanes = || self.table.lanes.values();
        let records: u64 = lanes().map(|lane| lane.records_max().min(offsets(lane))).sum();
        records.min(lanes().map(offsets).max().unwrap_or_default())
    }

    /// Removes the records below `start` from the lanes, without reading them.
    pub(super) fn cut_lanes(&mut self, start: Offset) {
        if self.table.lanes.values().all(|lane| lane.next >= start) {
            return;
        }
        self.doubt_lanes_below(start);
        self.lanes_mut().retain(|_, lane| {
            lane.next = start.clamp(lane.next, lane.counted_from);
            lane.doubtful = lane.doubtful.min(lane.counted_from.0 - lane.next.0);
            !lane.is_empty()
        });
    }

    pub(super) fn lanes_mut(&mut self) -> &mut Lanes {
        self.are_lanes_changed = true;
        &mut self.table.lanes
    }
}
