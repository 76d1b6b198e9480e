//! Describes blocks, objects and pages.
//!
//! ```text
//! extent  start u64 | end u64 | bytes u64 | max_timestamp i64 | first_append i64 | last_append i64
//! row     origin | id | extent | size u32 | tag u8 (0 data, 1 page) | parts u32
//! footer  version u8 = 1 | list of extent, one per block
//! page    version u8 = 1 | list of row, all of data objects
//! ```

use tidelog_types::{Offset, Timestamp};

use super::{ObjectId, Origin, VERSION};
use crate::DecodeError;
use crate::codec::{Reader, Writer};

/// A summary of consecutive batches.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Extent {
    /// The first offset. The first batch may start earlier.
    pub start: Offset,
    /// The offset after the last batch.
    pub end: Offset,
    /// The size of the blocks that hold them.
    pub bytes: u64,
    /// The largest timestamp of a record.
    pub max_timestamp: Timestamp,
    /// When the first batch was appended.
    pub first_append: Timestamp,
    /// The latest append time.
    pub last_append: Timestamp,
}

/// An object in a manifest or a page.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Row {
    /// The topic that uploaded it.
    pub origin: Origin,
    /// Its id.
    pub id: ObjectId,
    /// The records that it holds or lists.
    pub extent: Extent,
    /// Its own size in bytes.
    pub size: u32,
    /// What it is.
    pub kind: RowKind,
    /// The number of its blocks or rows.
    pub parts: u32,
}

/// The kind of an object in a manifest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum RowKind {
    /// Blocks of batches, and a footer.
    Data,
    /// The rows of data objects.
    Page,
}

impl Extent {
    /// An extent without records, at `offset`.
    #[must_use]
    pub fn empty(offset: Offset) -> Self {
        Self { start: offset, end: offset, ..Self::default() }
    }

    /// Whether it has no offsets.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.start >= self.end
    }

    /// Whether it has `offset`.
    #[must_use]
    pub fn contains(&self, offset: Offset) -> bool {
        (self.start..self.end).contains(&offset)
    }

    /// Adds the extent that follows this one.
    #[must_use]
    pub fn then(self, next: Self) -> Self {
        if self.is_empty() {
            return next;
        }
        Self {
            end: next.end,
            bytes: self.bytes.saturating_add(next.bytes),
            max_timestamp: self.max_timestamp.max(next.max_timestamp),
            last_append: self.last_append.max(next.last_append),
            ..self
        }
    }

    /// Encodes the footer of a data object.
    #[must_use]
    pub fn encode_footer(blocks: &[Self]) -> Vec<u8> {
        let mut writer = Writer::new(VERSION);
        writer.list(blocks.iter(), Self::write);
        writer.finish()
    }

    /// The inverse of [`Extent::encode_footer`].
    ///
    /// # Errors
    /// If the bytes are malformed or have a newer format version.
    pub fn decode_footer(bytes: &[u8]) -> Result<Vec<Self>, DecodeError> {
        Reader::new("footer", VERSION, bytes)?.read_all(|reader| {
            let blocks = reader.list(Self::read)?;
            let is_valid = !blocks.is_empty()
                && is_contiguous(blocks.iter())
                && blocks.iter().all(|block| u32::try_from(block.bytes).is_ok());
            if is_valid { Ok(blocks) } else { Err(reader.malformed()) }
        })
    }

    pub(super) fn write(writer: &mut Writer, extent: &Self) {
        writer.u64(extent.start.0);
        writer.u64(extent.end.0);
        writer.u64(extent.bytes);
        writer.i64(extent.max_timestamp.0);
        writer.i64(extent.first_append.0);
        writer.i64(extent.last_append.0);
    }

    pub(super) fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            start: Offset(reader.u64()?),
            end: Offset(reader.u64()?),
            bytes: reader.u64()?,
            max_timestamp: Timestamp(reader.i64()?),
            first_append: Timestamp(reader.i64()?),
            last_append: Timestamp(reader.i64()?),
        })
    }
}

impl Row {
    /// Describes an object of `size` bytes whose blocks or rows have the extents `parts`.
    #[must_use]
    pub fn new(origin: Origin, id: ObjectId, kind: RowKind, size: u32, parts: &[Extent]) -> Self {
        let extent = parts.iter().copied().fold(Extent::default(), Extent::then);
        Self { origin, id, extent, size, kind, parts: parts.len() as u32 }
    }

    /// Whether the object lists other objects.
    #[must_use]
    pub fn is_page(&self) -> bool {
        self.kind == RowKind::Page
    }

    /// Encodes a page.
    #[must_use]
    pub fn encode_page(rows: &[Self]) -> Vec<u8> {
        let mut writer = Writer::new(VERSION);
        writer.list(rows.iter(), Self::write);
        writer.finish()
    }

    /// The inverse of [`Row::encode_page`].
    ///
    /// # Errors
    /// If the bytes are malformed or have a newer format version.
    pub fn decode_page(bytes: &[u8]) -> Result<Vec<Self>, DecodeError> {
        Reader::new("page", VERSION, bytes)?.read_all(|reader| {
            let rows = Self::read_list(reader)?;
            if rows.iter().any(Self::is_page) { Err(reader.malformed()) } else { Ok(rows) }
        })
    }

    pub(super) fn write(writer: &mut Writer, row: &Self) {
        Origin::write(writer, &row.origin);
        row.id.write(writer);
        Extent::write(writer, &row.extent);
        writer.u32(row.size);
        writer.flag(row.is_page());
        writer.u32(row.parts);
    }

    pub(super) fn read_list(reader: &mut Reader<'_>) -> Result<Vec<Self>, DecodeError> {
        let rows = reader.list(|reader| {
            Ok(Self {
                origin: Origin::read(reader)?,
                id: ObjectId::read(reader)?,
                extent: Extent::read(reader)?,
                size: reader.u32()?,
                kind: if reader.flag()? { RowKind::Page } else { RowKind::Data },
                parts: reader.u32()?,
            })
        })?;
        if is_contiguous(rows.iter().map(|row| &row.extent)) {
            Ok(rows)
        } else {
            Err(reader.malformed())
        }
    }
}

fn is_contiguous<'a>(extents: impl Iterator<Item = &'a Extent> + Clone) -> bool {
    extents.clone().all(|extent| !extent.is_empty() && extent.end.to_wire() >= 0)
        && extents.is_sorted_by(|earlier, later| earlier.end == later.start)
}
