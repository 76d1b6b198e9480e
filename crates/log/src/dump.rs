//! Reads a log's files offline, for inspection. It never modifies them. When it finds corruption,
//! it reports the range and continues with the next valid entry.

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use smallvec::SmallVec;
use tidelog_types::batch::Info;
use tidelog_types::{LogIndex, RaftGroupId};

use crate::checkpoint::{Checkpoint, MalformedCheckpoint};
use crate::disk::{self, Disk, File};
use crate::entry::{Header, Kind};
use crate::error::OpenError;
use crate::journal;
use crate::log_tail::LogTail;
use crate::segment::{Head, HeadError, ScanError, Scanned, Scanner, torn_bytes};
use crate::votes::{self, VoteRecord};

/// How much of a segment is read at a time.
const CHUNK_BYTES: usize = 1024 * 1024;

/// The header of a segment file, and the file's length.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SegmentHead {
    /// The Raft group that the segment belongs to.
    pub group: RaftGroupId,
    /// The random number that every CRC in the file is seeded with.
    pub generation: u64,
    /// The state of the log just before this segment's first entry: its last entry, next offset and
    /// checksum.
    pub frontier: LogTail,
    /// The length of the file.
    pub bytes: u64,
}

impl fmt::Display for SegmentHead {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "segment of {}, {} bytes, first index {}, base offset {}, CRC seed {:016x}, running checksum {:08x}",
            self.group,
            self.bytes,
            self.frontier.next_index(),
            self.frontier.next_offset,
            self.generation,
            self.frontier.chain,
        )
    }
}

/// An entry in a segment file whose CRCs are all valid.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DumpedEntry {
    /// The entry's byte position in the file.
    pub position: u64,
    /// The entry's size in the file.
    pub bytes: u64,
    /// The entry's header.
    pub header: Header,
    /// The Raft index of the first entry that was not yet synced to disk when this entry was
    /// written.
    pub synced_end: LogIndex,
    /// The headers of the entry's batches.
    pub batches: SmallVec<Info, 1>,
    /// The size of the entry's body in the file. After compaction it is less than the size in the
    /// entry's header, which is the size that was originally appended.
    pub body_bytes: u32,
    /// Whether compaction removed records from the entry.
    pub is_compacted: bool,
    /// Whether only the journal has the entry. See [`Segment::with_journal`].
    pub is_late: bool,
}

impl fmt::Display for DumpedEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Header { position, kind, append_time, ordinal, base_offset, .. } = self.header;
        let kind = match kind {
            Kind::Blank => "blank",
            Kind::Membership => "membership",
            Kind::Records => "records",
            Kind::Command => "command",
        };
        write!(
            f,
            "at byte {}: index {}, term {}, {kind} entry, append time {append_time}, running checksum {:08x}, log synced below index {}",
            self.position, position.index, position.term, self.header.chain, self.synced_end,
        )?;
        if self.header.kind == Kind::Records {
            write!(
                f,
                ", proposal number {ordinal} in its term, offsets {base_offset}..{}",
                self.header.next_offset()
            )?;
        }
        if self.header.void {
            f.write_str(" (records ignored: proposed out of sequence)")?;
        }
        write!(f, ", body {} bytes", self.body_bytes)?;
        if self.is_compacted {
            write!(f, " compacted from {} bytes", self.header.body_bytes)?;
        }
        Ok(())
    }
}

/// A corrupt range in a segment file: invalid bytes, or a valid entry in the wrong place.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("@{position} damaged: {reason}")]
pub struct Damage {
    /// The byte position at which the corruption starts.
    pub position: u64,
    /// A description of the problem.
    pub reason: String,
    /// The position of the next valid entry, or `None` if there is none.
    pub resumes_at: Option<u64>,
}

/// An iterator over the entries of a segment file and any corruption between them.
#[derive(Debug)]
pub struct Segment {
    head: SegmentHead,
    merged_end: Option<LogIndex>,
    file: Arc<dyn File>,
    scanner: Scanner,
    /// The state of the log after the previous entry, used to check that the next entry follows it.
    /// `None` right after a corrupt range.
    log_tail: Option<LogTail>,
    ended: bool,
    /// The journal's writes to this segment, by position.
    journaled: BTreeMap<u64, Bytes>,
    /// Whether the previous entry came from the journal.
    was_late: bool,
}

/// Opens a segment file to iterate over its entries.
pub fn segment(disk: &dyn Disk, path: &Path) -> Result<Segment, OpenError> {
    let file = disk::open_to_read(disk, path).map_err(OpenError::io("open", path))?;
    let bytes = file.len().map_err(OpenError::io("open", path))?;
    let mut head = [0; Head::BYTES];
    let read = disk::read(&*file, &mut head, 0).map_err(OpenError::io("read", path))?;
    let head = Head::decode(&head[..read]).map_err(|err| match err {
        HeadError::NewerFormat(format) => {
            OpenError::NewerFormat { path: path.to_owned(), format, supported: Head::FORMAT }
        }
        HeadError::Bad(reason) => corrupt(path, reason.to_owned()),
    })?;
    let start = Head::BYTES as u64;
    let scanner = Scanner::new(Arc::clone(&file), head.generation, start, bytes, CHUNK_BYTES);
    let Head { group, generation, log_tail, merged_end } = head;
    let head = SegmentHead { group, generation, frontier: log_tail, bytes };
    let (log_tail, journaled) = (Some(log_tail), BTreeMap::new());
    Ok(Segment {
        head,
        merged_end,
        file,
        scanner,
        log_tail,
        ended: false,
        journaled,
        was_late: false,
    })
}

/// Reads a checkpoint file.
pub fn checkpoint(disk: &dyn Disk, path: &Path) -> Result<Checkpoint, OpenError> {
    let bytes = disk::read_all(disk, path).map_err(OpenError::io("read", path))?;
    Checkpoint::decode(&bytes.into()).map_err(|err| match err {
        MalformedCheckpoint::NewerFormat(format) => {
            let supported = Checkpoint::FORMAT;
            OpenError::NewerFormat { path: path.to_owned(), format, supported }
        }
        MalformedCheckpoint::Damaged(reason) => corrupt(path, reason.to_owned()),
    })
}

/// Reads a votes file, and returns the newest record of each Raft group.
pub fn votes(disk: &dyn Disk, path: &Path) -> Result<Vec<(RaftGroupId, VoteRecord)>, OpenError> {
    let bytes = disk::read_all(disk, path).map_err(OpenError::io("read", path))?;
    votes::read(&bytes, path)
}

fn corrupt(path: &Path, reason: String) -> OpenError {
    OpenError::Corrupt { path: path.to_owned(), position: 0, index: None, reason }
}

impl Segment {
    /// Includes the entries that the file lacks, and that the journal in the data directory `data` has.
    /// A broker stores such entries within 30 s, or when it starts.
    pub fn with_journal(mut self, disk: &dyn Disk, data: &Path) -> Result<Self, OpenError> {
        self.journaled = journal::writes_to(disk, data, self.head.group, self.head.generation)?;
        Ok(self)
    }

    /// The bytes of the journal's writes to this segment, in order.
    pub fn journaled(&self) -> impl Iterator<Item = &Bytes> {
        self.journaled.values()
    }

    /// Takes the next entry from the journal, if that has it.
    fn next_late(&mut self) -> Option<Scanned> {
        let (start, bytes) = self.journaled.range(..=self.scanner.position()).next_back()?;
        let entry = self.scanner.over(*start, bytes.clone()).next().ok()??;
        self.scanner.advance_to(entry.end);
        Some(entry)
    }

    /// The header of the segment file.
    #[must_use]
    pub const fn head(&self) -> &SegmentHead {
        &self.head
    }

    /// If compaction has merged the segment, the end of the Raft indexes that it replaces. The indexes
    /// and running checksums of its entries then apply only within the file.
    #[must_use]
    pub const fn merged_end(&self) -> Option<LogIndex> {
        self.merged_end
    }

    /// Skips a corrupt range up to the next valid entry. Returns `None` if the rest of the file is
    /// only preallocated space, which is not corruption.
    fn damaged(&mut self, position: u64, reason: String) -> io::Result<Option<Damage>> {
        let resumes_at = self.scanner.skip_corruption(|_| true)?;
        (self.log_tail, self.ended) = (None, resumes_at.is_none());
        let SegmentHead { generation, bytes, .. } = self.head;
        // After the journal's entries, a recycled file has its old data without a marker.
        if self.ended
            && (self.was_late || torn_bytes(&*self.file, generation, position, bytes)? == 0)
        {
            return Ok(None);
        }
        Ok(Some(Damage { position, reason, resumes_at }))
    }

    fn check(&mut self, entry: Scanned) -> Result<DumpedEntry, Damage> {
        let header = entry.envelope.header;
        let follows = self.log_tail.is_none_or(|log_tail| entry.follows(&log_tail));
        self.log_tail = Some(header.log_tail());
        if !follows {
            return Err(Damage {
                position: entry.position,
                reason: format!("entry {} does not follow the one before it", header.position),
                resumes_at: Some(entry.end),
            });
        }
        Ok(DumpedEntry {
            position: entry.position,
            bytes: entry.end - entry.position,
            header,
            synced_end: entry.envelope.synced_end,
            batches: entry.batches,
            body_bytes: entry.envelope.table.body_bytes(),
            is_compacted: entry.envelope.table.original.is_some(),
            is_late: self.was_late,
        })
    }
}

impl Iterator for Segment {
    type Item = io::Result<Result<DumpedEntry, Damage>>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.ended {
            return None;
        }
        let stored = self.scanner.next();
        if matches!(stored, Ok(None) | Err(ScanError::Flaw(..)))
            && let Some(entry) = self.next_late()
        {
            self.was_late = true;
            return Some(Ok(self.check(entry)));
        }
        match stored {
            Ok(None) => None,
            Ok(Some(entry)) => {
                self.was_late = false;
                Some(Ok(self.check(entry)))
            }
            Err(ScanError::Flaw(position, flaw)) => {
                let damage = self.damaged(position, flaw.to_string()).transpose()?;
                Some(damage.map(Err))
            }
            Err(ScanError::Io(err)) => {
                self.ended = true;
                Some(Err(err))
            }
        }
    }
}
