//! Describes blocks, objects and pages.

use tidelog_types::{Offset, Timestamp};

use super::{ObjectId, Origin, VERSION};
use crate::codec::{self, DecodeError};

/// A summary of consecutive batches.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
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
pub enum RowKind {
    /// Blocks of batches, and a footer.
    Data,
    /// The rows of data objects.
    Page,
}

stored! {
    struct Extent { start, end, bytes, max_timestamp, first_append, last_append };
    struct Row { origin, id, extent, size, kind, parts };
    enum RowKind { 0 => Data, 1 => Page };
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

    /// Encodes the footer of a data object: a list with the extent of each block.
    #[must_use]
    pub fn encode_footer(blocks: &[Self]) -> Vec<u8> {
        codec::encode(VERSION, &blocks.to_vec())
    }

    /// The inverse of [`Extent::encode_footer`].
    ///
    /// # Errors
    /// If the bytes are malformed or have a newer format version.
    pub fn decode_footer(bytes: &[u8]) -> Result<Vec<Self>, DecodeError> {
        let blocks: Vec<Self> = codec::decode("footer", VERSION, bytes)?;
        let is_valid = !blocks.is_empty()
            && is_contiguous(blocks.iter())
            && blocks.iter().all(|block| u32::try_from(block.bytes).is_ok());
        is_valid.then_some(blocks).ok_or(DecodeError::Malformed { what: "footer" })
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

    /// Encodes a page: a list of rows of data objects.
    #[must_use]
    pub fn encode_page(rows: &[Self]) -> Vec<u8> {
        codec::encode(VERSION, &rows.to_vec())
    }

    /// The inverse of [`Row::encode_page`].
    ///
    /// # Errors
    /// If the bytes are malformed or have a newer format version.
    pub fn decode_page(bytes: &[u8]) -> Result<Vec<Self>, DecodeError> {
        let rows: Vec<Self> = codec::decode("page", VERSION, bytes)?;
        let is_valid =
            is_contiguous(rows.iter().map(|row| &row.extent)) && !rows.iter().any(Self::is_page);
        is_valid.then_some(rows).ok_or(DecodeError::Malformed { what: "page" })
    }
}

pub(super) fn is_contiguous<'a>(extents: impl Iterator<Item = &'a Extent> + Clone) -> bool {
    extents.clone().all(|extent| !extent.is_empty() && extent.end.to_wire() >= 0)
        && extents.is_sorted_by(|earlier, later| earlier.end == later.start)
}
