//! Reading a segment's entries one after the other, in big chunks.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use smallvec::SmallVec;
use tidelog_types::batch::Info;
use tidelog_types::{LogIndex, Timestamp};

use super::newest_in_batch;
use crate::disk::{self, File};
use crate::entry::Kind;
use crate::envelope::{self, ALIGN, ENVELOPE_BYTES_MIN, Envelope, Extent, Flaw};
use crate::frontier::Frontier;

/// An entry as it lies in a segment, every CRC checked.
#[derive(Clone, Debug)]
pub(crate) struct Scanned {
    /// Where its envelope begins.
    pub(crate) position: u64,
    /// Where the next one begins.
    pub(crate) end: u64,
    pub(crate) envelope: Envelope,
    /// Its body, sliced out of the chunk that was read.
    pub(crate) parts: SmallVec<[Bytes; 1]>,
    /// How often its segment had been cut before it was read.
    pub(crate) cuts: usize,
    /// The heads of its batches.
    pub(crate) batches: SmallVec<[Info; 1]>,
    /// Where padding lies that is not blank. No checksum covers it, and nobody needs it: it keeps no entry from being
    /// read, and a scrubber blanks it.
    pub(crate) stain: Option<Range<u64>>,
}

impl Scanned {
    /// Whether this is the entry that comes next: its place, and its chain over the one before.
    pub(crate) fn follows(&self, frontier: &Frontier) -> bool {
        let header = &self.envelope.header;
        header.position.index == frontier.next_index()
            && header.base_offset == frontier.next_offset
            && header.chain == envelope::chain(frontier.chain, header, &self.envelope.table)
    }

    /// The newest record timestamp in it.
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
    /// What begins at this position is not an entry.
    Flaw(u64, Flaw),
    /// The disk refused.
    Io(io::Error),
}

/// Walks over the entries of a segment file.
#[derive(Debug)]
pub(crate) struct Scanner {
    file: Arc<dyn File>,
    generation: u64,
    position: u64,
    end: u64,
    /// How much is read next, and at most: whoever wants one entry does not pay for many.
    next_bytes: usize,
    chunk_bytes: usize,
    chunk: Bytes,
    chunk_position: u64,
    cuts: usize,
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
            cuts: 0,
        }
    }

    /// Reads `bytes` at first, and little at a time behind them: for who knows how much it wants.
    pub(crate) const fn at_once(mut self, bytes: usize) -> Self {
        (self.next_bytes, self.chunk_bytes) = (bytes, super::CHUNK_BYTES);
        self
    }

    /// Notes how often the segment was cut before this scan.
    pub(crate) const fn since(mut self, cuts: usize) -> Self {
        self.cuts = cuts;
        self
    }

    /// Goes on to here: the file grew.
    pub(crate) const fn extend(&mut self, end: u64) {
        self.end = end;
    }

    pub(crate) const fn cuts(&self) -> usize {
        self.cuts
    }

    /// Where the next entry begins.
    pub(crate) const fn position(&self) -> u64 {
        self.position
    }

    /// Goes on at the entry `index`, which lies ahead. What lies in between may be damaged: nobody asks for it.
    pub(crate) fn skip_to(&mut self, index: LogIndex) -> Result<(), ScanError> {
        while self.position < self.end {
            match self.envelope() {
                Ok((envelope, _)) if envelope.header.position.index >= index => break,
                Ok((_, extent)) => self.position += extent.padded(),
                Err(ScanError::Flaw(position, flaw)) => {
                    let is_wanted = |found: &Envelope| found.header.position.index == index;
                    let found = self.pass_damage(is_wanted).map_err(ScanError::Io)?;
                    found.ok_or(ScanError::Flaw(position, flaw))?;
                    break;
                }
                Err(err) => return Err(err),
            }
        }
        Ok(())
    }

    /// Goes on behind the damage at the position, at the first whole envelope that is `wanted`; where that is. Without
    /// one it stays where it is.
    pub(crate) fn pass_damage(
        &mut self,
        wanted: impl Fn(&Envelope) -> bool,
    ) -> io::Result<Option<u64>> {
        let found = find(&*self.file, self.generation, self.position + ALIGN, self.end, wanted)?;
        Ok(found.map(|(position, _)| position).inspect(|position| self.position = *position))
    }

    fn envelope(&mut self) -> Result<(Envelope, Extent), ScanError> {
        let (extent, bytes) = self.entry()?;
        let envelope = Envelope::decode(&bytes, self.generation);
        Ok((envelope.map_err(|flaw| ScanError::Flaw(self.position, flaw))?, extent))
    }

    /// The bytes of the entry at the position, padding included; nothing of them is checked.
    fn entry(&mut self) -> Result<(Extent, Bytes), ScanError> {
        let flaw = |what| ScanError::Flaw(self.position, Flaw::Bad(what));
        let (no_envelope, cut_short) = (flaw("no envelope"), flaw("entry cut short"));
        let fixed = self.window(ENVELOPE_BYTES_MIN)?;
        let extent = Extent::peek(&fixed, self.generation).ok_or(no_envelope)?;
        // Checked before it is read: a damaged length must not make us allocate.
        if extent.padded() > self.end - self.position {
            return Err(cut_short);
        }
        Ok((extent, self.window(extent.padded() as usize)?))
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
        let is_blank = padding.iter().all(|byte| *byte == 0);
        let stain =
            (!is_blank).then(|| position + extent.bytes() as u64..position + extent.padded());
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
        let (end, cuts) = (self.position, self.cuts);
        Ok(Some(Scanned { position, end, envelope, parts, cuts, batches, stain }))
    }

    /// The next entry that is whole, behind whatever damage; `None` at the end, and where the disk refuses.
    pub(crate) fn next_whole(&mut self) -> Option<Scanned> {
        loop {
            match self.next() {
                Err(ScanError::Flaw(..)) => self.pass_damage(|_| true).ok()??,
                read => return read.ok()?,
            };
        }
    }

    /// The next `bytes` bytes at the position, fewer at the end of the file.
    fn window(&mut self, bytes: usize) -> Result<Bytes, ScanError> {
        let skip = usize::try_from(self.position - self.chunk_position).unwrap_or(usize::MAX);
        if self.chunk.len().saturating_sub(skip) >= bytes {
            return Ok(self.chunk.slice(skip..skip + bytes));
        }
        let left = usize::try_from(self.end - self.position).unwrap_or(usize::MAX);
        let wanted = self.next_bytes.max(bytes).min(left);
        self.next_bytes = (self.next_bytes * 2).min(self.chunk_bytes);
        self.chunk = read(&*self.file, self.position, wanted).map_err(ScanError::Io)?;
        self.chunk_position = self.position;
        Ok(self.chunk.slice(..bytes.min(self.chunk.len())))
    }
}

fn read(file: &dyn File, position: u64, bytes: usize) -> io::Result<Bytes> {
    let mut chunk = BytesMut::zeroed(bytes);
    let read = disk::read(file, &mut chunk, position)?;
    chunk.truncate(read);
    Ok(chunk.freeze())
}

/// How much is searched at a time for an entry behind damage.
const SEARCH_BYTES: usize = 1024 * 1024;

/// Looks behind damage for an entry that shows that `index` was on stable storage: one of this file
/// (its CRC is seeded with the generation) with a higher index that says so. Answers with its index.
pub(crate) fn find_behind(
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
        for (at, word) in (0..).zip(chunk.chunks_exact(ALIGN as usize)) {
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
    // The heads of all batches are needed; the last one's body may be damaged, that is no matter.
    let left = usize::try_from(end - position).unwrap_or(usize::MAX);
    let bytes = read(file, position, extent.bytes().min(left))?;
    Ok(Envelope::decode(&bytes, generation).ok())
}
