//! Reading records, by offset and by time.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use tidelog_types::batch::{Info, SharedBatch, newest_in_batch, record_at};
use tidelog_types::{Offset, Timestamp};

use super::Log;
use super::coalesce::Selection;
use super::env::Read;
use super::lookup::CHUNK_BYTES_MAX;
use super::state::{CachedEntry, State};
use crate::disk::Source;
use crate::error::Error;
use crate::segment::{CHUNK_BYTES, FileRead, Segment};

/// Whether a read also prefetches the following bytes of the segment into the page cache.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadAhead {
    /// Prefetch, so that a sequential reader rarely waits for the disk.
    On,
    /// Read only what is asked for. A throttled consumer would otherwise exceed its disk rate.
    Off,
}

impl Log {
    /// Reads whole batches from offset `from` up to `until` or [`Log::written_end`]. May block.
    ///
    /// Returns at least one batch if there is any, and up to `bytes_max` bytes. The first batch may
    /// start before `from`. Consecutive batches without records are returned as one, and the
    /// first batch with records after them may exceed `bytes_max` too. A read from a file may end
    /// early at the start or the end of a large entry.
    pub fn read(&self, from: Offset, until: Offset, bytes_max: usize) -> Result<Read, Error> {
        self.read_shared(from, until, bytes_max).map(|batches| Read::copied(batches, from))
    }

    /// Like [`Log::read`], but the batches have their append times, and cached ones are not copied.
    pub fn read_shared(
        &self,
        from: Offset,
        until: Offset,
        bytes_max: usize,
    ) -> Result<Vec<SharedBatch>, Error> {
        Ok(self.read_traced(from, until, bytes_max, ReadAhead::On)?.0)
    }

    /// Like [`Log::read_shared`], and tells whether the read needed the disk.
    pub fn read_traced(
        &self,
        from: Offset,
        until: Offset,
        bytes_max: usize,
        read_ahead: ReadAhead,
    ) -> Result<(Vec<SharedBatch>, Source), Error> {
        self.retry_gone(|| self.try_read(from, until, bytes_max, read_ahead))
    }

    /// Returns batches that share their bytes with the cache, and never blocks. Returns `None` if
    /// `from` is not cached or there is nothing to read.
    #[must_use]
    pub fn share_cached(
        &self,
        from: Offset,
        until: Offset,
        bytes_max: usize,
    ) -> Option<Vec<SharedBatch>> {
        let state = self.state();
        let readable = state.first().base_offset()..until.min(state.written.next_offset);
        let end = readable.contains(&from).then_some(readable.end)?;
        state.batches_from(from, end, bytes_max)
    }

    /// Whether the record at `offset` is in memory. Never blocks.
    #[must_use]
    pub fn is_in_memory(&self, offset: Offset) -> bool {
        let state = self.state();
        state.cached_at_offset(offset).is_some() || state.reread.batches_from(offset).is_some()
    }

    fn try_read(
        &self,
        from: Offset,
        until: Offset,
        bytes_max: usize,
        read_ahead: ReadAhead,
    ) -> Result<(Vec<SharedBatch>, Source), Error> {
        let (end, segment, epoch) = {
            let state = self.state();
            let written_end = state.written.next_offset;
            let log_start = state.first().base_offset();
            if from < log_start || from > written_end {
                return Err(Error::OutOfRange { offset: from, log_start, written_end });
            }
            let end = until.min(written_end);
            if from >= end {
                return Ok((Vec::new(), Source::Cache));
            } else if let Some(batches) = state.batches_from(from, end, bytes_max) {
                return Ok((batches, Source::Cache));
            }
            (end, state.segment_from(from), state.reread.epoch)
        };
        self.note_miss();
        let read = match self.read_partial(&segment, from..end, bytes_max) {
            Some(read) => read,
            None => self.read_entries(&segment, from..end, bytes_max)?,
        };
        // A smaller read looks up single records, so no next read follows.
        if bytes_max >= CHUNK_BYTES {
            self.cache_read(&read, epoch);
            if read_ahead == ReadAhead::On {
                segment.read_ahead(read.bytes, read.source);
            }
        }
        Ok((read.batches, read.source))
    }

    /// Reads within one large entry, if only a part of it is wanted and that part has records.
    fn read_partial(
        &self,
        segment: &Arc<Segment>,
        offsets: Range<Offset>,
        bytes_max: usize,
    ) -> Option<FileRead> {
        let read = segment.read_partial(offsets.start, bytes_max)?;
        self.touch(segment);
        let mut selection = Selection::new(offsets, bytes_max);
        for batch in read.batches {
            if !selection.offer(batch) {
                break;
            }
        }
        let batches = selection.finish();
        batches.iter().any(SharedBatch::has_records).then_some(FileRead { batches, ..read })
    }

    fn read_entries(
        &self,
        segment: &Arc<Segment>,
        offsets: Range<Offset>,
        bytes_max: usize,
    ) -> Result<FileRead, Error> {
        let chunk = bytes_max.clamp(CHUNK_BYTES, CHUNK_BYTES_MAX);
        let mut end = 0;
        let scanner = segment.seek(chunk, |points| {
            let (bytes, every_bytes) = (bytes_max.min(chunk), self.config.index_every_bytes);
            let start = points.by_offset(offsets.start);
            end = points.end_of_read(start, bytes, every_bytes, segment.end());
            start
        })?;
        let start = scanner.position();
        let mut scanner = scanner.for_consumer(end);
        let mut selection = Selection::new(offsets, bytes_max);
        self.walk_while_room(Arc::clone(segment), &mut scanner, chunk, |_, entry| {
            let is_open = entry.into_batches().all(|batch| selection.offer(batch));
            selection.room().filter(|_| is_open)
        })?;
        let bytes = start..end.max(scanner.position());
        let (buffer_bytes, source) = (scanner.read_bytes(), scanner.source());
        Ok(FileRead { batches: selection.finish(), bytes, buffer_bytes, source })
    }

    /// The time at which the leader appended the record at `offset`. Returns `None` if the offset
    /// is at or above `until` or [`Log::written_end`]. May block.
    pub fn append_time_at(
        &self,
        offset: Offset,
        until: Offset,
    ) -> Result<Option<Timestamp>, Error> {
        self.retry_gone(|| self.try_append_time_at(offset, until))
    }

    fn try_append_time_at(
        &self,
        offset: Offset,
        until: Offset,
    ) -> Result<Option<Timestamp>, Error> {
        let segment = {
            let state = self.state();
            let written_end = state.written.next_offset;
            let log_start = state.first().base_offset();
            if offset < log_start {
                return Err(Error::OutOfRange { offset, log_start, written_end });
            }
            if offset >= until.min(written_end) {
                return Ok(None);
            } else if let Some(at) = state.cached_at_offset(offset) {
                return Ok(Some(state.cached[at].header.append_time));
            }
            state.segment_from(offset)
        };
        let scanner = segment.seek(CHUNK_BYTES, |points| points.by_offset(offset))?;
        let mut found = None;
        self.walk(segment, scanner, CHUNK_BYTES, |_, entry| {
            let header = &entry.envelope.header;
            let here = header.log_tail().next_offset > offset;
            found = here.then_some(header.append_time);
            !here
        })?;
        Ok(found)
    }

    /// Finds the first record in `within` whose timestamp is at least `timestamp`, and returns its
    /// offset and timestamp. For a batch that decompresses to more than 16 MiB, it returns the
    /// batch's first offset and max timestamp. Blocks.
    pub fn offset_at(
        &self,
        timestamp: Timestamp,
        within: Range<Offset>,
    ) -> Result<Option<(Offset, Timestamp)>, Error> {
        self.retry_gone(|| self.try_offset_at(timestamp, within.clone()))
    }

    fn try_offset_at(
        &self,
        timestamp: Timestamp,
        within: Range<Offset>,
    ) -> Result<Option<(Offset, Timestamp)>, Error> {
        // Take the late entries first, because they may be stored and evicted after the scan.
        let (segments, late, end) = {
            let state = self.state();
            (state.segments.clone(), state.late(), within.end.min(state.written.next_offset))
        };
        let mut from = None;
        for segment in segments {
            if segment.newest()?.is_some_and(|newest| newest >= timestamp) {
                from = Some(segment);
                break;
            }
        }
        let Some(segment) = from else { return Ok(None) };
        let scanner = segment.seek(CHUNK_BYTES, |points| points.by_timestamp(timestamp))?;
        let mut found = None;
        // Searches the batches of one entry, and returns whether the search continues.
        let mut search = |batches: &[Info], parts: &[Bytes]| {
            batches.iter().zip(parts).all(|(info, bytes)| {
                let is_within = info.next_offset() <= end;
                let is_candidate = is_within && info.next_offset() > within.start;
                if is_candidate && found.is_none() && newest_in_batch(info, bytes) >= timestamp {
                    found = record_at(info, bytes, timestamp, within.start);
                }
                is_within && found.is_none()
            })
        };
        self.walk(segment, scanner, CHUNK_BYTES, |_, entry| {
            entry.envelope.header.void || search(&entry.batches, &entry.parts)
        })?;
        late.iter().all(|cached| {
            let parts = Vec::from_iter(cached.shared_batches().map(SharedBatch::into_bytes));
            search(&cached.batches, &parts)
        });
        Ok(found)
    }
}

impl State {
    /// The position in the cache of the entry that holds `offset`.
    fn cached_at_offset(&self, offset: Offset) -> Option<usize> {
        let at = self.cached.partition_point(|cached| cached.header.next_offset() <= offset);
        // If the first cached entry starts after `offset`, the record has been evicted.
        self.cached.get(at).filter(|cached| cached.header.base_offset <= offset).map(|_| at)
    }

    /// The cached batches from offset `from` up to `end`, or `None` if `from` is not cached.
    fn batches_from(
        &self,
        from: Offset,
        end: Offset,
        bytes_max: usize,
    ) -> Option<Vec<SharedBatch>> {
        let mut selection = Selection::new(from..end, bytes_max);
        match self.cached_at_offset(from) {
            Some(at) => {
                let mut batches = self.cached.range(at..).flat_map(CachedEntry::shared_batches);
                batches.all(|batch| selection.offer(batch))
            }
            None => {
                self.reread.batches_from(from)?.iter().all(|batch| selection.offer(batch.clone()))
            }
        };
        Some(selection.finish())
    }

    /// The segment that holds offset `from`. A segment without records has the same base offset as
    /// the next one, so this picks the last segment whose base offset is at most `from`.
    fn segment_from(&self, from: Offset) -> Arc<Segment> {
        let behind = self.segments.partition_point(|s| s.base_offset() <= from);
        Arc::clone(&self.segments[behind.saturating_sub(1)])
    }
}

impl Read {
    /// Builds the result of a read that started at offset `from` and found `batches`. Each batch
    /// becomes one contiguous buffer, which may require copying it.
    #[must_use]
    pub fn copied(batches: Vec<SharedBatch>, from: Offset) -> Self {
        let next = batches.last().map_or(from, SharedBatch::next_offset);
        Self { batches: batches.into_iter().map(SharedBatch::into_bytes).collect(), next }
    }
}
