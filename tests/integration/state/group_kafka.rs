//! Kafka's members and commits in the group state machine. After every command, the fixture checks
//! that the command and the snapshot survive their encodings, and that a rejection changed nothing.

mod idle;
mod migration;

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::time::Duration;

use bytes::Bytes;
use tidelog_state::group::{
    Assignor, CLASSIC_GROUP_BYTES_MAX, CLASSIC_MEMBER_BYTES_MAX, ClassicGroup, ClassicSettings,
    Command, Group, Join, KafkaCommand, Machine, OffsetChange, Outcome, Phase, State, Subscription,
    Topics,
};
use tidelog_types::{
    ErrorCode, GroupName, LogIndex, LogPosition, MemberId, Offset, PartitionId, Term, Timestamp,
    TopicId, TopicName,
};

use crate::bytes::survives_corruption;
use crate::dice::{Dice, seeds};
use crate::golden::{check, hex};

const ORDERS: TopicId = TopicId(300);
const STOCK: TopicId = TopicId(301);

#[derive(Default)]
struct Fixture(Machine);

impl Fixture {
    fn apply(&mut self, command: &Command) -> Result<Outcome, ErrorCode> {
        assert_eq!(Command::decode(&command.encode()).as_ref(), Ok(command));
        let before = self.0.group(command.group().as_str()).cloned();
        let index = self.0.applied().map_or(LogIndex(0), |applied| applied.index.next());
        let applied = self.0.apply(LogPosition { term: Term(1), index }, command, Timestamp(7));
        if !applied.changed {
            assert_eq!(self.0.group(command.group().as_str()), before.as_ref(), "{command:?}");
        }
        assert_eq!(Machine::decode(&self.0.encode()).as_ref(), Ok(&self.0));
        applied.reply.map_err(|rejection| rejection.code)
    }

    fn kafka(&mut self, command: KafkaCommand) -> Result<(), ErrorCode> {
        self.apply(&Command::Kafka { group: name(), command }).map(drop)
    }

    fn run(&mut self, commands: impl IntoIterator<Item = KafkaCommand>) {
        commands.into_iter().for_each(|command| self.kafka(command).unwrap());
    }

    /// A classic group in generation 1, led by the first member.
    fn stable(members: &[&str]) -> Self {
        let mut fixture = Self::default();
        fixture.run(members.iter().map(|member| join(member)));
        fixture.run([KafkaCommand::CompleteJoin { generation: 0 }, sync(members[0], 1, members)]);
        assert_eq!(fixture.stage(), (Phase::Stable, 1));
        fixture
    }

    fn group(&self) -> &Group {
        self.0.group("g").unwrap()
    }

    fn classic(&self) -> &ClassicGroup {
        self.group().classic().unwrap()
    }

    fn stage(&self) -> (Phase, u32) {
        (self.classic().phase(), self.classic().generation())
    }

    fn members(&self) -> Vec<&str> {
        self.classic().members().map(|(id, _)| id.as_str()).collect()
    }

    fn committed(&self) -> Option<u64> {
        self.group().committed(ORDERS, PartitionId(0)).map(|committed| committed.offset.0)
    }

    /// The partitions of a topic that a server-assigned member owns and may keep.
    fn assigned(&self, member: &str, topic: TopicId) -> Vec<u32> {
        let holdings = self.group().member(member).unwrap().holdings.iter();
        holdings.filter(|(at, it)| at.0 == topic && !it.revoking).map(|(at, _)| at.1.0).collect()
    }

    fn release_revoked(&mut self, member: &str) {
        let command =
            Command::Acknowledge { group: name(), member: id(member), holdings: BTreeSet::new() };
        self.apply(&command).unwrap();
    }
}

fn name() -> GroupName {
    GroupName::new("g").unwrap()
}

/// The id of a member. A member named like `a/1` is static, with the instance id `a`.
fn id(member: &str) -> MemberId {
    MemberId::new(member).unwrap()
}

fn instance(member: &str) -> Option<tidelog_types::InstanceId> {
    member.split_once('/').map(|(instance, _)| instance.parse().unwrap())
}

fn join_with(member: &str, is_new: bool, protocols: &[&str], metadata: &[u8]) -> KafkaCommand {
    let settings = ClassicSettings {
        instance: instance(member),
        client_id: "svc".into(),
        client_host: "/127.0.0.1".into(),
        session_timeout: Duration::from_secs(10),
        rebalance_timeout: Duration::from_secs(3_600),
        protocols: protocols
            .iter()
            .map(|it| ((*it).to_owned(), Bytes::copy_from_slice(metadata)))
            .collect(),
    };
    KafkaCommand::ClassicJoin {
        member: id(member),
        is_new,
        protocol_type: "consumer".into(),
        settings,
    }
}

fn join(member: &str) -> KafkaCommand {
    join_with(member, true, &["range"], b"orders")
}

fn rejoin(member: &str) -> KafkaCommand {
    join_with(member, false, &["range"], b"orders")
}

/// The leader assigns each member its own name.
fn sync(leader: &str, generation: u32, members: &[&str]) -> KafkaCommand {
    let assignments = members.iter().map(|it| (id(it), Bytes::from((*it).to_owned()))).collect();
    KafkaCommand::ClassicSync {
        member: id(leader),
        generation,
        assignments,
        topics: Default::default(),
    }
}

fn leave(member: &str) -> KafkaCommand {
    KafkaCommand::ClassicLeave { members: [id(member)].into() }
}

fn change(partition: u32, offset: i64) -> OffsetChange {
    OffsetChange {
        topic: ORDERS,
        name: TopicName::new("orders").unwrap(),
        partition: PartitionId(partition),
        offset: Offset(offset as u64),
        leader_epoch: Some(3),
        metadata: "note".into(),
    }
}

fn commit(member: &str, generation: Option<u32>, offset: i64) -> KafkaCommand {
    let (instance, member) = (instance(member), MemberId::new(member).ok());
    KafkaCommand::Commit { member, instance, generation, offsets: vec![change(0, offset)] }
}

/// A subscription to two topics with three partitions each.
fn subscribe(member: &str) -> (Join, Topics) {
    let known = [("orders", ORDERS), ("stock", STOCK)];
    let known = known.map(|(name, id)| (TopicName::new(name).unwrap(), (id, 3)));
    let topics = Topics { known: known.into(), ..Topics::default() };
    let join = Join {
        member: id(member),
        instance: instance(member),
        client_id: "svc".into(),
        subscription: Subscription {
            topics: topics.known.keys().cloned().collect(),
            pattern: None,
        },
        session_timeout: Duration::from_secs(45),
        rebalance_timeout: Duration::from_secs(300),
    };
    (join, topics)
}

fn consumer(member: &str, assignor: Option<Assignor>) -> KafkaCommand {
    let (join, topics) = subscribe(member);
    KafkaCommand::ConsumerJoin { join, topics, assignor, client_host: "/127.0.0.1".into() }
}

fn native(member: &str) -> Command {
    let (join, topics) = subscribe(member);
    Command::Join { group: name(), join, topics }
}

fn seek(partition: u32) -> Command {
    Command::Seek { group: name(), token: partition.into(), offsets: vec![change(partition, 0)] }
}

#[test]
fn only_the_first_rebalance_waits_for_the_timer() {
    let mut group = Fixture::default();
    group.run([join("a"), join("b")]);
    assert!(group.classic().is_first_rebalance());
    group.run([KafkaCommand::CompleteJoin { generation: 0 }]);
    assert_eq!(
        (group.stage(), group.group().state()),
        ((Phase::Completing, 1), State::Reconciling)
    );
    group.run([sync("a", 1, &["a"]), join("c"), rejoin("b")]);
    assert_eq!(group.stage(), (Phase::Preparing, 1));
    group.run([rejoin("a")]);
    assert_eq!((group.stage(), group.classic().leader()), ((Phase::Completing, 2), Some(&id("a"))));
}

#[test]
fn retries_after_a_failover_start_no_rebalance() {
    let mut group = Fixture::default();
    group.run([join("a"), join("b"), KafkaCommand::CompleteJoin { generation: 0 }]);
    group.run([rejoin("a"), join("b"), KafkaCommand::CompleteJoin { generation: 0 }]);
    assert_eq!(group.stage(), (Phase::Completing, 1));
    group.run([sync("a", 1, &["a", "b"]), sync("a", 1, &[]), rejoin("b")]);
    assert_eq!(group.stage(), (Phase::Stable, 1));
    assert_eq!(group.classic().member("b").unwrap().assignment, "b");
}

#[test]
fn the_leader_or_changed_metadata_starts_a_rebalance() {
    for command in [rejoin("a"), join_with("b", false, &["range"], b"stock")] {
        let mut group = Fixture::stable(&["a", "b"]);
        group.run([command]);
        assert_eq!(group.stage(), (Phase::Preparing, 1));
    }
}

#[test]
fn a_rebalance_completes_when_the_last_missing_member_leaves() {
    let mut group = Fixture::stable(&["a", "b"]);
    group.run([join("c"), rejoin("b"), leave("a")]);
    assert_eq!((group.stage(), group.classic().leader()), ((Phase::Completing, 2), Some(&id("b"))));
    assert_eq!(group.kafka(rejoin("a")), Err(ErrorCode::UnknownMemberId));
    assert_eq!(group.kafka(sync("b", 1, &[])), Err(ErrorCode::IllegalGeneration));
}

#[test]
fn the_rebalance_timeout_drops_only_dynamic_members() {
    let mut group = Fixture::stable(&["a/1", "b", "c"]);
    group.run([leave("c"), KafkaCommand::CompleteJoin { generation: 1 }]);
    assert_eq!((group.stage(), group.members()), ((Phase::Preparing, 1), vec!["a/1"]));
    group.run([join("d"), KafkaCommand::CompleteJoin { generation: 1 }]);
    assert_eq!((group.stage(), group.members()), ((Phase::Completing, 2), vec!["a/1", "d"]));
    assert_eq!(group.classic().leader(), Some(&id("d")), "an absent member cannot lead");
}

#[test]
fn members_elect_a_protocol_that_all_support() {
    let mut group = Fixture::default();
    group.run([
        join_with("a", true, &["only-a", "range", "sticky"], b""),
        join_with("b", true, &["sticky", "range"], b""),
        join_with("c", true, &["sticky", "range"], b""),
        KafkaCommand::CompleteJoin { generation: 0 },
    ]);
    assert_eq!(group.classic().protocol(), Some("sticky"));
    let other = join_with("d", true, &["only-a"], b"");
    assert_eq!(group.kafka(other), Err(ErrorCode::InconsistentGroupProtocol));
}

#[test]
fn a_static_member_takes_over_without_a_rebalance_and_fences_its_predecessor() {
    let mut group = Fixture::stable(&["a/1", "b"]);
    group.run([join("a/2")]);
    assert_eq!((group.stage(), group.classic().leader()), ((Phase::Stable, 1), Some(&id("a/2"))));
    assert_eq!(group.classic().member("a/2").unwrap().assignment, "a/1");
    assert_eq!(group.kafka(rejoin("a/1")), Err(ErrorCode::FencedInstanceId));
    assert_eq!(group.kafka(commit("a/1", Some(1), 5)), Err(ErrorCode::FencedInstanceId));

    // The leader may already be computing an assignment for the old member id.
    group.run([rejoin("a/2"), rejoin("b"), join("a/3")]);
    assert_eq!(group.stage(), (Phase::Preparing, 2));
}

#[test]
fn metadata_is_bounded_per_member_and_per_group() {
    let mut group = Fixture::default();
    let large = vec![0; CLASSIC_MEMBER_BYTES_MAX];
    assert_eq!(group.kafka(join_with("a", true, &["r"], &large)), Err(ErrorCode::InvalidRequest));
    let join = |n: usize| join_with(&n.to_string(), true, &["r"], &large[1..]);
    group.run((0..CLASSIC_GROUP_BYTES_MAX / CLASSIC_MEMBER_BYTES_MAX).map(join));
    assert_eq!(group.kafka(join(99)), Err(ErrorCode::GroupMaxSizeReached));
}

#[test]
fn a_classic_commit_needs_the_current_generation_and_may_go_back() {
    let mut group = Fixture::stable(&["a"]);
    group.run([commit("a", Some(1), 9), commit("a", Some(1), 4)]);
    assert_eq!(group.committed(), Some(4));
    assert_eq!(group.kafka(commit("a", Some(0), 5)), Err(ErrorCode::IllegalGeneration));
    assert_eq!(group.kafka(commit("", None, 5)), Err(ErrorCode::UnknownMemberId));
    group.run([join("b"), commit("a", Some(1), 6), rejoin("a")]);
    assert_eq!(group.kafka(commit("a", Some(2), 7)), Err(ErrorCode::RebalanceInProgress));
    group.run([leave("a"), leave("b"), commit("", None, 2)]);
    assert_eq!(group.committed(), Some(2));
    group.run([commit("", None, -1)]);
    assert_eq!(group.committed(), None);
}

#[test]
fn native_commands_respect_classic_members() {
    let mut group = Fixture::stable(&["a"]);
    assert_eq!(group.apply(&native("n")), Err(ErrorCode::InconsistentGroupProtocol));
    assert_eq!(group.kafka(consumer("k", None)), Err(ErrorCode::InconsistentGroupProtocol));
    assert_eq!(group.apply(&seek(0)), Err(ErrorCode::NonEmptyGroup));
    assert_eq!(group.apply(&Command::Delete { group: name() }), Err(ErrorCode::NonEmptyGroup));
    group
        .apply(&Command::Commit { group: name(), committer: None, offsets: vec![change(0, 1)] })
        .unwrap();
    assert_eq!(group.committed(), None);

    group.run([commit("a", Some(1), 4), leave("a")]);
    group.apply(&native("n")).unwrap();
    assert_eq!((group.group().classic(), group.committed()), (None, Some(4)));
    assert_eq!(group.kafka(join("a")), Err(ErrorCode::InconsistentGroupProtocol));
}

#[test]
fn a_vacant_group_stays_until_it_is_forgotten() {
    let mut group = Fixture::stable(&["a"]);
    group.run([KafkaCommand::Forget, leave("a")]);
    assert_eq!((group.stage(), group.0.encode()[0]), ((Phase::Empty, 2), 2));
    group.run([KafkaCommand::Forget]);
    assert_eq!((group.0.group("g"), group.0.encode()[0]), (None, 1));
}

#[test]
fn a_consumer_may_commit_with_any_epoch_since_the_grant() {
    let mut group = Fixture::default();
    group.run([consumer("a", Some(Assignor::Range)), consumer("b", None)]);
    group.release_revoked("a");
    assert_eq!(group.group().member("a").unwrap().epoch, 2);
    group.run([commit("a", Some(2), 8), commit("a", Some(3), 5)]);
    for (member, epoch) in [("a", 1), ("a", 4), ("b", 2)] {
        assert_eq!(group.kafka(commit(member, Some(epoch), 9)), Err(ErrorCode::StaleMemberEpoch));
    }
    assert_eq!(group.committed(), Some(5));
}

#[test]
fn the_range_assignor_keeps_topics_co_partitioned_across_a_static_restart() {
    let mut group = Fixture::default();
    group.run(["a/9", "b/1"].map(|member| consumer(member, Some(Assignor::Range))));
    assert_eq!(group.kafka(consumer("a/1", None)), Err(ErrorCode::UnreleasedInstanceId));
    group.run([KafkaCommand::ConsumerSuspend { member: id("a/9") }, consumer("a/1", None)]);
    for topic in [ORDERS, STOCK] {
        assert_eq!(
            (group.assigned("a/1", topic), group.assigned("b/1", topic)),
            (vec![0, 1], vec![2])
        );
    }
    assert_eq!(group.group().state(), State::Stable);
}

#[test]
fn a_seek_is_rejected_only_for_partitions_of_kafka_consumers() {
    let mut group = Fixture::default();
    group.run([consumer("k", Some(Assignor::Range))]);
    group.apply(&native("n")).unwrap();
    group.release_revoked("k");
    assert_eq!(group.apply(&seek(0)), Err(ErrorCode::NonEmptyGroup));
    assert!(group.apply(&seek(2)).is_ok(), "a native member owns it");
    assert!(group.apply(&seek(3)).is_ok(), "a new partition has no owner");
}

/// The fixture decodes a snapshot after each command, which checks the group's invariants.
#[test]
fn random_commands_keep_the_invariants() {
    let members = ["a", "b", "c/1", "c/2", "d/1"];
    let protocols: [&[&str]; 3] = [&["range"], &["sticky", "range"], &["sticky"]];
    for seed in seeds(100) {
        let (mut dice, mut group) = (Dice(seed), Fixture::default());
        for _ in 0..200 {
            let member = members[dice.below(5)];
            let classic = group.0.group("g").and_then(|group| group.classic());
            let generation = classic.map_or(1, ClassicGroup::generation);
            let command = match dice.below(14) {
                0..=3 => join_with(member, dice.one_in(2), protocols[dice.below(3)], b""),
                4 => KafkaCommand::CompleteJoin { generation },
                5 | 6 => sync(member, generation, &members),
                7 => leave(member),
                8 => commit(member, Some(generation), dice.below(3) as i64 - 1),
                9 => consumer(member, dice.one_in(2).then_some(Assignor::Range)),
                10 => KafkaCommand::ConsumerSuspend { member: id(member) },
                11 => KafkaCommand::Forget,
                _ => {
                    let leave = Command::Leave { group: name(), member: id(member) };
                    let _either = group.apply(&if dice.one_in(8) { native(member) } else { leave });
                    continue;
                }
            };
            let _either = group.kafka(command);
        }
    }
}

#[test]
fn encodings_of_kafka_commands_and_state_are_pinned() {
    let commands = [
        ("classic", join("a/1")),
        ("classic", KafkaCommand::CompleteJoin { generation: 0 }),
        ("classic", sync("a/1", 1, &["a/1"])),
        ("classic", commit("a/1", Some(1), 42)),
        ("classic", join("b")),
        ("classic", leave("c")),
        ("consumer", consumer("k/1", Some(Assignor::Range))),
        ("consumer", KafkaCommand::ConsumerSuspend { member: id("k/1") }),
        ("offsets", commit("", None, 7)),
        ("offsets", KafkaCommand::Forget),
    ];
    let (mut fixture, mut text) = (Fixture::default(), String::new());
    for (group, command) in commands {
        let kind = format!("{command:?}");
        let command = Command::Kafka { group: group.parse().unwrap(), command };
        fixture.apply(&command).unwrap();
        survives_corruption(&command.encode(), Command::decode);
        writeln!(text, "{}\n{}", kind.split(' ').next().unwrap(), hex(&command.encode())).unwrap();
    }
    check("bytes/group_kafka_commands_v1.hex", &text);
    check("bytes/group_snapshot_v2.hex", &hex(&fixture.0.encode()));
    survives_corruption(&fixture.0.encode(), Machine::decode);
}
