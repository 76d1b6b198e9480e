//! The age of a segment counts from its first record, not from a Raft entry without records.

use std::time::Duration;

use tidelog_log::sim::SimDisk;
use tidelog_log::{Log, NewEntry};
use tidelog_types::Timestamp;

use crate::support::*;

const AGE: Duration = Duration::from_secs(60);

/// Appends a leader's no-op, which has no time of its own.
fn append_noop(log: &Log) {
    let index = log.log_tail().next_index().0;
    let entry = NewEntry { append_time: Timestamp(0), ..noop(1, index) };
    log.append(vec![entry], must_succeed()).unwrap();
}

fn append_records_at(log: &Log, ms: i64) {
    let entry = NewEntry { append_time: Timestamp(ms), ..next_records(&log.log_tail(), 1, 1, 10) };
    log.append(vec![entry], must_succeed()).unwrap();
}

/// Checks the segment's age and appends a record. Returns the number of segments afterwards.
fn segments_after_write_at(log: &Log, ms: i64) -> usize {
    log.roll_after(AGE, Timestamp(ms)).unwrap();
    append_records_at(log, ms);
    log.segments().len()
}

#[test]
fn a_new_log_rolls_only_once_its_first_record_is_old() {
    let log = Node::start(&SimDisk::new()).create();
    append_noop(&log);
    let times = [1_000_000, 1_059_999, 1_060_000];
    assert_eq!(times.map(|ms| segments_after_write_at(&log, ms)), [1, 1, 2]);
}

#[test]
fn an_old_noop_does_not_age_a_later_segment() {
    let log = Node::start(&SimDisk::new()).create();
    append_records_at(&log, 1_000_000);
    log.close_last();
    append_noop(&log);
    let times = [5_000_000, 5_059_999, 5_060_000];
    assert_eq!(times.map(|ms| segments_after_write_at(&log, ms)), [2, 2, 3]);
}

#[test]
fn a_young_segment_is_read_only_once() {
    let log = Node::start(&SimDisk::new()).create();
    append_noop(&log);
    let now = Timestamp(1_000_000);
    assert!(!log.may_roll_after(AGE, now), "the segment has no records");
    append_records_at(&log, now.0);
    log.roll_after(AGE, now).unwrap();
    assert!(!log.may_roll_after(AGE, now));
    assert!(log.may_roll_after(AGE, Timestamp(1_060_000)));
}
