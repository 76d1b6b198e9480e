//! Writes a backup file.

use std::io::{self, Write};

use serde::Serialize;
use tidelog_terminal::record::Consumed;
use tidelog_terminal::{Zone, record};
use tidelog_types::{Offset, PartitionId};

use super::format::{
    AFTER_CHECKSUM, BLOCK_BYTES_MAX, BLOCK_LINES_MAX, Commit, Crc, End, Head, PartitionEnd,
    SavedSchema, SavedSubjects, open,
};
use super::sums::Sums;

/// Writes the lines of a backup. The output is valid only after [`Writer::finish`].
#[derive(Debug)]
pub(crate) struct Writer<W> {
    out: W,
    partitions: u32,
    line: Vec<u8>,
    /// The checksum of all bytes written so far.
    crc: u32,
    bytes: u64,
    sums: Sums,
    commits: u64,
    /// The schemas for the end marker.
    pub(super) schemas: Vec<SavedSchema>,
    /// The subjects for the end marker.
    pub(super) subjects: SavedSubjects,
    /// The lines and bytes written since the last `block` line, which holds a checksum.
    block_lines: u64,
    block_bytes: u64,
}

impl<W: Write> Writer<W> {
    /// Starts a backup by writing its header line, which describes the topic.
    ///
    /// # Errors
    /// Like the other methods, this fails if writing to `out` fails.
    pub(crate) fn begin(out: W, head: &Head) -> io::Result<Self> {
        let mut writer = Self {
            out,
            partitions: head.partitions,
            line: Vec::new(),
            crc: 0,
            bytes: 0,
            sums: Sums::default(),
            commits: 0,
            schemas: Vec::new(),
            subjects: SavedSubjects::default(),
            block_lines: 0,
            block_bytes: 0,
        };
        writer.json(head)?;
        Ok(writer)
    }

    /// Writes a committed offset. Must be called before the first record is written.
    pub(crate) fn commit(&mut self, commit: &Commit) -> io::Result<()> {
        assert!(self.sums.records() == 0, "committed offsets must come before records");
        self.commits += 1;
        self.json(commit)
    }

    /// Writes the next record of its partition.
    pub(crate) fn record(&mut self, record: &Consumed) -> io::Result<()> {
        let due = |expected: Offset| {
            let (partition, offset) = (record.partition, record.offset);
            io::Error::other(format!(
                "partition {partition} has offset {offset}, expected at least {expected}"
            ))
        };
        self.sums.add(record).map_err(due)?;
        self.line.clear();
        // Always use UTC, so that the file does not depend on the local time zone.
        record::write(&mut self.line, record, Zone::Utc)?;
        self.put()?;
        if self.block_lines >= BLOCK_LINES_MAX || self.block_bytes >= BLOCK_BYTES_MAX {
            self.checked("block", &self.sums.records())?;
            (self.block_lines, self.block_bytes) = (0, 0);
        }
        Ok(())
    }

    /// Writes the end marker. `ends` holds the end offset of each partition, in partition order.
    ///
    /// # Errors
    /// Fails if writing fails, or if a partition has records beyond its end offset.
    pub(crate) fn finish(mut self, ends: &[Offset]) -> io::Result<(W, End, u64)> {
        assert!(ends.len() == self.partitions as usize, "every partition has an end");
        let partitions = (0..).map(PartitionId).zip(ends);
        let partitions = partitions.map(|(partition, end)| self.partition_end(partition, *end));
        let partitions = partitions.collect::<io::Result<_>>()?;
        let schemas = std::mem::take(&mut self.schemas);
        let subjects = std::mem::take(&mut self.subjects);
        let records = self.sums.records();
        let end = End { records, groups: self.commits, partitions, schemas, subjects };
        self.checked("end", &end)?;
        self.out.flush()?;
        Ok((self.out, end, self.bytes))
    }

    fn partition_end(&self, partition: PartitionId, end: Offset) -> io::Result<PartitionEnd> {
        PartitionEnd::new(partition.0, self.sums.of(partition), end.0).ok_or_else(|| {
            io::Error::other(format!(
                "partition {partition} has records beyond the end offset {end}"
            ))
        })
    }

    fn json(&mut self, value: &impl Serialize) -> io::Result<()> {
        self.line.clear();
        serde_json::to_writer(&mut self.line, value)?;
        self.line.push(b'\n');
        self.put()
    }

    fn checked(&mut self, name: &str, value: &impl Serialize) -> io::Result<()> {
        self.line = open(name, value)?;
        let crc = Crc(crc32c::crc32c_append(self.crc, &self.line));
        write!(self.line, "{crc}{AFTER_CHECKSUM}")?;
        self.put()
    }

    fn put(&mut self) -> io::Result<()> {
        self.crc = crc32c::crc32c_append(self.crc, &self.line);
        let bytes = self.line.len() as u64;
        self.bytes += bytes;
        self.block_bytes += bytes;
        self.block_lines += 1;
        self.out.write_all(&self.line)
    }
}
