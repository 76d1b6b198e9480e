//! The sparse index of a segment. It only speeds up lookups, and can always be rebuilt from the
//! entries.

use tidelog_types::{LogIndex, Offset, Timestamp};

use super::Head;
use crate::entry::Header;
use crate::wire::Reader;

/// The distance in bytes between indexed entries, when a sparse index is rebuilt from its segment.
pub(crate) const REBUILD_EVERY_BYTES: u64 = 4096;

/// One row of the sparse index (a point), which gives the location of one entry in the segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Point {
    pub(crate) index: LogIndex,
    /// The entry's base offset.
    pub(crate) offset: Offset,
    /// The entry's byte position in the file.
    pub(crate) position: u64,
    /// The newest record timestamp among the segment's earlier entries.
    pub(crate) newest_before: Option<Timestamp>,
}

/// A segment's sparse index: the locations (points) of some of its entries, always including the
/// first. On disk:
///
/// ```text
///  0  magic       8  "tideindx"
///  8  format      4  1
/// 12  crc32c      4  of the next 32 bytes
/// 16  generation  8  of the segment file
/// 24  end         8  the length of the segment file that the points describe
/// 32  newest      8  the newest record timestamp of the segment, i64::MIN when it has none
/// 40  points      4  how many
/// 44  crc32c      4  of the points
/// 48  per point: index 8, offset 8, position 8, newest timestamp before it 8
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Index {
    points: Vec<Point>,
    newest: Option<Timestamp>,
}

const MAGIC: &[u8; 8] = b"tideindx";
const FORMAT: u32 = 1;
const POINT_BYTES: usize = 32;

impl Index {
    /// The size of the index file's header, which precedes the locations of the indexed entries.
    pub(crate) const HEAD_BYTES: usize = 48;

    /// Updates the index for a newly written entry. The entry's location is added only if it is at
    /// least `every_bytes` after the last indexed entry.
    pub(crate) fn note(
        &mut self,
        header: &Header,
        max_timestamp: Option<Timestamp>,
        position: u64,
        every_bytes: u64,
    ) {
        if self.points.last().is_none_or(|last| position >= last.position + every_bytes) {
            self.points.push(Point {
                index: header.position.index,
                offset: header.base_offset,
                position,
                newest_before: self.newest,
            });
        }
        self.newest = self.newest.max(max_timestamp);
    }

    /// The newest record timestamp of the segment.
    pub(crate) fn newest(&self) -> Option<Timestamp> {
        self.newest
    }

    /// Returns the location from which to scan the segment for the entry with this Raft index.
    pub(crate) fn by_index(&self, index: LogIndex) -> Option<Point> {
        self.last_where(|point| point.index <= index)
    }

    /// Returns the location from which to scan the segment for the record at `offset`. This is the
    /// last indexed entry whose base offset is at most `offset`. Earlier entries may have the same
    /// base offset, but then they hold no records.
    pub(crate) fn by_offset(&self, offset: Offset) -> Option<Point> {
        self.last_where(|point| point.offset <= offset)
    }

    /// Returns the first indexed entry whose records all lie beyond `offset`.
    pub(crate) fn after_offset(&self, offset: Offset) -> Option<Point> {
        self.points.get(self.points.partition_point(|point| point.offset <= offset)).copied()
    }

    /// Returns the last indexed entry that starts at or before the byte `position`.
    pub(crate) fn by_position(&self, position: u64) -> Option<Point> {
        self.last_where(|point| point.position <= position)
    }

    /// Returns the location from which to scan the segment for the first record whose timestamp is
    /// at least `timestamp`.
    pub(crate) fn by_timestamp(&self, timestamp: Timestamp) -> Option<Point> {
        // A newest timestamp of -1 means that the producers did not set the max timestamp in their
        // batch headers. The index's timestamps are then useless, so scan the whole segment.
        if self.newest == Some(super::timestamps::UNSET) {
            return None;
        }
        self.last_where(|point| point.newest_before.is_none_or(|newest| newest < timestamp))
    }

    /// Returns where to end a read of about `bytes_max` bytes from `start`, so that it rarely cuts an
    /// entry in two.
    ///
    /// An unindexed entry starts less than `every_bytes` after an indexed one. A read that ends
    /// `every_bytes` after an indexed entry therefore reaches the start of all entries up to the next.
    pub(crate) fn end_of_read(
        &self,
        start: Option<Point>,
        bytes_max: usize,
        every_bytes: u64,
        segment_end: u64,
    ) -> u64 {
        let start = start.map_or(Head::BYTES as u64, |point| point.position);
        let limit = start + bytes_max as u64;
        let last = self.last_where(|point| point.position <= limit).filter(|_| limit < segment_end);
        last.map_or(limit, |point| point.position + every_bytes)
    }

    /// The indexed entry from which to scan for `offset`, and the byte position of the next one.
    pub(crate) fn interval_of(&self, offset: Offset) -> Option<(Point, Option<u64>)> {
        let (before, after) =
            self.points.split_at(self.points.partition_point(|point| point.offset <= offset));
        Some((*before.last()?, after.first().map(|next| next.position)))
    }

    fn last_where(&self, holds: impl Fn(&Point) -> bool) -> Option<Point> {
        let count = self.points.partition_point(holds);
        Some(self.points[count.checked_sub(1)?])
    }

    /// Removes the entries at or after Raft index `index` from the sparse index. The segment's
    /// newest timestamp is not recomputed, so it may belong to a truncated entry. That is safe: a
    /// search by time may start too early, but never too late.
    pub(crate) fn truncate(&mut self, index: LogIndex) {
        let keep = self.points.partition_point(|point| point.index < index);
        self.points.truncate(keep);
    }

    pub(crate) fn encode(&self, generation: u64, end: u64) -> Vec<u8> {
        let time = |t: Option<Timestamp>| t.map_or(i64::MIN, |t| t.0);
        let mut points = Vec::with_capacity(self.points.len() * POINT_BYTES);
        for point in &self.points {
            points.extend_from_slice(&point.index.0.to_be_bytes());
            points.extend_from_slice(&point.offset.0.to_be_bytes());
            points.extend_from_slice(&point.position.to_be_bytes());
            points.extend_from_slice(&time(point.newest_before).to_be_bytes());
        }
        let mut head = Vec::with_capacity(32);
        head.extend_from_slice(&generation.to_be_bytes());
        head.extend_from_slice(&end.to_be_bytes());
        head.extend_from_slice(&time(self.newest).to_be_bytes());
        head.extend_from_slice(&(self.points.len() as u32).to_be_bytes());
        head.extend_from_slice(&crc32c::crc32c(&points).to_be_bytes());

        let mut out = Vec::with_capacity(Self::HEAD_BYTES + points.len());
        out.extend_from_slice(MAGIC);
        out.extend_from_slice(&FORMAT.to_be_bytes());
        out.extend_from_slice(&crc32c::crc32c(&head).to_be_bytes());
        out.extend_from_slice(&head);
        out.extend_from_slice(&points);
        out
    }

    /// Decodes an index file. Returns `None` if it is corrupt or stale. It is stale unless it was
    /// built for a segment file with this random id (`generation`) and this length (`end`).
    pub(crate) fn decode(bytes: &[u8], generation: u64, end: u64) -> Option<Self> {
        let newest = Self::decode_newest(bytes, generation, end)?;
        let mut reader = Reader::new(&bytes[40..]);
        let count = reader.u32() as usize;
        let crc = reader.u32();
        if reader.rest().len() != count * POINT_BYTES || crc32c::crc32c(reader.rest()) != crc {
            return None;
        }
        let points = (0..count)
            .map(|_| Point {
                index: LogIndex(reader.u64()),
                offset: Offset(reader.u64()),
                position: reader.u64(),
                newest_before: time(reader.i64()),
            })
            .collect();
        Some(Self { points, newest })
    }

    /// Decodes only the segment's newest record timestamp, from the first [`Index::HEAD_BYTES`]
    /// bytes of an index file.
    pub(crate) fn decode_newest(
        bytes: &[u8],
        generation: u64,
        end: u64,
    ) -> Option<Option<Timestamp>> {
        let mut reader = Reader::new(bytes.get(..Self::HEAD_BYTES)?);
        let intact = &reader.array::<8>() == MAGIC
            && reader.u32() == FORMAT
            && reader.u32() == crc32c::crc32c(reader.rest())
            && reader.u64() == generation
            && reader.u64() == end;
        intact.then(|| time(reader.i64()))
    }
}

fn time(t: i64) -> Option<Timestamp> {
    (t != i64::MIN).then_some(Timestamp(t))
}
