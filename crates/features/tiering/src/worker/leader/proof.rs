//! Finds the data objects of a lost manifest or page.
//!
//! The log has the manifest's name, and the manifest has the names of its pages. Each of those names holds a
//! [checksum](tidelog_state::archive::ObjectId::checksum) of the names that it lists. The checksums within a
//! data object cover its name. So other records at the same offsets cannot pass for the log's.

use std::ops::Range;

use tidelog_state::archive::Row;
use tidelog_types::Offset;

/// How many wrong runs are tried. Each has a chance of one in 2^32 to match.
const RUNS_MAX: usize = 4_096;

/// The run of `listed` objects that covers `offsets`, and whose names add up to `checksum`. `listed` is
/// sorted by end offset.
pub(super) fn prove(listed: &[Row], offsets: &Range<Offset>, checksum: u32) -> Option<Vec<Row>> {
    assert!(listed.is_sorted_by_key(|row| row.extent.end), "the listing is sorted");
    let width_max = listed.iter().map(|row| row.extent.end.0 - row.extent.start.0).max()?;
    let having = |offset: Offset| {
        let last_end = offsets.end.min(Offset(offset.0.saturating_add(width_max)));
        let later = &listed[listed.partition_point(|row| row.extent.end <= offset)..];
        later
            .iter()
            .take_while(move |row| row.extent.end <= last_end)
            .filter(move |row| row.extent.start <= offset)
    };
    // A depth-first search. Each choice has its position in the run, and the sum before it.
    let mut choices = Vec::from_iter(having(offsets.start).map(|row| (0, 0_u32, row)));
    let mut run = Vec::new();
    let mut wrong = 0;
    while let Some((position, sum, row)) = choices.pop().filter(|_| wrong < RUNS_MAX) {
        wrong += usize::from(position < run.len());
        run.truncate(position);
        run.push(*row);
        let sum = sum.wrapping_add(row.id.checksum());
        if row.extent.end == offsets.end && sum == checksum {
            return Some(run);
        }
        choices.extend(having(row.extent.end).map(|next| (position + 1, sum, next)));
    }
    None
}

#[cfg(test)]
mod tests {
    use tidelog_state::ClusterId;
    use tidelog_state::archive::{Extent, ObjectId, Origin, RowKind};
    use tidelog_types::{Term, TopicId};

    use super::*;

    fn row(start: u64, end: u64, nonce: u64) -> Row {
        let mut extent = Extent::empty(Offset(start));
        extent.end = Offset(end);
        Row::new(
            Origin::new(ClusterId(1), TopicId(2)),
            ObjectId::new(end, Term(1), nonce),
            RowKind::Data,
            1,
            &[extent],
        )
    }

    #[test]
    fn only_the_objects_that_the_manifest_listed_are_adopted() {
        let own = [row(0, 10, 1), row(10, 20, 2), row(20, 30, 4)];
        let [a, b, c] = own;
        let checksum = ObjectId::new(1, Term(1), 99).listing(&own).checksum();
        for (why, listed, is_proven) in [
            ("nothing else", vec![a, b, c], true),
            (
                "failed uploads",
                vec![a, row(10, 15, 8), b, row(10, 20, 16), c, row(20, 40, 32)],
                true,
            ),
            ("other records at the same offsets", vec![a, row(10, 20, 16), c], false),
            ("a hole", vec![a, c], false),
            ("an empty store", vec![], false),
        ] {
            assert_eq!(
                prove(&listed, &(Offset(3)..Offset(30)), checksum),
                is_proven.then(|| own.to_vec()),
                "{why}"
            );
        }
    }
}
