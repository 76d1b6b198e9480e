//! Compaction of more keys than fit in memory.

use std::sync::Arc;

use tidelog_log::disk::Disk;
use tidelog_log::sim::SimDisk;
use tidelog_log::{CompactLimits, CompactStep, Compacted, Compaction, Log};
use tidelog_types::Offset;
use tidelog_types::batch::Codec;

use crate::compaction::{finish, keyed, read_from};
use crate::support::*;

/// Writes each key twice, and starts a pass with memory for about 650 keys.
fn pass_over(disk: &SimDisk, keys: u64) -> (Arc<Log>, Compaction) {
    let log = Node::start(disk).segment_bytes(100_000).cache_bytes(0).create();
    let updates = Vec::from_iter(
        (0..keys * 2).map(|n| (Some(format!("{:036}", n * 7 % keys)), Some(n.to_string()))),
    );
    for (index, batch) in (0..).zip(updates.chunks(50)) {
        log.append(vec![records(1, index, index, &[keyed(batch, Codec::None)])], must_succeed())
            .unwrap();
    }
    log.close_last();
    log.append(vec![noop(1, log.log_tail().next_index().0)], must_succeed()).unwrap();
    let goal = Compacted { to: log.written_end(), tombstones_to: Offset::ZERO };
    (
        Arc::clone(&log),
        Compaction::new(log, goal, CompactLimits { keys_bytes_max: 64 << 10, ..LIMITS }),
    )
}

#[test]
fn ten_times_the_keys_read_at_most_fifteen_times_the_bytes() {
    let [few, many] = [3_000, 30_000].map(|keys| {
        let disk = SimDisk::new();
        let (log, mut pass) = pass_over(&disk, keys);
        let report = loop {
            if let CompactStep::Over(report) = pass.step(16 << 10).unwrap() {
                break report;
            }
        };
        assert!(read_from(&log, 0).into_keys().eq(keys..keys * 2));
        assert!(disk.list(&dir()).unwrap().iter().all(|name| !name.starts_with("keys")));
        report.read
    });
    assert!(many <= 15 * few, "{few} and {many} bytes");
}

#[test]
fn a_corrupt_key_file_removes_no_newest_record() {
    let mut failures = 0;
    for steps in 0..60 {
        let disk = SimDisk::new();
        let (log, mut pass) = pass_over(&disk, 1_500);
        (0..steps).for_each(|_| _ = pass.step(8 << 10).unwrap());
        for name in disk.list(&dir()).unwrap().iter().filter(|name| name.starts_with("keys")) {
            let path = dir().join(name);
            disk.open(&path, tidelog_log::disk::Open::Write).unwrap().sync_all().unwrap();
            disk.flip(&path, Rng(steps).below(disk.file_len(&path).unwrap() * 8)).unwrap();
        }
        failures += u32::from(finish(pass).is_err());
        assert_eq!(read_from(&log, 1_500).len(), 1_500);
    }
    assert!(failures > 10, "{failures}");
}
