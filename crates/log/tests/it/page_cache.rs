//! Data that will not be read soon is dropped from the page cache.

use tidelog_log::Log;
use tidelog_log::sim::SimDisk;
use tidelog_types::Durability;

use crate::support::*;

const MIB: u64 = 1 << 20;

fn write_mib(log: &Log, count: usize) {
    for _ in 0..count {
        log.append(vec![next_records(&log.frontier(), 1, 1, MIB as usize)], sure()).unwrap();
    }
}

#[test]
fn bytes_are_let_go_once_and_only_while_no_reader_is_expected() {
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
fn what_runs_ahead_of_the_disk_is_let_go_once_it_is_synced() {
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
