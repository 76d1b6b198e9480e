//! Preallocated space after the entries of a segment.

use tidelog_log::dump;
use tidelog_log::sim::{CrashPlan, Op, SimDisk};
use tidelog_types::Durability;

use crate::support::*;

#[test]
fn small_writes_use_preallocated_space() {
    let disk = SimDisk::new();
    let log = Node::start(&disk).segment_bytes(1 << 20).create();
    fill(&log, 1, 100);
    let (before, end) =
        (disk.file_len(&path(0, "log")).unwrap(), entries_end(&disk, &path(0, "log")));
    assert!(end < before && before < 3 * end, "{end} {before}");
    disk.record();
    fill(&log, 1, 20);
    assert_eq!(disk.file_len(&path(0, "log")).unwrap(), before, "no write made the file longer");
    let writes = disk.recorded().iter().filter(|op| matches!(op, Op::Write { .. })).count();
    assert_eq!(writes, 20, "and none was there but those of entries");
}

#[test]
fn a_restart_truncates_preallocated_space_and_calls_nothing_torn() {
    let disk = SimDisk::new();
    let node = Node::start(&disk).segment_bytes(1 << 20);
    fill(&node.create(), 1, 30);
    let end = entries_end(&disk, &path(0, "log"));
    assert!(dump::segment(&disk, &path(0, "log")).unwrap().all(|entry| entry.unwrap().is_ok()));
    disk.crash(CrashPlan::LoseAll);
    let opened = Node::start(&disk).segment_bytes(1 << 20).open();
    assert_eq!((opened.torn_bytes, all(&opened.log).len()), (0, 30));
    assert_eq!(disk.file_len(&path(0, "log")).unwrap(), end);
}

#[test]
fn a_segment_that_is_closed_ends_with_its_entries_whatever_the_power_does() {
    let disk = SimDisk::new();
    let log = Node::start(&disk).create();
    fill(&log, 1, 60);
    disk.crash(CrashPlan::LoseAll);
    let segments = log.segments();
    assert!(segments.len() > 3);
    for segment in &segments[..segments.len() - 1] {
        let path = path(segment.first_index.0, "log");
        assert_eq!(disk.file_len(&path).unwrap(), segment.bytes);
        assert_eq!(entries_end(&disk, &path), segment.bytes);
    }
}

/// XFS would answer such a write by holding back up to the size of the file again.
#[test]
fn no_write_through_the_page_cache_grows_a_segment() {
    let disk = SimDisk::new();
    let log = Node::start(&disk).segment_bytes(64 << 20).create();
    log.set_durability(Durability::Replicated);
    disk.record();
    for bytes in [100, 3_000_000, 40_000, 900_000, 100] {
        log.append(vec![next_records(&log.log_tail(), 1, 1, bytes)], must_succeed()).unwrap();
    }
    let (mut length, mut written) = (0, 0);
    for op in disk.recorded() {
        match op {
            Op::SetLen { bytes, .. } => length = bytes,
            Op::Write { position, bytes, .. } => written = position + bytes.len() as u64,
            _ => {}
        }
        assert!(written <= length, "{written} bytes in a file of {length}");
    }
    assert!(written > 3_900_000);
}
