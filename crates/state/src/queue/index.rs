//! The leader's indexes over a table. They are derived from the entries and never replicated.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use tidelog_types::{Offset, Timestamp, canary};

use super::{Entry, EntryState, LeaseId};

#[derive(Debug, Default)]
pub(super) struct Index {
    /// The available records.
    pub(super) available: BTreeSet<Offset>,
    /// Their number, by priority. No count is 0.
    pub(super) available_by_priority: BTreeMap<u8, usize>,
    /// The sum of their [`Entry::value_bytes`].
    pub(super) available_bytes: u64,
    /// Those of them that their key's order does not hold back, highest priority first.
    pub(super) leasable: BTreeSet<(Reverse<u8>, Offset)>,
    pub(super) deadlines: BTreeSet<(Timestamp, Offset)>,
    pub(super) leases: BTreeSet<(LeaseId, Offset)>,
    pub(super) due: BTreeSet<(Timestamp, Offset)>,
    /// When the available records expire.
    pub(super) expiries: BTreeSet<(Timestamp, Offset)>,
    pub(super) dying: BTreeSet<Offset>,
    keys: BTreeMap<u32, Key>,
}

/// The unfinished records of one key.
#[derive(Debug, Default)]
struct Key {
    offsets: BTreeSet<Offset>,
    leased: usize,
}

impl Index {
    pub(super) fn insert(&mut self, offset: Offset, entry: &Entry) {
        self.update(offset, entry, true);
    }

    pub(super) fn remove(&mut self, offset: Offset, entry: &Entry) {
        self.update(offset, entry, false);
    }

    /// The next unfinished record of `key` after `offset`.
    pub(super) fn next_of_key(&self, key: u32, offset: Offset) -> Option<Offset> {
        self.keys.get(&key)?.offsets.range(offset.plus(1)..).next().copied()
    }

    fn update(&mut self, offset: Offset, entry: &Entry, is_present: bool) {
        match entry.state {
            EntryState::Available => {
                set(&mut self.available, offset, is_present);
                self.count_available(entry, is_present);
                if let Some(time) = entry.expires {
                    set(&mut self.expiries, (time, offset), is_present);
                }
            }
            EntryState::Leased(deadline) => {
                set(&mut self.deadlines, (deadline, offset), is_present);
                set(&mut self.leases, (entry.lease, offset), is_present);
            }
            EntryState::Waiting(due) => set(&mut self.due, (due, offset), is_present),
            EntryState::Dying { .. } => set(&mut self.dying, offset, is_present),
        }
        match entry.key.filter(|_| !canary!(KeyOrderIgnored)) {
            Some(key) => self.update_key(key, offset, entry.is_leased(), is_present),
            None => {
                let rank = (Reverse(entry.priority), offset);
                set(&mut self.leasable, rank, self.available.contains(&offset));
            }
        }
    }

    fn count_available(&mut self, entry: &Entry, is_present: bool) {
        let count = self.available_by_priority.entry(entry.priority).or_default();
        if is_present {
            *count += 1;
            self.available_bytes += u64::from(entry.value_bytes);
        } else {
            *count -= 1;
            self.available_bytes -= u64::from(entry.value_bytes);
        }
        if *count == 0 {
            self.available_by_priority.remove(&entry.priority);
        }
    }

    /// Only a key's oldest record can be leased, and only while none of its records is. An ordered
    /// queue has no priorities.
    fn update_key(&mut self, hash: u32, offset: Offset, is_leased: bool, is_present: bool) {
        let key = self.keys.entry(hash).or_default();
        if let Some(head) = key.offsets.first() {
            self.leasable.remove(&(Reverse(0), *head));
        }
        set(&mut key.offsets, offset, is_present);
        if is_leased {
            key.leased = if is_present { key.leased + 1 } else { key.leased - 1 };
        }
        match key.offsets.first() {
            Some(head) if key.leased == 0 && self.available.contains(head) => {
                self.leasable.insert((Reverse(0), *head));
            }
            Some(_) => {}
            None => drop(self.keys.remove(&hash)),
        }
    }
}

fn set<T: Ord>(items: &mut BTreeSet<T>, item: T, is_present: bool) {
    if is_present {
        items.insert(item);
    } else {
        items.remove(&item);
    }
}
