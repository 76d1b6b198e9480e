//! The offsets of transactions in a consumer group.

use tidelog_state::group::{Command, Consumer, Machine, OffsetChange};
use tidelog_types::transaction::TransactionNumber;
use tidelog_types::transaction::TransactionResult::{self, Abort, Commit};
use tidelog_types::{ErrorCode, Offset, PartitionId, Timestamp, TopicId};

use super::coordinator::Coordinator;
use super::{identity, marker, next_position, pin};

const TOPIC: TopicId = TopicId(77);

const KAFKA: Consumer = Consumer::Kafka { member: None, instance: None, generation: None };

fn stage(number: u32, consumer: Consumer, offset: u64) -> Command {
    let change = OffsetChange {
        topic: TOPIC,
        name: "transfers".parse().unwrap(),
        partition: PartitionId(0),
        offset: Offset(offset),
        leader_epoch: None,
        metadata: String::new(),
    };
    Command::StageOffsets {
        group: "bank".parse().unwrap(),
        producer: identity(1, 0),
        number: TransactionNumber::new(number),
        consumer,
        offsets: vec![change],
    }
}

fn end(number: u32, result: TransactionResult) -> Command {
    let marker = marker(identity(1, 0), number, result);
    Command::EndTransaction { group: "bank".parse().unwrap(), marker }
}

fn apply(machine: &mut Machine, command: &Command) -> Result<(), ErrorCode> {
    let applied = machine.apply(next_position(machine.applied()), command, Timestamp(1_000));
    applied.reply.map(drop).map_err(|rejection| rejection.code)
}

/// Applies `commands` to a new machine. Returns the committed offset, and whether it is unstable.
fn run(commands: &[Command]) -> (Option<u64>, bool) {
    let mut machine = Machine::new();
    commands.iter().for_each(|command| apply(&mut machine, command).unwrap());
    machine.group("bank").map_or((None, false), |group| {
        let committed = group.committed(TOPIC, PartitionId(0));
        (committed.map(|it| it.offset.0), group.is_unstable(TOPIC, PartitionId(0)))
    })
}

#[test]
fn offsets_are_unstable_until_their_transaction_commits_or_aborts() {
    assert_eq!(run(&[stage(1, KAFKA, 5)]), (None, true));
    assert_eq!(run(&[stage(1, KAFKA, 5), end(1, Commit)]), (Some(5), false));
    assert_eq!(run(&[stage(1, KAFKA, 5), end(1, Abort)]), (None, false));
}

#[test]
fn a_repeated_marker_leaves_the_next_offsets_unstable() {
    let commands = [stage(1, KAFKA, 5), end(1, Commit), stage(2, KAFKA, 9), end(1, Commit)];
    assert_eq!(run(&commands), (Some(5), true));
}

#[test]
fn only_a_kafka_consumer_can_lower_its_offset() {
    let lowered = |consumer| {
        run(&[stage(1, KAFKA, 5), end(1, Commit), stage(2, consumer, 3), end(2, Commit)])
    };
    assert_eq!(lowered(KAFKA), (Some(3), false));
    assert_eq!(lowered(Consumer::Native(None)), (Some(5), false));
}

#[test]
fn offsets_that_their_marker_overtook_are_rejected() {
    let mut machine = Machine::new();
    apply(&mut machine, &end(1, Abort)).unwrap();
    assert_eq!(apply(&mut machine, &stage(1, KAFKA, 5)), Err(ErrorCode::ConcurrentTransactions));
}

#[test]
fn offsets_of_a_member_that_left_are_rejected() {
    let member = Some("zombie".parse().unwrap());
    let zombie = Consumer::Kafka { member, instance: None, generation: Some(3) };
    assert_eq!(apply(&mut Machine::new(), &stage(1, zombie, 5)), Err(ErrorCode::UnknownMemberId));
}

#[test]
fn commands_and_snapshots_keep_their_encoding() {
    let commands = [stage(1, Consumer::Native(None), 5), end(1, Commit), stage(2, KAFKA, 9)];
    pin("group_commands_of_transactions_v1.hex", &commands, Command::encode, Command::decode);
    let mut machine = Coordinator::with_open_transaction().machine;
    commands.iter().for_each(|command| apply(&mut machine, command).unwrap());
    pin("group_snapshot_v3.hex", &[machine], Machine::encode, Machine::decode);
}
