//! Looking up entries by Raft index.

use std::ops::Range;
use std::sync::Arc;

use tidelog_types::{LogIndex, LogPosition, Offset, canary};

use super::Log;
use super::env::Listener;
use crate::entry::{Body, Entry, Kind};
use crate::error::Error;
use crate::log_tail::LogTail;
use crate::segment::{CHUNK_BYTES, Scanned, Scanner, Segment, SegmentSlice};

/// The size of a read that looks only for entry headers.
const PEEK_BYTES: usize = 8 * 1024;

/// The maximum size of one read during a scan, however much the caller asks for.
pub(super) const CHUNK_BYTES_MAX: usize = 4 * 1024 * 1024;

/// How many times a lookup is attempted if its segment is purged or truncated concurrently. That is
/// rare, so the second attempt usually succeeds.
const GONE_ATTEMPTS_MAX: usize = 3;

impl Log {
    /// The state at the end of the log, including unflushed entries.
    #[must_use]
    pub fn log_tail(&self) -> LogTail {
        self.state().log_tail
    }

    /// Whether the log's last entry is at or after `index`. Always true for index 0, which callers
    /// pass when they require no particular index.
    #[must_use]
    pub fn has_reached(&self, index: LogIndex) -> bool {
        index == LogIndex::ZERO || self.log_tail().last.is_some_and(|last| last.index >= index)
    }

    /// The index of the first retained entry. For an empty log, it is the index of the next entry.
    #[must_use]
    pub fn first_index(&self) -> LogIndex {
        self.state().first_index()
    }

    /// The position of the last entry. For an empty log, it is that of the last purged entry.
    #[must_use]
    pub fn last(&self) -> Option<LogPosition> {
        self.log_tail().last
    }

    /// The position of the last purged entry, or `None` if the log starts at index 0.
    #[must_use]
    pub fn purged(&self) -> Option<LogPosition> {
        self.state().first_unreleased().head.log_tail.last
    }

    /// The log start offset: the first offset that is retained.
    #[must_use]
    pub fn log_start(&self) -> Offset {
        self.state().first().base_offset()
    }

    /// The first offset that has not been written, to a segment or to the journal.
    #[must_use]
    pub fn written_end(&self) -> Offset {
        self.state().written.next_offset
    }

    /// The first index that has not been synced.
    #[must_use]
    pub fn synced_end(&self) -> LogIndex {
        self.state().synced_end
    }

    /// Registers `listener` to be called after each flush that made progress.
    pub fn on_written(&self, listener: Listener) {
        self.state().listeners.push(listener);
    }

    /// The term and index of a retained entry or of the last purged entry. Returns `None` for any
    /// other index. May block.
    pub fn position_of(&self, index: LogIndex) -> Result<Option<LogPosition>, Error> {
        {
            let state = self.state();
            if let Some(at) = state.cached_at_index(index) {
                return Ok(Some(state.cached[at].header.position));
            }
            // If `index` is the entry just before a segment, that segment's header has its term, so
            // no disk read is needed.
            if let Some(at) = state.segment_of(index.next())
                && let Some(before) = state.segments[at].head.log_tail.last
                && before.index == index
            {
                return Ok(Some(before));
            }
            if index < state.first_index() || index >= state.written.next_index() {
                return Ok(None);
            }
        }
        let entry = self.retry_gone(|| self.find(index))?.1;
        Ok(Some(entry.envelope.header.position))
    }

    /// The term and index of a retained entry. Unlike [`Log::position_of`], this neither reads nor
    /// verifies the entry's body. May block.
    pub fn peek_position(&self, index: LogIndex) -> Result<LogPosition, Error> {
        if let Some(entry) =
            self.in_memory(index..index.next(), 0).and_then(|mut cached| cached.pop())
        {
            return Ok(entry.header.position);
        }
        self.retry_gone(|| {
            let (segment, scanner) = self.seek_before(index, PEEK_BYTES)?;
            let mut scanner = scanner.skipping_bodies();
            segment.skip_to(&mut scanner, index)?;
            let position = segment.peek(&mut scanner)?.position;
            if position.index == index { Ok(position) } else { Err(Error::Gone { index }) }
        })
    }

    fn seek_before(&self, index: LogIndex, chunk: usize) -> Result<(Arc<Segment>, Scanner), Error> {
        let segment = {
            let state = self.state();
            let first = state.first_index();
            let at = state.segment_of(index).ok_or(Error::Purged { index, first })?;
            Arc::clone(&state.segments[at])
        };
        self.touch(&segment);
        let scanner = segment.seek(chunk, |points| points.by_index(index))?;
        Ok((segment, scanner))
    }

    /// Reads an entry from disk, and returns it with its segment. Blocks.
    pub(super) fn find(&self, index: LogIndex) -> Result<(Arc<Segment>, Scanned), Error> {
        let (segment, mut scanner) = self.seek_before(index, CHUNK_BYTES)?;
        segment.skip_to(&mut scanner, index)?;
        match segment.next(&mut scanner)? {
            Some(entry) if entry.envelope.header.position.index == index => Ok((segment, entry)),
            _ => Err(Error::Gone { index }),
        }
    }

    /// Returns cached entries without blocking: at least one, and up to `bytes_max` bytes of
    /// bodies. Returns `None` if the first entry is not cached.
    #[must_use]
    pub fn in_memory(&self, range: Range<LogIndex>, bytes_max: usize) -> Option<Vec<Entry>> {
        let state = self.state();
        if range.start >= range.end || range.start < state.first_index() {
            return None;
        }
        let at = state.cached_at_index(range.start)?;
        let mut budget = ByteBudget(bytes_max);
        let wanted = state
            .cached
            .range(at..)
            .take_while(|cached| cached.header.position.index < range.end)
            .enumerate()
            .take_while(|(n, cached)| budget.take(cached.table.body_bytes() as usize) || *n == 0);
        Some(wanted.map(|(_, cached)| cached.entry()).collect())
    }

    /// Returns entries from the cache or from disk. Records on disk are verified but not kept in
    /// memory: their entries hold a reference from which the caller can load them later. May block.
    ///
    /// Returns at least one entry if the range has any, and up to `bytes_max` bytes of bodies.
    pub fn entries(&self, range: Range<LogIndex>, bytes_max: usize) -> Result<Vec<Entry>, Error> {
        self.collect(range, bytes_max, |segment, entry| match entry.envelope.header.kind {
            Kind::Records => Body::Slice(SegmentSlice::new(segment, entry)),
            // Entries without records have small bodies that the caller needs right away, so return
            // the bytes that were just read.
            _ => Body::Memory(entry.parts.clone()),
        })
    }

    /// Like [`Log::entries`], but returns all bodies in memory after one pass over the disk. May
    /// block.
    ///
    /// The returned bodies share the buffers that they were read into.
    pub fn load(&self, range: Range<LogIndex>, bytes_max: usize) -> Result<Vec<Entry>, Error> {
        self.collect(range, bytes_max, |_, entry| Body::Memory(entry.parts.clone()))
    }

    fn collect(
        &self,
        range: Range<LogIndex>,
        bytes_max: usize,
        body: impl Fn(&Arc<Segment>, &Scanned) -> Body,
    ) -> Result<Vec<Entry>, Error> {
        self.retry_gone(|| self.try_collect(range.clone(), bytes_max, &body))
    }

    /// Retries `attempt` if it fails because a segment was purged or truncated concurrently.
    pub(super) fn retry_gone<T>(
        &self,
        mut attempt: impl FnMut() -> Result<T, Error>,
    ) -> Result<T, Error> {
        for _ in 1..GONE_ATTEMPTS_MAX {
            match attempt() {
                Err(Error::Gone { .. }) => {}
                settled => return settled,
            }
        }
        attempt()
    }

    fn try_collect(
        &self,
        range: Range<LogIndex>,
        bytes_max: usize,
        body: &impl Fn(&Arc<Segment>, &Scanned) -> Body,
    ) -> Result<Vec<Entry>, Error> {
        if let Some(entries) = self.in_memory(range.clone(), bytes_max) {
            return Ok(entries);
        }
        let (segment, end) = {
            let state = self.state();
            let (index, first) = (range.start, state.first_index());
            let end = range.end.min(state.written.next_index());
            if index >= end {
                return Ok(Vec::new());
            }
            let at = state.segment_of(index).ok_or(Error::Purged { index, first })?;
            (Arc::clone(&state.segments[at]), end)
        };
        self.note_miss();
        let chunk = bytes_max.clamp(CHUNK_BYTES, CHUNK_BYTES_MAX);
        let mut scanner = segment.seek(chunk, |points| points.by_index(range.start))?;
        segment.skip_to(&mut scanner, range.start)?;
        let mut budget = ByteBudget(bytes_max);
        let mut entries = Vec::new();
        self.walk(segment, scanner, chunk, |segment, entry| {
            let header = entry.envelope.header;
            if header.position.index >= end || segment.is_merged() {
                return false;
            }
            if !budget.take(entry.envelope.table.body_bytes() as usize) && !entries.is_empty() {
                return false;
            }
            // Unlike cached batches, batches that are read from disk already have their base
            // offsets. The CRC in the entry's header has verified those offsets.
            let body = body(segment, &entry);
            let original = entry.envelope.table.original;
            entries.push(Entry { header, batches: entry.batches, body, original });
            header.position.index.next() < end
        })?;
        if entries.is_empty() {
            return Err(Error::Gone { index: range.start });
        }
        Ok(entries)
    }

    /// Calls `each` for every entry from the scanner's position on, until `each` returns `false`.
    /// The scan continues into later segments. It fails if an entry does not directly follow the
    /// previous one.
    pub(super) fn walk(
        &self,
        segment: Arc<Segment>,
        mut scanner: Scanner,
        chunk: usize,
        mut each: impl FnMut(&Arc<Segment>, Scanned) -> bool,
    ) -> Result<(), Error> {
        let each = |segment: &Arc<Segment>, entry| each(segment, entry).then_some(usize::MAX);
        self.walk_while_room(segment, &mut scanner, chunk, each)
    }

    /// Like [`Log::walk`], but `each` returns for how many more bytes it has room, or `None` to stop.
    /// The scan also stops before it would read a larger entry.
    pub(super) fn walk_while_room(
        &self,
        mut segment: Arc<Segment>,
        scanner: &mut Scanner,
        chunk: usize,
        mut each: impl FnMut(&Arc<Segment>, Scanned) -> Option<usize>,
    ) -> Result<(), Error> {
        let mut log_tail: Option<LogTail> = None;
        loop {
            self.touch(&segment);
            let mut next = None;
            loop {
                while let Some(entry) = segment.next(scanner)? {
                    if log_tail.is_some_and(|log_tail| !entry.follows(&log_tail)) {
                        return Err(segment.gap_error(scanner, entry.position));
                    }
                    log_tail = Some(entry.envelope.header.log_tail());
                    if each(&segment, entry).is_none_or(|room| scanner.has_unread_above(room)) {
                        return Ok(());
                    }
                }
                if next.is_some() {
                    break;
                }
                next = self.segment_after(&segment);
                // The segment may have grown since the scan began. Read the rest before moving on.
                scanner.extend(segment.stored_end());
                if next.is_none() {
                    return Ok(());
                }
            }
            let Some(next) = next else { return Ok(()) };
            // A merged segment may have no entries.
            let end = log_tail.or(segment.is_merged().then_some(segment.head.log_tail));
            if end.is_some_and(|end| !segment.head.leads_to(end, next.head.log_tail)) {
                return Err(segment.gap_error(scanner, segment.end()));
            }
            log_tail = Some(next.head.log_tail);
            scanner.continue_with(next.scan(chunk)?);
            if canary!(RollSkipsOne)
                && let Some(skipped) = next.next(scanner)?
            {
                log_tail = Some(skipped.envelope.header.log_tail());
            }
            segment = next;
        }
    }

    fn segment_after(&self, segment: &Segment) -> Option<Arc<Segment>> {
        let state = self.state();
        let behind = state.segments.partition_point(|s| s.first_index() <= segment.first_index());
        state.segments.get(behind).cloned()
    }
}

/// How many more bytes a read may return before it reaches its size limit.
pub(super) struct ByteBudget(pub(super) usize);

impl ByteBudget {
    /// Subtracts `bytes` and returns whether they fit. If they don't, the budget is exhausted.
    pub(super) fn take(&mut self, bytes: usize) -> bool {
        match self.0.checked_sub(bytes) {
            Some(left) => {
                self.0 = left;
                true
            }
            None => {
                self.0 = 0;
                false
            }
        }
    }
}
