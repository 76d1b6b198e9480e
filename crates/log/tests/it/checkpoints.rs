//! Checkpoints.

use bytes::Bytes;
use tidelog_log::sim::{CrashPlan, SimDisk};
use tidelog_log::{Checkpoint, Error};
use tidelog_types::LogIndex;

use crate::support::*;

#[test]
fn each_segment_but_the_one_at_zero_wants_a_checkpoint_once() {
    let disk = SimDisk::new();
    let node = Node::start(&disk);
    let log = node.create();
    fill(&log, 1, 30);
    let firsts: Vec<_> = log.segments().iter().map(|s| s.first_index).collect();
    let wanting: Vec<_> = (0..30).map(LogIndex).filter(|i| log.needs_checkpoint_at(*i)).collect();
    assert_eq!(wanting, firsts[1..]);
    assert_eq!(log.newest_checkpoint().unwrap(), None);

    put_checkpoints(&log);
    assert!((0..30).all(|i| !log.needs_checkpoint_at(LogIndex(i))));
    let newest = log.newest_checkpoint().unwrap().unwrap();
    assert_eq!(newest, checkpoint_at(&log, firsts[firsts.len() - 1]));
    assert_eq!(log.newest_checkpoint_position(), newest.frontier.last);
    assert_eq!(log.oldest_checkpoint().unwrap(), None, "the log begins at 0");
    drop(log);
    let log = node.open().log;
    assert_eq!(log.newest_checkpoint().unwrap(), Some(newest));
    assert!((0..30).all(|i| !log.needs_checkpoint_at(LogIndex(i))));
}

#[test]
fn a_sealed_log_reopens_at_its_end_and_takes_further_entries() {
    let disk = SimDisk::new();
    let node = Node::start(&disk).segment_bytes(1 << 20);
    let log = node.create();
    fill(&log, 1, 30);
    let earlier = checkpoint_at(&log, LogIndex(29));
    log.seal(&earlier).unwrap();
    assert_eq!(log.segments().len(), 1, "the last entry was not applied");
    let end = tidelog_log::Checkpoint { index: LogIndex(30), frontier: log.log_tail(), ..earlier };
    log.seal(&end).unwrap();
    drop(log);

    let durable = disk.with_durable(|durable| SimDisk::of(durable.clone()));
    let log = Node::start(&durable).open().log;
    assert_eq!(log.newest_checkpoint().unwrap(), Some(end));
    fill(&log, 2, 1);
    assert_eq!((all(&log).len(), log.segments().len()), (31, 2));
}

#[test]
fn apply_knows_a_segments_beginning_before_it_is_flushed() {
    let disk = SimDisk::new();
    let node = Node::stepped(&disk);
    let log = node.create();
    fill(&log, 1, 30);
    let planned: Vec<_> = (0..30).map(LogIndex).filter(|i| log.needs_checkpoint_at(*i)).collect();
    assert!(planned.len() >= 2, "boundaries are known while nothing is flushed");
    assert_eq!(log.segments().len(), 1);
    put_checkpoints(&log);
    assert_eq!(log.newest_checkpoint_position(), None, "not written before the segment");
    node.step();
    let firsts: Vec<_> = log.segments().iter().skip(1).map(|s| s.first_index).collect();
    assert_eq!(planned, firsts);
    assert!(log.segments().iter().all(|segment| segment.started));
}

#[test]
fn a_checkpoint_of_another_log_is_rejected() {
    let disk = SimDisk::new();
    let log = Node::start(&disk).create();
    fill(&log, 1, 30);
    let first = log.segments()[1].first_index;
    let good = checkpoint_at(&log, first);
    let mut other = good.clone();
    other.frontier.chain ^= 1;
    assert!(matches!(log.put_checkpoint(other).unwrap_err(), Error::Refused { .. }));
    let nowhere = checkpoint_at(&log, LogIndex(first.0 + 1));
    assert!(matches!(log.put_checkpoint(nowhere).unwrap_err(), Error::Refused { .. }));
    log.put_checkpoint(good).unwrap();
}

#[test]
fn a_damaged_checkpoint_is_derived_again_unless_it_is_the_first() {
    let disk = SimDisk::new();
    let node = Node::start(&disk);
    let log = node.create();
    fill(&log, 1, 30);
    put_checkpoints(&log);
    let firsts: Vec<_> = log.segments().iter().map(|s| s.first_index).collect();
    let before = contents(&log);
    drop(log);
    let damaged = firsts[firsts.len() - 1];
    disk.flip(&path(damaged.0, "start"), 800).unwrap();
    let opened = node.open();
    assert_eq!(opened.damaged_starts, [damaged]);
    let log = opened.log;
    assert!(log.needs_checkpoint_at(damaged));
    assert_eq!(contents(&log), before);
    put_checkpoints(&log);
    log.purge(LogIndex(29)).unwrap();
    drop(log);

    disk.flip(&path(damaged.0, "start"), 800).unwrap();
    let err = node.try_open().unwrap_err();
    assert!(err.to_string().contains("CRC"), "{err}");
}

#[test]
fn checkpoints_survive_a_power_loss_with_what_they_hold() {
    let disk = SimDisk::new();
    let log = Node::start(&disk).create();
    fill(&log, 1, 30);
    let first = log.segments()[1].first_index;
    let machine = Bytes::from(vec![7; 100_000]);
    let start = Checkpoint { machine, ..checkpoint_at(&log, first) };
    log.put_checkpoint(start.clone()).unwrap();
    disk.crash(CrashPlan::LoseAll);
    assert_eq!(Node::start(&disk).open().log.newest_checkpoint().unwrap(), Some(start));
}
