//! Writes a whole segment file that is not part of a log yet.
//!
//! A merged segment has the same envelopes as any other, so the same code reads, scrubs and dumps it.
//! But its entries only group the remaining batches: their indexes, ordinals and chain checksums
//! continue from the file's header, and mean nothing to Raft.

use std::io::IoSlice;
use std::path::PathBuf;
use std::sync::Arc;

use smallvec::SmallVec;
use tidelog_types::batch::{self, SharedBatch};
use tidelog_types::{LogIndex, LogPosition, Offset, Term};

use super::Log;
use super::coalesce::Coalescer;
use super::encode::encode;
use super::state::CachedEntry;
use crate::disk::{self, File};
use crate::entry::{Kind, NewEntry};
use crate::error::Error;
use crate::log_tail::{Inspected, LogTail, Placed};
use crate::segment::{Head, Index};

/// An entry of a merged segment takes no further batch at this size, because reads verify whole entries.
const MERGED_ENTRY_BYTES: usize = 16 * 1024;

#[derive(Debug)]
pub(super) struct SegmentWriter {
    pub(super) path: PathBuf,
    pub(super) head: Head,
    pub(super) file: Arc<dyn File>,
    /// The state after the entries so far.
    pub(super) log_tail: LogTail,
    /// The offset after the batches so far, including those in `unwritten`.
    pub(super) next_offset: Offset,
    pub(super) bytes: u64,
    pub(super) index: Index,
    index_every_bytes: u64,
    unwritten: Coalescer,
}

impl SegmentWriter {
    pub(super) fn create(log: &Log, path: PathBuf, head: Head) -> Result<Self, Error> {
        let file = disk::write_new_file(&*log.env.disk, &path, |file| head.write(file));
        let file = file.map_err(|failure| Error::io("create segment", &path)(failure.into()))?;
        Ok(Self {
            path,
            head,
            file,
            log_tail: head.log_tail,
            next_offset: head.log_tail.next_offset,
            bytes: Head::BYTES as u64,
            index: Index::default(),
            index_every_bytes: log.config.index_every_bytes,
            unwritten: Coalescer::default(),
        })
    }

    /// Writes the next Raft entries.
    pub(super) fn push(&mut self, entries: Vec<NewEntry>) -> Result<(), Error> {
        let run =
            entries.into_iter().map(|entry| self.place(entry)).collect::<Result<Vec<_>, _>>()?;
        self.write(run)
    }

    /// Adds the next batches of a merged segment.
    pub(super) fn push_batches(&mut self, batches: Vec<SharedBatch>) -> Result<(), Error> {
        for batch in batches {
            let offsets = batch.base_offset()..batch.next_offset();
            if offsets.start != self.next_offset
                || offsets.end.0 - offsets.start.0 > SharedBatch::OFFSETS_MAX
            {
                let reason = format!(
                    "expected a batch at offset {}, but got {}..{}",
                    self.next_offset, offsets.start, offsets.end
                );
                return Err(Error::Refused { reason });
            }
            self.next_offset = offsets.end;
            self.unwritten.push(batch, offsets);
        }
        self.write_batches()
    }

    /// Completes a merged segment that reaches up to the Raft index `end`.
    pub(super) fn end_merged(&mut self, end: LogIndex) -> Result<(), Error> {
        self.unwritten.end_run();
        self.write_batches()?;
        self.head.merged_end = Some(end);
        self.head.write(&*self.file).map_err(Error::io("write segment", &self.path))
    }

    fn write_batches(&mut self) -> Result<(), Error> {
        let batches = std::mem::take(&mut self.unwritten.complete);
        let mut rest = &batches[..];
        let mut run = Vec::new();
        while !rest.is_empty() {
            let (now, later) = rest.split_at(batches_in_entry(rest));
            run.push(self.place(self.entry_of(now)?)?);
            rest = later;
        }
        self.write(run)
    }

    fn entry_of(&self, batches: &[SharedBatch]) -> Result<NewEntry, Error> {
        let tail = &self.log_tail;
        let last = &batches[batches.len() - 1];
        let term = Term(last.leader_epoch().max(0) as u64).max(tail.last.unwrap_or_default().term);
        let index = tail.next_index();
        let body = SmallVec::from_iter(batches.iter().cloned().map(SharedBatch::into_bytes));
        let verified = body.iter().try_for_each(|part: &bytes::Bytes| batch::verify_crc(part));
        verified.map_err(|err| Error::BadBody { index, reason: err.to_string() })?;
        Ok(NewEntry {
            position: LogPosition { term, index },
            kind: Kind::Records,
            append_time: last.append_time().unwrap_or_default(),
            ordinal: if term == tail.ordinal_term { tail.ordinal_next } else { 0 },
            body,
            expect_chain: None,
            original: None,
        })
    }

    fn place(&mut self, entry: NewEntry) -> Result<CachedEntry, Error> {
        let inspected = Inspected::of(&entry)?;
        let Placed { header, batches } = self.log_tail.place(&entry, &inspected)?;
        let placed = CachedEntry {
            header,
            batches,
            table: inspected.table,
            body: entry.body,
            position: self.bytes,
            begins: false,
            synced_end: LogIndex::ZERO,
        };
        self.index.note(&header, placed.max_timestamp(), placed.position, self.index_every_bytes);
        self.log_tail = header.log_tail();
        self.bytes += placed.table.entry_bytes();
        Ok(placed)
    }

    fn write(&self, mut run: Vec<CachedEntry>) -> Result<(), Error> {
        let Some(&CachedEntry { position, header, .. }) = run.first() else { return Ok(()) };
        // The envelopes record all earlier entries as synced. That will be true by the time it matters,
        // because the file is synced before it joins a log.
        run.iter_mut().for_each(|cached| cached.synced_end = header.index());
        let mut bytes = Vec::with_capacity((self.bytes - position) as usize);
        encode(&run, self.head.generation, &mut bytes);
        let written = self.file.write_at(&[IoSlice::new(&bytes)], position);
        written.map_err(Error::io("write segment", &self.path))
    }
}

/// How many of `batches` can share an entry, and so a term and an append time. A leading batch without
/// records takes those of the next.
fn batches_in_entry(batches: &[SharedBatch]) -> usize {
    let origin = |batch: &SharedBatch| (batch.leader_epoch(), batch.append_time());
    let mut bytes = 0;
    let shares = |at: &usize| {
        let (previous, batch) = (&batches[at - 1], &batches[*at]);
        bytes += previous.size();
        (origin(previous) == origin(batch) || (*at == 1 && !previous.has_records()))
            && bytes < MERGED_ENTRY_BYTES
            && batch.next_offset().0 - batches[0].base_offset().0 <= u32::MAX.into()
    };
    1 + (1..batches.len()).take_while(shares).count()
}
