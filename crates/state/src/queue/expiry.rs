//! When a backlog's records expire.
//!
//! An entry stores its expiry, but not the TTLs that it came from. So after a change of the queue's
//! TTL, or of its leader, a stored expiry is in doubt. The leader reads such a record again only
//! when it could have expired, because reading all of them at once would stall the queue.

use tidelog_types::{CollectTree, Offset, Timestamp};

use super::backlog::after;
use super::{Backlog, Entry, EntryState, RecordInfo};

/// The end of the replayed records while no TTL has started.
const SUSPENDED: Offset = Offset(i64::MAX as u64);

impl Backlog {
    /// Notes that the queue delivers nothing now. The note is replicated, so any later leader can end it.
    pub fn suspend_ttls(&mut self) {
        if self.table.history.replay.end != SUSPENDED {
            self.history_mut().replay.end = SUSPENDED;
        }
    }

    /// If the TTLs are suspended, starts those of the records below `end`, and returns `true`.
    pub fn resume_ttls(&mut self, end: Offset, now: Timestamp) -> bool {
        let is_suspended = self.table.history.replay.end == SUSPENDED;
        if is_suspended {
            let replay = &mut self.history_mut().replay;
            replay.end = end;
            replay.time = now;
            self.doubt_expiries();
        }
        is_suspended
    }

    /// When `record` expires, if it does. A TTL counts from the due time, so that a delayed record
    /// cannot expire before its first delivery.
    #[must_use]
    pub fn expiry_of(&self, record: &RecordInfo) -> Option<Timestamp> {
        let ttl = record.ttl_ms.into_iter().chain(self.queue.settings.ttl_ms).min()?;
        Some(after(record.due.map_or(record.timestamp, |due| due.max(record.timestamp)), ttl))
    }

    /// Puts the expiry of every entry in doubt. No record expires while
    /// [`Backlog::next_doubted`] returns one.
    pub fn doubt_expiries(&mut self) {
        let ttl = self.queue.settings.ttl_ms;
        let earliest = |(offset, entry): (&Offset, &Entry)| {
            let by_queue = ttl.map(|ttl| after(entry.timestamp, ttl));
            Some((entry.expires.into_iter().chain(by_queue).min()?, *offset))
        };
        self.doubted = self.table.entries.iter().filter_map(earliest).collect_tree();
    }

    /// A record that may have expired. The caller must read it, and pass it to
    /// [`Backlog::resolve_doubt`].
    pub fn next_doubted(&mut self, now: Timestamp) -> Option<Offset> {
        while self.has_doubts(now) {
            let (_, offset) = *self.doubted.first()?;
            if self.table.entries.contains_key(&offset) {
                return Some(offset);
            }
            self.doubted.pop_first();
        }
        None
    }

    /// Computes the expiry of the record that [`Backlog::next_doubted`] has just returned.
    pub fn resolve_doubt(&mut self, record: &RecordInfo) {
        let doubted = self.doubted.pop_first().map(|(_, offset)| offset);
        assert_eq!(doubted, Some(record.offset), "doubts are resolved in order");
        let entry = self.table.entries[&record.offset].clone();
        // The entry's time is later if the record was revived. It can be earlier if it was stored
        // below the feature level `protection`, when it was the producer's timestamp.
        let timestamp = entry.timestamp.max(record.timestamp);
        let expires = self.expiry_of(&RecordInfo { timestamp, ..*record });
        // `reconsider` needs the expiry by which a record has died.
        let is_dying = matches!(entry.state, EntryState::Dying { .. });
        if !is_dying && (timestamp, expires) != (entry.timestamp, entry.expires) {
            self.set(record.offset, Some(Entry { timestamp, expires, ..entry }));
        }
    }

    pub(super) fn has_doubts(&self, now: Timestamp) -> bool {
        self.doubted.first().is_some_and(|(time, _)| *time < now)
    }
}
