//! The offsets whose objects are known to be missing or corrupt.

use std::fmt;
use std::ops::Range;

use tidelog_types::Offset;

/// The most separate ranges. Every checkpoint of the partition has them.
const RANGES_MAX: usize = 16;

/// A set of offsets with a fixed size. When it is full, it joins the two nearest ranges. So it may
/// include intact objects, but it never forgets a damaged one.
///
/// Invariant: the ranges ascend, and are neither empty nor adjacent. Unused entries are zero.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub struct Damage {
    bounds: [(Offset, Offset); RANGES_MAX],
    count: usize,
}

impl Damage {
    /// Whether no damage is known.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// The ranges, in ascending order.
    pub fn iter(&self) -> impl Iterator<Item = Range<Offset>> + '_ {
        self.bounds[..self.count].iter().map(|(start, end)| *start..*end)
    }

    /// Whether any of `offsets` is in the set.
    #[must_use]
    pub fn overlaps(&self, offsets: Range<Offset>) -> bool {
        self.iter().any(|range| range.start.max(offsets.start) < range.end.min(offsets.end))
    }

    /// The union with `ranges`.
    #[must_use]
    pub fn with(&self, ranges: impl IntoIterator<Item = Range<Offset>>) -> Self {
        self.iter().chain(ranges).collect()
    }

    /// The part outside `offsets`.
    #[must_use]
    pub fn without(&self, offsets: Range<Offset>) -> Self {
        let sides = |range: Range<Offset>| {
            [range.start..range.end.min(offsets.start), range.start.max(offsets.end)..range.end]
        };
        self.iter().flat_map(sides).collect()
    }

    /// The part inside `offsets`.
    #[must_use]
    pub fn within(&self, offsets: Range<Offset>) -> Self {
        self.iter()
            .map(|range| range.start.max(offsets.start)..range.end.min(offsets.end))
            .collect()
    }
}

impl FromIterator<Range<Offset>> for Damage {
    fn from_iter<I: IntoIterator<Item = Range<Offset>>>(ranges: I) -> Self {
        let mut sorted = Vec::from_iter(ranges.into_iter().filter(|range| !range.is_empty()));
        sorted.sort_by_key(|range| range.start);
        let mut bounds: Vec<(Offset, Offset)> = Vec::new();
        for range in sorted {
            match bounds.last_mut() {
                Some((_, end)) if range.start <= *end => *end = range.end.max(*end),
                _ => bounds.push((range.start, range.end)),
            }
            let distance = |index: &usize| bounds[*index].0.0 - bounds[index - 1].1.0;
            if bounds.len() > RANGES_MAX
                && let Some(index) = (1..bounds.len()).min_by_key(distance)
            {
                let (_, end) = bounds.remove(index);
                bounds[index - 1].1 = end;
            }
        }
        let mut damage = Self { count: bounds.len(), ..Self::default() };
        damage.bounds[..bounds.len()].copy_from_slice(&bounds);
        damage
    }
}

/// For example `0 to 99, 200 to 299`.
impl fmt::Display for Damage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ranges = self.iter().map(|range| format!("{} to {}", range.start, range.end.0 - 1));
        f.write_str(&Vec::from_iter(ranges).join(", "))
    }
}

impl fmt::Debug for Damage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter()).finish()
    }
}

encode_and_decode!(Damage, "set of damaged offsets");

stored! {
    type Damage as Vec<Range<Offset>> = |damage| damage.iter().collect(), |ranges| {
        let damage = Self::from_iter(ranges.iter().cloned());
        let is_canonical = damage.iter().eq(ranges);
        is_canonical.then_some(damage)
    };
}
