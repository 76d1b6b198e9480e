//! Reading some of the batches of a large entry, for a consumer that does not want all of it.

use std::ops::Range;

use bytes::Bytes;
use tidelog_types::Offset;
use tidelog_types::batch::{CRC_FROM, SharedBatch};

use super::{CHUNK_BYTES, Segment};
use crate::disk::{self, Source};
use crate::entry::Kind;
use crate::envelope::{ENVELOPE_BYTES_MIN, Envelope, PART_BYTES, Table};
use crate::wire::Reader;

/// An entry with more batches is read whole, because each batch's header takes a read of its own.
const BATCHES_MAX: usize = 16;

/// The size of a read that looks for an entry's header.
const PEEK_BYTES: usize = 1024;

/// Consecutive, verified batches.
pub(crate) struct FileRead {
    pub(crate) batches: Vec<SharedBatch>,
    /// Where they are in the file.
    pub(crate) bytes: Range<u64>,
    /// The size of the buffers that the batches keep alive.
    pub(crate) buffer_bytes: u64,
    pub(crate) source: Source,
}

/// An entry of which only the verified header and the first bytes of each batch are in memory.
struct Outline {
    position: u64,
    envelope: Envelope,
    bytes: Bytes,
}

impl Segment {
    /// Reads the batch that holds offset `from`, and the later ones of its entry that fit into
    /// `bytes_max`. May block.
    ///
    /// Returns `None` if the caller should read the whole entry: because it is small, because all of
    /// it is wanted, or after an error. The caller's read then reports the error.
    pub(crate) fn read_partial(&self, from: Offset, bytes_max: usize) -> Option<FileRead> {
        let outline = self.outline(from, bytes_max)?;
        let ranges = outline.batch_ranges();
        let first = ranges.partition_point(|it| outline.base_offset(it) <= from).checked_sub(1)?;
        let start = ranges[first].start;
        let end = ranges.partition_point(|it| it.end.saturating_sub(start) <= bytes_max);
        let wanted = first..end.max(first + 1);
        if wanted.len() == ranges.len() {
            return None;
        }

        let (position, length) =
            (outline.position + start as u64, ranges[wanted.end - 1].end - start);
        let (read, source) = disk::read_traced(&*self.file().ok()?, length, position).ok()?;
        let parts = outline.envelope.table.parts[wanted.clone()].into();
        let envelope = Envelope { table: Table { parts, original: None }, ..outline.envelope };
        let parts = envelope.check_body(&read.into()).ok()?;
        // A batch's own CRC does not cover its offset, but the envelope's does.
        let has_verified_head = |(part, range): (&Bytes, &Range<usize>)| {
            part[..CRC_FROM] == outline.bytes[range.start..][..CRC_FROM]
        };
        parts.iter().zip(&ranges[wanted]).all(has_verified_head).then_some(())?;
        let stamp = |part| SharedBatch::stamped(part).appended_at(envelope.header.append_time);
        let batches = parts.into_iter().map(stamp).collect();
        let buffer_bytes = length as u64;
        Some(FileRead { batches, bytes: position..position + buffer_bytes, buffer_bytes, source })
    }

    /// The entry that holds `from`, if it is large and may not be wanted whole.
    fn outline(&self, from: Offset, bytes_max: usize) -> Option<Outline> {
        let (point, next) = self.with_index(|points| points.interval_of(from)).ok()??;
        let interval = next.unwrap_or_else(|| self.end()).checked_sub(point.position)? as usize;
        if interval <= CHUNK_BYTES || (point.offset == from && interval <= bytes_max) {
            return None;
        }
        let mut scanner = self.seek(PEEK_BYTES, |_| Some(point)).ok()?.skipping_bodies();
        loop {
            let extent = scanner.extent().ok()?;
            let is_large = extent.bytes() > CHUNK_BYTES;
            let batches = extent.envelope_bytes.saturating_sub(ENVELOPE_BYTES_MIN) / PART_BYTES;
            if is_large && !(2..=BATCHES_MAX).contains(&batches) {
                return None;
            }
            let (envelope, _, bytes) = scanner.envelope_with_bytes().ok()?;
            let header = envelope.header;
            if header.next_offset() > from {
                let is_wanted = is_large && header.kind == Kind::Records && !header.void;
                return is_wanted.then(|| Outline {
                    position: scanner.position(),
                    envelope,
                    bytes,
                });
            }
            scanner.skip(extent);
        }
    }
}

impl Outline {
    /// Where each batch is in the entry.
    fn batch_ranges(&self) -> Vec<Range<usize>> {
        let mut end = self.envelope.table.envelope_bytes();
        let mut take = |bytes: usize| {
            end += bytes;
            end - bytes..end
        };
        self.envelope.table.parts.iter().map(|part| take(part.bytes as usize)).collect()
    }

    fn base_offset(&self, batch: &Range<usize>) -> Offset {
        Offset(Reader::new(&self.bytes[batch.clone()]).u64())
    }
}
