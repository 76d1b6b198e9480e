//! The envelope: the on-disk header of a log entry.
//!
//! Numbers are big endian, as in batches. Each envelope starts at a multiple of 8 bytes, which
//! makes it cheap to search for the next one after corruption. Fields marked "local" differ between
//! replicas. The *generation* is a random number in the header of the segment file. The entry's
//! body consists of *parts*: for records, each part is one batch.
//!
//! ```text
//!  0  tag           4  local: derived from the file's random generation, which clients don't know,
//!                      so they cannot forge envelopes inside a record
//!  4  crc32c        4  local: of all other bytes of the envelope and the first 21 bytes of each
//!                      batch, seeded with the generation of the file
//!  8  kind          1
//!  9  flags         1  bit 0: the entry is void, so the log ignores its records
//! 10  parts         2
//! 12  offsets       4  the number of offsets that the entry takes
//! 16  synced end    8  local: the first index that was not yet synced when this was written
//! 24  term          8
//! 32  index         8
//! 40  append time   8
//! 48  ordinal       8
//! 56  ordinal next  8
//! 64  base offset   8
//! 72  chain         4
//! 76  body bytes    4
//! 80  per part: bytes 4, crc32c 4 (for a batch, the CRC in its header; else of the whole part)
//!     if compacted: a second table, with the parts as they were before compaction
//!     the parts, then zeros up to a multiple of 8
//! ```
//!
//! The fields that are not local depend only on the log up to this entry. `chain` is a running
//! checksum over the log: the CRC-32C of the previous entry's `chain` and of the other non-local
//! fields. Those fields include each part's CRC, so `chain` also covers the body. It leaves out
//! each batch's base offset, leader epoch and length, which can be computed from the other fields.
//!
//! A *compacted* entry has lost some of its records. Its kind on disk is 4 instead of 2, so that a
//! version without compaction rejects the file as too new instead of treating it as corrupt.
//! Compaction does not change `chain`, which is computed with kind 2 and the original sizes and
//! CRCs of the parts. So `chain` still proves that the entry belongs at this position. The
//! compacted body is protected by the envelope's CRC and the current CRCs of the parts.

use bytes::Bytes;
use smallvec::SmallVec;
use tidelog_types::batch::{self, CRC_FROM, Info};
use tidelog_types::{LogIndex, LogPosition, Offset, Term, Timestamp, canary};

use crate::disk::BlockWriter;
use crate::entry::{Header, Kind};
use crate::wire::Reader;

/// The size of the fixed part of an entry's on-disk header (its envelope). The table of the body's
/// parts follows it.
pub(crate) const ENVELOPE_BYTES_MIN: usize = 80;
/// The size of one row in the table that gives the size and CRC of each part of an entry's body.
pub(crate) const PART_BYTES: usize = 8;
/// Each entry begins at a byte position that is a multiple of this.
pub(crate) const ALIGN: u64 = 8;

/// Returns the four bytes that mark the start of every entry in a segment file. They are derived
/// from `generation`, the random number in that file's header.
pub(crate) fn tag(generation: u64) -> [u8; 4] {
    crc32c::crc32c_append(crc32c::crc32c(b"envelope"), &generation.to_be_bytes()).to_be_bytes()
}

const FLAG_VOID: u8 = 1;

/// The number in the `kind` field, on disk and on the wire, that marks an entry whose records were
/// compacted.
const COMPACTED: u8 = 4;

/// The size and CRC of one part of an entry's body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Part {
    /// The size of the part.
    pub bytes: u32,
    /// For a batch, the CRC-32C in its header. Otherwise, the CRC-32C of the whole part.
    pub crc: u32,
}

/// The size and CRC of each part of an entry's body. For records, each part is one batch.
pub(crate) type Parts = SmallVec<Part, 1>;

/// The table in an entry's on-disk header that lists the size and CRC of each part of the body. For
/// records, each part is one batch. A compacted entry also lists the values before compaction.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Table {
    pub(crate) parts: Parts,
    /// The size and CRC of each batch before compaction, or `None` if the entry was not compacted.
    /// The list has the same length as `parts`.
    pub(crate) original: Option<Parts>,
}

impl Table {
    /// The size and CRC that each part of the entry's body had before any compaction. The running
    /// checksum over the log is computed from these values, so that compaction does not change it.
    pub(crate) fn appended(&self) -> &[Part] {
        self.original.as_ref().unwrap_or(&self.parts)
    }

    /// The size of the entry's body as it is stored now, after any compaction.
    pub(crate) fn body_bytes(&self) -> u32 {
        sum(&self.parts)
    }

    /// The size of the entry's on-disk header, including the tables of part sizes and CRCs.
    pub(crate) fn envelope_bytes(&self) -> usize {
        let tables = if self.original.is_some() { 2 } else { 1 };
        ENVELOPE_BYTES_MIN + self.parts.len() * tables * PART_BYTES
    }

    /// The size of the entry in a segment, including padding.
    pub(crate) fn entry_bytes(&self) -> u64 {
        (self.envelope_bytes() as u64 + u64::from(self.body_bytes())).next_multiple_of(ALIGN)
    }
}

/// The total size of `parts`. It was checked to be below 4 GiB when the table was built.
fn sum(parts: &[Part]) -> u32 {
    parts.iter().fold(0, |sum, part| sum.saturating_add(part.bytes))
}

/// An entry's on-disk header, decoded and verified against its CRC.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Envelope {
    pub(crate) header: Header,
    pub(crate) synced_end: LogIndex,
    pub(crate) table: Table,
}

/// The size of an entry, according to an on-disk header whose CRC has not been checked yet.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Extent {
    pub(crate) envelope_bytes: usize,
    pub(crate) body_bytes: usize,
}

impl Extent {
    /// Reads an entry's size from `fixed`, the fixed-size start of its on-disk header. Returns
    /// `None` if `fixed` is too short, or lacks the four-byte marker that starts every entry of
    /// this segment file.
    pub(crate) fn peek(fixed: &[u8], generation: u64) -> Option<Self> {
        let fixed = fixed.get(..ENVELOPE_BYTES_MIN)?;
        let parts = usize::from(u16::from_be_bytes([fixed[10], fixed[11]]));
        let tables = if fixed[8] == COMPACTED { 2 } else { 1 };
        let body = u32::from_be_bytes([fixed[76], fixed[77], fixed[78], fixed[79]]);
        (fixed[..4] == tag(generation)).then(|| Self {
            envelope_bytes: ENVELOPE_BYTES_MIN + parts * tables * PART_BYTES,
            body_bytes: body as usize,
        })
    }

    /// The size of the whole entry, without padding.
    pub(crate) const fn bytes(self) -> usize {
        self.envelope_bytes + self.body_bytes
    }

    /// The size of the whole entry, including padding.
    pub(crate) const fn padded(self) -> u64 {
        (self.bytes() as u64).next_multiple_of(ALIGN)
    }
}

/// A destination of encoded bytes: a buffer in memory, or a file.
pub(crate) trait Sink {
    fn put(&mut self, bytes: &[u8]);
}

impl Sink for Vec<u8> {
    fn put(&mut self, bytes: &[u8]) {
        self.extend_from_slice(bytes);
    }
}

impl Sink for BlockWriter<'_> {
    fn put(&mut self, bytes: &[u8]) {
        Self::put(self, bytes);
    }
}

impl Sink for SmallVec<u8, 96> {
    fn put(&mut self, bytes: &[u8]) {
        self.extend(bytes);
    }
}

/// Encodes an entry's on-disk header. The fields that differ between replicas are left zero, and
/// [`seal`] fills them in.
pub(crate) fn encode(header: &Header, table: &Table, out: &mut impl Sink) {
    let kind = if table.original.is_some() { COMPACTED } else { header.kind as u8 };
    put(header, kind, table.body_bytes(), &table.parts, out);
    for part in table.original.iter().flatten() {
        put_part(part, out);
    }
}

fn put(header: &Header, kind: u8, body_bytes: u32, parts: &[Part], out: &mut impl Sink) {
    let count =
        u16::try_from(parts.len()).expect("bodies were checked to have at most 65535 parts");
    out.put(&[0; 8]);
    out.put(&[kind, if header.void { FLAG_VOID } else { 0 }]);
    out.put(&count.to_be_bytes());
    out.put(&header.offsets_taken.to_be_bytes());
    out.put(&[0; 8]);
    out.put(&header.position.term.0.to_be_bytes());
    out.put(&header.position.index.0.to_be_bytes());
    out.put(&header.append_time.0.to_be_bytes());
    out.put(&header.ordinal.to_be_bytes());
    out.put(&header.ordinal_next.to_be_bytes());
    out.put(&header.base_offset.0.to_be_bytes());
    out.put(&header.chain.to_be_bytes());
    out.put(&body_bytes.to_be_bytes());
    parts.iter().for_each(|part| put_part(part, out));
}

fn put_part(part: &Part, out: &mut impl Sink) {
    out.put(&part.bytes.to_be_bytes());
    out.put(&part.crc.to_be_bytes());
}

/// Computes the running checksum over the log up to this entry, from the `previous` entry's value.
pub(crate) fn chain(previous: u32, header: &Header, table: &Table) -> u32 {
    let mut appended = SmallVec::<u8, 96>::new();
    let parts = table.appended();
    put(header, header.kind as u8, header.body_bytes, parts, &mut appended);
    let mut crc = crc32c::crc32c(&previous.to_be_bytes());
    for covered in [8..16, 24..72, 76..appended.len()] {
        crc = crc32c::crc32c_append(crc, &appended[covered]);
    }
    crc
}

/// Completes an encoded entry header by filling in the three fields that differ between replicas.
/// These are the marker that starts every entry, the index up to which the log is synced, and the
/// header's CRC.
///
/// `heads` yields the first 21 bytes of each batch in the entry. A batch's own CRC does not cover
/// those bytes, so the header's CRC includes them.
pub(crate) fn seal<'a>(
    envelope: &mut [u8],
    synced_end: LogIndex,
    heads: impl Iterator<Item = &'a [u8]>,
    generation: u64,
) {
    envelope[..4].copy_from_slice(&tag(generation));
    envelope[16..24].copy_from_slice(&synced_end.0.to_be_bytes());
    let crc = local_crc(envelope, heads, generation);
    envelope[4..8].copy_from_slice(&crc.to_be_bytes());
}

fn local_crc<'a>(envelope: &[u8], heads: impl Iterator<Item = &'a [u8]>, generation: u64) -> u32 {
    let mut crc = crc32c::crc32c(&generation.to_be_bytes());
    crc = crc32c::crc32c_append(crc, &envelope[..4]);
    crc = crc32c::crc32c_append(crc, &envelope[8..]);
    heads.fold(crc, crc32c::crc32c_append)
}

/// Why bytes could not be decoded as an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Flaw {
    /// The bytes are an incomplete write, are corrupt, or are not an entry at all.
    #[error("{0}")]
    Bad(&'static str),
    /// The entry is intact, but only a newer version knows its kind.
    #[error("unknown entry kind {0}, written by a newer version")]
    NewerKind(u8),
}

impl Envelope {
    /// Decodes an entry's on-disk header and checks its CRC. The CRC also covers the first 21 bytes
    /// of each batch, so `entry` must reach at least 21 bytes into the entry's last batch.
    pub(crate) fn decode(entry: &[u8], generation: u64) -> Result<Self, Flaw> {
        let extent = Extent::peek(entry, generation).ok_or(Flaw::Bad("no entry header found"))?;
        let (envelope, body) = entry
            .split_at_checked(extent.envelope_bytes)
            .ok_or(Flaw::Bad("entry header is truncated"))?;

        let mut reader = Reader::new(&envelope[4..]);
        let crc = reader.u32();
        let kind_number = reader.u8();
        let flags = reader.u8();
        let part_count = reader.u16();
        let offsets_taken = reader.u32();
        let synced_end = LogIndex(reader.u64());
        let position = LogPosition { term: Term(reader.u64()), index: LogIndex(reader.u64()) };
        let append_time = Timestamp(reader.i64());
        let ordinal = reader.u64();
        let ordinal_next = reader.u64();
        let base_offset = Offset(reader.u64());
        let chain = reader.u32();
        let body_bytes = reader.u32();
        let (parts, total) = read_parts(&mut reader, part_count);
        if total != u64::from(body_bytes) {
            return Err(Flaw::Bad("the sizes in the entry header do not add up to its body size"));
        }
        let is_compacted = kind_number == COMPACTED;
        let original = is_compacted.then(|| read_parts(&mut reader, part_count));
        let appended_bytes = original.as_ref().map_or(total, |(_, total)| *total);

        let mut heads: SmallVec<&[u8], 1> = SmallVec::new();
        if kind_number == Kind::Records as u8 || is_compacted {
            let mut start = 0;
            for part in &parts {
                let head = body
                    .get(start..start + CRC_FROM)
                    .ok_or(Flaw::Bad("batch header is truncated"))?;
                heads.push(head);
                start += part.bytes as usize;
            }
        }
        if local_crc(envelope, heads.into_iter(), generation) != crc {
            return Err(Flaw::Bad("CRC mismatch in the entry header"));
        }
        let kind = if is_compacted { Some(Kind::Records) } else { Kind::from_number(kind_number) };
        let kind = kind.ok_or(Flaw::NewerKind(kind_number))?;
        let body_bytes = u32::try_from(appended_bytes);
        let body_bytes = body_bytes
            .map_err(|_| Flaw::Bad("the entry's size before compaction is out of range"))?;
        if !is_in_range(position.index, base_offset, offsets_taken) {
            return Err(Flaw::Bad("index or offset is out of range"));
        }
        let header = Header {
            position,
            kind,
            append_time,
            ordinal,
            ordinal_next,
            base_offset,
            offsets_taken,
            void: flags & FLAG_VOID != 0,
            chain,
            body_bytes,
        };
        let original = original.map(|(original, _)| original);
        Ok(Self { header, synced_end, table: Table { parts, original } })
    }

    /// Splits an entry's body into its parts (for records, its batches), and verifies each against
    /// the CRC in the entry's header.
    pub(crate) fn check_body(&self, body: &Bytes) -> Result<SmallVec<Bytes, 1>, Flaw> {
        if body.len() != self.table.body_bytes() as usize {
            return Err(Flaw::Bad("entry body is truncated"));
        }
        let mut start = 0;
        let mut out = SmallVec::with_capacity(self.table.parts.len());
        for part in &self.table.parts {
            let bytes = body.slice(start..start + part.bytes as usize);
            start += part.bytes as usize;
            let intact = match self.header.kind {
                Kind::Records => {
                    batch::verify_crc(&bytes).is_ok()
                        && Info::read(&bytes).is_ok_and(|info| info.crc == part.crc)
                }
                _ => crc32c::crc32c(&bytes) == part.crc,
            };
            if !intact && !canary!(CrcNotChecked) {
                return Err(Flaw::Bad("body fails its CRC"));
            }
            out.push(bytes);
        }
        Ok(out)
    }
}

/// Reads the sizes and CRCs of `count` body parts. Returns them and their total size.
fn read_parts(reader: &mut Reader<'_>, count: u16) -> (Parts, u64) {
    let mut parts = Parts::with_capacity(usize::from(count));
    let mut total = 0_u64;
    for _ in 0..count {
        let part = Part { bytes: reader.u32(), crc: reader.u32() };
        total += u64::from(part.bytes);
        parts.push(part);
    }
    (parts, total)
}

/// Where each part begins in its entry, according to an envelope that may be corrupt.
pub(crate) fn part_starts(envelope: &[u8]) -> impl Iterator<Item = usize> {
    let (fixed, table) = envelope.split_at_checked(ENVELOPE_BYTES_MIN).unwrap_or_default();
    let count = fixed.get(10..).map_or(0, |count| Reader::new(count).u16());
    let (parts, _) = read_parts(&mut Reader::new(table), count);
    let sizes = parts.into_iter().map(|part| part.bytes as usize);
    sizes.scan(envelope.len(), |next, bytes| {
        Some(std::mem::replace(next, next.saturating_add(bytes)))
    })
}

/// Whether the index and the offset after this entry can be computed without overflow.
fn is_in_range(index: LogIndex, base_offset: Offset, offsets_taken: u32) -> bool {
    let next_offset = base_offset.0.checked_add(u64::from(offsets_taken));
    index.0 < u64::MAX && next_offset.is_some_and(|next| next <= i64::MAX as u64)
}

/// Parses the batch header at the start of `part`, and checks that `part` has exactly the length
/// that the header states.
pub(crate) fn inspect_batch(part: &Bytes) -> Result<Info, String> {
    let info = Info::read(part).map_err(|err| err.to_string())?;
    if info.bytes as usize != part.len() {
        return Err(format!(
            "batch header says {} bytes, but the batch has {}",
            info.bytes,
            part.len()
        ));
    }
    Ok(info)
}

/// Returns a copy of the first 21 bytes of the batch `part`, with the base offset and leader epoch
/// filled in. The batch's own CRC does not cover these bytes, so it stays valid.
pub(crate) fn stamped_head(part: &[u8], base_offset: Offset, term: Term) -> [u8; CRC_FROM] {
    let mut head = [0; CRC_FROM];
    head.copy_from_slice(&part[..CRC_FROM]);
    batch::stamp_in_place(&mut head, base_offset, term.to_leader_epoch());
    head
}
