//! Data that will not be read soon is dropped from the page cache.

use tidelog_log::Log;
use tidelog_log::sim::SimDisk;
use tidelog_types::Durability;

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
