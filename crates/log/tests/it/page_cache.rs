//! What the log keeps in its own cache and in the page cache, and how much it reads from its files.

use tidelog_log::sim::SimDisk;
use tidelog_log::{DamagedFile, Log, Scrub, Scrubbed};
use tidelog_types::batch::Info;
use tidelog_types::{Durability, Offset};

use crate::support::*;

const MIB: u64 = 1 << 20;

fn write_mib(log: &Log, count: usize) {
    for _ in 0..count {
        log.append(vec![next_records(&log.log_tail(), 1, 1, MIB as usize)], must_succeed())
            .unwrap();
    }
}

fn read_mib(log: &Log, from: u64) -> Vec<bytes::Bytes> {
    log.read(Offset(from), log.written_end(), MIB as usize).unwrap().batches
}

#[test]
fn writes_bypass_the_page_cache_unless_a_reader_lags() {
    let disk = SimDisk::new();
    let node = Node::start(&disk).segment_bytes(64 * MIB).cache_bytes(3 * MIB);
    let log = node.create();
    let is_direct = || {
        let before = disk.direct_bytes();
        write_mib(&log, 4);
        disk.direct_bytes() > before
    };
    assert!(is_direct());
    read_mib(&log, 3);
    assert!(is_direct(), "the cache has served the reader");
    read_mib(&log, 0);
    node.config.cache.age();
    assert!(!is_direct());
    node.config.cache.age();
    assert!(is_direct(), "the reader has gone");
    log.expect_readers(false);
    read_mib(&log, 0);
    assert!(is_direct(), "a follower has no readers");
}

#[test]
fn an_append_without_an_fsync_does_not_wait_for_the_device() {
    let disk = SimDisk::new();
    let log = Node::start(&disk).segment_bytes(64 * MIB).create();
    log.set_durability(Durability::Replicated);
    write_mib(&log, 3);
    assert_eq!((log.written_end(), disk.direct_bytes()), (Offset(3), 0));
}

#[test]
fn a_second_reader_gets_the_verified_batches_of_the_first() {
    let disk = SimDisk::new();
    let node = Node::start(&disk).segment_bytes(64 * MIB).cache_bytes(8 * MIB);
    let log = node.create();
    write_mib(&log, 40);
    for from in 0..30 {
        let (first, read_bytes) = (read_mib(&log, from), disk.read_bytes());
        assert_eq!((read_mib(&log, from), disk.read_bytes()), (first, read_bytes));
        assert!(node.config.cache.used() <= 8 * MIB);
    }
    assert!(log.is_in_memory(Offset(37)), "a replay leaves room for the recent entries");
    drop(log);
    assert_eq!(node.config.cache.used(), 0);
}

#[test]
fn followers_leave_most_of_the_cache_to_leaders() {
    let disk = SimDisk::new();
    let node = Node::start(&disk).segment_bytes(64 * MIB).cache_bytes(16 * MIB);
    let log = node.create();
    log.expect_readers(false);
    write_mib(&log, 20);
    assert_eq!(node.config.cache.used() / MIB, 3);
}

#[test]
fn a_scrub_finds_corruption_below_cached_pages() {
    let cases = [
        (path(0, "log"), 500, DamagedFile::Entries),
        (path(0, "log"), 20, DamagedFile::Entries),
        (path(5, "start"), 30, DamagedFile::Start),
    ];
    for (file, byte, place) in cases {
        let disk = SimDisk::new();
        let node = Node::start(&disk);
        let log = node.create();
        fill(&log, 1, 12);
        put_checkpoints(&log);
        disk.flip_below_cache(&file, byte * 8).unwrap();
        let mut scrub = Scrub::new(log);
        let mut steps = std::iter::repeat_with(|| scrub.step(700).unwrap());
        let found = steps.find(|step| !matches!(step, Scrubbed::Clean(_)));
        assert!(matches!(&found, Some(Scrubbed::Damaged(it)) if it.place == place), "{found:?}");

        disk.flip_below_cache(&data().join("votes.log"), 100 * 8).unwrap();
        assert!(node.env.votes.scrub().unwrap().is_some());
    }
}

#[test]
fn a_scrub_confirms_corruption_that_only_the_page_cache_has() {
    let disk = SimDisk::new();
    let log = Node::start(&disk).cache_bytes(0).create();
    fill(&log, 1, 12);
    disk.flip(&path(0, "log"), 300 * 8).unwrap();
    disk.flip_below_cache(&path(0, "log"), 300 * 8).unwrap();
    assert!(log.read(Offset(0), Offset(2), 1).unwrap_err().is_damage());
    let mut scrub = Scrub::new(log);
    let mut steps = std::iter::repeat_with(|| scrub.step(700).unwrap());
    assert!(matches!(
        steps.find(|it| !matches!(it, Scrubbed::Clean(_))),
        Some(Scrubbed::Damaged(_))
    ));
}

#[test]
fn a_replay_reads_little_more_than_it_returns() {
    let whole = [(1, 300), (1, 260_000), (3, 200_000), (1, 900_000)].map(|shape| (shape, 1 << 20));
    let in_parts = [1, 300_000, 450_000].map(|bytes_max| ((3, 200_000), bytes_max));
    for ((batches_per_entry, value_bytes), bytes_max) in whole.into_iter().chain(in_parts) {
        let disk = SimDisk::new();
        let node = Node::start(&disk).segment_bytes(8 * MIB).cache_bytes(0);
        let log = node.create();
        for index in 0..(12_000_000 / (batches_per_entry * value_bytes)).min(8_000) {
            let batches = vec![batch(1, value_bytes, 0); batches_per_entry];
            let entry = records(1, index as u64, index as u64, &batches);
            log.append(vec![entry], must_succeed()).unwrap();
        }
        let (before, mut next, mut returned) = (disk.read_bytes(), Offset::ZERO, 0);
        while next < log.written_end() {
            let read = log.read(next, log.written_end(), bytes_max).unwrap();
            for (batch, offset) in read.batches.iter().zip(next.0..) {
                assert_eq!(Info::read(batch).unwrap().base_offset.0, offset);
            }
            returned += read.batches.iter().map(|batch| batch.len()).sum::<usize>();
            next = read.next;
        }
        let ratio = (disk.read_bytes() - before) as f64 / log.bytes() as f64;
        assert!(returned > 2_000_000 && ratio < 1.05, "{ratio} for values of {value_bytes} bytes");
    }
}

#[test]
fn a_read_of_one_batch_of_a_large_entry_notices_corruption_of_that_batch() {
    let disk = SimDisk::new();
    let node = Node::start(&disk).segment_bytes(MIB).cache_bytes(0);
    let (batches, log) = (vec![batch(2, 40_000, 0); 3], node.create());
    log.append(vec![noop(1, 0), records(1, 1, 0, &batches)], must_succeed()).unwrap();
    let (file, bytes) = (path(0, "log"), batches[0].len() as u64);
    let second = entries_end(&disk, &file) - 2 * bytes;
    let read = |from| log.read(Offset(from), Offset(6), 1);
    assert_eq!([0, 3, 4].map(|from| read(from).unwrap().next.0), [2, 4, 6]);
    for byte in (0..80).chain([bytes / 2, bytes - 20]) {
        disk.flip(&file, (second + byte) * 8).unwrap();
        assert!(read(3).unwrap_err().is_damage(), "byte {byte}");
        disk.flip(&file, (second + byte) * 8).unwrap();
    }
}
