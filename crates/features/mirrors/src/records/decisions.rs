//! The decisions of a cursor that skip or delete records, or that accept the source's log.

use std::time::Duration;

use tidelog_types::{Offset, Timestamp};

use super::Digest;

/// Why a source has rejected a fetch as out of range.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OutOfRange {
    /// Its retention has deleted records that were not copied.
    RecordsDeleted,
    /// Its retention has deleted only records that were copied, including the anchor.
    AnchorDeleted,
    /// Its log ends before the copy does.
    Truncated,
}

impl OutOfRange {
    /// Explains a fetch from `fetched` by a copy that ends at `end`.
    pub(super) fn explain(source_start: Offset, fetched: Offset, end: Offset) -> Self {
        assert!(fetched <= end, "a cursor never fetches beyond the end of its copy");
        if source_start > end {
            Self::RecordsDeleted
        } else if source_start > fetched {
            Self::AnchorDeleted
        } else {
            Self::Truncated
        }
    }
}

/// Whether the source's records from the anchor to the end of the copy, `found`, match the copy.
///
/// Compaction may have removed the anchor at the source, which then `has_holes`. It may also have
/// removed the tombstones below `compacted` here, but not yet at the source.
pub(super) fn confirms_anchor(
    anchor: Digest,
    mut found: Vec<Digest>,
    has_holes: bool,
    compacted: Offset,
) -> bool {
    found.retain(|digest| !(anchor.offset.next()..compacted).contains(&digest.offset));
    found == [anchor] || found.is_empty() && has_holes
}

/// The new log start offset of a copy that has the offsets from `start` to `end`, if it changes.
pub(super) fn trim_offset(
    source_start: Offset,
    start: Offset,
    end: Offset,
    keeps_records: bool,
) -> Option<Offset> {
    Some(source_start.min(end)).filter(|to| *to > start && !keeps_records)
}

/// Whether more than `age` has passed since `time`. False if either is unknown.
pub(super) fn is_older(time: Option<Timestamp>, now: Timestamp, age: Option<Duration>) -> bool {
    time.zip(age).is_some_and(|(time, age)| {
        u128::try_from(now.0.saturating_sub(time.0)).is_ok_and(|ms| ms > age.as_millis())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_skips_only_offsets_that_the_source_has_deleted() {
        for (source_start, fetched, expected) in [
            (11, 10, OutOfRange::RecordsDeleted),
            (11, 9, OutOfRange::RecordsDeleted),
            (10, 9, OutOfRange::AnchorDeleted),
            (10, 10, OutOfRange::Truncated),
            (9, 9, OutOfRange::Truncated),
            (0, 10, OutOfRange::Truncated),
        ] {
            assert_eq!(
                OutOfRange::explain(Offset(source_start), Offset(fetched), Offset(10)),
                expected
            );
        }
    }

    #[test]
    fn only_compaction_excuses_a_difference_at_the_anchor() {
        let [anchor, changed, later] = [(5, 1), (5, 2), (6, 3)].map(|(offset, hash)| Digest {
            offset: Offset(offset),
            hash,
            key: 0,
            is_tombstone: false,
        });
        for (found, has_holes, compacted, expected) in [
            (vec![anchor], false, 0, true),
            (vec![changed], true, 9, false),
            (vec![], true, 0, true),
            (vec![], false, 9, false),
            (vec![anchor, later], false, 6, false),
            (vec![anchor, later], false, 7, true),
            (vec![later], true, 0, false),
        ] {
            assert_eq!(
                confirms_anchor(anchor, found.clone(), has_holes, Offset(compacted)),
                expected,
                "{found:?}"
            );
        }
    }

    #[test]
    fn a_copy_is_trimmed_like_its_source_unless_it_keeps_its_records() {
        for (source_start, keeps_records, expected) in [
            (5, false, None),
            (10, false, None),
            (15, false, Some(15)),
            (25, false, Some(20)),
            (15, true, None),
        ] {
            let to = trim_offset(Offset(source_start), Offset(10), Offset(20), keeps_records);
            assert_eq!(to, expected.map(Offset));
        }
    }

    #[test]
    fn an_unknown_or_future_time_is_not_old() {
        let age = Some(Duration::from_millis(10));
        for (time, age, expected) in [
            (Some(89), age, true),
            (Some(90), age, false),
            (Some(200), age, false),
            (None, age, false),
            (Some(0), None, false),
        ] {
            assert_eq!(is_older(time.map(Timestamp), Timestamp(100), age), expected, "{time:?}");
        }
    }
}
