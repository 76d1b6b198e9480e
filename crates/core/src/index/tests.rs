use std::io;

use tidelog_types::batch::{self, Builder, Codec, NewRecord, SharedBatch};
use tidelog_types::transaction::AbortedSet;
use tidelog_types::{Offset, RaftGroupId, Timestamp, key, queue};

use super::rows::{self, Position};
use super::step::{Selection, Step};
use super::{IndexKey, Removed, Rows, sweep};
use crate::{Map, MemoryMap};

const GROUP: RaftGroupId = RaftGroupId::METADATA;
const START: Position =
    Position { group: GROUP, generation: 1, has_keys: true, next: Offset(0), last_crc: None };
const NOW: Timestamp = Timestamp(1_000);
const ALL: std::ops::Range<Offset> = Offset(0)..Offset(u64::MAX);

/// Indexes a batch that was appended at the time of its first record.
fn index(map: &MemoryMap, mut at: Position, builder: Builder) -> Option<Position> {
    let bytes = builder.finish(Codec::Gzip, None).unwrap();
    let first = batch::records(&bytes, usize::MAX).unwrap().next().unwrap().unwrap();
    let batch = SharedBatch::new(bytes, at.next, 1).appended_at(first.timestamp);
    while at.next < batch.next_offset() {
        let keys = Some(AbortedSet::default());
        let selection = Selection { from: at.next, ids_since: Timestamp(0), now: NOW, keys };
        at = at.advance(map, Step::decode(vec![batch.clone()], &selection).unwrap()).unwrap()?;
    }
    Some(at)
}

fn with_ids(ids: &[&str], time: i64) -> Builder {
    let mut builder = Builder::new();
    for id in ids {
        let (headers, timestamp) = (&[(queue::ID, Some(id.as_bytes()))], Timestamp(time));
        builder.push(&NewRecord { key: None, value: None, headers, timestamp }).unwrap();
    }
    builder
}

/// One record per key, whose version is ten times its offset. A key that ends in `!` is a tombstone.
fn with_keys(keys: &[&str]) -> Builder {
    let mut builder = Builder::new();
    for (offset, key) in keys.iter().enumerate() {
        let version = (offset * 10).to_string();
        let headers = &[(key::VERSION, Some(version.as_bytes()))];
        let value = (!key.ends_with('!')).then_some(&b"value"[..]);
        let key = Some(key.trim_end_matches('!').as_bytes());
        builder.push(&NewRecord { key, value, headers, timestamp: NOW }).unwrap();
    }
    builder
}

fn read<T>(map: &MemoryMap, at: Position, read: impl FnOnce(&Rows<'_>) -> io::Result<T>) -> T {
    at.read(map, read).unwrap().unwrap()
}

fn find(map: &MemoryMap, at: Position, id: &str, since: i64) -> Option<u64> {
    read(map, at, |rows| rows.find_id(id.as_bytes(), Timestamp(since))).map(|it| it.0)
}

fn history(map: &MemoryMap, at: Position, key: &str) -> Vec<u64> {
    let rows = read(map, at, |rows| rows.oldest(&IndexKey::of(key.as_bytes()), ALL, usize::MAX));
    rows.iter().map(|row| row.offset.0).collect()
}

fn sweep_all(map: &MemoryMap, at: Position, since: i64, removed: Option<Removed>) {
    let step = |after: &Vec<u8>| sweep::sweep(map, at, after, Timestamp(since), removed).unwrap();
    std::iter::successors(Some(Vec::new()), step).for_each(drop);
}

fn row_count(map: &MemoryMap) -> usize {
    map.page(&[], &[], usize::MAX).unwrap().len()
}

#[test]
fn an_id_is_found_within_its_window() {
    let map = MemoryMap::default();
    let at = index(&map, START, with_ids(&["a", "b"], 100)).unwrap();
    let at = index(&map, at, with_ids(&["from the future"], 9_000)).unwrap();
    assert_eq!(Position::load(&map, GROUP).unwrap(), Some(at));
    assert_eq!([100, 101].map(|since| find(&map, at, "b", since)), [Some(1), None]);
    assert_eq!([1_000, 1_001].map(|it| find(&map, at, "from the future", it)), [Some(2), None]);
    assert_eq!(find(&map, at, "c", 0), None);
}

#[test]
fn a_store_that_lost_its_rows_answers_nothing() {
    let at = index(&MemoryMap::default(), START, with_ids(&["a"], 100)).unwrap();
    let empty = MemoryMap::default();
    assert_eq!(at.read(&empty, |_| Ok(())).unwrap(), None);
    assert_eq!(index(&empty, at, with_ids(&["b"], 100)), None);
}

#[test]
fn a_key_is_kept_apart_from_keys_that_start_with_it() {
    let (map, long) = (MemoryMap::default(), "a".repeat(600));
    let keys = ["a", "ab", "", "a!", &long, &format!("{long}b"), "b"];
    let at = index(&map, START, with_keys(&keys)).unwrap();
    assert_eq!(history(&map, at, "a"), [0, 3]);
    assert_eq!(history(&map, at, &long), [4]);
    let scan = |prefix: &str, after: Option<&str>| {
        let after = after.map(|it| IndexKey::of(it.as_bytes()));
        let rows = read(&map, at, |it| it.latest_with_prefix(prefix.as_bytes(), after.as_ref(), 2));
        Vec::from_iter(rows.iter().map(|(_, row)| (row.offset.0, row.is_tombstone)))
    };
    assert_eq!(scan("", None), [(2, false), (3, true)]);
    assert_eq!(scan("ab", None), [(1, false)]);
    assert_eq!(scan("", Some("ab")), [(6, false)]);
}

#[test]
fn a_history_is_read_in_both_directions_and_by_version() {
    let (map, key) = (MemoryMap::default(), IndexKey::of(b"a"));
    let at = index(&map, START, with_keys(&["a", "b", "a", "a", "b", "a"])).unwrap();
    let newest = read(&map, at, |rows| rows.newest(&key, Offset(1)..Offset(5), 9));
    assert_eq!(Vec::from_iter(newest.iter().map(|row| row.version)), [30, 20]);
    for (version, first) in [(0, Some(0)), (1, Some(2)), (30, Some(3)), (31, Some(5)), (51, None)] {
        let start = read(&map, at, |rows| rows.start_of_version(&key, Offset(0)..at.next, version));
        assert_eq!(history(&map, at, "a").into_iter().find(|it| *it >= start.0), first);
    }
}

#[test]
fn a_sweep_deletes_expired_ids_and_old_generations() {
    let map = MemoryMap::default();
    let old = index(&map, START, with_ids(&["earlier generation"], 900)).unwrap();
    index(&map, old, with_keys(&["a"])).unwrap();
    let at = index(&map, Position { generation: 2, ..START }, with_ids(&["expired"], 100)).unwrap();
    let at = index(&map, at, with_ids(&["kept"], 900)).unwrap();
    let at = index(&map, at, with_keys(&["b"])).unwrap();
    assert_eq!(find(&map, at, "earlier generation", 0), None);
    sweep_all(&map, at, 500, None);
    assert_eq!((row_count(&map), find(&map, at, "kept", 0)), (4, Some(1)));
    assert_eq!(history(&map, at, "b"), [2]);
}

#[test]
fn a_sweep_follows_retention_and_compaction() {
    let map = MemoryMap::default();
    let keys = [&["trimmed", "deleted", "deleted!", "late!"][..], &["hot"; 10_000]].concat();
    let at = index(&map, START, with_keys(&keys)).unwrap();
    sweep_all(&map, at, 0, Some(Removed::below([1, 10_002, 3])));
    assert_eq!(history(&map, at, "hot"), [10_001, 10_002, 10_003]);
    assert_eq!(history(&map, at, "late"), [3]);
    assert_eq!(row_count(&map), 1 + 4 + 2);
}

#[test]
fn a_partly_deleted_partition_is_listed_but_has_no_position() {
    let (map, keys) = (MemoryMap::default(), Vec::from_iter((0..5_000).map(|it| it.to_string())));
    index(&map, START, with_keys(&Vec::from_iter(keys.iter().map(String::as_str)))).unwrap();
    let next = sweep::delete(&map, GROUP, &[]).unwrap();
    assert_eq!(rows::partitions(&map).unwrap(), [GROUP]);
    assert_eq!(Position::load(&map, GROUP).unwrap(), None);
    std::iter::successors(next, |after| sweep::delete(&map, GROUP, after).unwrap()).for_each(drop);
    assert_eq!(row_count(&map), 0);
}
