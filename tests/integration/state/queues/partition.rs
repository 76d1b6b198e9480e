//! The queue commands of a partition, and their formats.

use std::sync::Arc;

use tidelog_state::partition::{self, Event, Machine, Outcome};
use tidelog_state::queue::{
    Action, Backlog, Command, DeadLetterTarget, EntryState, LeaseId, QueueId, QueueSettings,
    TableChange,
};
use tidelog_types::queue::ERROR_BYTES_MAX;
use tidelog_types::{Offset, Timestamp};

use super::{Replica, queue, record};
use crate::bytes::survives_corruption;
use crate::golden::{check, hex};

const NOW: Timestamp = Timestamp(1_700_000_000_000);
const LEASE: LeaseId = LeaseId::new(0x0102_0304_0506_0708);

fn backlog(id: u64, owns_topic: bool, cursor: u64) -> Backlog {
    let mut settings = QueueSettings::default();
    (settings.ordered, settings.dead_letter) = (true, DeadLetterTarget::Queue("dead".into()));
    let mut queue = queue("jobs", settings);
    (queue.id, queue.owns_topic) = (QueueId::new(id), owns_topic);
    Backlog::start(Arc::new(queue), Offset(cursor))
}

fn settle(backlog: &mut Backlog, offset: u64, action: &Action) {
    backlog.lease(Offset(offset), LEASE, 30_000, NOW);
    backlog.settle(Offset(offset), LEASE, action, NOW);
}

/// A backlog with a finished record, and a record in every other state.
fn every_state() -> Backlog {
    let mut backlog = backlog(7, true, 0);
    for offset in 0..5 {
        let mut record = record(offset, NOW);
        if offset == 1 {
            (record.key, record.ttl_ms) = (Some(0xabcd), Some(60_000));
        }
        backlog.admit(&record, NOW);
    }
    backlog.note_consumer();
    settle(&mut backlog, 0, &Action::Ack);
    settle(&mut backlog, 2, &Action::Renew { lease_ms: 12_000 });
    settle(&mut backlog, 3, &Action::Retry { delay_ms: Some(500), error: String::new() });
    settle(&mut backlog, 4, &Action::Reject { error: "bad job".into() });
    backlog
}

fn retain(replica: &mut Replica, to: u64) -> u64 {
    replica.apply(&Command::Retain { to: Offset(to) });
    replica.0.log_start().0
}

#[test]
fn commands_keep_their_format() {
    let changes = vec![every_state().take_change().unwrap(), TableChange::Remove(QueueId::new(9))];
    let mut text = String::new();
    for (name, command) in [
        ("Change", Command::Change { revision: 3, changes }),
        ("Retain", Command::Retain { to: Offset(0x0102) }),
    ] {
        let bytes = command.encode();
        assert_eq!(Command::decode(&bytes), Ok(command));
        survives_corruption(&bytes, Command::decode);
        text += &format!("{name}\n{}\n", hex(&bytes));
    }
    check("bytes/queue_commands_v1.hex", &text);
}

#[test]
fn queue_commands_are_told_from_other_partition_commands() {
    let change = Command::Change { revision: 0, changes: Vec::new() };
    for bytes in [change.encode(), Command::Retain { to: Offset(1) }.encode()] {
        assert!(Command::is_encoded_in(&bytes));
        partition::Command::decode(&bytes).unwrap_err();
    }
    let goal = partition::Goal { to: Offset(3), mature_to: Offset(2), tombstones_to: Offset(1) };
    for other in [partition::Command::Trim { to: Offset(1) }, partition::Command::Compact(goal)] {
        assert!(!Command::is_encoded_in(&other.encode()));
    }
}

#[test]
fn only_a_partition_with_a_queue_writes_snapshot_version_4() {
    let mut replica = Replica::with_records(10);
    assert_eq!(replica.0.encode()[0], 1);
    replica.commit(&mut every_state());
    let bytes = replica.0.encode();
    assert_eq!((bytes[0], Machine::decode(&bytes)), (4, Ok(replica.0)));
    check("bytes/partition_snapshot_v4.hex", &hex(&bytes));
    survives_corruption(&bytes, Machine::decode);
}

#[test]
fn change_from_another_revision_has_no_effect() {
    let mut replica = Replica::with_records(10);
    replica.commit(&mut backlog(1, true, 2));
    let tables = Arc::clone(replica.0.queues());
    let changes = vec![backlog(1, true, 9).take_change().unwrap()];
    for revision in [0, 2] {
        let (position, changes) = (replica.next_position(), changes.clone());
        assert_eq!(replica.apply(&Command::Change { revision, changes }), Outcome::Void);
        assert_eq!((replica.0.queues(), replica.0.applied()), (&tables, Some(position)));
    }
}

#[test]
fn revision_outlives_the_last_table_so_that_a_deposed_leader_cannot_restore_it() {
    let mut replica = Replica::with_records(10);
    let changes = vec![backlog(1, true, 2).take_change().unwrap()];
    let create = Command::Change { revision: 0, changes };
    replica.apply(&create);
    let changes = vec![TableChange::Remove(QueueId::new(1))];
    replica.apply(&Command::Change { revision: 1, changes });
    replica.0 = Machine::decode(&replica.0.encode()).unwrap();
    assert_eq!(replica.apply(&create), Outcome::Void);
    assert!(replica.0.queues().all().is_empty());
}

#[test]
fn retention_stops_at_the_first_unfinished_record_in_any_state() {
    let (mut replica, mut backlog) = (Replica::with_records(10), every_state());
    for first_unfinished in 1..=5 {
        replica.commit(&mut backlog);
        assert_eq!(retain(&mut replica, 10), first_unfinished);
        backlog.finish(Offset(first_unfinished));
    }
    let changes = vec![TableChange::Remove(backlog.queue().id)];
    replica.apply(&Command::Change { revision: replica.0.queues().revision(), changes });
    assert_eq!(retain(&mut replica, 8), 8);
}

#[test]
fn only_a_queue_that_owns_its_topic_holds_back_retention() {
    let mut replica = Replica::with_records(10);
    replica.commit(&mut backlog(1, false, 0));
    replica.commit(&mut backlog(2, true, 6));
    assert_eq!([4, 9].map(|to| retain(&mut replica, to)), [4, 6]);
}

#[test]
fn explicit_trim_deletes_unfinished_records_and_retention_does_not_undo_it() {
    let mut replica = Replica::with_records(10);
    replica.commit(&mut backlog(1, true, 2));
    let command = partition::Command::Trim { to: Offset(7) };
    replica.0.apply(replica.next_position(), Event::Command { append_time: NOW, command });
    assert_eq!(replica.0.log_start(), Offset(7));
    assert_eq!(retain(&mut replica, 9), 7);
}

#[test]
fn idle_backlog_replicates_nothing() {
    let mut backlog = every_state();
    assert!(backlog.take_change().is_some());
    backlog.note_consumer();
    backlog.fire_timers(NOW);
    backlog.trim(Offset(1));
    backlog.settle(Offset(0), LEASE, &Action::Ack, NOW);
    assert_eq!(backlog.take_change(), None);
}

#[test]
fn error_texts_are_bounded_in_length_and_number() {
    let mut backlog = backlog(1, true, 0);
    let reject = Action::Reject { error: "€".repeat(ERROR_BYTES_MAX) };
    for offset in 0..5_000 {
        backlog.admit(&record(offset, NOW), NOW);
        settle(&mut backlog, offset, &reject);
    }
    let error_bytes = |offset| match &backlog.table().entries[&Offset(offset)].state {
        EntryState::Dying { error, .. } => error.len(),
        other => panic!("record {offset} is {other:?}"),
    };
    assert_eq!([0, 4_999].map(error_bytes), [ERROR_BYTES_MAX / 3 * 3, 0]);
}

/// Any producer can set a record's timestamp and its headers.
#[test]
fn extreme_times_saturate() {
    let mut backlog = backlog(1, true, 0);
    for (offset, time, ttl_ms) in [(0, i64::MIN, 0), (1, i64::MAX, u64::MAX)] {
        let mut record = record(offset, Timestamp(time));
        (record.due, record.ttl_ms) = (Some(Timestamp(time)), Some(ttl_ms));
        backlog.admit(&record, NOW);
    }
    backlog.fire_timers(NOW);
    assert_eq!(Vec::from_iter(backlog.dying()), [Offset(0)]);
    assert_eq!(backlog.next_timer(), Some(Timestamp(i64::MAX)));
}
