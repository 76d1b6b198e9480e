//! The idle time of abandoned groups, and the expiry of their offsets.

use std::time::Duration;

use tidelog_state::group::{Command, Consumer, KafkaCommand};
use tidelog_types::transaction::{ProducerIdentity, TransactionNumber};
use tidelog_types::{ErrorCode, LogIndex, ProducerEpoch, ProducerId};

use super::{Fixture, change, commit, consumer, join, leave, name, native, rejoin, seek};

const HOUR: Duration = Duration::from_secs(3_600);

fn count(since: Option<LogIndex>) -> KafkaCommand {
    KafkaCommand::CountIdle { since, interval: HOUR }
}

/// A group with an offset whose idle time is being counted, and its mark.
fn abandoned() -> (Fixture, LogIndex) {
    let mut group = Fixture::stable(&["a"]);
    group.run([commit("a", Some(1), 4), leave("a"), count(None)]);
    let mark = group.group().idle().unwrap().mark;
    (group, mark)
}

fn stage() -> Command {
    Command::StageOffsets {
        group: name(),
        producer: ProducerIdentity::new(ProducerId(1), ProducerEpoch(0)),
        number: TransactionNumber::new(1),
        consumer: Consumer::Native(None),
        offsets: vec![change(0, 9)],
    }
}

#[test]
fn each_interval_counts_once() {
    let (mut group, mark) = abandoned();
    assert_eq!(group.group().idle().unwrap().time, Duration::ZERO);
    group.run([count(Some(mark)), count(Some(mark)), count(None)]);
    let idle = group.group().idle().unwrap();
    assert_eq!(idle.time, HOUR);

    group.run([KafkaCommand::ExpireOffsets { mark }]);
    assert_eq!(group.committed(), Some(4), "that mark is out of date");
    group.run([KafkaCommand::ExpireOffsets { mark: idle.mark }, count(None)]);
    assert_eq!(group.0.group("g"), None);
}

#[test]
fn any_use_of_the_group_cancels_an_expiry_in_flight() {
    let kafka = [join("b"), consumer("k", None), commit("", None, 4)];
    let kafka = kafka.map(|command| Command::Kafka { group: name(), command });
    let lower = Command::Commit { group: name(), committer: None, offsets: vec![change(0, 1)] };
    for command in kafka.into_iter().chain([native("n"), seek(1), stage(), lower]) {
        let (mut group, mark) = abandoned();
        group.apply(&command).unwrap();
        group.run([count(Some(mark)), KafkaCommand::ExpireOffsets { mark }]);
        assert_eq!((group.group().idle(), group.committed()), (None, Some(4)), "{command:?}");
    }
}

#[test]
fn a_rejected_request_does_not_restart_the_count() {
    let (mut group, mark) = abandoned();
    assert_eq!(group.kafka(rejoin("a")), Err(ErrorCode::UnknownMemberId));
    let negative = Command::Seek { group: name(), token: 1, offsets: vec![change(0, -5)] };
    assert_eq!(group.apply(&negative), Err(ErrorCode::OffsetOutOfRange));
    assert_eq!(group.group().idle().unwrap().mark, mark);
}

#[test]
fn a_group_with_members_or_an_open_transaction_is_not_counted() {
    let classic = Command::Kafka { group: name(), command: join("a") };
    for command in [classic, native("n"), stage()] {
        let mut group = Fixture::default();
        group.apply(&command).unwrap();
        group.run([count(None)]);
        assert_eq!(group.group().idle(), None, "{command:?}");
    }
}

#[test]
fn only_a_counted_group_needs_the_new_snapshot_format() {
    let (mut group, _) = abandoned();
    assert_eq!(group.0.encode()[0], 4);
    group.run([commit("", None, 5)]);
    assert_eq!(group.0.encode()[0], 2);
}
