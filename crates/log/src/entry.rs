//! Log entries, as they are appended and as they are read.

use bytes::Bytes;
use smallvec::SmallVec;
use tidelog_types::batch::{BatchKind, Info};
use tidelog_types::{LogIndex, LogPosition, Offset, Term, Timestamp};

use crate::envelope::{self, Part};
use crate::error::Error;
use crate::log_tail::LogTail;
use crate::segment::SegmentSlice;

/// The type of an entry. These numbers are stored on disk. On disk, the number 4 marks an entry
/// whose records were compacted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[repr(u8)]
pub enum Kind {
    /// The no-op entry that a new leader appends first (Raft paper, section 8). It has no body.
    Blank = 0,
    /// A membership change of the Raft group. Its body is one byte string, which this crate does
    /// not interpret.
    Membership = 1,
    /// Produced records. The body is a list of whole record batches. Only entries of this kind are
    /// assigned partition offsets.
    Records = 2,
    /// A command for the Raft group's state machine. Its body is one byte string, which this crate
    /// does not interpret.
    Command = 3,
}

impl Kind {
    /// The highest kind number that this version writes to disk.
    pub(crate) const ON_DISK_MAX: u32 = 4;

    /// The kind with this number; `None` when this version knows no such kind.
    #[must_use]
    pub const fn from_number(number: u8) -> Option<Self> {
        match number {
            0 => Some(Self::Blank),
            1 => Some(Self::Membership),
            2 => Some(Self::Records),
            3 => Some(Self::Command),
            _ => None,
        }
    }
}

/// An entry to append.
#[derive(Clone, Debug)]
pub struct NewEntry {
    /// The entry's term and index. The index must directly follow the log's last index.
    pub position: LogPosition,
    /// The type of the entry.
    pub kind: Kind,
    /// The leader's wall-clock time when it proposed the entry. If that is earlier than the
    /// previous entry's append time, the log stores the previous entry's time instead.
    pub append_time: Timestamp,
    /// The sequence number of the proposal. In each term, the leader numbers the entries with
    /// records that it proposes, starting at zero. A gap in the numbers tells the log that a
    /// proposal is missing. Entries without records ignore this field.
    pub ordinal: u64,
    /// The body, as a list of byte strings (parts). An entry of records has one part per batch, a
    /// no-op has none, and other kinds have one opaque part.
    pub body: SmallVec<Bytes, 1>,
    /// The checksum that the leader computed over its log, up to and including this entry. A
    /// follower sets this field, and its log rejects the entry as corrupt if it computes a
    /// different value. [`Log::append`](crate::Log::append) then also verifies each batch's CRC.
    pub expect_chain: Option<u32>,
    /// The size and CRC that each batch in `body` had before compaction. It is set only if the
    /// entry was compacted, for example by the replica that sent it.
    pub original: Option<SmallVec<Part, 1>>,
}

impl NewEntry {
    /// The bytes that the entry takes in a segment. A compacted entry once took more.
    #[must_use]
    pub fn stored_bytes(&self) -> u64 {
        let parts: usize = self.body.iter().map(|part| envelope::PART_BYTES + part.len()).sum();
        ((envelope::ENVELOPE_BYTES_MIN + parts) as u64).next_multiple_of(envelope::ALIGN)
    }
}

/// The header of a log entry: everything except its body. The header is computed only from the log
/// up to this entry, so it is identical on all replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Header {
    /// The entry's term and index.
    pub position: LogPosition,
    /// The type of the entry.
    pub kind: Kind,
    /// When the leader appended the entry. Append times never decrease within a log.
    pub append_time: Timestamp,
    /// The sequence number of the proposal, if the entry has records. In each term, the leader
    /// numbers such entries consecutively, so a gap shows that a proposal is missing.
    pub ordinal: u64,
    /// The sequence number (`ordinal`) that the next entry with records must carry in this term.
    pub ordinal_next: u64,
    /// The offset of the entry's first record, or the log's next offset if it has no records.
    pub base_offset: Offset,
    /// The number of offsets that the entry's batches cover. It is 0 for entries without records,
    /// and for records that the log ignores (see `void`).
    pub offsets_taken: u32,
    /// Whether the log ignores this entry's records. That happens if an earlier proposal of the
    /// leader is missing from the log, which shows as a gap in the sequence numbers (`ordinal`).
    /// Ignored records get no offsets, and the state machine must reject them.
    pub void: bool,
    /// A running checksum over the log up to and including this entry (the chain checksum). It
    /// covers the previous entry's value, this header, and the CRCs of the body.
    pub chain: u32,
    /// The size of the body when it was appended. Compaction may have made the stored body smaller.
    pub body_bytes: u32,
}

impl Header {
    /// The offset right after this entry.
    #[must_use]
    pub const fn next_offset(&self) -> Offset {
        self.base_offset.plus(self.offsets_taken as u64)
    }

    /// The state of a log that ends with this entry: its last position, next offset and checksum.
    #[must_use]
    pub const fn log_tail(&self) -> LogTail {
        LogTail {
            last: Some(self.position),
            next_offset: self.next_offset(),
            ordinal_term: self.position.term,
            ordinal_next: self.ordinal_next,
            append_time: self.append_time,
            chain: self.chain,
        }
    }

    /// The term in which the entry was created.
    #[must_use]
    pub const fn term(&self) -> Term {
        self.position.term
    }

    /// The entry's index in the Raft log.
    #[must_use]
    pub const fn index(&self) -> LogIndex {
        self.position.index
    }
}

/// An entry of the log.
#[derive(Clone, Debug)]
pub struct Entry {
    /// Everything except the body.
    pub header: Header,
    /// The header of each record batch in the entry, with the base offset that the log assigned. If
    /// the log ignores the entry's records ([`Header::void`]), every batch has the entry's base
    /// offset.
    pub batches: SmallVec<Info, 1>,
    /// The entry's payload.
    pub body: Body,
    /// If the entry was compacted: the size and CRC of each batch before compaction.
    pub original: Option<SmallVec<Part, 1>>,
}

/// The body of an entry: in memory, or still on disk.
#[derive(Clone, Debug)]
pub enum Body {
    /// The body's byte strings, in memory. Record batches may not have their base offset and leader
    /// epoch yet. That does not matter for replication, because each replica sets those fields
    /// itself.
    Memory(SmallVec<Bytes, 1>),
    /// A reference to the body in a segment file.
    Slice(SegmentSlice),
}

impl Body {
    /// Returns the parts of the body. For records, each part is one batch.
    ///
    /// A body on disk is read, which blocks, and its CRCs are verified.
    ///
    /// # Errors
    /// [`Error::Gone`] if the entry has been truncated in the meantime, [`Error::Corrupt`] or
    /// [`Error::Io`].
    pub fn load(&self) -> Result<SmallVec<Bytes, 1>, Error> {
        match self {
            Self::Memory(parts) => Ok(parts.clone()),
            Self::Slice(slice) => slice.load(),
        }
    }

    /// For a body of records, the part that each batch plays in a transaction. The result may be
    /// empty if all batches are plain. Never blocks.
    #[must_use]
    pub fn batch_kinds(&self) -> SmallVec<BatchKind, 1> {
        match self {
            Self::Memory(parts) => parts.iter().map(|part| BatchKind::of(part)).collect(),
            Self::Slice(slice) => slice.kinds.as_deref().cloned().unwrap_or_default(),
        }
    }

    /// Returns the body's byte strings if they are in memory, or `None` if they are on disk. Never
    /// blocks.
    #[must_use]
    pub fn in_memory(&self) -> Option<&SmallVec<Bytes, 1>> {
        match self {
            Self::Memory(parts) => Some(parts),
            Self::Slice(_) => None,
        }
    }
}
