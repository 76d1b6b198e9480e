//! Tracks the records that were delivered but are not yet marked as processed.

use std::collections::BTreeMap;
use std::ops::Range;

use tidelog_types::Offset;

/// The offsets of records that were delivered but not yet marked as processed, stored as ranges.
/// Memory grows only when records are marked out of order.
///
/// Invariants:
/// - The range `front` comes before all ranges in `behind`. The ranges are disjoint, and all lie
///   below `next`.
/// - `front` is empty only if `behind` is empty.
/// - Offsets are delivered in increasing order.
#[derive(Clone, Debug)]
pub(super) struct Marks {
    /// The lowest range of unprocessed offsets. It is kept outside the map, so that the common case
    /// of processing records in order is cheap.
    front: Range<u64>,
    /// The ranges of unprocessed offsets above `front`, as a map from each range's start to its
    /// exclusive end.
    behind: BTreeMap<u64, u64>,
    /// The next offset to deliver. It follows the last delivered record, and skips any offsets
    /// whose records compaction has removed.
    next: u64,
    highest_marked: Option<u64>,
}

impl Marks {
    /// Creates an empty tracker for a partition whose next record to deliver is at offset `next`.
    pub(super) fn new(next: Offset) -> Self {
        Self { front: next.0..next.0, behind: BTreeMap::new(), next: next.0, highest_marked: None }
    }

    /// Returns the next offset to deliver. In a compacted log, the next record may have a higher
    /// offset.
    pub(super) fn next(&self) -> Offset {
        Offset(self.next)
    }

    /// Returns the offset to commit: every delivered record below it is marked as processed.
    pub(super) fn done(&self) -> Offset {
        Offset(if self.front.is_empty() { self.next } else { self.front.start })
    }

    /// Returns whether every delivered record is marked as processed.
    pub(super) fn is_done(&self) -> bool {
        self.front.is_empty()
    }

    pub(super) fn highest_marked(&self) -> Option<Offset> {
        self.highest_marked.map(Offset)
    }

    /// Returns the delivered records that are not marked, in order.
    pub(super) fn unmarked(&self) -> impl Iterator<Item = Offset> {
        let behind = self.behind.iter().flat_map(|(start, end)| *start..*end);
        self.front.clone().chain(behind).map(Offset)
    }

    /// Records that `offset` was delivered.
    pub(super) fn deliver(&mut self, offset: Offset) {
        let Offset(offset) = offset;
        assert!(offset >= self.next, "delivered offset {offset} is below position {}", self.next);
        let dense = offset == self.next;
        self.next = offset + 1;
        if self.front.is_empty() {
            self.front = offset..offset + 1;
            return;
        }
        match self.behind.last_entry() {
            Some(mut last) if dense && *last.get() == offset => *last.get_mut() += 1,
            None if dense && self.front.end == offset => self.front.end += 1,
            _ => {
                self.behind.insert(offset, offset + 1);
            }
        }
    }

    /// Advances to `next`, past offsets that have no record to deliver, for example after
    /// compaction.
    pub(super) fn skip(&mut self, next: Offset) {
        self.next = self.next.max(next.0);
    }

    /// Marks the record at `offset` as processed. Does nothing if it was never delivered or is
    /// already marked.
    pub(super) fn mark(&mut self, offset: Offset) {
        let Offset(offset) = offset;
        self.highest_marked = self.highest_marked.max(Some(offset));
        if self.front.contains(&offset) {
            let rest = offset + 1..self.front.end;
            if offset == self.front.start {
                self.front = rest;
                self.pull_up();
            } else {
                self.front.end = offset;
                self.insert(rest);
            }
            return;
        }
        let Some((&start, &end)) = self.behind.range(..=offset).next_back() else { return };
        if offset >= end {
            return;
        }
        self.behind.remove(&start);
        self.insert(start..offset);
        self.insert(offset + 1..end);
    }

    /// Marks all delivered records below `end` as processed.
    pub(super) fn mark_below(&mut self, end: Offset) {
        while !self.front.is_empty() && self.front.start < end.0 {
            self.front.start = self.front.end.min(end.0);
            self.pull_up();
        }
    }

    fn insert(&mut self, range: Range<u64>) {
        if !range.is_empty() {
            self.behind.insert(range.start, range.end);
        }
    }

    fn pull_up(&mut self) {
        if self.front.is_empty()
            && let Some((start, end)) = self.behind.pop_first()
        {
            self.front = start..end;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn done_stops_at_the_first_record_that_is_not_marked() {
        let mut marks = Marks::new(Offset(5));
        assert_eq!((marks.done(), marks.is_done()), (Offset(5), true));
        (5..10).for_each(|offset| marks.deliver(Offset(offset)));
        for (offset, done) in [(7, 5), (9, 5), (5, 6), (5, 6), (6, 8), (4, 8), (77, 8), (8, 10)] {
            marks.mark(Offset(offset));
            assert_eq!(marks.done(), Offset(done), "after {offset}");
        }
        assert!(marks.is_done());
    }

    #[test]
    fn trailing_compacted_offsets_complete_with_the_last_record() {
        let mut marks = Marks::new(Offset(0));
        marks.deliver(Offset(0));
        marks.skip(Offset(7));
        assert_eq!((marks.next(), marks.done()), (Offset(7), Offset(0)));
        marks.mark(Offset(0));
        assert_eq!(marks.done(), Offset(7));
        marks.deliver(Offset(7));
        assert_eq!((marks.next(), marks.done()), (Offset(8), Offset(7)));
    }

    #[test]
    fn undelivered_offsets_need_no_mark() {
        let mut marks = Marks::new(Offset(0));
        [0, 3, 4, 9].iter().for_each(|offset| marks.deliver(Offset(*offset)));
        marks.mark(Offset(0));
        assert_eq!(marks.done(), Offset(3));
        [9, 3, 4].iter().for_each(|offset| marks.mark(Offset(*offset)));
        assert_eq!(marks.done(), Offset(10));
    }

    /// Compares `Marks` with a simple model: a set of offsets.
    #[test]
    fn ranges_match_a_set_model() {
        let mut seed = 7_u64;
        let mut below = |bound: u64| {
            seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            (seed >> 33) % bound
        };
        for _ in 0..200 {
            let (mut marks, mut set, mut next) = (Marks::new(Offset(3)), BTreeSet::new(), 3);
            for _ in 0..200 {
                if below(2) == 0 {
                    next += u64::from(below(8) == 0);
                    marks.deliver(Offset(next));
                    set.insert(next);
                    next += 1;
                } else {
                    let offset = below(next + 2);
                    marks.mark(Offset(offset));
                    set.remove(&offset);
                }
                assert_eq!(marks.done().0, set.first().copied().unwrap_or(next));
                assert_eq!((marks.is_done(), marks.next().0), (set.is_empty(), next));
            }
        }
    }
}
