//! When the records behind a transaction became stable, so that their TTL in a queue can start then.

use std::ops::Range;

use tidelog_types::{Offset, Timestamp};

/// The most ranges. Beyond that, two neighbours are merged and keep the later time, so a record can
/// expire late but never early.
const RANGES_MAX: usize = 64;

/// The ranges of offsets that a marker has made stable, each with the marker's append time. They
/// are sorted, and don't overlap.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct StableTimes(Vec<(Range<Offset>, Timestamp)>);

stored! {
    type StableTimes as Vec<(Range<Offset>, Timestamp)> = |times| times.0.clone(), |ranges| {
        let is_sorted = ranges.is_sorted_by(|earlier, later| earlier.0.end <= later.0.start);
        (is_sorted && ranges.len() <= RANGES_MAX).then_some(Self(ranges))
    };
}

impl StableTimes {
    pub(super) fn of(&self, offset: Offset) -> Option<Timestamp> {
        let index = self.0.partition_point(|(range, _)| range.end <= offset);
        self.0.get(index).filter(|(range, _)| range.contains(&offset)).map(|(_, time)| *time)
    }

    pub(super) fn push(&mut self, range: Range<Offset>, time: Timestamp) {
        self.0.push((range, time));
        if self.0.len() > RANGES_MAX {
            // A range's records became stable after the time of the range before it. Merge the
            // pair whose records are then off by the least.
            let error = |index: &usize| self.0[index + 1].1.0.abs_diff(self.0[index - 1].1.0);
            let index = (1..RANGES_MAX).min_by_key(error).expect("there are several ranges");
            let (merged, _) = self.0.remove(index);
            self.0[index].0.start = merged.start;
        }
    }

    /// Whether [`StableTimes::forget_below`] would change anything.
    pub(super) fn has_range_below(&self, offset: Offset) -> bool {
        self.0.first().is_some_and(|(range, _)| range.end <= offset)
    }

    pub(super) fn forget_below(&mut self, offset: Offset) {
        self.0.retain(|(range, _)| range.end > offset);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn merged_ranges_make_a_record_younger_by_a_small_part_of_the_backlog() {
        let mut times = StableTimes::default();
        (0..10_000).for_each(|n| times.push(Offset(n)..Offset(n + 1), Timestamp(n as i64)));
        assert_eq!(times.0.len(), RANGES_MAX);
        for n in 0..10_000 {
            let late = times.of(Offset(n)).unwrap().0 - n as i64;
            assert!((0..500).contains(&late), "offset {n} is {late} ms late");
        }
    }
}
