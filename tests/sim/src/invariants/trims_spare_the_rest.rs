//! A trim deletes exactly the records below its offset.

use std::collections::BTreeMap;

use tidelog_client::Offset;

/// Acknowledged values by offset.
pub(crate) type Acked = BTreeMap<Offset, String>;

/// Compares the final read with the acks. Records below `start` must be gone, and records below
/// `trimmed` may be.
pub(crate) fn check(
    acked: &Acked,
    (start, trimmed): (Offset, Offset),
    read: &Acked,
) -> Result<(), String> {
    if let Some((offset, _)) = read.range(..start).next() {
        return Err(format!("offset {offset} was trimmed to {start} and is read"));
    }
    let missing = acked.range(trimmed..).find(|(offset, value)| read.get(offset) != Some(value));
    missing.map_or(Ok(()), |(offset, value)| {
        let found = read.get(offset);
        Err(format!("{value:?} at {offset}, trimmed to {trimmed} at most: {found:?} is read"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn records(offsets: &[u64]) -> Acked {
        offsets.iter().map(|offset| (Offset(*offset), format!("v{offset}"))).collect()
    }

    #[test]
    fn records_that_are_gone_or_left_by_mistake_are_found() {
        let acked = records(&[0, 1, 2, 3, 4]);
        let check = |read: &[u64]| check(&acked, (Offset(1), Offset(3)), &records(read));
        assert_eq!(check(&[3, 4]), Ok(()));
        assert_eq!(check(&[1, 2, 3, 4]), Ok(()));
        assert!(check(&[0, 1, 2, 3, 4]).is_err());
        assert!(check(&[4]).is_err());
    }
}
