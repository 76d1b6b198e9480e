//! Scrubbing: rereads and verifies a whole log to find silent corruption.
//!
//! A scrub reads the device, because intact pages in the page cache would hide corruption below them.

use std::ops::Range;
use std::sync::Arc;

use tidelog_types::{LogIndex, with_sources};

use super::{Log, lock};
use crate::disk::Route;
use crate::error::Error;
use crate::log_tail::LogTail;
use crate::segment::{Head, Scanner, Segment};

/// Corruption that a scrub found in one segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Damage {
    /// The first index of the segment.
    pub segment: LogIndex,
    /// Which of the segment's files is corrupt.
    pub place: DamagedFile,
    /// Whether this is the active segment, which cannot be repaired in place while it is active.
    pub is_last: bool,
    /// A description of the problem and its location.
    pub reason: String,
}

/// Which file of a segment is corrupt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DamagedFile {
    /// The segment file itself. Repair it with [`Log::repair_segment`].
    Entries,
    /// The checkpoint of a segment other than the first. Remove it with [`Log::remove_checkpoint`].
    Start,
    /// The checkpoint of the first segment, which cannot be recreated locally.
    FirstStart,
}

/// The result of one step of a scrub.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Scrubbed {
    /// This many bytes were read and are valid.
    Clean(u64),
    /// Corruption was found. The scrub can continue.
    Damaged(Damage),
    /// The padding between entries was corrupt, and has been overwritten with zeros. The string
    /// describes the corruption in one line.
    Blanked(String),
    /// The scrub has finished.
    Over,
}

/// One scrub pass over the segments that a log has when the pass begins.
#[derive(Debug)]
pub struct Scrub {
    log: Arc<Log>,
    /// The next segment to scrub starts at or after this index.
    from: LogIndex,
    /// The end of the range to check: segments that start at or after this index are skipped.
    to: LogIndex,
    scan: Option<Scan>,
}

#[derive(Debug)]
struct Scan {
    segment: Arc<Segment>,
    scanner: Scanner,
    route: Route,
    log_tail: LogTail,
    /// The state that the log must be in after this segment's last entry, as recorded in the next
    /// segment's header. `None` for the active segment.
    end: Option<LogTail>,
    /// The byte ranges of padding between entries that should be all zeros but are not.
    bad_padding: Vec<Range<u64>>,
}

impl Log {
    /// Returns the first index of the active segment if its file does not exist. The log may be
    /// replacing it, so confirm the loss with a [`Scrub`]. Blocks.
    #[must_use]
    pub fn missing_active_segment(&self) -> Option<LogIndex> {
        let segment = Arc::clone(self.state().last());
        matches!(self.env.disk.exists(&segment.path), Ok(false)).then(|| segment.first_index())
    }

    /// Fails the log if the file of its active segment does not exist. Writes to that file would still
    /// succeed, but no restart could find them. Blocks.
    pub fn fail_without_active_segment(&self) {
        if let Some(segment) = self.missing_active_segment() {
            let message = format!("the file of the active segment {segment} was deleted");
            self.poison(std::io::Error::other(message));
        }
    }
}

impl Scrub {
    /// Starts a scrub of the whole log.
    #[must_use]
    pub const fn new(log: Arc<Log>) -> Self {
        Self { log, from: LogIndex::ZERO, to: LogIndex(u64::MAX), scan: None }
    }

    /// Starts a scrub of only the segment whose first index is `first`.
    #[must_use]
    pub fn of_segment(log: Arc<Log>, first: LogIndex) -> Self {
        Self { log, from: first, to: first.next(), scan: None }
    }

    /// Continues the scrub, verifying about `bytes` bytes of the log. Blocks.
    ///
    /// # Errors
    /// An I/O error that is not corruption, or the log is closed.
    pub fn step(&mut self, bytes: usize) -> Result<Scrubbed, Error> {
        // Stop if the log was closed. Another `Log` may have reopened and changed its files.
        self.log.alive()?;
        let Some(mut scan) = self.scan.take() else { return self.begin(bytes) };
        let found = scan.read(bytes as u64);
        // Discard the result if the segment was truncated or deleted during the read. The next step
        // scrubs this segment again from its start, or moves on if it was deleted.
        if scan.segment.check_unchanged(&scan.scanner).is_err() {
            self.from = scan.segment.first_index();
            return Ok(Scrubbed::Clean(0));
        }
        match found {
            Ok((read, is_over)) => {
                let bad_padding = std::mem::take(&mut scan.bad_padding);
                let zeroed = self.log.zero_padding(&scan, &bad_padding)?;
                if is_over {
                    self.log.keep_indexed(&scan.segment);
                    self.scan = scan.again_through_page_cache(bytes)?;
                } else {
                    self.scan = Some(scan);
                }
                Ok(zeroed.map_or(Scrubbed::Clean(read), Scrubbed::Blanked))
            }
            Err(err) if err.is_damage() => {
                Ok(self.damaged(&scan.segment, DamagedFile::Entries, with_sources(&err)))
            }
            Err(err) => Err(err),
        }
    }

    /// Starts on the next segment by verifying its header and its checkpoint.
    fn begin(&mut self, chunk: usize) -> Result<Scrubbed, Error> {
        // Leave newer segments to the next pass. If the log grew faster than the scrub reads, the
        // pass would never end, and the broker's other logs would never be scrubbed.
        self.to = self.to.min(self.log.state().last().first_index().next());
        let next = self.log.segment_at_or_after(self.from);
        let Some((segment, end)) = next.filter(|(next, _)| next.first_index() < self.to) else {
            return Ok(Scrubbed::Over);
        };
        self.from = segment.first_index().next();
        // The next cleaning verifies the checkpoint's backup.
        self.log.state().backed_up.retain(|index| *index != segment.first_index());
        let mut found = self.inspect(&segment, chunk);
        if !matches!(found, Ok((Some(_), true))) {
            // The files may be in the middle of a deletion or a replacement, which is not damage.
            let _maintenance = lock(&self.log.maintenance_lock);
            self.log.alive()?;
            if !self.log.contains_segment(&segment) {
                return Ok(Scrubbed::Clean(0));
            }
            found = self.inspect(&segment, chunk);
        }
        let (scanner, checkpoint_is_valid) = found?;
        let path = segment.path.display();
        let Some(scanner) = scanner else {
            let reason = format!("{path}: the file is missing, or its header is corrupt");
            return Ok(self.damaged(&segment, DamagedFile::Entries, reason));
        };
        let (log_tail, bad_padding) = (segment.head.log_tail, Vec::new());
        let route = Route::Direct;
        let scan =
            Scan { log_tail, scanner, route, segment: Arc::clone(&segment), end, bad_padding };
        // Store the scan before reporting a corrupt checkpoint, so that the next step still
        // verifies the segment's entries.
        self.scan = Some(scan);
        if !checkpoint_is_valid {
            let is_first = self.log.state().starts_from(segment.first_index());
            let place = if is_first { DamagedFile::FirstStart } else { DamagedFile::Start };
            return Ok(self.damaged(
                &segment,
                place,
                format!("{path}: checkpoint is corrupt or missing"),
            ));
        }
        Ok(Scrubbed::Clean(Head::BYTES as u64))
    }

    /// Returns a scanner if the segment's header is valid, and whether its checkpoint is.
    fn inspect(&self, segment: &Segment, chunk: usize) -> Result<(Option<Scanner>, bool), Error> {
        let scanner = segment.scan_if_exists(chunk, Route::Direct)?;
        let head_is_valid = match segment.head_is_valid() {
            Err(err) if err.is_damage() => false,
            is_valid => is_valid?,
        };
        Ok((scanner.filter(|_| head_is_valid), self.checkpoint_is_valid(segment)?))
    }

    fn checkpoint_is_valid(&self, segment: &Segment) -> Result<bool, Error> {
        if !segment.has_checkpoint() || segment.first_index() == LogIndex::ZERO {
            return Ok(true);
        }
        match self.log.read_checkpoint(segment.first_index(), Route::Direct) {
            Ok(checkpoint) => Ok(checkpoint.frontier == segment.head.log_tail),
            Err(err) if err.is_damage() => Ok(false),
            Err(Error::Gone { .. }) => Ok(true),
            Err(err) => Err(err),
        }
    }

    fn damaged(&self, segment: &Arc<Segment>, place: DamagedFile, reason: String) -> Scrubbed {
        let is_last = self.log.state().is_last(segment);
        Scrubbed::Damaged(Damage { segment: segment.first_index(), place, is_last, reason })
    }
}

impl Scan {
    /// If the device is intact although a reader has found corruption, the page cache may hold the
    /// result of a bad read. Returns a scan that sees what that reader saw.
    fn again_through_page_cache(self, chunk: usize) -> Result<Option<Self>, Error> {
        if self.route == Route::PageCache || !self.segment.has_shown_damage() {
            return Ok(None);
        }
        let (route, log_tail) = (Route::PageCache, self.segment.head.log_tail);
        let scanner = self.segment.scan_if_exists(chunk, route)?;
        let since = |scanner: Scanner| scanner.since(self.scanner.truncations());
        Ok(scanner.map(since).map(|scanner| Self { scanner, route, log_tail, ..self }))
    }

    /// Verifies about `bytes` bytes. Returns the number read, and whether the segment is finished.
    fn read(&mut self, bytes: u64) -> Result<(u64, bool), Error> {
        let mut read = 0;
        while read < bytes {
            let Some(entry) = self.segment.next(&mut self.scanner)? else {
                if self.end.is_some_and(|end| !self.segment.head.leads_to(self.log_tail, end)) {
                    let reason = "segment does not end where the next one begins".to_owned();
                    return Err(self.segment.corrupt(self.segment.end(), reason));
                }
                return Ok((read, true));
            };
            if !entry.follows(&self.log_tail) {
                return Err(self.segment.gap_error(&self.scanner, entry.position));
            }
            self.log_tail = entry.envelope.header.log_tail();
            self.bad_padding.extend(entry.bad_padding);
            read += entry.end - entry.position;
        }
        Ok((read, false))
    }
}

impl Log {
    /// The first segment that starts at or after `from`. If it is closed, also returns the state of
    /// the log at its end.
    pub(super) fn segment_at_or_after(
        &self,
        from: LogIndex,
    ) -> Option<(Arc<Segment>, Option<LogTail>)> {
        let state = self.state();
        let at = state.segments.partition_point(|segment| segment.first_index() < from);
        let segment = state.segments.get(at)?;
        let end = state.segments.get(at + 1).map(|next| next.head.log_tail);
        Some((Arc::clone(segment), end))
    }

    /// Overwrites the corrupt padding that a scan found between entries with zeros. Returns a
    /// one-line description of the corruption, or `None` if nothing was overwritten.
    fn zero_padding(
        &self,
        scan: &Scan,
        bad_padding: &[Range<u64>],
    ) -> Result<Option<String>, Error> {
        let Some(first) = bad_padding.first() else { return Ok(None) };
        let segment = &scan.segment;
        let _maintenance = lock(&self.maintenance_lock);
        self.alive()?;
        // Write no zeros if the segment was purged, truncated or rewritten since the scan. The byte
        // ranges that were padding may hold other data by now.
        if segment.check_unchanged(&scan.scanner).is_err() {
            return Ok(None);
        }
        segment
            .zero_padding(bad_padding)
            .map_err(Error::io("repair the padding between entries in", &segment.path))?;
        let (path, places) = (segment.path.display(), bad_padding.len());
        Ok(Some(format!(
            "{path}: corrupt padding in {places} places, first at byte {}",
            first.start
        )))
    }

    /// Schedules a rewrite of a closed segment's index file if it is missing or corrupt. Without
    /// the file, readers must scan the segment to rebuild the index.
    fn keep_indexed(&self, segment: &Arc<Segment>) {
        if self.state().awaits_index(segment) {
            return;
        }
        // Ignore errors from reading the index file: they affect no entry, and a reader that needs
        // the index reports them.
        let is_whole = segment.stored_index().map_or(true, |stored| stored.is_some());
        if !is_whole && segment.with_index(|_| ()).is_ok() {
            self.state().unindexed.push_back(Arc::clone(segment));
            self.submit();
        }
    }

    /// Whether the segment is still part of the log.
    pub(super) fn contains_segment(&self, segment: &Arc<Segment>) -> bool {
        self.state().segments.iter().any(|held| Arc::ptr_eq(held, segment))
    }
}
