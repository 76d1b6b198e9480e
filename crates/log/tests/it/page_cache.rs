//! What the log keeps in the page cache, and how much it reads from there.

use tidelog_log::Log;
use tidelog_log::sim::SimDisk;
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

#[test]
fn pages_are_dropped_once_and_only_without_expected_readers() {
    let disk = SimDisk::new();
    let log = Node::start(&disk).segment_bytes(64 * MIB).create();
    write_mib(&log, 3);
    assert_eq!(disk.uncached_bytes(), 0);
    log.expect_readers(false);
    write_mib(&log, 2);
    assert_eq!(disk.uncached_bytes(), 4 * MIB, "all but the step that is written to");
    log.expect_readers(true);
    write_mib(&log, 3);
    assert_eq!(disk.uncached_bytes(), 4 * MIB);
}

#[test]
fn deferred_writes_leave_the_page_cache_once_synced() {
    let disk = SimDisk::new();
    let node = Node::start(&disk).segment_bytes(64 * MIB);
    let log = node.create();
    log.set_durability(Durability::Replicated);
    log.expect_readers(false);
    write_mib(&log, 3);
    assert_eq!(disk.uncached_bytes(), 0);
    node.env.votes.tick();
    assert_eq!(disk.uncached_bytes(), 2 * MIB);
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
