//! Sorted runs of keys in a temporary file, which no later process reads. A run consists of blocks:
//!
//! ```text
//! 0  bytes   4  of the rows
//! 4  crc32c  4  of the block's position in the file and the rows
//! 8  per row: offset 8, key bytes 4, the key
//! ```
//!
//! Every block is verified: if corruption dropped a row, compaction would remove that key's newest
//! record.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::io::{self, IoSlice};
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes};
use tidelog_types::Offset;

use crate::disk::{self, Disk, File, Open};
use crate::error::Error;
use crate::log::rewrite::REWRITTEN;
use crate::log::{Log, lock};

const BLOCK_HEADER_BYTES: usize = 8;
const ROW_HEADER_BYTES: u64 = 12;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Row {
    pub(super) key: Bytes,
    pub(super) offset: Offset,
}

impl Row {
    pub(super) const fn bytes(&self) -> u64 {
        ROW_HEADER_BYTES + self.key.len() as u64
    }
}

/// Appends runs to a new file.
#[derive(Debug)]
pub(super) struct RunWriter {
    file: Arc<Scratch>,
    /// The written blocks of the current run.
    run: Range<u64>,
    block: Vec<u8>,
    block_bytes: usize,
    largest_block: usize,
}

impl RunWriter {
    pub(super) fn create(log: &Log, block_bytes: usize) -> Result<Self, Error> {
        let _maintenance = lock(&log.maintenance_lock);
        log.alive()?;
        let path = log.dir.join(format!("keys.{:016x}.{REWRITTEN}", (log.env.generations)()));
        let file = log.env.disk.open(&path, Open::Create).map_err(Error::io("create", &path))?;
        let file = Arc::new(Scratch { disk: Arc::clone(&log.env.disk), path, file });
        Ok(Self { file, run: 0..0, block: Vec::new(), block_bytes, largest_block: block_bytes })
    }

    pub(super) const fn largest_block(&self) -> usize {
        self.largest_block
    }

    pub(super) fn push(&mut self, key: &[u8], offset: Offset) -> Result<(), Error> {
        if self.block.len() >= self.block_bytes {
            self.write_block()?;
        }
        self.block.put_u64(offset.0);
        self.block.put_u32(key.len() as u32);
        self.block.put_slice(key);
        Ok(())
    }

    /// Ends a run of at least one row, and returns its place in the file.
    pub(super) fn end_run(&mut self) -> Result<Range<u64>, Error> {
        self.write_block()?;
        let end = self.run.end;
        Ok(std::mem::replace(&mut self.run, end..end))
    }

    pub(super) fn read(&self, runs: impl Iterator<Item = Range<u64>>) -> Result<Sorted, Error> {
        let open = |unread| RunReader {
            file: Arc::clone(&self.file),
            unread,
            block: Bytes::new(),
            largest_block: self.largest_block,
        };
        let mut sorted = Sorted { runs: runs.map(open).collect(), heads: BinaryHeap::new() };
        (0..sorted.runs.len()).try_for_each(|run| sorted.refill(run))?;
        Ok(sorted)
    }

    fn write_block(&mut self) -> Result<(), Error> {
        let header =
            [self.block.len() as u32, checksum(self.run.end, &self.block)].map(u32::to_be_bytes);
        let slices = [IoSlice::new(header.as_flattened()), IoSlice::new(&self.block)];
        self.file
            .file
            .write_at(&slices, self.run.end)
            .map_err(Error::io("write", &self.file.path))?;
        self.run.end += (BLOCK_HEADER_BYTES + self.block.len()) as u64;
        self.largest_block = self.largest_block.max(self.block.len());
        self.block.clear();
        Ok(())
    }
}

/// The rows of several runs in the order of their keys. A clone continues from the same row.
#[derive(Clone, Debug, Default)]
pub(super) struct Sorted {
    runs: Vec<RunReader>,
    /// The next row of each run.
    heads: BinaryHeap<Reverse<(Row, usize)>>,
}

impl Sorted {
    /// The next key, with its highest offset.
    pub(super) fn next_row(&mut self) -> Result<Option<Row>, Error> {
        while let Some(Reverse((row, run))) = self.heads.pop() {
            self.refill(run)?;
            if self.peek().is_none_or(|next| next.key != row.key) {
                return Ok(Some(row));
            }
        }
        Ok(None)
    }

    /// For rows whose offsets ascend: advances past `within`, and returns the offsets in it.
    pub(super) fn take_offsets(&mut self, within: Range<Offset>) -> Result<Vec<Offset>, Error> {
        let mut offsets = Vec::new();
        while self.peek().is_some_and(|next| next.offset < within.end) {
            offsets.extend(
                self.next_row()?.map(|row| row.offset).filter(|offset| within.contains(offset)),
            );
        }
        Ok(offsets)
    }

    fn peek(&self) -> Option<&Row> {
        self.heads.peek().map(|Reverse((row, _))| row)
    }

    fn refill(&mut self, run: usize) -> Result<(), Error> {
        let reader = &mut self.runs[run];
        let row = reader.next_row().map_err(|err| Error::io("read", &reader.file.path)(err))?;
        self.heads.extend(row.map(|row| Reverse((row, run))));
        Ok(())
    }
}

#[derive(Clone, Debug)]
struct RunReader {
    file: Arc<Scratch>,
    unread: Range<u64>,
    block: Bytes,
    largest_block: usize,
}

impl RunReader {
    fn next_row(&mut self) -> io::Result<Option<Row>> {
        if self.block.is_empty() {
            if self.unread.is_empty() {
                return Ok(None);
            }
            self.read_block()?;
        }
        let offset = Offset(self.block.try_get_u64()?);
        let bytes = (self.block.try_get_u32()? as usize).min(self.block.len());
        Ok(Some(Row { key: self.block.split_to(bytes), offset }))
    }

    fn read_block(&mut self) -> io::Result<()> {
        let position = self.unread.start;
        let mut header = [[0; 4]; 2];
        disk::read(&*self.file.file, header.as_flattened_mut(), position)?;
        let [bytes, crc] = header.map(u32::from_be_bytes);
        let mut block = vec![0; self.largest_block.min(bytes as usize)];
        disk::read(&*self.file.file, &mut block, position + BLOCK_HEADER_BYTES as u64)?;
        if checksum(position, &block) != crc {
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                format!("CRC mismatch at byte {position}"),
            ));
        }
        self.unread.start += (BLOCK_HEADER_BYTES + block.len()) as u64;
        self.block = block.into();
        Ok(())
    }
}

fn checksum(position: u64, rows: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(&position.to_be_bytes()), rows)
}

/// A file that is deleted on drop, or else by recovery.
#[derive(Debug)]
struct Scratch {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    file: Arc<dyn File>,
}

impl Drop for Scratch {
    fn drop(&mut self) {
        let _ = self.disk.remove_file(&self.path);
    }
}
