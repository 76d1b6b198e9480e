//! P8: a group's final committed offset is at least as high as any that its members saw.

use std::collections::BTreeMap;

use tidelog_client::{Offset, PartitionId};

type Offsets = BTreeMap<PartitionId, Offset>;

pub(crate) fn check(shown: &Offsets, in_the_end: &Offsets) -> Result<(), String> {
    let lost = shown.iter().find(|(partition, offset)| in_the_end.get(partition) < Some(offset));
    lost.map_or(Ok(()), |(partition, offset)| {
        let left = in_the_end.get(partition);
        Err(format!("partition {partition} was committed up to {offset}, and is up to {left:?}"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commit_that_is_gone_or_went_back_is_found() {
        let offsets = |offset| Offsets::from([(PartitionId(0), Offset(offset))]);
        assert_eq!(check(&offsets(3), &offsets(3)), Ok(()));
        assert_eq!(check(&Offsets::new(), &offsets(3)), Ok(()));
        assert!(check(&offsets(3), &offsets(2)).is_err());
        assert!(check(&offsets(0), &Offsets::new()).is_err());
    }
}
