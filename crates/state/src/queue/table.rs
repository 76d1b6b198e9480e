//! The replicated progress of a partition's queues, and its format.

use std::collections::{BTreeMap, BTreeSet};

use tidelog_types::queue::DropReason;
use tidelog_types::{Offset, Timestamp};

use super::legacy::Rank;
use super::{History, Lanes, QueueId, TableChange};
use crate::codec::TAGGED;

/// The most unfinished records that one queue tracks in a partition. The tables are part of every
/// checkpoint, so they are bounded. At the limit, the cursor waits.
pub const ENTRIES_PER_QUEUE_MAX: usize = 60_000;

/// The same limit for all queues of a partition together.
pub const ENTRIES_PER_PARTITION_MAX: usize = 100_000;

/// The most dead-lettered records that a queue remembers in a partition. A redrive sends a copy of
/// an older one.
pub const DEAD_LETTERED_MAX: usize = 50_000;

/// The most queues on one topic.
pub const QUEUES_PER_TOPIC_MAX: usize = 100;

/// Identifies a lease. The broker that asks for records draws it at random and keeps it when it
/// retries, so a retry gets the same records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LeaseId(pub u64);

impl LeaseId {
    /// Wraps a number.
    #[must_use]
    pub const fn new(id: u64) -> Self {
        Self(id)
    }
}

/// The tables of all queues on a partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tables {
    revision: u64,
    pub(super) tables: BTreeMap<QueueId, Table>,
    pub(super) has_histories: bool,
    pub(super) has_lanes: bool,
}

inventory!(Tables {
    Brokers: revision, has_histories, has_lanes;
} nested: tables);

/// One queue's progress in a partition.
///
/// Invariant: the offsets of all entries and lanes are below the cursor.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Table {
    /// The first record that the queue has not looked at.
    pub cursor: Offset,
    /// Whether retention must keep the unfinished records.
    pub retains: bool,
    /// Whether a consumer has attached. An auto-delete queue is deleted only after that.
    pub has_had_consumer: bool,
    /// The unfinished records below the cursor.
    pub entries: BTreeMap<Offset, Entry>,
    /// The other unfinished records below the cursor.
    pub lanes: Lanes,
    /// The counters, and the last start, seek or purge.
    pub history: History,
    /// The records that a redrive may revive. They are replicated with the history.
    pub dead_lettered: BTreeSet<Offset>,
}

inventory!(Table {
    QueueProgress: cursor, retains, lanes;
    QueueLeases: has_had_consumer;
    QueueHistory: dead_lettered;
} nested: entries, history);

/// An unfinished record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// When the record entered the queue.
    pub timestamp: Timestamp,
    /// When the record expires, unless it is leased then.
    pub expires: Option<Timestamp>,
    /// A hash of the record's key, if the queue is ordered. Keys that collide share one order.
    pub key: Option<u32>,
    /// The record's priority in this queue.
    pub priority: u8,
    /// The size of the record's value if the queue has a byte limit, and otherwise 0.
    pub value_bytes: u32,
    /// How often the record was delivered.
    pub deliveries: u32,
    /// How many of those deliveries count against the delivery limit.
    pub failures: u32,
    /// When the record was first delivered, if it was.
    pub first_delivered: Timestamp,
    /// The current lease, or the last one.
    pub lease: LeaseId,
    /// What the record is waiting for.
    pub state: EntryState,
}

inventory!(Entry {
    QueueProgress: key, priority, value_bytes, deliveries, failures, state;
    QueueTtls: timestamp, expires;
    QueueHistory: first_delivered;
    QueueLeases: lease;
});

/// The state of an unfinished record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EntryState {
    /// It waits for a worker, or for an earlier record of its key.
    Available,
    /// A worker has it until this time.
    Leased(Timestamp),
    /// It is delayed until this time.
    Waiting(Timestamp),
    /// Its dead letter is not confirmed yet.
    Dying {
        /// Why the queue gave up.
        reason: DeathReason,
        /// When it did.
        since: Timestamp,
        /// The last worker's error.
        error: Box<str>,
    },
}

/// Why a record is dead-lettered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeathReason {
    /// A worker rejected it.
    Rejected,
    /// It failed too often.
    DeliveryLimit,
    /// Its TTL passed.
    Expired,
    /// The queue was too long.
    MaxLength,
}

stored! {
    struct Tables { revision, tables, has_histories since TAGGED, has_lanes since TAGGED };
    struct Table {
        cursor, retains, has_had_consumer, entries, history since TAGGED,
        dead_lettered since TAGGED, lanes since TAGGED,
    } check |table| table.is_below_cursor();
    struct Entry {
        timestamp, expires, key, deliveries, failures, first_delivered, lease,
        priority & value_bytes was Rank, state,
    };
    struct LeaseId(_);
    enum EntryState {
        0 => Available,
        1 => Leased(deadline),
        2 => Waiting(due),
        3 => Dying { reason, since, error },
    };
    enum DeathReason { 0 => Rejected, 1 => DeliveryLimit, 2 => Expired, 3 => MaxLength };
}

impl DeathReason {
    /// RabbitMQ's name for the reason.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Rejected => "rejected",
            Self::DeliveryLimit => "delivery_limit",
            Self::Expired => "expired",
            Self::MaxLength => "maxlen",
        }
    }
}

impl From<DeathReason> for DropReason {
    fn from(reason: DeathReason) -> Self {
        match reason {
            DeathReason::Rejected => Self::Rejected,
            DeathReason::DeliveryLimit => Self::DeliveryLimit,
            DeathReason::Expired => Self::Expired,
            DeathReason::MaxLength => Self::MaxLength,
        }
    }
}

impl Tables {
    /// Whether a leader has replicated a [`History`], which needs the feature level `protection`.
    #[must_use]
    pub const fn has_histories(&self) -> bool {
        self.has_histories
    }

    /// Whether a leader has replicated lanes, which need the feature level `priorities`.
    pub(crate) const fn has_lanes(&self) -> bool {
        self.has_lanes
    }

    /// The number of commands that have changed the tables.
    #[must_use]
    pub const fn revision(&self) -> u64 {
        self.revision
    }

    /// The tables, by queue.
    #[must_use]
    pub const fn all(&self) -> &BTreeMap<QueueId, Table> {
        &self.tables
    }

    /// The first offset that retention must keep, if any queue has a say.
    #[must_use]
    pub fn retained_from(&self) -> Option<Offset> {
        self.tables.values().filter(|table| table.retains).map(Table::first_unfinished).min()
    }

    /// The first offset that any queue has yet to read.
    pub(crate) fn lowest_cursor(&self) -> Option<Offset> {
        self.tables.values().map(Table::first_without_entry).min()
    }

    pub(crate) fn apply(&mut self, changes: &[TableChange]) {
        self.revision += 1;
        changes.iter().for_each(|change| self.apply_one(change));
    }

    fn apply_one(&mut self, change: &TableChange) {
        match change {
            TableChange::Remove(queue) => drop(self.tables.remove(queue)),
            TableChange::Update { queue, cursor, retains, has_had_consumer, clears, entries } => {
                let table = self.tables.entry(*queue).or_default();
                if *clears {
                    table.entries.clear();
                }
                (table.cursor, table.retains) = (*cursor, *retains);
                table.has_had_consumer = *has_had_consumer;
                for (offset, entry) in entries {
                    match entry {
                        Some(entry) => table.entries.insert(*offset, entry.clone()),
                        None => table.entries.remove(offset),
                    };
                }
                // A correct leader leaves nothing at or above the cursor.
                table.entries.split_off(cursor);
            }
            TableChange::UpdateHistory { queue, history, dead_lettered } => {
                let Some(table) = self.tables.get_mut(queue) else { return };
                self.has_histories = true;
                table.history.clone_from(history);
                for (offset, is_dead_lettered) in dead_lettered {
                    match is_dead_lettered {
                        true => table.dead_lettered.insert(*offset),
                        false => table.dead_lettered.remove(offset),
                    };
                }
            }
            TableChange::UpdateLanes { queue, lanes } => {
                let Some(table) = self.tables.get_mut(queue) else { return };
                (self.has_histories, self.has_lanes) = (true, true);
                table.lanes.clone_from(lanes);
            }
        }
    }
}

impl Table {
    /// The table of a queue that starts at `cursor`.
    #[must_use]
    pub fn new(cursor: Offset, retains: bool) -> Self {
        Self { cursor, retains, ..Self::default() }
    }

    /// The offset below which all records are finished.
    #[must_use]
    pub fn first_unfinished(&self) -> Offset {
        self.entries.keys().take(1).copied().fold(self.first_without_entry(), Offset::min)
    }

    /// Whether the invariant holds.
    pub(super) fn is_below_cursor(&self) -> bool {
        self.entries.range(self.cursor..).next().is_none()
            && self.lanes.values().all(|lane| lane.counted_from <= self.cursor)
    }

    /// The offset below which all unfinished records have an entry.
    fn first_without_entry(&self) -> Offset {
        self.lanes.values().map(|lane| lane.next).fold(self.cursor, Offset::min)
    }
}

impl Entry {
    /// Whether a worker has the record.
    #[must_use]
    pub const fn is_leased(&self) -> bool {
        matches!(self.state, EntryState::Leased(_))
    }
}
