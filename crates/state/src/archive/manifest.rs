//! The list of a partition's objects.

use tidelog_types::Offset;

use super::row::is_contiguous;
use super::{Extent, Row};

/// The number of rows that move to a page together. A manifest is uploaded with every change, so it
/// must stay small.
pub const PAGE_ROWS: usize = 128;

/// The objects that hold a partition's records.
///
/// Invariant: the rows cover the offsets from `log_start` to [`Manifest::end`], without holes or overlaps.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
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
}

encode_and_decode!(Manifest, "manifest");

stored! {
    struct Manifest { log_start, compacted_to, rows } check |manifest| {
        manifest.log_start.to_wire() >= 0
            && is_contiguous(manifest.rows.iter().map(|row| &row.extent))
            && manifest.rows.first().is_none_or(|first| first.extent.contains(manifest.log_start))
    };
}
