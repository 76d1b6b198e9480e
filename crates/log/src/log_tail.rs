//! The state at the end of a log (its tail), from which the next entry's offsets and header are
//! computed.

use bytes::Bytes;
use smallvec::SmallVec;
use tidelog_types::batch::{self, Info};
use tidelog_types::canary;
use tidelog_types::{LogIndex, LogPosition, Offset, Term, Timestamp};

use crate::entry::{Header, Kind, NewEntry};
use crate::envelope::{self, Part, Table};
use crate::error::Error;
use crate::wire::Reader;

/// The state at the end of a log: everything that the next entry's header depends on.
///
/// The leader does not send offsets to its followers. Instead, every replica computes them by
/// running [`LogTail::step`] over its entries. Raft's Log Matching Property guarantees that the
/// entries are the same, so all replicas get the same offsets, append times and checksums. They
/// also agree on which records to ignore because an earlier proposal is missing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogTail {
    /// The position of the last entry, or `None` if the log never had one.
    pub last: Option<LogPosition>,
    /// The offset of the next record.
    pub next_offset: Offset,
    /// The term of the last entry. The sequence number in `ordinal_next` is valid only in this
    /// term.
    pub ordinal_term: Term,
    /// The sequence number that the leader of `ordinal_term` must give its next proposal of
    /// records. The numbers restart at 0 in each term.
    pub ordinal_next: u64,
    /// The newest append time so far.
    pub append_time: Timestamp,
    /// The running checksum over all entries so far, or 0 if the log never had an entry.
    pub chain: u32,
}

/// The encoded size of a [`LogTail`].
pub(crate) const LOG_TAIL_BYTES: usize = 64;

impl LogTail {
    /// The index of the next entry.
    #[must_use]
    pub const fn next_index(&self) -> LogIndex {
        match self.last {
            Some(last) => last.index.next(),
            None => LogIndex::ZERO,
        }
    }

    /// Derives the header that `entry` gets as the next entry of this log. The result is the same
    /// on every replica.
    ///
    /// # Errors
    /// The index or term does not follow the last entry, the body is invalid for its kind, or the
    /// chain checksum differs from the leader's.
    pub fn step(&self, entry: &NewEntry) -> Result<Header, Error> {
        Ok(self.place(entry, &Inspected::of(entry)?)?.header)
    }

    /// Like [`LogTail::step`], for an entry whose body has already been parsed and checked.
    pub(crate) fn place(&self, entry: &NewEntry, body: &Inspected) -> Result<Placed, Error> {
        let NewEntry { position, kind, ordinal, .. } = *entry;
        if position.index != self.next_index()
            || self.last.is_some_and(|last| position.term < last.term)
        {
            return Err(Error::NotConsecutive {
                term: position.term,
                index: position.index,
                last_term: self.last.map_or(Term::ZERO, |last| last.term),
                last_index: i128::from(self.next_index().0) - 1,
            });
        }

        let expected = if position.term == self.ordinal_term { self.ordinal_next } else { 0 };
        let void = kind == Kind::Records && ordinal != expected && !canary!(OrdinalNotChecked);
        let in_turn = kind == Kind::Records && !void;
        let mut header = Header {
            position,
            kind,
            append_time: entry.append_time.max(self.append_time),
            ordinal: if kind == Kind::Records { ordinal } else { 0 },
            ordinal_next: if in_turn { expected + 1 } else { expected },
            base_offset: self.next_offset,
            offsets_taken: if in_turn { body.records } else { 0 },
            void,
            chain: 0,
            body_bytes: body.appended_bytes,
        };
        header.chain = envelope::chain(self.chain, &header, &body.table);
        if let Some(expected) = entry.expect_chain.filter(|chain| *chain != header.chain) {
            return Err(Error::ChainMismatch {
                index: position.index,
                chain: header.chain,
                expected,
            });
        }
        Ok(Placed { header, batches: stamped(&header, &body.batches) })
    }

    pub(crate) fn encode(&self) -> [u8; LOG_TAIL_BYTES] {
        let mut out = [0; LOG_TAIL_BYTES];
        let last = self.last.unwrap_or_default();
        out[0] = u8::from(self.last.is_some());
        out[4..8].copy_from_slice(&self.chain.to_be_bytes());
        out[8..16].copy_from_slice(&last.term.0.to_be_bytes());
        out[16..24].copy_from_slice(&last.index.0.to_be_bytes());
        out[24..32].copy_from_slice(&self.next_offset.0.to_be_bytes());
        out[32..40].copy_from_slice(&self.ordinal_term.0.to_be_bytes());
        out[40..48].copy_from_slice(&self.ordinal_next.to_be_bytes());
        out[48..56].copy_from_slice(&self.append_time.0.to_be_bytes());
        out
    }

    /// Decodes a [`LogTail`]. Returns `None` if its index or offset is out of range.
    pub(crate) fn decode(reader: &mut Reader<'_>) -> Option<Self> {
        let has_last = reader.u8() == 1;
        reader.array::<3>();
        let chain = reader.u32();
        let last = LogPosition { term: Term(reader.u64()), index: LogIndex(reader.u64()) };
        let next_offset = Offset(reader.u64());
        let ordinal_term = Term(reader.u64());
        let ordinal_next = reader.u64();
        let append_time = Timestamp(reader.i64());
        reader.array::<8>();
        let in_range = last.index.0 < u64::MAX && next_offset.0 <= i64::MAX as u64;
        in_range.then_some(Self {
            last: has_last.then_some(last),
            next_offset,
            ordinal_term,
            ordinal_next,
            append_time,
            chain,
        })
    }
}

/// What parsing an entry's body yields: the size and CRC of each part, the batch headers, and the
/// record count.
#[derive(Clone, Debug, Default)]
pub(crate) struct Inspected {
    pub(crate) table: Table,
    pub(crate) batches: SmallVec<Info, 1>,
    pub(crate) records: u32,
    /// The size of the body before any compaction.
    pub(crate) appended_bytes: u32,
}

impl Inspected {
    /// Validates a new entry's body, and returns a summary of it. Batch CRCs are verified only for
    /// entries that a follower received from its leader. On the leader, the produce path has
    /// already verified them.
    pub(crate) fn of(entry: &NewEntry) -> Result<Self, Error> {
        Self::of_entry(entry, entry.expect_chain.is_some())
    }

    /// Like [`Inspected::of`], for an entry whose batch CRCs the caller has verified.
    pub(crate) fn of_verified(entry: &NewEntry) -> Result<Self, Error> {
        Self::of_entry(entry, false)
    }

    fn of_entry(entry: &NewEntry, verify: bool) -> Result<Self, Error> {
        Self::body(entry.kind, &entry.body, verify)
            .and_then(|body| body.compacted_from(entry.kind, entry.original.as_ref()))
            .map_err(|reason| Error::BadBody { index: entry.position.index, reason })
    }

    /// If another replica compacted this entry, records the `original` size and CRC of each batch.
    fn compacted_from(
        mut self,
        kind: Kind,
        original: Option<&SmallVec<Part, 1>>,
    ) -> Result<Self, String> {
        let Some(original) = original else { return Ok(self) };
        if kind != Kind::Records || original.len() != self.table.parts.len() {
            return Err(format!(
                "a compacted {kind:?} entry has {} batches, but lists the original sizes of {}",
                self.table.parts.len(),
                original.len()
            ));
        }
        let bytes = original.iter().try_fold(0_u32, |sum, part| sum.checked_add(part.bytes));
        self.appended_bytes = bytes.ok_or("its size before compaction exceeds 4 GiB")?;
        self.table.original = Some(original.clone());
        Ok(self)
    }

    /// Validates the body of a log entry against its `kind`, and returns a summary of it. With
    /// `verify`, also checks the CRC of each batch.
    pub(crate) fn body(kind: Kind, body: &[Bytes], verify: bool) -> Result<Self, String> {
        let parts_wanted = match kind {
            Kind::Blank => 0..=0,
            Kind::Membership | Kind::Command => 1..=1,
            Kind::Records => 1..=usize::from(u16::MAX),
        };
        if !parts_wanted.contains(&body.len()) {
            return Err(format!(
                "the body of a {kind:?} entry cannot consist of {} batches or other parts",
                body.len()
            ));
        }
        let mut inspected = Self::default();
        for part in body {
            let bytes =
                u32::try_from(part.len()).map_err(|_| "one part of it exceeds 4 GiB".to_owned())?;
            let crc = if kind == Kind::Records {
                let info = envelope::inspect_batch(part)?;
                if verify {
                    batch::verify_crc(part).map_err(|err| err.to_string())?;
                }
                inspected.records =
                    inspected.records.checked_add(info.count).ok_or("too many records")?;
                inspected.batches.push(info);
                info.crc
            } else {
                crc32c::crc32c(part)
            };
            inspected.table.parts.push(Part { bytes, crc });
            let sum = inspected.appended_bytes.checked_add(bytes);
            inspected.appended_bytes = sum.ok_or("its total size exceeds 4 GiB")?;
        }
        Ok(inspected)
    }
}

/// The header that the log computed for a new entry, and the entry's batch headers with their
/// assigned offsets.
#[derive(Clone, Debug)]
pub(crate) struct Placed {
    pub(crate) header: Header,
    pub(crate) batches: SmallVec<Info, 1>,
}

/// Assigns a base offset to each batch. If the log ignores the entry's records ([`Header::void`]),
/// they take no offsets and all batches get the entry's base offset.
fn stamped(header: &Header, batches: &[Info]) -> SmallVec<Info, 1> {
    let mut base = header.base_offset;
    batches
        .iter()
        .map(|info| {
            let info = Info { base_offset: base, ..*info };
            if !header.void {
                base = base.plus(u64::from(info.count));
            }
            info
        })
        .collect()
}
