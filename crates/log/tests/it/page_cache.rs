//! What the log keeps in the page cache, and how much it reads from there.

use tidelog_log::Log;
use tidelog_log::sim::SimDisk;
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
    for (batches_per_entry, value_bytes) in [(1, 300), (1, 260_000), (3, 200_000), (1, 900_000)] {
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
            let read = log.read(next, log.written_end(), MIB as usize).unwrap();
            returned += read.batches.iter().map(|batch| batch.len()).sum::<usize>();
            next = read.next;
        }
        let ratio = (disk.read_bytes() - before) as f64 / log.bytes() as f64;
        assert!(returned > 2_000_000 && ratio < 1.05, "{ratio} for values of {value_bytes} bytes");
    }
}
