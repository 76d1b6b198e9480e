//! Segment recycling: the files of deleted segments are reused for new ones.

use std::sync::Arc;

use tidelog_log::disk::{Disk, OsDisk};
use tidelog_log::flusher::InlineFlusher;
use tidelog_log::sim::{CrashPlan, Op, SimDisk};
use tidelog_log::{Log, OpenError, RECYCLE_ROUNDS, dump};
use tidelog_types::{Durability, LogIndex, Offset};

use crate::support::*;

/// Fills some segments and deletes all but the last.
fn fill_and_purge(log: &Log) {
    fill(log, 1, 30);
    put_checkpoints(log);
    log.purge(LogIndex(u64::MAX - 1)).unwrap();
}

/// Creates a log that has files ready for recycling.
fn busy(node: &Node) -> Arc<Log> {
    let log = node.create();
    log.age_recycled(16);
    fill_and_purge(&log);
    log
}

/// Appends until a new segment starts, and returns its first index.
fn roll(log: &Log) -> u64 {
    log.close_last();
    fill(log, 1, 1);
    log.segments().last().unwrap().first_index.0
}

fn recycled_files(disk: &SimDisk) -> Vec<String> {
    disk.list(&dir()).unwrap().into_iter().filter(|name| name.ends_with(".spare")).collect()
}

fn round(log: &Log, max: usize) {
    if log.age_recycled(max) {
        log.drop_recycled().unwrap();
    }
}

#[test]
fn a_log_that_is_purged_as_fast_as_it_grows_makes_no_segment_files() {
    let disk = SimDisk::new();
    let log = busy(&Node::start(&disk).cache_bytes(0));
    disk.record();
    for _ in 0..3 * RECYCLE_ROUNDS {
        fill(&log, 1, 15);
        assert!(!read_all(&log).is_empty());
        put_checkpoints(&log);
        log.purge(LogIndex(u64::MAX - 1)).unwrap();
        round(&log, 16);
    }
    let is_made = |op: &Op| matches!(op, Op::CreateFile { name, .. } if name.ends_with(".log"));
    assert_eq!(disk.recorded().iter().filter(|op| is_made(op)).count(), 0);
}

#[test]
fn old_data_in_a_recycled_file_is_ignored() {
    let disk = SimDisk::new();
    let log = busy(&Node::start(&disk));
    let path = path(roll(&log), "log");
    let (held, end) = (contents(&log), log.segments().last().unwrap().bytes);
    assert!(disk.file_len(&path).unwrap() > end + 1000, "the file is a recycled one");
    let dumped: Vec<_> = dump::segment(&disk, &path).unwrap().map(Result::unwrap).collect();
    assert!(matches!(dumped[..], [Ok(_)]), "{dumped:?}");

    disk.crash(CrashPlan::LoseAll);
    let opened = Node::start(&disk).open();
    assert_eq!((opened.torn_bytes, contents(&opened.log)), (0, held));
    assert_eq!((disk.file_len(&path).unwrap(), recycled_files(&disk)), (end, vec![]));
}

#[test]
fn damage_in_a_recycled_file_is_found() {
    let disk = SimDisk::new();
    let log = busy(&Node::start(&disk));
    let path = path(roll(&log), "log");
    fill(&log, 1, 1);
    disk.flip(&path, 300 * 8).unwrap();
    assert!(dump::segment(&disk, &path).unwrap().any(|entry| entry.unwrap().is_err()));
    assert!(matches!(Node::start(&disk).try_open(), Err(OpenError::Corrupt { .. })));
}

#[test]
fn deleted_records_leave_the_disk_after_some_rounds_or_when_no_recycled_files_are_allowed() {
    for (max, rounds) in [(16, RECYCLE_ROUNDS), (0, 1)] {
        let disk = SimDisk::new();
        let log = busy(&Node::start(&disk));
        let path = path(roll(&log), "log");
        let end = log.segments().last().unwrap().bytes;
        for _ in 0..rounds {
            assert!(!recycled_files(&disk).is_empty() && disk.file_len(&path).unwrap() > end);
            round(&log, max);
        }
        assert_eq!((disk.file_len(&path).unwrap(), recycled_files(&disk)), (end, vec![]));
    }
}

#[test]
fn a_log_keeps_no_more_files_than_it_has_begun_segments_of_late_or_may() {
    for (begun, max, kept) in [(0, 16, 0), (2, 16, 2), (2, 1, 1)] {
        let disk = SimDisk::new();
        let log = Node::start(&disk).create();
        fill(&log, 1, 30);
        (0..RECYCLE_ROUNDS).for_each(|_| round(&log, max));
        (0..begun).for_each(|_| _ = roll(&log));
        put_checkpoints(&log);
        log.purge(LogIndex(u64::MAX - 1)).unwrap();
        assert_eq!(recycled_files(&disk).len(), kept);
    }
}

#[test]
fn a_file_with_a_reader_is_not_recycled() {
    let disk = SimDisk::new();
    let log = Node::start(&disk).cache_bytes(0).create();
    log.age_recycled(16);
    fill(&log, 1, 10);
    let _on_disk = log.entries(LogIndex(0)..LogIndex(1), 1000).unwrap();
    fill_and_purge(&log);
    assert!(!recycled_files(&disk).is_empty() && !disk.exists(&path(0, "spare")).unwrap());
}

#[test]
fn a_file_in_which_damage_was_met_is_not_kept() {
    let disk = SimDisk::new();
    let log = Node::start(&disk).cache_bytes(0).create();
    log.age_recycled(16);
    fill(&log, 1, 10);
    disk.flip(&path(0, "log"), 300 * 8).unwrap();
    log.read(Offset(0), Offset(1), 1).unwrap_err();
    fill_and_purge(&log);
    assert!(!recycled_files(&disk).is_empty() && !disk.exists(&path(0, "spare")).unwrap());
}

#[test]
fn unsynced_writes_to_a_recycled_file_are_torn_and_never_corrupt() {
    for seed in 0..200 {
        let disk = SimDisk::new();
        let log = busy(&Node::start(&disk));
        log.set_durability(Durability::Replicated);
        roll(&log);
        fill(&log, 1, seed as usize % 12);
        let (held, synced) = (contents(&log), log.synced_end());
        disk.crash(CrashPlan::Random(seed));
        let log = Node::start(&disk).open().log;
        assert!(log.synced_end() >= synced && held.starts_with(&contents(&log)), "seed {seed}");
    }
}

#[test]
fn a_log_goes_on_whose_recycled_files_were_taken_away() {
    let disk = SimDisk::new();
    let log = busy(&Node::start(&disk));
    recycled_files(&disk).iter().for_each(|name| disk.remove_file(&dir().join(name)).unwrap());
    roll(&log);
    round(&log, 0);
    assert_eq!(contents(&log), contents(&Node::start(&disk).open().log));
}

#[test]
fn a_backup_by_hard_links_is_not_written_over() {
    let root = tempfile::tempdir().unwrap();
    let flusher = Arc::new(InlineFlusher::default());
    let node = Node::with(Arc::new(OsDisk), root.path().join("data"), flusher, None).unwrap();
    let log = node.create();
    log.age_recycled(16);
    fill(&log, 1, 10);
    let first = node.env.data.join(group().to_string()).join(format!("{:020}.log", 0));
    let backup = root.path().join("backup");
    std::fs::hard_link(first, &backup).unwrap();
    let held = std::fs::read(&backup).unwrap();
    fill_and_purge(&log);
    fill(&log, 1, 100);
    assert_eq!(std::fs::read(&backup).unwrap(), held);
}
