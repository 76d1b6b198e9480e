//! P6: a reader sees consecutive offsets in each partition, without gaps or duplicates.

use std::collections::BTreeMap;

use tidelog_client::{Offset, PartitionId};

use crate::history::Place;

/// The next expected offset per partition, for a reader that started at offset 0.
#[derive(Debug, Default)]
pub(crate) struct Next(BTreeMap<PartitionId, Offset>);

impl Next {
    /// Whether the reader has received the record at this position.
    pub(crate) fn has_passed(&self, (partition, offset): Place) -> bool {
        self.0.get(&partition).is_some_and(|next| *next > offset)
    }

    /// Checks that `place` is the expected position and advances past it.
    pub(crate) fn check(&mut self, place: Place) -> Result<(), String> {
        let (partition, offset) = place;
        let next = Offset(offset.0 + 1);
        let expected = self.0.insert(partition, next).unwrap_or_default();
        if offset == expected {
            return Ok(());
        }
        Err(format!("{offset} of partition {partition} instead of {expected}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::examples::place;

    #[test]
    fn skip_and_repeat_are_found() {
        let mut next = Next::default();
        assert_eq!(next.check(place(0)), Ok(()));
        assert_eq!(next.check(place(1)), Ok(()));
        assert_eq!(next.check((PartitionId(1), Offset(0))), Ok(()));
        assert!(next.has_passed(place(1)) && !next.has_passed(place(2)));
        assert!(next.check(place(1)).is_err());
        assert!(next.check(place(3)).is_err());
    }
}
