//! Translates committed offsets into offsets of the imported topic.
//!
//! An import numbers each partition's records from 0 without gaps. So a committed offset translates
//! to the number of the partition's records in the backup that have a lower offset. This is correct
//! even if compaction left gaps in the original offsets.

use std::collections::BTreeMap;
use std::sync::OnceLock;

use tidelog_types::CollectTree;

/// Counts how many of a backup's records precede each committed offset. The caller must add all
/// committed offsets before it adds the first record.
#[derive(Debug, Default)]
pub(super) struct Positions {
    /// Maps a partition and committed offset to a number of records. The number counts the records
    /// below that offset, but at or above the partition's next lower committed offset.
    between: BTreeMap<(u32, u64), u64>,
    /// The running totals of `between` in each partition, once all records are added.
    below: OnceLock<BTreeMap<(u32, u64), u64>>,
}

impl Positions {
    pub(super) fn add_commit(&mut self, partition: u32, offset: u64) {
        self.between.insert((partition, offset), 0);
    }

    pub(super) fn add_record(&mut self, partition: u32, offset: u64) {
        let mut later = self.between.range_mut((partition, offset + 1)..=(partition, u64::MAX));
        if let Some((_, records)) = later.next() {
            *records += 1;
        }
    }

    /// Returns the offset in the imported topic that corresponds to the committed `offset`, which
    /// must have been passed to `add_commit`.
    pub(super) fn translate(&self, partition: u32, offset: u64) -> u64 {
        self.below.get_or_init(|| self.running_totals())[&(partition, offset)]
    }

    fn running_totals(&self) -> BTreeMap<(u32, u64), u64> {
        let (mut current, mut total) = (0, 0);
        let add = |(&(partition, offset), records): (&(u32, u64), &u64)| {
            total = if partition == current { total + records } else { *records };
            current = partition;
            ((partition, offset), total)
        };
        self.between.iter().map(add).collect_tree()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_continues_with_the_same_record_or_the_next_that_exists() {
        let cases =
            [(0, 3, 0), (0, 37, 0), (0, 38, 1), (0, 45, 2), (0, 60, 2), (0, 99, 3), (1, 50, 0)];
        let mut positions = Positions::default();
        cases.iter().for_each(|(partition, from, _)| positions.add_commit(*partition, *from));
        [37, 38, 60].into_iter().for_each(|offset| positions.add_record(0, offset));
        for (partition, from, to) in cases {
            assert_eq!(positions.translate(partition, from), to, "{partition} at {from}");
        }
    }
}
