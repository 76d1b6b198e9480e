//! Reading a segment's entries sequentially, in large chunks.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use smallvec::SmallVec;
use tidelog_types::batch::{CRC_FROM, Info, SharedBatch};
use tidelog_types::{LogIndex, Timestamp};

use super::newest_in_batch;
use crate::disk::{self, File, Source};
use crate::entry::Kind;
use crate::envelope::{self, ALIGN, ENVELOPE_BYTES_MIN, Envelope, Extent, Flaw};
use crate::log_tail::LogTail;

/// An entry read from a segment, with all its CRCs verified.
#[derive(Clone, Debug)]
pub(crate) struct Scanned {
    /// The byte position at which the entry starts in its segment file.
    pub(crate) position: u64,
    /// The byte position of the next entry.
    pub(crate) end: u64,
    pub(crate) envelope: Envelope,
    /// The entry's body, as slices of the chunk that was read.
    pub(crate) parts: SmallVec<Bytes, 1>,
    /// How many times the segment had been truncated when the scan began.
    pub(crate) truncations: usize,
    /// The headers of the entry's batches.
    pub(crate) batches: SmallVec<Info, 1>,
    /// The byte range of the entry's padding, if it is not all zeros. No checksum covers padding,
    /// so this does not invalidate the entry. A scrub zeroes it again.
    pub(crate) bad_padding: Option<Range<u64>>,
}

impl Scanned {
    /// Whether this entry directly follows a log that ends at `log_tail`: its index, base offset
    /// and running checksum must all continue from there.
    pub(crate) fn follows(&self, log_tail: &LogTail) -> bool {
        let header = &self.envelope.header;
        header.position.index == log_tail.next_index()
            && header.base_offset == log_tail.next_offset
            && header.chain == envelope::chain(log_tail.chain, header, &self.envelope.table)
    }

    /// The entry's batches, if they take offsets.
    pub(crate) fn into_batches(self) -> impl Iterator<Item = SharedBatch> {
        let header = self.envelope.header;
        let batches = self.parts.into_iter().filter(move |_| header.offsets_taken > 0);
        batches.map(move |bytes| SharedBatch::stamped(bytes).appended_at(header.append_time))
    }

    /// The newest record timestamp in the entry.
    pub(crate) fn max_timestamp(&self) -> Option<Timestamp> {
        if self.envelope.header.void {
            return None;
        }
        self.batches.iter().zip(&self.parts).map(|(info, part)| newest_in_batch(info, part)).max()
    }
}

/// Why a scan stopped.
#[derive(Debug)]
pub(crate) enum ScanError {
    /// The bytes at this position are not a valid entry.
    Flaw(u64, Flaw),
    /// A read failed.
    Io(io::Error),
}

/// Iterates over the entries of a segment file.
#[derive(Debug)]
pub(crate) struct Scanner {
    file: Arc<dyn File>,
    generation: u64,
    position: u64,
    end: u64,
    /// The size of the next read. It doubles up to `chunk_bytes`, so that short scans stay cheap.
    next_bytes: usize,
    chunk_bytes: usize,
    chunk: Bytes,
    chunk_position: u64,
    truncations: usize,
    skips_bodies: bool,
    /// Where the reads so far have found their bytes, if the caller wants to know.
    source: Option<Source>,
    /// The total size of the reads so far.
    read_bytes: u64,
}

impl Scanner {
    pub(crate) fn new(
        file: Arc<dyn File>,
        generation: u64,
        position: u64,
        end: u64,
        chunk_bytes: usize,
    ) -> Self {
        let chunk = Bytes::new();
        let chunk_position = position;
        let next_bytes = chunk_bytes.min(super::CHUNK_BYTES);
        Self {
            file,
            generation,
            position,
            end,
            next_bytes,
            chunk_bytes,
            chunk,
            chunk_position,
            truncations: 0,
            skips_bodies: false,
            source: None,
            read_bytes: 0,
        }
    }

    /// A scan from the same position that takes its entries from `bytes`, which belong at `start`.
    pub(crate) fn over(&self, start: u64, bytes: Bytes) -> Self {
        let end = start + bytes.len() as u64;
        let scanner = Self::new(Arc::clone(&self.file), self.generation, self.position, end, 0);
        Self { chunk: bytes, chunk_position: start, ..scanner }
    }

    /// Continues the scan at a later `position`.
    pub(crate) const fn advance_to(&mut self, position: u64) {
        self.position = position;
    }

    /// Makes the scan's first read end at byte position `end`, and keeps later reads small. The scan
    /// also notes its [`Scanner::source`].
    pub(crate) const fn for_consumer(mut self, end: u64) -> Self {
        self.next_bytes = end.saturating_sub(self.position) as usize;
        self.chunk_bytes = super::CHUNK_BYTES;
        self.source = Some(Source::Cache);
        self
    }

    /// Continues with `next`, which scans the following segment.
    pub(crate) fn continue_with(&mut self, next: Self) {
        *self = Self { source: self.source, read_bytes: self.read_bytes, ..next };
    }

    /// Where the scan has found its bytes.
    pub(crate) fn source(&self) -> Source {
        self.source.unwrap_or(Source::Disk)
    }

    /// The total size of the buffers that the scan has read into.
    pub(crate) const fn read_bytes(&self) -> u64 {
        self.read_bytes
    }

    /// Whether the next entry has a body of more than `bytes_max` bytes that is not read yet.
    pub(crate) fn has_unread_above(&mut self, bytes_max: usize) -> bool {
        if self.position >= self.end || bytes_max == usize::MAX {
            return false;
        }
        // The size is not verified yet. If it is wrong, the read that starts here reports that.
        self.extent().is_ok_and(|extent| {
            let read_end = self.chunk_position + self.chunk.len() as u64;
            extent.body_bytes > bytes_max && self.position + extent.padded() > read_end
        })
    }

    /// Makes the scan read only the headers of the large entries that it skips or peeks at.
    pub(crate) const fn skipping_bodies(mut self) -> Self {
        self.skips_bodies = true;
        self
    }

    /// Records how many times the segment has been truncated so far, so that a truncation during
    /// this scan can be detected.
    pub(crate) const fn since(mut self, truncations: usize) -> Self {
        self.truncations = truncations;
        self
    }

    /// Extends the scan to `end`, after the file has grown.
    pub(crate) const fn extend(&mut self, end: u64) {
        self.end = end;
    }

    pub(crate) const fn truncations(&self) -> usize {
        self.truncations
    }

    /// The byte position of the next entry.
    pub(crate) const fn position(&self) -> u64 {
        self.position
    }

    /// Advances past the entry at the current position, whose verified size is `extent`.
    pub(super) const fn skip(&mut self, extent: Extent) {
        self.position += extent.padded();
    }

    /// Advances to the entry `index`. Corruption in the skipped entries is ignored, because the
    /// caller does not need them.
    pub(crate) fn skip_to(&mut self, index: LogIndex) -> Result<(), ScanError> {
        while self.position < self.end {
            match self.envelope() {
                Ok((envelope, _)) if envelope.header.position.index >= index => break,
                Ok((_, extent)) => self.skip(extent),
                Err(ScanError::Flaw(position, flaw)) => {
                    let is_wanted = |found: &Envelope| found.header.position.index == index;
                    let found = self.skip_corruption(is_wanted).map_err(ScanError::Io)?;
                    found.ok_or(ScanError::Flaw(position, flaw))?;
                    break;
                }
                Err(err) => return Err(err),
            }
        }
        Ok(())
    }

    /// Skips the corruption at the current position, up to the first valid entry header that
    /// `wanted` accepts. Returns the new position, or `None` without moving if there is no such
    /// header.
    pub(crate) fn skip_corruption(
        &mut self,
        wanted: impl Fn(&Envelope) -> bool,
    ) -> io::Result<Option<u64>> {
        let found = find(&*self.file, self.generation, self.position + ALIGN, self.end, wanted)?;
        Ok(found.map(|(position, _)| position).inspect(|position| self.position = *position))
    }

    /// Reads and verifies the envelope at the current position.
    pub(super) fn envelope(&mut self) -> Result<(Envelope, Extent), ScanError> {
        self.envelope_with_bytes().map(|(envelope, extent, _)| (envelope, extent))
    }

    /// Also returns the entry's bytes, of which only those that the envelope's CRC covers are verified.
    pub(super) fn envelope_with_bytes(&mut self) -> Result<(Envelope, Extent, Bytes), ScanError> {
        let extent = self.extent()?;
        let is_sparse = self.skips_bodies && extent.bytes() > super::CHUNK_BYTES;
        let bytes =
            if is_sparse { self.headers(extent)? } else { self.window(extent.padded() as usize)? };
        let envelope = Envelope::decode(&bytes, self.generation);
        Ok((envelope.map_err(|flaw| ScanError::Flaw(self.position, flaw))?, extent, bytes))
    }

    /// Reads only the bytes of an entry that its envelope's CRC covers. The rest are zeros.
    fn headers(&mut self, extent: Extent) -> Result<Bytes, ScanError> {
        let envelope = self.window(extent.envelope_bytes)?;
        let mut entry = vec![0; extent.bytes()];
        entry[..envelope.len()].copy_from_slice(&envelope);
        for start in envelope::part_starts(&envelope) {
            // The sizes are not verified yet.
            let Some(head) = entry.get_mut(start..).and_then(|rest| rest.get_mut(..CRC_FROM))
            else {
                break;
            };
            disk::read(&*self.file, head, self.position + start as u64).map_err(ScanError::Io)?;
        }
        Ok(entry.into())
    }

    /// Reads the entry at the current position, including padding, without verifying it.
    fn entry(&mut self) -> Result<(Extent, Bytes), ScanError> {
        let extent = self.extent()?;
        Ok((extent, self.window(extent.padded() as usize)?))
    }

    pub(super) fn extent(&mut self) -> Result<Extent, ScanError> {
        let flaw = |what| ScanError::Flaw(self.position, Flaw::Bad(what));
        let (no_envelope, truncated) = (flaw("no entry header found"), flaw("entry is truncated"));
        let fixed = self.window(ENVELOPE_BYTES_MIN)?;
        let extent = Extent::peek(&fixed, self.generation).ok_or(no_envelope)?;
        // Check the entry's length against the end of the scan before reading, so that a corrupt
        // length cannot cause a huge allocation.
        if extent.padded() > self.end - self.position {
            return Err(truncated);
        }
        Ok(extent)
    }

    /// The next entry; `None` at the end.
    pub(crate) fn next(&mut self) -> Result<Option<Scanned>, ScanError> {
        if self.position >= self.end {
            return Ok(None);
        }
        let position = self.position;
        let flaw = |flaw| ScanError::Flaw(position, flaw);
        let (extent, mut bytes) = self.entry()?;
        let padding = bytes.split_off(extent.bytes().min(bytes.len()));
        let envelope = Envelope::decode(&bytes, self.generation).map_err(flaw)?;
        let is_zero = padding.iter().all(|byte| *byte == 0);
        let bad_padding =
            (!is_zero).then(|| position + extent.bytes() as u64..position + extent.padded());
        let parts = envelope.check_body(&bytes.slice(extent.envelope_bytes..)).map_err(flaw)?;
        let batches = match envelope.header.kind {
            Kind::Records => parts
                .iter()
                .map(envelope::inspect_batch)
                .collect::<Result<_, _>>()
                .map_err(|_| flaw(Flaw::Bad("malformed batch")))?,
            _ => SmallVec::new(),
        };
        self.position += extent.padded();
        let (end, truncations) = (self.position, self.truncations);
        Ok(Some(Scanned { position, end, envelope, parts, truncations, batches, bad_padding }))
    }

    /// The next valid entry, skipping any corruption. Returns `None` at the end or on an I/O error.
    pub(crate) fn next_intact(&mut self) -> Option<Scanned> {
        loop {
            match self.next() {
                Err(ScanError::Flaw(..)) => self.skip_corruption(|_| true).ok()??,
                read => return read.ok()?,
            };
        }
    }

    /// Returns `bytes` bytes at the current position, or fewer at the end of the file.
    fn window(&mut self, bytes: usize) -> Result<Bytes, ScanError> {
        let skip = usize::try_from(self.position - self.chunk_position).unwrap_or(usize::MAX);
        if self.chunk.len().saturating_sub(skip) >= bytes {
            return Ok(self.chunk.slice(skip..skip + bytes));
        }
        let left = usize::try_from(self.end - self.position).unwrap_or(usize::MAX);
        // With the start of the next entry, its size is known without another read.
        let wanted = (self.next_bytes.max(bytes) + ENVELOPE_BYTES_MIN).min(left);
        self.next_bytes = (self.next_bytes * 2).min(self.chunk_bytes);
        self.chunk = self.read(wanted).map_err(ScanError::Io)?;
        self.chunk_position = self.position;
        self.read_bytes += wanted as u64;
        Ok(self.chunk.slice(..bytes.min(self.chunk.len())))
    }

    fn read(&mut self, bytes: usize) -> io::Result<Bytes> {
        let Some(slowest) = &mut self.source else {
            return read(&*self.file, self.position, bytes);
        };
        let (read, source) = disk::read_traced(&*self.file, bytes, self.position)?;
        *slowest = source.max(*slowest);
        Ok(read.into())
    }
}

fn read(file: &dyn File, position: u64, bytes: usize) -> io::Result<Bytes> {
    disk::read_new(file, bytes, position).map(Bytes::from)
}

/// The read size when searching for a valid entry after corruption.
const SEARCH_BYTES: usize = 1024 * 1024;

/// Decides whether the invalid entry at `index` had been synced, by searching the rest of the file
/// for proof. Each entry's header records how far the log was synced when the entry was written.
/// Returns the index of the first later entry that records `index` as synced.
///
/// Old data in a reused file is never taken as proof. Its CRCs were seeded with another random
/// number (`generation`), so they don't match.
pub(crate) fn find_sync_proof(
    file: &dyn File,
    generation: u64,
    from: u64,
    end: u64,
    index: LogIndex,
) -> io::Result<Option<LogIndex>> {
    let witnesses =
        |envelope: &Envelope| envelope.header.position.index > index && envelope.synced_end > index;
    let found = find(file, generation, from, end, witnesses)?;
    Ok(found.map(|(_, envelope)| envelope.header.position.index))
}

fn find(
    file: &dyn File,
    generation: u64,
    from: u64,
    end: u64,
    wanted: impl Fn(&Envelope) -> bool,
) -> io::Result<Option<(u64, Envelope)>> {
    let tag = envelope::tag(generation);
    let mut start = from.next_multiple_of(ALIGN);
    while start < end {
        let left = usize::try_from(end - start).unwrap_or(usize::MAX);
        let chunk = read(file, start, SEARCH_BYTES.min(left))?;
        for (at, word) in (0..).zip(chunk.as_chunks::<{ ALIGN as usize }>().0) {
            let position = start + at * ALIGN;
            if word[..4] == tag
                && let Some(envelope) = envelope_at(file, generation, position, end)?
                && wanted(&envelope)
            {
                return Ok(Some((position, envelope)));
            }
        }
        let searched = chunk.len() as u64 / ALIGN * ALIGN;
        if searched == 0 {
            break;
        }
        start += searched;
    }
    Ok(None)
}

fn envelope_at(
    file: &dyn File,
    generation: u64,
    position: u64,
    end: u64,
) -> io::Result<Option<Envelope>> {
    let fixed = read(file, position, ENVELOPE_BYTES_MIN)?;
    let Some(extent) = Extent::peek(&fixed, generation) else { return Ok(None) };
    // Read the entry's body too, because the CRC of its header also covers the first bytes of every
    // batch. The rest of the body is not verified here.
    let left = usize::try_from(end - position).unwrap_or(usize::MAX);
    let bytes = read(file, position, extent.bytes().min(left))?;
    Ok(Envelope::decode(&bytes, generation).ok())
}
