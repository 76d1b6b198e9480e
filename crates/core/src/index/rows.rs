//! The rows of the index. Numbers are big-endian.
//!
//! ```text
//! key                                     value
//! 'p' partition(20)                       generation(8) next offset(8) CRC of the last batch(4)
//! 'i' partition(20) generation(8) id      offset(8) time(8)
//! ```
//!
//! A rebuild starts a new generation, so it need not wait until the old rows are deleted.

use std::io;

use bytes::Bytes;
use tidelog_types::{Offset, RaftGroupId, Timestamp};

use super::ids::Step;
use crate::Map;

const POSITION: u8 = b'p';
const ID: u8 = b'i';

/// The number of rows at which one operation stops, so that it does not occupy its thread for long.
const ROWS_PER_STEP: usize = 4_096;

/// How far a partition's log is indexed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Position {
    pub(super) group: RaftGroupId,
    pub(super) generation: u64,
    pub(super) next: Offset,
    /// The CRC of the batch that ends at `next`. `None` while the generation has no stored rows.
    pub(super) last_crc: Option<u32>,
}

impl Position {
    pub(super) fn load(map: &dyn Map, group: RaftGroupId) -> io::Result<Option<Self>> {
        let decode = |value: Vec<u8>| {
            let (generation, rest) = value.split_first_chunk()?;
            let (next, crc) = rest.split_first_chunk()?;
            Some(Self {
                group,
                generation: u64::from_be_bytes(*generation),
                next: Offset(u64::from_be_bytes(*next)),
                last_crc: Some(u32::from_be_bytes(crc.try_into().ok()?)),
            })
        };
        Ok(map.find(&prefix(POSITION, group))?.and_then(decode))
    }

    /// Adds the ids of a step. Returns `None` if the store has lost the rows up to this position.
    pub(super) fn advance(mut self, map: &dyn Map, step: Step) -> io::Result<Option<Self>> {
        if !self.is_current(map)? {
            return Ok(None);
        }
        let row = |(id, offset, time): (Vec<u8>, Offset, Timestamp)| {
            (self.id_key(&id), Some([offset.0.to_be_bytes(), time.0.to_be_bytes()].concat()))
        };
        let mut rows = Vec::from_iter(step.ids.into_iter().map(row));
        (self.next, self.last_crc) = (step.next, Some(step.last_crc));
        let crc = step.last_crc.to_be_bytes();
        let value = [&self.generation.to_be_bytes()[..], &self.next.0.to_be_bytes(), &crc].concat();
        rows.push((prefix(POSITION, self.group), Some(value)));
        map.apply(rows).map(|()| Some(self))
    }

    /// Returns the offset for each id, or `None` if the store has lost the rows up to this position.
    pub(super) fn find_ids(
        &self,
        map: &dyn Map,
        ids: &[Bytes],
        since: Timestamp,
    ) -> io::Result<Option<Vec<Option<Offset>>>> {
        let find = |id: &Bytes| {
            let row = map.find(&self.id_key(id))?.map(|value| decode_id(&value)).transpose()?;
            Ok(row.filter(|(_, time)| *time >= since).map(|(offset, _)| offset))
        };
        self.is_current(map)?.then(|| ids.iter().map(find).collect()).transpose()
    }

    /// Deletes the ids from before `since` and those of other generations, in one page of rows.
    /// Returns the key at which to continue.
    pub(super) fn sweep(
        &self,
        map: &dyn Map,
        after: &[u8],
        since: Timestamp,
    ) -> io::Result<Option<Vec<u8>>> {
        let (mut deletions, current) = (Vec::new(), self.id_key(&[]));
        let page = map.page(&prefix(ID, self.group), after, ROWS_PER_STEP)?;
        let next = page.get(ROWS_PER_STEP - 1).map(|(key, _)| key.clone());
        for (key, value) in page {
            if !key.starts_with(&current) || decode_id(&value)?.1 < since {
                deletions.push((key, None));
            }
        }
        map.apply(deletions).map(|()| next)
    }

    fn is_current(&self, map: &dyn Map) -> io::Result<bool> {
        Ok(self.last_crc.is_none() || Self::load(map, self.group)? == Some(*self))
    }

    fn id_key(&self, id: &[u8]) -> Vec<u8> {
        [&prefix(ID, self.group), &self.generation.to_be_bytes()[..], id].concat()
    }
}

/// The partitions that have rows.
pub(super) fn partitions(map: &dyn Map) -> io::Result<Vec<RaftGroupId>> {
    let rows = map.page(&[POSITION], &[], usize::MAX)?;
    let groups = rows.iter().filter_map(|(key, _)| key[1..].try_into().ok());
    Ok(groups.map(RaftGroupId::from_bytes).collect())
}

/// Deletes one page of a partition's rows. Returns the key at which to continue.
pub(super) fn delete(
    map: &dyn Map,
    group: RaftGroupId,
    after: &[u8],
) -> io::Result<Option<Vec<u8>>> {
    let page = map.page(&prefix(ID, group), after, ROWS_PER_STEP)?;
    let next = page.get(ROWS_PER_STEP - 1).map(|(key, _)| key.clone());
    let mut changes = Vec::from_iter(page.into_iter().map(|(key, _)| (key, None)));
    // Until the last page, an empty position tells a restarted broker that the rows are incomplete.
    changes.push((prefix(POSITION, group), next.is_some().then(Vec::new)));
    map.apply(changes).map(|()| next)
}

fn prefix(kind: u8, group: RaftGroupId) -> Vec<u8> {
    [&[kind][..], &group.to_bytes()].concat()
}

fn decode_id(value: &[u8]) -> io::Result<(Offset, Timestamp)> {
    match value.as_chunks() {
        ([offset, time], []) => {
            Ok((Offset(u64::from_be_bytes(*offset)), Timestamp(i64::from_be_bytes(*time))))
        }
        _ => Err(io::Error::other(format!("an id's row has {} bytes, not 16", value.len()))),
    }
}

#[cfg(test)]
mod tests {
    use tidelog_types::batch::{Builder, Codec, NewRecord, SharedBatch};
    use tidelog_types::queue;

    use super::*;
    use crate::MemoryMap;

    const GROUP: RaftGroupId = RaftGroupId::METADATA;
    const START: Position =
        Position { group: GROUP, generation: 1, next: Offset(0), last_crc: None };
    const NOW: Timestamp = Timestamp(1_000);

    fn index(map: &MemoryMap, at: Position, ids: &[&str], time: i64) -> Option<Position> {
        let mut builder = Builder::new();
        for id in ids {
            let (headers, timestamp) = (&[(queue::ID, Some(id.as_bytes()))], Timestamp(time));
            builder.push(&NewRecord { key: None, value: None, headers, timestamp }).unwrap();
        }
        let batch = SharedBatch::new(builder.finish(Codec::Gzip, None).unwrap(), at.next, 1);
        at.advance(map, Step::decode(vec![batch], Timestamp(0), NOW)).unwrap()
    }

    fn find(map: &MemoryMap, at: Position, id: &'static str, since: i64) -> Option<u64> {
        at.find_ids(map, &[id.into()], Timestamp(since)).unwrap().unwrap()[0].map(|it| it.0)
    }

    fn row_count(map: &MemoryMap) -> usize {
        map.page(&[], &[], usize::MAX).unwrap().len()
    }

    #[test]
    fn an_id_is_found_within_its_window() {
        let map = MemoryMap::default();
        let at = index(&map, START, &["a", "b"], 100).unwrap();
        let at = index(&map, at, &["from the future"], 9_000).unwrap();
        assert_eq!(Position::load(&map, GROUP).unwrap(), Some(at));
        assert_eq!([100, 101].map(|since| find(&map, at, "b", since)), [Some(1), None]);
        assert_eq!([1_000, 1_001].map(|it| find(&map, at, "from the future", it)), [Some(2), None]);
        assert_eq!(find(&map, at, "c", 0), None);
    }

    #[test]
    fn a_store_that_lost_its_rows_answers_nothing() {
        let at = index(&MemoryMap::default(), START, &["a"], 100).unwrap();
        let empty = MemoryMap::default();
        assert_eq!(at.find_ids(&empty, &["a".into()], Timestamp(0)).unwrap(), None);
        assert_eq!(index(&empty, at, &["b"], 100), None);
    }

    #[test]
    fn a_sweep_deletes_expired_ids_and_old_generations() {
        let map = MemoryMap::default();
        index(&map, START, &["earlier generation"], 900).unwrap();
        let at = index(&map, Position { generation: 2, ..START }, &["expired"], 100).unwrap();
        let at = index(&map, at, &["kept"], 900).unwrap();
        assert_eq!(find(&map, at, "earlier generation", 0), None);
        assert_eq!(at.sweep(&map, &[], Timestamp(500)).unwrap(), None);
        assert_eq!((row_count(&map), find(&map, at, "kept", 0)), (2, Some(1)));
    }

    #[test]
    fn a_partly_deleted_partition_is_listed_but_has_no_position() {
        let (map, ids) =
            (MemoryMap::default(), Vec::from_iter((0..5_000).map(|it| it.to_string())));
        index(&map, START, &Vec::from_iter(ids.iter().map(String::as_str)), 100).unwrap();
        let next = delete(&map, GROUP, &[]).unwrap().unwrap();
        assert_eq!(partitions(&map).unwrap(), [GROUP]);
        assert_eq!(Position::load(&map, GROUP).unwrap(), None);
        assert_eq!(delete(&map, GROUP, &next).unwrap(), None);
        assert_eq!(row_count(&map), 0);
    }
}
