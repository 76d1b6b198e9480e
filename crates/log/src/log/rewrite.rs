//! Rewrites a closed segment into a new file that then replaces it. Compaction and repair use this.
//!
//! The new file has a new generation (the random number that seeds its CRCs), so the old file's
//! index cannot be mistaken for its own. It must hold the same entries: the running checksum over
//! the log at its end has to match the one in the next segment's header.

use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use tidelog_types::{LogIndex, Offset};

use super::encode::Encoded;
use super::state::CachedEntry;
use super::{Log, lock};
use crate::disk::{self, File};
use crate::entry::NewEntry;
use crate::error::Error;
use crate::log_tail::{Inspected, LogTail, Placed};
use crate::segment::{Head, Index, Segment};

/// The file name extension of the temporary file, `<first index>.<generation>.rewritten`. The
/// generation is a random number, so concurrent rewrites of one segment use different files. Only
/// one of them can finish.
pub(super) const REWRITTEN: &str = "rewritten";

/// The rewrite of one closed segment, in progress.
#[derive(Debug)]
pub(super) struct Rewrite {
    log: Arc<Log>,
    /// The segment being replaced.
    old: Closed,
    head: Head,
    /// The state of the log after the entries written to the new file so far.
    log_tail: LogTail,
    file: Arc<dyn File>,
    position: u64,
    index: Index,
    /// Whether the temporary file has been renamed into place, so that `drop` must not remove it.
    is_in_place: bool,
}

impl Log {
    /// The closed segment that begins at `first`.
    ///
    /// # Errors
    /// [`Error::Gone`] if no segment starts there, or [`Error::Refused`] if it is the active
    /// segment.
    pub(super) fn closed_segment(&self, first: LogIndex) -> Result<Closed, Error> {
        let state = self.state();
        let at = state.segment_of(first).filter(|at| state.segments[*at].first_index() == first);
        let at = at.ok_or(Error::Gone { index: first })?;
        let Some(next) = state.segments.get(at + 1) else {
            return Err(Error::Refused {
                reason: format!("cannot rewrite segment {first}: it is still active"),
            });
        };
        let segment = &state.segments[at];
        let (segment, truncations) = (Arc::clone(segment), segment.truncations());
        Ok(Closed { segment, end: next.head.log_tail, truncations })
    }
}

/// A segment that was closed when it was looked up. A truncation may have made it active again
/// since.
#[derive(Clone, Debug)]
pub(super) struct Closed {
    pub(super) segment: Arc<Segment>,
    /// The state of the log after the segment's last entry.
    pub(super) end: LogTail,
    /// How many times the segment had been truncated when it was looked up.
    truncations: usize,
}

impl Rewrite {
    /// Starts rewriting a segment by creating the temporary file. Blocks.
    pub(super) fn begin(log: &Arc<Log>, old: Closed) -> Result<Self, Error> {
        // A closed log must not create files: another `Log` may own the directory by now.
        let _maintenance = lock(&log.maintenance_lock);
        log.alive()?;
        let head = Head { generation: (log.env.generations)(), ..old.segment.head };
        let path = path(&old.segment, head.generation);
        let write = |file: &dyn File| head.write(file);
        let file = disk::write_new_file(&*log.env.disk, &path, write);
        let file = file.map_err(|failure| Error::io("create segment", &path)(failure.into()))?;
        Ok(Self {
            log: Arc::clone(log),
            log_tail: head.log_tail,
            head,
            old,
            file,
            position: Head::BYTES as u64,
            index: Index::default(),
            is_in_place: false,
        })
    }

    /// The entries that have not been written yet. The range is empty when the rewrite is complete.
    pub(super) fn missing(&self) -> Range<LogIndex> {
        self.log_tail.next_index()..self.old.end.next_index()
    }

    /// Writes the next entries to the new file. Blocks.
    ///
    /// # Errors
    /// [`Error::ChainMismatch`] or a similar error if the entries differ from the segment's, or an
    /// I/O error.
    pub(super) fn push(&mut self, entries: Vec<NewEntry>) -> Result<(), Error> {
        let (start, mut position) = (self.position, self.position);
        let mut run = Vec::with_capacity(entries.len());
        for entry in entries {
            if !self.missing().contains(&entry.position.index) {
                let reason = format!(
                    "entry {} is already written or outside the segment",
                    entry.position.index
                );
                return Err(Error::Refused { reason });
            }
            let body = Inspected::of(&entry)?;
            let Placed { header, batches } = self.log_tail.place(&entry, &body)?;
            self.log_tail = header.log_tail();
            let bytes = body.table.entry_bytes();
            let (table, body) = (body.table, entry.body);
            let cached = CachedEntry { header, batches, table, body, position, begins: false };
            let every = self.log.config.index_every_bytes;
            self.index.note(&cached.header, cached.max_timestamp(), position, every);
            position += bytes;
            run.push(cached);
        }
        // Each entry's header says how far the log was synced when it was written. We can claim
        // that all earlier entries were, because the whole file is synced before it is used.
        let Some(first) = run.first() else { return Ok(()) };
        let synced_end = first.header.position.index;
        let encoded = Encoded::of(&run, start, self.head.generation, synced_end);
        let written = encoded.write(&*self.file, start);
        let path = path(&self.old.segment, self.head.generation);
        written.map_err(Error::io("write segment", path))?;
        self.position = position;
        Ok(())
    }

    /// The offset after the segment's last record.
    pub(super) const fn end_offset(&self) -> Offset {
        self.old.end.next_offset
    }

    /// The current size of the new file.
    pub(super) const fn bytes(&self) -> u64 {
        self.position
    }

    /// The segment being replaced.
    pub(super) const fn segment(&self) -> &Arc<Segment> {
        &self.old.segment
    }

    /// Calls `prepare` under the maintenance lock, then replaces the old segment with the new one.
    /// Blocks.
    ///
    /// # Errors
    /// [`Error::Gone`] if the segment was purged or truncated, [`Error::Refused`] if entries are
    /// missing or differ from the original ones, or an I/O error.
    pub(super) fn finish(mut self, prepare: impl FnOnce() -> io::Result<()>) -> Result<(), Error> {
        let (log, Closed { segment, end, truncations }) = (Arc::clone(&self.log), self.old.clone());
        let failed = Error::io("replace segment", &segment.path);
        // Sync the new file before taking the maintenance lock: the sync is slow, and no other
        // thread uses this file yet.
        self.file.sync_all().map_err(failed)?;
        let _maintenance = lock(&log.maintenance_lock);
        log.alive()?;
        let first = segment.first_index();
        let is_closed = !log.state().is_last(&segment);
        if !log.contains_segment(&segment) || segment.truncations() != truncations || !is_closed {
            return Err(Error::Gone { index: first });
        }
        if self.log_tail != end {
            let reason = format!(
                "cannot replace segment {first}: the new entries differ from the original ones"
            );
            return Err(Error::Refused { reason });
        }
        prepare().map_err(Error::io("replace segment", &segment.path))?;
        self.switch().map_err(|err| log.poisoned_by(err))
    }

    /// Replaces the old segment with the new one: first in memory, where readers use the new file's
    /// open handle, and then on disk, by renaming the new file over the old one. The path always
    /// names a complete segment, and a crash before the rename leaves the old one.
    fn switch(&mut self) -> io::Result<()> {
        let (log, old) = (&self.log, &self.old.segment);
        let disk = &log.env.disk;
        let file = Some(Arc::clone(&self.file));
        let new = Segment::new(Arc::clone(disk), old.path.clone(), self.head, file, self.position);
        new.set_index(self.index.clone());
        let new = Arc::new(new);
        let freed = {
            let mut state = log.state();
            if old.has_checkpoint() {
                new.set_has_checkpoint();
            }
            let at = state.segment_of(old.first_index()).expect("the log holds the segment");
            state.segments[at] = Arc::clone(&new);
            // Mark the old segment as deleted under the lock. A reader that no longer finds it in
            // the log then gets `Error::Gone` and retries.
            old.kill();
            // Evict the segment's entries from the cache, where they may still have records that
            // compaction removed from the new file.
            state.evict(self.old.end.next_index())
        };
        log.config.cache.give_back(freed);
        disk.rename(&path(old, self.head.generation), &old.path)?;
        self.is_in_place = true;
        disk.sync_dir(&log.dir)?;
        new.close();
        // A flush job writes the new index file once there is disk space.
        log.state().unindexed.push_back(new);
        log.submit();
        Ok(())
    }
}

impl Drop for Rewrite {
    fn drop(&mut self) {
        if !self.is_in_place {
            let path = path(&self.old.segment, self.head.generation);
            // If the temporary file cannot be removed now, recovery removes it at the next startup.
            let _ = self.log.env.disk.remove_file(&path);
        }
    }
}

fn path(segment: &Segment, generation: u64) -> PathBuf {
    segment.path_with(&format!("{generation:016x}.{REWRITTEN}"))
}
