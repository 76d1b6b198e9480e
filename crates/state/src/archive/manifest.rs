//! The list of a partition's objects.
//!
//! ```text
//! version u8 = 1 | log_start u64 | compacted_to u64 | list of row
//! ```

use tidelog_types::Offset;

use super::{Extent, Row, VERSION};
use crate::DecodeError;
use crate::codec::{Reader, Writer};

/// The number of rows that move to a page together. A manifest is uploaded with every change, so it
/// must stay small.
pub const PAGE_ROWS: usize = 128;

/// The objects that hold a partition's records.
///
/// Invariant: the rows cover the offsets from `log_start` to [`Manifest::end`], without holes or overlaps.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Manifest {
    /// The log start offset.
    pub log_start: Offset,
    /// The objects have no record that another record below this offset supersedes.
    pub compacted_to: Offset,
    /// Data objects and pages, in the order of their offsets.
    pub rows: Vec<Row>,
}

impl Manifest {
    /// The offset at which the next object starts.
    #[must_use]
    pub fn end(&self) -> Offset {
        self.rows.last().map_or(self.log_start, |row| row.extent.end)
    }

    /// A summary of all rows.
    #[must_use]
    pub fn extent(&self) -> Extent {
        let all = self
            .rows
            .iter()
            .map(|row| row.extent)
            .fold(Extent::empty(self.log_start), Extent::then);
        Extent { start: self.log_start, ..all }
    }

    /// The number of data objects.
    #[must_use]
    pub fn objects(&self) -> u64 {
        self.rows.iter().map(|row| if row.is_page() { row.parts.into() } else { 1 }).sum()
    }

    /// Adds the next data object. Its records before [`Manifest::end`] are not used.
    ///
    /// # Panics
    /// If the object lacks that offset.
    pub fn push(&mut self, mut row: Row) {
        assert!(row.extent.contains(self.end()), "an archive has no holes");
        row.extent.start = self.end();
        self.rows.push(row);
    }

    /// Drops the rows below `log_start`.
    pub fn trim(&mut self, log_start: Offset) {
        self.log_start = self.log_start.max(log_start);
        self.rows.retain(|row| row.extent.end > self.log_start);
    }

    /// The index of the first of [`PAGE_ROWS`] rows that should move to a page. The oldest rows stay
    /// in the manifest, where retention drops them one by one.
    #[must_use]
    pub fn next_page(&self) -> Option<usize> {
        let first = self.rows.iter().rposition(Row::is_page).map_or(PAGE_ROWS, |page| page + 1);
        (self.rows.len() >= first + PAGE_ROWS).then_some(first)
    }

    /// Encodes the manifest.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut writer = Writer::new(VERSION);
        writer.u64(self.log_start.0);
        writer.u64(self.compacted_to.0);
        writer.list(self.rows.iter(), Row::write);
        writer.finish()
    }

    /// The inverse of [`Manifest::encode`].
    ///
    /// # Errors
    /// If the bytes are malformed or have a newer format version.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        Reader::new("manifest", VERSION, bytes)?.read_all(|reader| {
            let manifest = Self {
                log_start: Offset(reader.u64()?),
                compacted_to: Offset(reader.u64()?),
                rows: Row::read_list(reader)?,
            };
            let is_valid = manifest.log_start.to_wire() >= 0
                && manifest
                    .rows
                    .first()
                    .is_none_or(|first| first.extent.contains(manifest.log_start));
            if is_valid { Ok(manifest) } else { Err(reader.malformed()) }
        })
    }
}
