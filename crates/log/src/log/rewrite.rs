//! Rewrites a closed segment into a new file that then replaces it. Compaction and repair use this.
//!
//! The new file must hold the same entries as the old one. To verify that, the running checksum at
//! the end of the new file is compared with the one in the next segment's header. The new file gets
//! a new random id (its generation), so the old index file cannot be mistaken for an index of the
//! new file.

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

/// The extension of the temporary file into which a segment is rewritten. The full name is `<first
/// index>.<generation>.rewritten`, where the generation is a random number. Concurrent rewrites of
/// one segment therefore use different files, but only one of them can finish.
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

/// A closed segment, as it was when it was looked up. Truncating the log may since have made it the
/// active segment again.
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
        // Each entry's on-disk header records how far the log was synced when the entry was
        // written. Record everything before this group of entries as synced. That will be true by
        // the time it matters, because the new file is synced before it replaces the old one.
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

    /// Replaces the old segment with the new one, first in memory and then on disk. Readers can use
    /// the new file at once, because it is already open. On disk, the new file is renamed over the
    /// old one, so a crash leaves either the complete old segment or the complete new one.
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
            // Mark the old segment as deleted before unlocking the log's state. A reader that is
            // still using that segment then gets `Error::Gone`, and retries with the new one.
            old.kill();
            // Evict the segment's entries from the cache. The cached copies may still hold records
            // that compaction has removed from the new file.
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
