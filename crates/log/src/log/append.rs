//! Appending entries: they are cached in memory and queued for the next flush.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::Log;
use super::env::Done;
use super::state::{CachedEntry, State};
use crate::entry::{Header, NewEntry};
use crate::error::Error;
use crate::log_tail::{Inspected, LogTail, Placed};
use crate::segment::Head;

/// Validates the body of a new entry.
pub(super) type Inspect = fn(&NewEntry) -> Result<Inspected, Error>;

impl Log {
    /// Appends all of `entries`, or none on an error. It does no I/O, and the entries are readable
    /// from memory when it returns.
    ///
    /// `done` is called exactly once, in append order, after the fsync that covers the entries. If
    /// the entries are rejected or the log has failed, `done` gets the error before this returns.
    pub fn append(&self, entries: Vec<NewEntry>, done: Done) -> Result<Vec<Header>, Error> {
        self.append_with(Inspected::of, entries, done)
    }

    /// Like [`Log::append`], but never verifies the CRCs of record batches. The caller must have
    /// done so, because a corrupt batch would be stored and then fail every read.
    pub fn append_verified(
        &self,
        entries: Vec<NewEntry>,
        done: Done,
    ) -> Result<Vec<Header>, Error> {
        self.append_with(Inspected::of_verified, entries, done)
    }

    fn append_with(
        &self,
        inspect: Inspect,
        entries: Vec<NewEntry>,
        done: Done,
    ) -> Result<Vec<Header>, Error> {
        let mut done = Some(done);
        let appended = self.try_append(inspect, entries, &mut done);
        match &appended {
            Ok(_) => {
                self.submit_entries();
                self.config.cache.make_room();
            }
            Err(err) => {
                if let Some(done) = done {
                    done(Err(as_io(err)));
                }
            }
        }
        appended
    }

    /// Calls `done` once all entries appended so far are synced.
    pub fn after_flush(&self, done: Done) {
        let poison = {
            let mut state = self.state();
            match &state.poison {
                Some(poison) => Arc::clone(poison),
                None => {
                    state.done.push(done);
                    state.syncs = true;
                    drop(state);
                    self.submit();
                    return;
                }
            }
        };
        done(Err(poison));
    }

    pub(super) fn try_append(
        &self,
        inspect: Inspect,
        entries: Vec<NewEntry>,
        done: &mut Option<Done>,
    ) -> Result<Vec<Header>, Error> {
        // Parsing and validating the entries' bodies is the expensive part of an append, so do it
        // before locking the log's state.
        let bodies = entries.iter().map(|entry| self.check_size(entry, inspect(entry)?));
        let bodies = bodies.collect::<Result<Vec<_>, _>>()?;

        let segment_bytes = self.segment_bytes.load(Ordering::Relaxed);
        let mut state = self.state();
        if let Some(source) = state.poison.clone() {
            return Err(Error::Poisoned { source });
        }
        // Give every entry its offsets before changing the state, so that an error appends none.
        let placed = place_all(state.log_tail, &entries, &bodies)?;
        let headers = placed.iter().map(|placed| placed.header).collect();
        let mut cost = 0;
        for ((entry, body), placed) in entries.into_iter().zip(bodies).zip(placed) {
            cost += state.cache_entry(entry, body, placed, segment_bytes);
        }
        self.config.cache.take(cost);
        self.config.cache.pin(cost);
        state.assert_invariants();
        // The flush that covers these entries calls `done`. Until then, they are only in memory.
        state.done.extend(done.take());
        Ok(headers)
    }

    fn check_size(&self, entry: &NewEntry, body: Inspected) -> Result<Inspected, Error> {
        if body.appended_bytes > self.config.entry_bytes_max {
            return Err(Error::BadBody {
                index: entry.position.index,
                reason: format!(
                    "it has {} bytes, at most {} are allowed",
                    body.appended_bytes, self.config.entry_bytes_max
                ),
            });
        }
        Ok(body)
    }
}

fn place_all(
    mut log_tail: LogTail,
    entries: &[NewEntry],
    bodies: &[Inspected],
) -> Result<Vec<Placed>, Error> {
    entries
        .iter()
        .zip(bodies)
        .map(|(entry, body)| {
            let placed = log_tail.place(entry, body)?;
            log_tail = placed.header.log_tail();
            Ok(placed)
        })
        .collect()
}

impl State {
    /// Adds an entry to the cache, and returns how much memory it uses.
    ///
    /// This also decides whether the entry starts a new segment. The state machine must know where
    /// segments start, because it takes a snapshot (checkpoint) there. It may apply the entry
    /// before the entry is flushed, so the flush would be too late to decide.
    fn cache_entry(
        &mut self,
        entry: NewEntry,
        body: Inspected,
        placed: Placed,
        segment_bytes: u64,
    ) -> u64 {
        let Placed { header, batches } = placed;
        assert_eq!(header.index(), self.log_tail.next_index(), "indexes are contiguous");
        assert_eq!(header.base_offset, self.log_tail.next_offset, "offsets are contiguous");
        let bytes = body.table.entry_bytes();
        let is_full = self.rolls || self.fill + bytes > segment_bytes;
        // An entry that is larger than a segment goes into the empty one, instead of leaving it empty.
        let begins = self.fill > Head::BYTES as u64 && is_full;
        if begins {
            self.rolls = false;
            self.planned.push_back(self.log_tail);
            self.fill = Head::BYTES as u64;
        }
        let position = self.fill;
        self.fill += bytes;
        self.log_tail = header.log_tail();
        let (table, body, synced_end) = (body.table, entry.body, self.synced_end);
        let cached = CachedEntry { header, batches, table, body, position, begins, synced_end };
        let cost = cached.cost();
        self.cached.push_back(cached);
        cost
    }
}

fn as_io(err: &Error) -> Arc<io::Error> {
    match err {
        Error::Poisoned { source } => Arc::clone(source),
        err => Arc::new(io::Error::new(io::ErrorKind::InvalidInput, err.clone())),
    }
}
