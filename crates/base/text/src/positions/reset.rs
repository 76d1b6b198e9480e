//! What an offset reset would do, for the user to confirm.

use std::fmt::{self, Display};
use std::ops::RangeInclusive;

use tidelog_types::Offset;

/// The reset of one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reset {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: u32,
    /// The offset that the group has committed, if any.
    pub committed: Option<Offset>,
    /// The offset that replaces it.
    pub new: Offset,
}

impl Reset {
    /// How far the group moves forwards. `None` if it has no committed offset.
    #[must_use]
    pub fn change(&self) -> Option<i64> {
        self.committed.map(|committed| self.new.to_wire() - committed.to_wire())
    }
}

impl Display for Reset {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { topic, partition, committed, new } = self;
        let committed = committed.map_or_else(|| "-".to_owned(), |offset| offset.to_string());
        write!(f, "{topic}/{partition} {committed} -> {new}")
    }
}

/// The resets of all chosen partitions.
#[derive(Clone, Debug, Default)]
pub struct ResetPreview(Vec<Reset>);

impl ResetPreview {
    /// Adds a partition.
    pub fn add(&mut self, topic: &str, partition: u32, committed: Option<Offset>, new: Offset) {
        self.0.push(Reset { topic: topic.to_owned(), partition, committed, new });
    }

    /// The partitions, in the order in which they were added.
    #[must_use]
    pub fn resets(&self) -> &[Reset] {
        &self.0
    }

    /// The offsets that the group would never read.
    #[must_use]
    pub fn skipped(&self) -> u64 {
        self.changes().filter(|change| *change > 0).map(i64::unsigned_abs).sum()
    }

    /// The offsets that the group would read again.
    #[must_use]
    pub fn repeated(&self) -> u64 {
        self.changes().filter(|change| *change < 0).map(i64::unsigned_abs).sum()
    }

    fn changes(&self) -> impl Iterator<Item = i64> {
        self.0.iter().filter_map(Reset::change)
    }
}

/// Checks an offset that the user has typed against the start and the end of a partition's log.
///
/// # Errors
/// A message for the user, if the offset is outside. It may be a typo, so it is not moved.
pub fn check_offset(
    offset: Offset,
    log: RangeInclusive<Offset>,
    partition: impl Display,
) -> Result<(), String> {
    let (side, bound) = match log.into_inner() {
        (start, _) if offset < start => ("starts", start),
        (_, end) if offset > end => ("ends", end),
        _ => return Ok(()),
    };
    Err(format!("offset {offset} is out of range: {partition} {side} at {bound}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn skipped_and_repeated_offsets_are_counted_apart() {
        let mut preview = ResetPreview::default();
        preview.add("orders", 0, Some(Offset(10)), Offset(17));
        preview.add("orders", 1, Some(Offset(20)), Offset(17));
        preview.add("orders", 2, None, Offset(17));
        assert_eq!((preview.skipped(), preview.repeated()), (7, 3));
        assert_eq!(preview.resets()[2].to_string(), "orders/2 - -> 17");
    }

    #[test]
    fn an_offset_may_be_at_either_end_of_the_log() {
        let check = |offset| check_offset(Offset(offset), Offset(5)..=Offset(9), "orders/0");
        assert_eq!([check(5), check(9)], [Ok(()), Ok(())]);
        assert_eq!(check(4).unwrap_err(), "offset 4 is out of range: orders/0 starts at 5");
        assert_eq!(check(10).unwrap_err(), "offset 10 is out of range: orders/0 ends at 9");
    }
}
