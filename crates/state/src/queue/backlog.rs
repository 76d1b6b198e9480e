//! The leader's working copy of one queue's table.
//!
//! `settle` ends leases, `expiry` computes TTLs, `position` moves the whole queue, `lanes` sorts it by
//! priority, and `accounting` counts what is dropped.

use std::collections::BTreeSet;
use std::sync::Arc;

use tidelog_types::{CollectTree, Offset, Timestamp, canary};

use super::index::Index;
use super::{DeathReason, Entry, EntryState, LeaseId, Queue, Table, TableChange};

/// How long a new leader waits before it expires a lease. Workers could not renew their leases
/// while the partition had no leader.
const FAILOVER_GRACE_MS: u64 = 5_000;

/// The most timers that fire in one call, which bounds the size of a command.
const TIMERS_PER_CALL_MAX: usize = 4_096;

/// One queue's unfinished records in a partition, and the changes that are not replicated yet.
///
/// Invariants:
/// - Applying all results of [`Backlog::take_change`], [`Backlog::take_history_change`] and
///   [`Backlog::take_lanes_change`] to the initial table gives `table`.
/// - A record leaves the table through an ack, as a dead letter, or as a counted drop.
/// - A record has at most one lease.
/// - In an ordered queue, the leased records of a key have one lease id. A lease starts at the key's
///   oldest unfinished record.
#[derive(Debug)]
pub struct Backlog {
    pub(super) queue: Arc<Queue>,
    pub(super) table: Table,
    pub(super) index: Index,
    leases_expire_from: Timestamp,
    /// The entries whose expiry is in doubt, by the earliest time at which they could expire.
    pub(super) doubted: BTreeSet<(Timestamp, Offset)>,
    pub(super) changed: BTreeSet<Offset>,
    pub(super) is_cleared: bool,
    pub(super) is_changed: bool,
    pub(super) changed_dead_lettered: BTreeSet<Offset>,
    pub(super) is_history_changed: bool,
    pub(super) are_lanes_changed: bool,
}

/// What a queue needs to know about a record.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RecordInfo {
    /// The record's offset.
    pub offset: Offset,
    /// When it entered the queue. That is never the producer's timestamp.
    pub timestamp: Timestamp,
    /// A hash of its key, if it has one.
    pub key: Option<u32>,
    /// When it may be delivered, if it is delayed.
    pub due: Option<Timestamp>,
    /// Its own TTL.
    pub ttl_ms: Option<u64>,
    /// The priority that its sender gave it.
    pub priority: u8,
    /// The size of its value.
    pub value_bytes: u32,
}

/// The number of entries in each state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Records that wait for a worker.
    pub available: usize,
    /// Records that a worker has.
    pub leased: usize,
    /// Records that are delayed.
    pub waiting: usize,
    /// Records whose dead letter is not confirmed yet.
    pub dying: usize,
}

impl Backlog {
    /// Continues from a replicated table.
    #[must_use]
    pub fn resume(queue: Arc<Queue>, table: Table, now: Timestamp) -> Self {
        let mut index = Index::default();
        table.entries.iter().for_each(|(offset, entry)| index.insert(*offset, entry));
        let leases_expire_from = after(now, FAILOVER_GRACE_MS);
        Self {
            queue,
            table,
            index,
            leases_expire_from,
            doubted: BTreeSet::new(),
            changed: BTreeSet::new(),
            is_cleared: false,
            is_changed: false,
            changed_dead_lettered: BTreeSet::new(),
            is_history_changed: false,
            are_lanes_changed: false,
        }
    }

    /// Starts a queue that has no table in the partition yet.
    #[must_use]
    pub fn start(queue: Arc<Queue>, cursor: Offset) -> Self {
        let table = Table::new(cursor, queue.owns_topic);
        let are_lanes_changed = queue.settings.has_lanes();
        Self {
            is_changed: true,
            are_lanes_changed,
            ..Self::resume(queue, table, Timestamp(i64::MIN))
        }
    }

    /// The queue's definition.
    #[must_use]
    pub const fn queue(&self) -> &Arc<Queue> {
        &self.queue
    }

    /// Applies new settings. A new TTL also applies to the records that have an entry.
    pub fn set_queue(&mut self, queue: Arc<Queue>) {
        assert_eq!(queue.id, self.queue.id, "a backlog belongs to one queue");
        let old = std::mem::replace(&mut self.queue, queue);
        if old.settings.ttl_ms != self.queue.settings.ttl_ms {
            self.doubt_expiries();
        }
    }

    /// Sets whether retention must keep the unfinished records.
    pub fn set_retains(&mut self, retains: bool) {
        self.is_changed |= std::mem::replace(&mut self.table.retains, retains) != retains;
    }

    /// The table, with all changes so far.
    #[must_use]
    pub const fn table(&self) -> &Table {
        &self.table
    }

    /// Counts the entries.
    #[must_use]
    pub fn counts(&self) -> Counts {
        let Index { available, leases, due, dying, .. } = &self.index;
        let (available, leased) = (available.len(), leases.len());
        Counts { available, leased, waiting: due.len(), dying: dying.len() }
    }

    /// The bytes of values that certainly wait for a worker, if the queue has a byte limit.
    #[must_use]
    pub fn ready_bytes_min(&self) -> u64 {
        self.index.available_bytes + self.table.lanes.values().map(|lane| lane.bytes).sum::<u64>()
    }

    /// The number of entries that the next command will hold.
    #[must_use]
    pub fn changed_entries(&self) -> usize {
        self.changed.len()
    }

    /// Returns the changes since the last call, if there are any.
    pub fn take_change(&mut self) -> Option<TableChange> {
        std::mem::take(&mut self.is_changed).then(|| TableChange::Update {
            queue: self.queue.id,
            cursor: self.table.cursor,
            retains: self.table.retains,
            has_had_consumer: self.table.has_had_consumer,
            clears: std::mem::take(&mut self.is_cleared),
            entries: std::mem::take(&mut self.changed)
                .into_iter()
                .map(|offset| (offset, self.table.entries.get(&offset).cloned()))
                .collect_tree(),
        })
    }

    /// Records that a consumer has attached.
    pub fn note_consumer(&mut self) {
        self.is_changed |= !std::mem::replace(&mut self.table.has_had_consumer, true);
    }

    /// Moves the cursor past `record`, and gives it an entry. The caller skips nothing but offsets
    /// that have no record for this queue.
    pub fn admit(&mut self, record: &RecordInfo, now: Timestamp) {
        assert!(record.offset >= self.table.cursor, "a record is admitted once");
        self.skip_to(record.offset.plus(1));
        self.set(record.offset, Some(self.new_entry(record, now)));
    }

    /// Moves the cursor past offsets that have no record for this queue.
    pub fn skip_to(&mut self, offset: Offset) {
        self.is_changed |= offset > self.table.cursor;
        self.table.cursor = self.table.cursor.max(offset);
    }

    /// Makes a finished record unfinished again, as if it had just been written.
    pub fn revive(&mut self, record: &RecordInfo, now: Timestamp) {
        if record.offset < self.table.cursor && !self.table.entries.contains_key(&record.offset) {
            let record = RecordInfo { timestamp: now, due: None, ..*record };
            self.set(record.offset, Some(self.new_entry(&record, now)));
        }
    }

    /// The records that can be leased now, by falling priority and then oldest first.
    pub fn leasable(&self) -> impl ExactSizeIterator<Item = Offset> {
        self.index.leasable.iter().map(|(_, offset)| *offset)
    }

    /// The record after `offset` with the same key, if it may join the lease of `offset`.
    #[must_use]
    pub fn next_of_key(&self, offset: Offset) -> Option<Offset> {
        let next = self.index.next_of_key(self.table.entries.get(&offset)?.key?, offset);
        next.filter(|next| self.index.available.contains(next))
    }

    /// Whether a record has failed so often that it should be leased alone. If it crashes its
    /// worker, it would otherwise use up the attempts of the records that are leased with it.
    #[must_use]
    pub fn is_suspect(&self, offset: Offset) -> bool {
        let failures = self.table.entries.get(&offset).map_or(0, |entry| entry.failures);
        self.queue
            .settings
            .delivery_limit
            .is_some_and(|limit| u64::from(failures) >= (limit / 2).max(2))
    }

    /// Leases an available record for `duration_ms`.
    pub fn lease(&mut self, offset: Offset, lease: LeaseId, duration_ms: u64, now: Timestamp) {
        let mut entry = self.table.entries[&offset].clone();
        assert_eq!(entry.state, EntryState::Available, "a record has at most one lease");
        if entry.deliveries == 0 {
            entry.first_delivered = now;
        }
        entry.deliveries = entry.deliveries.saturating_add(1);
        (entry.lease, entry.state) = (lease, EntryState::Leased(after(now, duration_ms)));
        self.set(offset, Some(entry));
    }

    /// The records that are leased under `lease`, oldest first.
    pub fn leased_under(&self, lease: LeaseId) -> impl Iterator<Item = Offset> {
        let all = (lease, Offset::ZERO)..=(lease, Offset(u64::MAX));
        self.index.leases.range(all).map(|(_, offset)| *offset)
    }

    /// The records whose dead letter is not confirmed yet, oldest first.
    pub fn dying(&self) -> impl Iterator<Item = Offset> {
        self.index.dying.iter().copied()
    }

    /// Finishes a record whose dead letter is written.
    pub fn finish(&mut self, offset: Offset) {
        if self.table.entries.contains_key(&offset) {
            self.set(offset, None);
            self.remember_dead_letter(offset);
        }
    }

    /// Takes a record that can be neither delivered nor dead-lettered out of the way. It stays
    /// unfinished as a dying record, but no longer holds back its key.
    pub fn set_aside(&mut self, offset: Offset, now: Timestamp) {
        let Some(old) = self.table.entries.get(&offset) else { return };
        let mut entry = old.clone();
        entry.key.take_if(|_| !canary!(SetAsideBlocksKey));
        if !self.index.dying.contains(&offset) {
            let (reason, error) = (DeathReason::Rejected, "it cannot be delivered".into());
            entry.state = EntryState::Dying { reason, since: now, error };
        }
        if entry != *old {
            self.set(offset, Some(entry));
        }
    }

    /// Dead-letters the oldest available record of the lowest priority, because the queue is too
    /// long. Returns false if there is none, or if a lane may have it.
    pub fn drop_head(&mut self, now: Timestamp) -> bool {
        let Some((&lowest, _)) = self.index.available_by_priority.first_key_value() else {
            return false;
        };
        let has_lower_lane = self.table.lanes.range(..lowest).next().is_some();
        let head = self.oldest_available(lowest).filter(|_| !has_lower_lane);
        head.inspect(|head| self.give_up(*head, DeathReason::MaxLength, now)).is_some()
    }

    /// Ends the leases, delays and TTLs that have passed. A record is deliverable in the
    /// millisecond in which it expires.
    pub fn fire_timers(&mut self, now: Timestamp) {
        let first_until = |timers: &BTreeSet<(Timestamp, Offset)>, until: Timestamp| {
            timers.first().filter(|(time, _)| *time <= until).map(|(_, offset)| *offset)
        };
        for _ in 0..TIMERS_PER_CALL_MAX {
            let timed_out = first_until(&self.index.deadlines, now);
            if let Some(offset) = timed_out.filter(|_| now >= self.leases_expire_from) {
                self.time_out(offset, now);
            } else if let Some(offset) = first_until(&self.index.due, now) {
                let entry = self.table.entries[&offset].clone();
                self.set(offset, Some(Entry { state: EntryState::Available, ..entry }));
            } else if let Some(offset) = first_until(&self.index.expiries, Timestamp(now.0 - 1))
                && !self.has_doubts(now)
            {
                self.give_up(offset, DeathReason::Expired, now);
            } else {
                return;
            }
        }
    }

    /// When [`Backlog::fire_timers`] next has something to do.
    #[must_use]
    pub fn next_timer(&self) -> Option<Timestamp> {
        let first = |timers: &BTreeSet<(Timestamp, Offset)>| timers.first().map(|(time, _)| *time);
        let deadline = first(&self.index.deadlines).map(|time| time.max(self.leases_expire_from));
        let expiry = first(&self.index.expiries).into_iter().chain(first(&self.doubted)).min();
        let expiry = expiry.map(|time| after(time, 1));
        [deadline, first(&self.index.due), expiry].into_iter().flatten().min()
    }

    pub(super) fn new_entry(&self, record: &RecordInfo, now: Timestamp) -> Entry {
        Entry {
            timestamp: record.timestamp,
            expires: self.expiry_of(record),
            key: record.key.filter(|_| self.queue.settings.ordered),
            priority: self.priority_of(record),
            value_bytes: self.queue.settings.length_bytes_max.map_or(0, |_| record.value_bytes),
            deliveries: 0,
            failures: 0,
            first_delivered: Timestamp(0),
            lease: LeaseId(0),
            state: record
                .due
                .filter(|due| *due > now)
                .map_or(EntryState::Available, EntryState::Waiting),
        }
    }

    /// The only function that changes an entry.
    pub(super) fn set(&mut self, offset: Offset, entry: Option<Entry>) {
        if let Some(old) = self.table.entries.remove(&offset) {
            self.index.remove(offset, &old);
        }
        match entry {
            Some(entry) => {
                self.index.insert(offset, &entry);
                self.table.entries.insert(offset, entry);
            }
            None => self.forget_dead_letter(offset),
        }
        self.changed.insert(offset);
        self.is_changed = true;
    }
}

pub(super) fn after(time: Timestamp, ms: u64) -> Timestamp {
    Timestamp(time.0.saturating_add_unsigned(ms))
}
