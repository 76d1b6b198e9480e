//! An external merge sort of keys, which keeps the highest offset of each.

use std::collections::{HashMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;

use tidelog_types::Offset;

use super::Reads;
use super::runs::{RunWriter, Sorted};
use crate::error::Error;
use crate::log::Log;

/// The memory that the table uses for each key, in addition to the key itself.
pub(super) const KEY_BYTES: usize = 64;

/// The memory limit, in blocks of the file. A merge uses a quarter of it, and so takes about 500 runs.
const BLOCKS_IN_MEMORY: usize = 2048;

pub(super) type KeyTable = HashMap<Box<[u8]>, Offset>;

#[derive(Debug)]
pub(super) struct Sorter {
    log: Arc<Log>,
    bytes_max: usize,
    table: KeyTable,
    table_bytes: usize,
    /// Created when the table first overflows.
    writer: Option<RunWriter>,
    runs: VecDeque<Range<u64>>,
    /// The runs that are being merged into a longer one.
    merging: Option<Sorted>,
}

impl Sorter {
    pub(super) fn new(log: Arc<Log>, bytes_max: usize) -> Self {
        let (table, writer, runs, merging) = Default::default();
        Self { log, bytes_max, table, table_bytes: 0, writer, runs, merging }
    }

    pub(super) fn insert(&mut self, key: &[u8], offset: Offset) {
        if let Some(newest) = self.table.get_mut(key) {
            *newest = offset.max(*newest);
        } else {
            self.table.insert(key.into(), offset);
            self.table_bytes += key.len() + KEY_BYTES;
        }
    }

    pub(super) const fn is_full(&self) -> bool {
        self.table_bytes >= self.bytes_max
    }

    pub(super) const fn is_near_spill(&self) -> bool {
        self.has_spilled() || self.table_bytes >= self.bytes_max / 2
    }

    pub(super) const fn has_spilled(&self) -> bool {
        self.writer.is_some()
    }

    /// Moves the table to disk if it is full.
    pub(super) fn make_room(&mut self) -> Result<(), Error> {
        if self.is_full() { self.spill() } else { Ok(()) }
    }

    pub(super) fn take_table(&mut self) -> KeyTable {
        self.table_bytes = 0;
        std::mem::take(&mut self.table)
    }

    /// Does one step of the sort. The last returns all rows, and leaves the sorter empty.
    pub(super) fn sort(&mut self, reads: &mut Reads) -> Result<Option<Sorted>, Error> {
        self.spill()?;
        let Some(writer) = &mut self.writer else { return Ok(Some(Sorted::default())) };
        let Some(merging) = &mut self.merging else {
            // Each run needs a block in memory, beside the table of the next sort.
            let width = (self.bytes_max / 4 / writer.largest_block()).max(2).min(self.runs.len());
            let sorted = writer.read(self.runs.drain(..width))?;
            if self.runs.is_empty() {
                self.writer = None;
                return Ok(Some(sorted));
            }
            self.merging = Some(sorted);
            return Ok(None);
        };
        while reads.bytes <= reads.bytes_max as u64 {
            let Some(row) = merging.next_row()? else {
                self.runs.push_back(writer.end_run()?);
                self.merging = None;
                break;
            };
            reads.bytes += row.bytes();
            writer.push(&row.key, row.offset)?;
        }
        Ok(None)
    }

    fn spill(&mut self) -> Result<(), Error> {
        let table = self.take_table();
        if table.is_empty() {
            return Ok(());
        }
        let writer = match &mut self.writer {
            Some(writer) => writer,
            none => none
                .insert(RunWriter::create(&self.log, (self.bytes_max / BLOCKS_IN_MEMORY).max(1))?),
        };
        let mut rows = Vec::from_iter(&table);
        rows.sort_unstable();
        rows.into_iter().try_for_each(|(key, offset)| writer.push(key, *offset))?;
        self.runs.push_back(writer.end_run()?);
        Ok(())
    }
}
