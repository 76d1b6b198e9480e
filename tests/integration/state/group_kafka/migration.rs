//! Groups that change between the classic protocol and KIP-848 while their members run.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::time::Duration;

use bytes::{BufMut, Bytes};
use tidelog_state::group::consumer_protocol::{self, write_assignment};
use tidelog_state::group::{Command, KafkaCommand, Machine, Phase};
use tidelog_types::{ErrorCode, LogIndex};

use super::{
    Fixture, ORDERS, change, commit, consumer, id, instance, join_with, leave, name, native,
    subscribe,
};
use crate::bytes::survives_corruption;
use crate::dice::{Dice, seeds};
use crate::golden::{check, hex};

/// A subscription to `orders` in version 1, which lists the partitions that the member owns.
fn metadata(owned: &[i32]) -> Vec<u8> {
    let mut bytes = b"\0\x01\0\0\0\x01\0\x06orders\xff\xff\xff\xff\0\0\0\x01\0\x06orders".to_vec();
    bytes.put_i32(owned.len() as i32);
    owned.iter().for_each(|partition| bytes.put_i32(*partition));
    bytes
}

fn classic_join(member: &str, is_new: bool, owned: &[i32]) -> KafkaCommand {
    join_with(member, is_new, &["range"], &metadata(owned))
}

fn mixed(join: KafkaCommand) -> KafkaCommand {
    let KafkaCommand::ClassicJoin { member, is_new, settings, .. } = join else { unreachable!() };
    KafkaCommand::MixedJoin { member, is_new, settings, topics: subscribe("any").1 }
}

fn rejoin(member: &str, owned: &[i32]) -> KafkaCommand {
    mixed(classic_join(member, false, owned))
}

/// The join of a KIP-848 consumer that subscribes to `orders`, which has three partitions.
fn upgrade(member: &str) -> KafkaCommand {
    let (mut join, topics) = subscribe(member);
    join.subscription.topics.retain(|topic| topic.as_str() == "orders");
    let searched = join.subscription.topics.clone();
    KafkaCommand::Upgrade { join, topics, assignor: None, client_host: String::new(), searched }
}

fn assign(leader: &str, generation: u32, shares: &[(&str, &[i32])]) -> KafkaCommand {
    let encode =
        |(member, share): &(&str, &[i32])| (id(member), write_assignment(&[("orders", share)]));
    let assignments = shares.iter().map(encode).collect();
    KafkaCommand::ClassicSync {
        member: id(leader),
        generation,
        assignments,
        topics: Default::default(),
    }
}

fn commit_to(partition: i32, member: &str, generation: u32) -> KafkaCommand {
    KafkaCommand::Commit {
        member: Some(id(member)),
        instance: instance(member),
        generation: Some(generation),
        offsets: vec![change(partition as u32, 1)],
    }
}

impl Fixture {
    /// A classic group of consumers in generation 1, led by the first.
    fn consuming(shares: &[(&str, &[i32])]) -> Self {
        let mut group = Self::default();
        group.run(shares.iter().map(|(member, _)| classic_join(member, true, &[])));
        group.run([KafkaCommand::CompleteJoin { generation: 0 }, assign(shares[0].0, 1, shares)]);
        group
    }

    /// The generation and the assignment of a classic member of a mixed group.
    fn synced(&self, member: &str) -> (u32, Vec<i32>) {
        let consumer = self.group().identify_classic_consumer(member, None).unwrap();
        (consumer.generation, consumer.assigned.iter().map(|(_, number)| number.0 as i32).collect())
    }

    fn remove(&mut self, member: &str) {
        self.apply(&Command::Leave { group: name(), member: id(member) }).unwrap();
    }
}

#[test]
fn a_partition_moves_to_a_kip_848_consumer_only_after_its_classic_owner_released_it() {
    let mut group = Fixture::consuming(&[("a", &[0, 1]), ("b", &[2])]);
    group.run([upgrade("k")]);
    assert_eq!((group.synced("a"), group.assigned("k", ORDERS)), ((1, vec![0, 1]), vec![]));
    assert_eq!((group.group().must_rejoin("a"), group.group().must_rejoin("b")), (true, false));

    // A cooperative consumer first learns what to release, and joins again when it has.
    group.run([rejoin("a", &[0, 1])]);
    let (_, kept) = group.synced("a");
    assert_eq!((kept.len(), group.assigned("k", ORDERS)), (1, vec![]));
    group.run([rejoin("a", &kept)]);
    assert_eq!(group.assigned("k", ORDERS), [1 - kept[0] as u32]);
    assert!(!group.group().must_rejoin("a"));
}

#[test]
fn a_member_keeps_a_partition_that_it_was_still_revoking_at_the_upgrade() {
    let mut group = Fixture::consuming(&[("a", &[0, 1, 2])]);
    group.run([classic_join("b", true, &[]), classic_join("a", false, &[0, 1, 2])]);
    group.run([assign("a", 2, &[("a", &[0])]), upgrade("k")]);
    assert_eq!(group.group().member("a").unwrap().holdings.len(), 3);
    assert_eq!(group.kafka(commit_to(0, "a", 1)), Err(ErrorCode::IllegalGeneration));
    group.run([commit_to(2, "a", 2), rejoin("a", &[0])]);
    assert_eq!(group.assigned("k", ORDERS).len(), 1);
}

#[test]
fn an_older_generation_commits_only_to_partitions_owned_ever_since() {
    let mut group = Fixture::consuming(&[("a", &[0, 1, 2])]);
    group.run([upgrade("k"), rejoin("a", &[])]);
    let (moved, kept) = (group.assigned("k", ORDERS)[0] as i32, group.synced("a").1[0]);
    assert_eq!(group.kafka(commit_to(kept, "a", 1)), Ok(()));
    assert_eq!(group.kafka(commit_to(moved, "a", 1)), Err(ErrorCode::IllegalGeneration));

    let (before, _) = group.synced("a");
    group.remove("k");
    group.run([rejoin("a", &[])]);
    let (generation, _) = group.synced("a");
    assert_eq!(group.kafka(commit_to(moved, "a", before)), Err(ErrorCode::IllegalGeneration));
    assert_eq!(
        group.kafka(commit_to(moved, "a", generation + 1)),
        Err(ErrorCode::IllegalGeneration)
    );
    assert_eq!(group.kafka(commit_to(moved, "a", generation)), Ok(()));
    assert_eq!(group.kafka(commit("", None, 1)), Err(ErrorCode::UnknownMemberId));
}

#[test]
fn a_group_becomes_classic_again_once_its_members_share_a_generation() {
    let mut group = Fixture::consuming(&[("a", &[0, 1]), ("b", &[2])]);
    group.run([upgrade("k"), rejoin("a", &[]), KafkaCommand::Downgrade]);
    group.remove("k");
    group.run([rejoin("a", &[]), KafkaCommand::Downgrade]);
    assert_eq!((group.group().classic(), group.0.encode()[0]), (None, 4));
    assert!(group.group().must_rejoin("b"));

    group.run([rejoin("b", &[2])]);
    let (generation, _) = group.synced("b");
    group.run([KafkaCommand::Downgrade]);
    assert_eq!((group.stage(), group.0.encode()[0]), ((Phase::Preparing, generation), 2));
    assert_eq!(group.kafka(commit_to(2, "b", 1)), Err(ErrorCode::IllegalGeneration));
    group.run([commit_to(2, "b", generation), rejoin("a", &[]), classic_join("b", false, &[2])]);
    assert_eq!(group.stage(), (Phase::Completing, generation + 1));
}

#[test]
fn a_static_member_keeps_its_partitions_when_it_restarts_with_the_other_protocol() {
    let mut group = Fixture::consuming(&[("a/1", &[0, 2]), ("b", &[1])]);
    group.run([upgrade("a/2")]);
    assert_eq!(group.assigned("a/2", ORDERS), [0, 2]);
    assert!(!group.group().must_rejoin("b"));
    assert_eq!(group.kafka(rejoin("a/1", &[])), Err(ErrorCode::FencedInstanceId));
    assert_eq!(group.kafka(commit_to(0, "a/1", 1)), Err(ErrorCode::FencedInstanceId));

    group.run([KafkaCommand::ConsumerSuspend { member: id("a/2") }]);
    group.run([mixed(classic_join("a/3", true, &[]))]);
    assert_eq!(group.synced("a/3").1, [0, 2]);
}

#[test]
fn members_that_the_coordinator_cannot_serve_keep_their_protocol() {
    let refused = Err(ErrorCode::InconsistentGroupProtocol);
    assert_eq!(Fixture::stable(&["a"]).kafka(upgrade("k")), refused, "not a subscription");
    assert_eq!(Fixture::consuming(&[("a", &[0]), ("b", &[0])]).kafka(upgrade("k")), refused);

    let with_user_data = Bytes::from_static(b"\0\0\0\0\0\0\0\0\0\x01x");
    for (assignor, expected) in [("stream", refused), ("sticky", Ok(()))] {
        let mut group = Fixture::default();
        let assignments = [(id("a"), with_user_data.clone())].into();
        group.run([
            join_with("a", true, &[assignor], &metadata(&[])),
            KafkaCommand::CompleteJoin { generation: 0 },
            KafkaCommand::ClassicSync {
                member: id("a"),
                generation: 1,
                assignments,
                topics: Default::default(),
            },
        ]);
        assert_eq!(group.kafka(upgrade("k")), expected);
    }
}

#[test]
fn an_upgrade_must_have_looked_up_every_topic_in_use() {
    let mut command = upgrade("k");
    let KafkaCommand::Upgrade { searched, .. } = &mut command else { unreachable!() };
    searched.clear();
    let mut group = Fixture::consuming(&[("a", &[0])]);
    assert_eq!(group.kafka(command), Err(ErrorCode::CoordinatorLoadInProgress));
}

#[test]
fn a_mixed_group_admits_only_members_that_a_classic_group_could_hold() {
    let refused = Err(ErrorCode::InconsistentGroupProtocol);
    let mut group = Fixture::default();
    group.run([consumer("k", None), mixed(classic_join("a", true, &[]))]);
    assert_eq!(group.kafka(mixed(join_with("b", true, &["sticky"], &metadata(&[])))), refused);
    assert_eq!(group.kafka(mixed(join_with("b", true, &["range"], b"junk"))), refused);
    assert_eq!(group.apply(&native("n")).map(drop), refused);
    assert_eq!(group.kafka(rejoin("k", &[])), Err(ErrorCode::UnknownMemberId));

    group.remove("a");
    group.apply(&native("n")).unwrap();
    assert_eq!(group.kafka(mixed(classic_join("a", true, &[]))), refused);
}

/// What a consumer believes, which may be behind the group's state.
#[derive(Default)]
struct Client {
    consuming: Vec<i32>,
    /// The assignment that it has received and not yet put into effect.
    received: Option<Vec<i32>>,
    /// Whether it has sent JoinGroup and has yet to receive an assignment.
    is_joining: bool,
}

impl Client {
    /// Takes the consumer's next step. Its name begins with `e` if it is an eager consumer, with `c`
    /// if it is a cooperative one, and with `k` if it uses KIP-848.
    fn step(&mut self, member: &str, group: &mut Fixture) {
        if let Some(received) = self.received.take() {
            self.consuming = received;
        } else if member.starts_with('k') {
            let known = group.group().member(member).unwrap().holdings.keys().copied();
            let holdings = known.filter(|(_, number)| self.consuming.contains(&(number.0 as i32)));
            let holdings = holdings.collect();
            group
                .apply(&Command::Acknowledge { group: name(), member: id(member), holdings })
                .unwrap();
            self.received =
                Some(group.assigned(member, ORDERS).iter().map(|n| *n as i32).collect());
        } else if self.is_joining {
            self.sync(member, group);
        } else if must_rejoin(member, group) {
            if member.starts_with('e') {
                self.consuming.clear();
            }
            group.run([rejoin(member, &self.consuming)]);
            self.is_joining = true;
        }
    }

    fn sync(&mut self, member: &str, group: &mut Fixture) {
        let Some(classic) = group.group().classic() else {
            (self.received, self.is_joining) = (Some(group.synced(member).1), false);
            return;
        };
        let generation = classic.generation();
        match classic.phase() {
            Phase::Stable => {
                let assignment =
                    consumer_protocol::assignment(classic, classic.member(member).unwrap());
                let numbers = assignment.into_iter().flatten().flat_map(|(_, numbers)| numbers);
                self.received = Some(numbers.map(|number| number as i32).collect());
                self.is_joining = false;
            }
            Phase::Completing if classic.leader() == Some(&id(member)) => {
                let command = lead(group, generation);
                group.run([command]);
            }
            Phase::Preparing if classic.is_first_rebalance() => {
                group.run([KafkaCommand::CompleteJoin { generation }]);
            }
            Phase::Preparing => group.run([rejoin(member, &self.consuming)]),
            _ => {}
        }
    }
}

fn must_rejoin(member: &str, group: &Fixture) -> bool {
    let classic = group.group().classic();
    classic.map_or(group.group().must_rejoin(member), |classic| classic.phase() == Phase::Preparing)
}

/// A classic leader's assignment. It leaves each partition with the member that reports it as
/// owned, and takes the others for itself.
fn lead(group: &Fixture, generation: u32) -> KafkaCommand {
    let leader = group.classic().leader().unwrap().as_str();
    let mut shares: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
    for partition in 0..3 {
        let owner = group.classic().members().find(|(_, member)| {
            let owned = &member.settings.protocols[0].1[metadata(&[]).len()..];
            owned.chunks(4).any(|number| number == i32::to_be_bytes(partition))
        });
        shares.entry(owner.map_or(leader, |(id, _)| id.as_str())).or_default().push(partition);
    }
    assign(leader, generation, &Vec::from_iter(shares.iter().map(|(id, share)| (*id, &**share))))
}

#[test]
fn no_partition_has_two_consumers_while_members_of_both_protocols_come_and_go() {
    let members = ["e1", "e2", "c1", "c2", "k1", "k2"];
    let mut downgrades = 0;
    for seed in seeds(100) {
        let (mut dice, mut group) = (Dice(seed), Fixture::default());
        let mut clients: BTreeMap<&str, Client> = BTreeMap::new();
        // Members start and stop only in the first half, so that the group can settle.
        for round in 0..600 {
            let (member, is_restless) = (members[dice.below(6)], round < 300 && dice.one_in(6));
            match (clients.get_mut(member), is_restless) {
                (Some(client), false) => client.step(member, &mut group),
                (Some(_), true) => {
                    clients.remove(member);
                    group.remove(member);
                    group.run([leave(member)]);
                }
                (None, true) => {
                    let classic = mixed(classic_join(member, true, &[]));
                    group.run([if member.starts_with('k') { upgrade(member) } else { classic }]);
                    clients.insert(member, Client { is_joining: true, ..Client::default() });
                }
                (None, false) => {
                    downgrades +=
                        usize::from(group.0.group("g").is_some_and(|g| g.can_downgrade()));
                    group.run([KafkaCommand::Downgrade]);
                }
            }
            let consumed = Vec::from_iter(clients.values().flat_map(|client| &client.consuming));
            assert_eq!(BTreeSet::from_iter(&consumed).len(), consumed.len(), "seed {seed}");
        }
        let consumed: usize = clients.values().map(|client| client.consuming.len()).sum();
        assert!(clients.is_empty() || consumed == 3, "seed {seed}: a partition is not consumed");
    }
    assert!(downgrades > 0);
}

#[test]
fn encodings_of_mixed_and_idle_groups_are_pinned() {
    let interval = Duration::from_secs(3_600);
    let commands = [
        ("g", upgrade("k")),
        ("g", rejoin("a/1", &[0, 1, 2])),
        ("g", KafkaCommand::Downgrade),
        ("idle", commit("", None, 7)),
        ("idle", KafkaCommand::CountIdle { since: None, interval }),
        ("idle", KafkaCommand::CountIdle { since: Some(LogIndex(7)), interval }),
        ("idle", KafkaCommand::ExpireOffsets { mark: LogIndex(7) }),
    ];
    let (mut fixture, mut text) = (Fixture::consuming(&[("a/1", &[0, 1, 2])]), String::new());
    for (group, command) in commands {
        let kind = format!("{command:?}");
        let command = Command::Kafka { group: group.parse().unwrap(), command };
        fixture.apply(&command).unwrap();
        survives_corruption(&command.encode(), Command::decode);
        writeln!(text, "{}\n{}", kind.split(' ').next().unwrap(), hex(&command.encode())).unwrap();
    }
    assert_eq!(fixture.0.group("idle").unwrap().idle().unwrap().time, interval);
    check("bytes/group_commands_of_migration_and_expiry_v1.hex", &text);
    check("bytes/group_snapshot_v4.hex", &hex(&fixture.0.encode()));
    survives_corruption(&fixture.0.encode(), Machine::decode);
}
