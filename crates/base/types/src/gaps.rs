//! Ranges of offsets that have never had a record.

use std::ops::Range;

use crate::Offset;

/// The widest and the latest gaps of a partition that is or was a mirror. Lag and record counts
/// leave them out. Each failover adds a wide one.
///
/// Invariant: the gaps ascend, are not empty, and don't touch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Gaps {
    bounds: [(Offset, Offset); Self::MAX],
    count: usize,
}

impl Gaps {
    /// The most gaps that are remembered. This is part of a partition's replicated behavior.
    pub const MAX: usize = 5;

    /// Adds a gap after all others, and forgets the narrowest if there is no room. An empty or
    /// earlier range is ignored.
    pub fn push(&mut self, gap: Range<Offset>) {
        match self.iter().last() {
            _ if gap.is_empty() => {}
            Some(last) if gap.start < last.end => {}
            Some(last) if gap.start == last.end => self.bounds[self.count - 1].1 = gap.end,
            _ => {
                if self.count == Self::MAX {
                    self.forget_narrowest();
                }
                self.bounds[self.count] = (gap.start, gap.end);
                self.count += 1;
            }
        }
    }

    /// The gaps, in ascending order.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = Range<Offset>> + '_ {
        self.bounds[..self.count].iter().map(|(start, end)| *start..*end)
    }

    /// The number of offsets in `range` that are outside the gaps. No more records can be there.
    #[must_use]
    pub fn records_in(&self, range: Range<Offset>) -> u64 {
        let width = |start: Offset, end: Offset| end.0.saturating_sub(start.0);
        let overlap =
            |gap: Range<Offset>| width(gap.start.max(range.start), gap.end.min(range.end));
        width(range.start, range.end) - self.iter().map(overlap).sum::<u64>()
    }

    /// Moves the end of a range back to the start of the gap that it is in or at the end of.
    #[must_use]
    pub fn records_end(&self, end: Offset) -> Offset {
        self.iter().find(|gap| gap.start < end && end <= gap.end).map_or(end, |gap| gap.start)
    }

    fn forget_narrowest(&mut self) {
        let widths = self.iter().map(|gap| gap.end.0 - gap.start.0).zip(0..);
        let (_, index) = widths.min().expect("the list is full");
        self.bounds[index..].rotate_left(1);
        self.count -= 1;
    }
}

impl FromIterator<Range<Offset>> for Gaps {
    fn from_iter<I: IntoIterator<Item = Range<Offset>>>(ranges: I) -> Self {
        let mut gaps = Self::default();
        ranges.into_iter().for_each(|range| gaps.push(range));
        gaps
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn gaps(ranges: impl IntoIterator<Item = Range<u64>>) -> Gaps {
        ranges.into_iter().map(|range| Offset(range.start)..Offset(range.end)).collect()
    }

    #[test]
    fn counts_leave_out_the_parts_of_gaps_that_they_overlap() {
        let gaps = gaps([10..15, 15..20, 30..40, 35..50]);
        assert_eq!(gaps.records_in(Offset(0)..Offset(45)), 25);
        assert_eq!(gaps.records_in(Offset(12)..Offset(35)), 10);
        assert_eq!(gaps.records_in(Offset(35)..Offset(12)), 0);
        assert_eq!([20, 21, 10].map(|end| gaps.records_end(Offset(end)).0), [10, 21, 10]);
    }

    #[test]
    fn narrow_gaps_do_not_push_out_a_wide_one() {
        let markers = (1..100).map(|n| 1_000 + 2 * n..1_001 + 2 * n);
        let gaps = gaps(std::iter::once(0..1_000).chain(markers));
        assert_eq!(gaps.records_in(Offset(0)..Offset(1_000)), 0);
        assert_eq!(gaps.records_end(Offset(1_199)), Offset(1_198));
    }
}
