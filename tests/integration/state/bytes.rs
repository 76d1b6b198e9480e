//! Pins the encodings of commands and snapshots. The `.hex` files are stored formats: changing one
//! requires a decision record.

use std::fmt::Write as _;
use std::time::Duration;

use tidelog_metadata::{
    Address, BrokerSpec, ConfigChange, ConfigScope, LeaderReport, MembersReport, PartitionMove,
    Software,
};
use tidelog_state::{ClusterId, DecodeError, Rejection, TaggedLayout, group, partition};
use tidelog_types::{
    BrokerId, ErrorCode, FeatureLevel, FeatureLevels, GroupName, Incarnation, LogIndex,
    LogPosition, MemberId, NodeId, Offset, PartitionId, ProducerEpoch, ProducerId, RaftGroupId,
    Term, Timestamp, TopicId, TopicName,
};

use crate::golden::{check, from_hex, hex};
use crate::model::batch_info;

const TOPIC: TopicId = TopicId(0x1234_5678_9abc_4def_8123_4567_89ab_cdef);

#[test]
fn partition_command() {
    let command = partition::Command::Trim { to: Offset(0x0102_0304) };
    assert_eq!(partition::Command::decode(&command.encode()), Ok(command));
    check("bytes/partition_command_v1.hex", &hex(&command.encode()));
    survives_corruption(&command.encode(), partition::Command::decode);
    let goal =
        partition::Goal { to: Offset(0x0102), mature_to: Offset(0x0304), tombstones_to: Offset(5) };
    let command = partition::Command::Compact(goal);
    assert_eq!(partition::Command::decode(&command.encode()), Ok(command));
    check("bytes/partition_command_compact_v1.hex", &hex(&command.encode()));
    survives_corruption(&command.encode(), partition::Command::decode);
}

#[test]
fn partition_snapshot() {
    let mut machine = partition::Machine::new();
    let (claim, none) =
        ((ProducerId(7), ProducerEpoch(1)), (ProducerId::NONE, ProducerEpoch::NONE));
    let batches = [
        batch_info(claim.0, claim.1, 0, 3),
        batch_info(none.0, none.1, -1, 2),
        batch_info(claim.0, claim.1, 3, 1),
    ];
    let at = |term, index| LogPosition { term: Term(term), index: LogIndex(index) };
    let append_time = Timestamp(1_700_000_000_000);
    machine.apply(at(0, 0), partition::Event::Membership);
    machine.apply(at(1, 1), partition::Event::Blank);
    machine.apply(
        at(1, 2),
        partition::Event::Records {
            ordinal: 0,
            base_offset: Offset(0),
            void: false,
            append_time,
            batches: &batches,
        },
    );
    machine.apply(at(3, 3), partition::Event::Blank);
    let command = partition::Command::Trim { to: Offset(2) };
    machine.apply(at(3, 4), partition::Event::Command { append_time, command });
    // Builds without compaction must be able to read this snapshot.
    let bytes = machine.encode();
    assert_eq!(partition::Machine::decode(&bytes), Ok(machine.clone()));
    check("bytes/partition_snapshot_v1.hex", &hex(&bytes));

    let goal = partition::Goal { to: Offset(5), mature_to: Offset(4), tombstones_to: Offset::ZERO };
    let command = partition::Command::Compact(goal);
    machine.apply(at(3, 5), partition::Event::Command { append_time, command });
    let bytes = machine.encode();
    assert_eq!(partition::Machine::decode(&bytes), Ok(machine));
    check("bytes/partition_snapshot_v2.hex", &hex(&bytes));
    survives_corruption(&bytes, partition::Machine::decode);
}

#[test]
fn metadata_commands() {
    let mut text = String::new();
    for command in commands() {
        let bytes = command.encode();
        assert_eq!(tidelog_metadata::Command::decode(&bytes).as_ref(), Ok(&command));
        survives_corruption(&bytes, tidelog_metadata::Command::decode);
        let debug = format!("{command:?}");
        let name = debug.split(' ').next().unwrap();
        writeln!(text, "{name}\n{}", hex(&bytes)).unwrap();
    }
    check("bytes/metadata_commands_v1.hex", &text);
}

#[test]
fn metadata_replies() {
    let rejection =
        Rejection { code: ErrorCode::InvalidTopic, message: "topic name is empty".into() };
    let mut replies = vec![Err(rejection)];
    let mut machine = tidelog_metadata::Machine::new();
    replies.extend(apply_all(&mut machine));
    let mut text = String::new();
    for reply in replies {
        let bytes = tidelog_metadata::encode_reply(&reply);
        assert_eq!(tidelog_metadata::decode_reply(&bytes), Ok(reply));
        survives_corruption(&bytes, tidelog_metadata::decode_reply);
        writeln!(text, "{}", hex(&bytes)).unwrap();
    }
    check("bytes/metadata_replies_v1.hex", &text);
}

#[test]
fn metadata_snapshot() {
    let mut machine = tidelog_metadata::Machine::new();
    apply_all(&mut machine).for_each(drop);
    let bytes = machine.encode();
    assert_eq!(tidelog_metadata::Machine::decode(&bytes), Ok(machine));
    check("bytes/metadata_snapshot_v3.hex", &hex(&bytes));
    survives_corruption(&bytes, tidelog_metadata::Machine::decode);
}

/// The commands added with feature levels, and how an older build reads them.
#[test]
fn metadata_commands_of_feature_levels() {
    let mut text = String::new();
    for command in commands_of_levels() {
        let bytes = command.encode();
        assert_eq!(tidelog_metadata::Command::decode(&bytes).as_ref(), Ok(&command));
        survives_corruption(&bytes, tidelog_metadata::Command::decode);
        let debug = format!("{command:?}");
        writeln!(text, "{}\n{}", debug.split(' ').next().unwrap(), hex(&bytes)).unwrap();
    }
    check("bytes/metadata_commands_of_levels_v1.hex", &text);
}

#[test]
fn metadata_snapshot_above_the_first_feature_level() {
    let mut machine = tidelog_metadata::Machine::new();
    for (index, command) in commands_of_levels().iter().enumerate() {
        let position = LogPosition { term: Term(1), index: LogIndex(index as u64) };
        let reply = machine.apply(position, command, Timestamp(1_700_000_000_000)).reply;
        assert!(reply.is_ok(), "{command:?}: {reply:?}");
        let bytes = tidelog_metadata::encode_reply(&reply);
        assert_eq!(tidelog_metadata::decode_reply(&bytes), Ok(reply));
        survives_corruption(&bytes, tidelog_metadata::decode_reply);
    }
    assert_eq!(machine.feature_level(), FeatureLevel(3));
    let bytes = machine.encode();
    assert_eq!(tidelog_metadata::Machine::decode(&bytes), Ok(machine));
    check("bytes/metadata_snapshot_v4.hex", &hex(&bytes));
    survives_corruption(&bytes, tidelog_metadata::Machine::decode);
}

/// These snapshots have the state that the legacy versions keep in sections of their own.
#[test]
fn metadata_snapshot_with_tagged_fields() {
    let level = FeatureLevel::TAGGED_FIELDS;
    let levels = FeatureLevels { min: FeatureLevel::FIRST, max: level };
    let software = Software::new("0.2.0", "4f2a", levels);
    let mut text = String::new();
    for version in [7, 9, 11, 15, 16] {
        let legacy = from_hex(&format!("bytes/metadata_snapshot_v{version}.hex"));
        let mut machine = tidelog_metadata::Machine::decode(&legacy).unwrap();
        let upgrade =
            |broker: &tidelog_metadata::Broker| tidelog_metadata::Command::RegisterBroker {
                broker: BrokerSpec {
                    id: broker.id,
                    incarnation: broker.incarnation,
                    rack: broker.rack.clone(),
                    addresses: broker.addresses.clone(),
                    software: Some(software.clone()),
                },
            };
        let mut commands = Vec::from_iter(machine.brokers().map(upgrade));
        commands.push(tidelog_metadata::Command::FinalizeUpgrade { level });
        for command in commands {
            assert!(machine.encode()[0] <= 16, "an older broker must be able to read the snapshot");
            let at = machine.applied().unwrap();
            let next = LogPosition { index: at.index.next(), ..at };
            machine.apply(next, &command, Timestamp(0)).reply.unwrap();
        }
        let bytes = machine.encode();
        assert_eq!((bytes[0], tidelog_metadata::Machine::decode(&bytes)), (26, Ok(machine)));
        survives_corruption(&bytes, tidelog_metadata::Machine::decode);
        writeln!(text, "from version {version}\n{}", hex(&bytes)).unwrap();
    }
    check("bytes/metadata_snapshot_v26.hex", &text);
}

/// The first feature level has only one encoding, the one that older builds use.
#[test]
fn the_first_feature_level_is_never_written() {
    let mut machine = tidelog_metadata::Machine::new();
    apply_all(&mut machine).for_each(drop);
    assert_eq!(machine.encode()[0], 3);
    let mut raised = machine;
    let level = FeatureLevel(1);
    let at = raised.applied().unwrap();
    let next = LogPosition { term: at.term, index: at.index.next() };
    let finalize = tidelog_metadata::Command::FinalizeUpgrade { level };
    let applied = raised.apply(next, &finalize, Timestamp(0));
    assert!(applied.reply.is_ok() && applied.changes.is_empty());
    assert_eq!(raised.encode()[0], 3);
}

/// A snapshot from a version that could not drain or remove brokers.
#[test]
fn metadata_snapshot_of_version_2() {
    let bytes = from_hex("bytes/metadata_snapshot_v2.hex");
    assert_eq!(bytes[0], 2);
    let machine = tidelog_metadata::Machine::decode(&bytes).unwrap();
    assert!(machine.brokers().len() > 0);
    assert!(machine.brokers().all(|broker| !broker.is_draining));
    assert!(machine.live_partitions().any(|(_, partition)| partition.voters_at.is_some()));
    assert_eq!(tidelog_metadata::Machine::decode(&machine.encode()), Ok(machine));
}

/// A snapshot from a version that could not move partitions.
#[test]
fn metadata_snapshot_of_version_1() {
    let bytes = from_hex("bytes/metadata_snapshot_v1.hex");
    assert_eq!(bytes[0], 1);
    let machine = tidelog_metadata::Machine::decode(&bytes).unwrap();
    assert!(machine.live_partitions().count() > 0);
    for (_, partition) in machine.live_partitions() {
        assert_eq!((partition.voters_at, partition.revision), (None, 0));
        assert!(partition.leaving.is_empty());
    }
    assert_eq!(tidelog_metadata::Machine::decode(&machine.encode()), Ok(machine));
}

#[test]
fn group_commands() {
    let mut text = String::new();
    for command in group_commands_in_turn() {
        let bytes = command.encode();
        assert_eq!(group::Command::decode(&bytes).as_ref(), Ok(&command));
        survives_corruption(&bytes, group::Command::decode);
        let debug = format!("{command:?}");
        let name = debug.split(' ').next().unwrap();
        writeln!(text, "{name}\n{}", hex(&bytes)).unwrap();
    }
    check("bytes/group_commands_v1.hex", &text);
}

#[test]
fn group_snapshot() {
    let mut machine = group::Machine::new();
    for (index, command) in group_commands_in_turn().iter().enumerate() {
        let position = LogPosition { term: Term(1), index: LogIndex(index as u64) };
        let applied = machine.apply(position, command, Timestamp(1_700_000_000_000));
        assert!(applied.reply.is_ok() && applied.changed, "{command:?}: {applied:?}");
    }
    let bytes = machine.encode();
    assert_eq!(group::Machine::decode(&bytes), Ok(machine));
    check("bytes/group_snapshot_v1.hex", &hex(&bytes));
    survives_corruption(&bytes, group::Machine::decode);
}

fn apply_all(
    machine: &mut tidelog_metadata::Machine,
) -> impl Iterator<Item = tidelog_metadata::Reply> {
    commands().into_iter().enumerate().map(|(index, command)| {
        let position = LogPosition { term: Term(1), index: LogIndex(index as u64) };
        machine.apply(position, &command, Timestamp(1_700_000_000_000)).reply
    })
}

/// One command of each kind. All are accepted when applied in order.
fn commands() -> Vec<tidelog_metadata::Command> {
    let broker = |id: u32, rack: Option<&str>| BrokerSpec {
        id: BrokerId(id),
        incarnation: Incarnation(1),
        rack: rack.map(str::to_owned),
        addresses: vec![Address { listener: "client".into(), host: "b".into(), port: 7071 }],
        software: None,
    };
    let create = |topic, name: &str| tidelog_metadata::Command::CreateTopic {
        topic,
        name: name.into(),
        partitions: Some(2),
        replication_factor: None,
        configs: vec![("retention.ms".into(), "60000".into())],
        rotation: 1,
        unreachable: vec![BrokerId(2)],
    };
    let other = TopicId(0xffff_ffff_ffff_4fff_8fff_ffff_ffff_ffff);
    let set = |key: &str, value: Option<&str>| {
        vec![ConfigChange { key: key.into(), value: value.map(str::to_owned) }]
    };
    vec![
        tidelog_metadata::Command::FormCluster {
            cluster: ClusterId(0xabcd),
            level: FeatureLevel::FIRST,
            brokers: vec![broker(1, Some("a")), broker(2, None)],
        },
        tidelog_metadata::Command::RegisterBroker { broker: broker(2, Some("b")) },
        tidelog_metadata::Command::RenewBroker { broker: BrokerId(2), token: 0x99 },
        create(TOPIC, "orders"),
        create(other, "old"),
        tidelog_metadata::Command::DeleteTopic { topic: other },
        tidelog_metadata::Command::SetConfigs {
            scope: ConfigScope::Cluster,
            changes: set("segment.bytes", Some("1048576")),
        },
        tidelog_metadata::Command::SetConfigs {
            scope: ConfigScope::Topic(TOPIC),
            changes: set("retention.bytes", None),
        },
        tidelog_metadata::Command::ReportLeaders {
            reports: vec![LeaderReport {
                group: RaftGroupId::new(TOPIC, PartitionId(1)),
                term: Term(4),
                leader: NodeId::new(2, 2),
            }],
        },
        tidelog_metadata::Command::ReportDeleted { node: NodeId::new(1, 1), topics: vec![other] },
        tidelog_metadata::Command::AllocateProducerIds { broker: BrokerId(1) },
        tidelog_metadata::Command::AddPartitions {
            topic: TOPIC,
            partitions: 5,
            rotation: 2,
            unreachable: vec![BrokerId(2)],
        },
        tidelog_metadata::Command::RenewBroker { broker: BrokerId(3), token: 0x98 },
        tidelog_metadata::Command::MovePartitions {
            moves: vec![PartitionMove {
                group: RaftGroupId::new(TOPIC, PartitionId(1)),
                replicas: vec![BrokerId(3), BrokerId(1)],
            }],
        },
        tidelog_metadata::Command::ReportMembers {
            reports: vec![MembersReport {
                group: RaftGroupId::new(TOPIC, PartitionId(1)),
                at: LogPosition { term: Term(4), index: LogIndex(17) },
                voters: vec![NodeId::new(1, 1), NodeId::new(3, 1)],
                revision: 1,
            }],
        },
        tidelog_metadata::Command::ReportLeft {
            node: NodeId::new(2, 2),
            groups: vec![RaftGroupId::new(TOPIC, PartitionId(2))],
        },
        tidelog_metadata::Command::DrainBroker { broker: BrokerId(2), draining: true },
        tidelog_metadata::Command::RemoveBroker { broker: BrokerId(2) },
    ]
}

/// The commands added with feature levels. All are accepted when applied in order.
fn commands_of_levels() -> Vec<tidelog_metadata::Command> {
    let broker = |id: u32, max: u32| BrokerSpec {
        id: BrokerId(id),
        incarnation: Incarnation(1),
        rack: None,
        addresses: vec![Address { listener: "client".into(), host: "b".into(), port: 7071 }],
        software: Some(Software::new(
            "0.1.0",
            "4f2a",
            FeatureLevels { min: FeatureLevel(1), max: FeatureLevel(max) },
        )),
    };
    let unsaid = BrokerSpec { software: None, ..broker(2, 2) };
    vec![
        tidelog_metadata::Command::FormCluster {
            cluster: ClusterId(0xabcd),
            level: FeatureLevel(2),
            brokers: vec![broker(1, 2), unsaid],
        },
        tidelog_metadata::Command::RegisterBroker { broker: broker(1, 3) },
        tidelog_metadata::Command::RegisterBroker { broker: broker(2, 3) },
        tidelog_metadata::Command::FinalizeUpgrade { level: FeatureLevel(3) },
        tidelog_metadata::Command::JoinBroker { token: 0x97 },
    ]
}

/// Commands of each kind. When applied in order, each is accepted and changes the state.
fn group_commands_in_turn() -> Vec<group::Command> {
    let group: GroupName = "billing".parse().unwrap();
    let orders = || TopicName::new("orders").unwrap();
    let member = |id: &str| MemberId::new(id).unwrap();
    let topics = |partitions| group::Topics {
        known: [(orders(), (TOPIC, partitions))].into(),
        matched: [("ord.*".to_owned(), [orders()].into())].into(),
    };
    let join = |id: &str, instance: Option<&str>, pattern: Option<&str>| group::Command::Join {
        group: group.clone(),
        join: group::Join {
            member: member(id),
            instance: instance.map(|instance| instance.parse().unwrap()),
            client_id: "svc".into(),
            subscription: group::Subscription {
                topics: [orders()].into(),
                pattern: pattern.map(str::to_owned),
            },
            session_timeout: Duration::from_secs(10),
            rebalance_timeout: Duration::from_secs(60),
        },
        topics: topics(4),
    };
    let change = |partition, offset, leader_epoch, metadata: &str| group::OffsetChange {
        topic: TOPIC,
        name: orders(),
        partition: PartitionId(partition),
        offset: Offset(offset),
        leader_epoch,
        metadata: metadata.into(),
    };
    let committer = Some(group::Committer { member: member("a"), epoch: 2 });
    let gone: GroupName = "gone".parse().unwrap();
    let seek = |group: &GroupName, token, offsets| group::Command::Seek {
        group: group.clone(),
        token,
        offsets,
    };
    vec![
        join("a", None, Some("ord.*")),
        join("b", Some("one"), None),
        group::Command::Acknowledge {
            group: group.clone(),
            member: member("a"),
            holdings: [(TOPIC, PartitionId(0)), (TOPIC, PartitionId(1))].into(),
        },
        group::Command::Commit {
            group: group.clone(),
            committer,
            offsets: vec![change(0, 10, Some(7), "note"), change(1, 20, None, "")],
        },
        join("c", Some("one"), None),
        group::Command::Resolve { group: group.clone(), topics: topics(6) },
        join("d", None, None),
        seek(&group, 0x77, vec![change(0, 5, None, ""), change(3, 6, None, "")]),
        join("e", None, None),
        group::Command::Expire { group: group.clone(), member: member("e"), revision: 1 },
        join("e", None, None),
        group::Command::Leave { group: group.clone(), member: member("e") },
        seek(&gone, 1, vec![change(0, 5, None, ""), change(3, 6, None, "")]),
        group::Command::DeleteOffsets {
            group: gone.clone(),
            partitions: [(TOPIC, PartitionId(3))].into(),
        },
        group::Command::Delete { group: gone },
    ]
}

/// The next release writes every value in the tagged layout, and must be able to roll to and from this one.
#[test]
fn every_type_is_read_in_the_tagged_layout() {
    fn pin<T: TaggedLayout + PartialEq + std::fmt::Debug>(
        file: &str,
        decode: impl Fn(&[u8]) -> Result<T, DecodeError>,
    ) -> String {
        let path = format!("{}/golden/bytes/{file}.hex", env!("CARGO_MANIFEST_DIR"));
        let text = std::fs::read_to_string(path).unwrap();
        let last = &text[text.rfind("0000  ").unwrap()..];
        let digits = last.lines().flat_map(|row| row.split_whitespace().skip(1));
        let stored = Vec::from_iter(digits.map(|byte| u8::from_str_radix(byte, 16).unwrap()));
        let value = decode(&stored).unwrap();
        let bytes = value.encode_tagged();
        assert_eq!(decode(&bytes), Ok(value), "{file}");
        format!("{file}\n{}\n", hex(&bytes))
    }
    let samples = [
        pin("group_commands_v1", group::Command::decode),
        pin("group_snapshot_v4", group::Machine::decode),
        pin("metadata_commands_v1", tidelog_metadata::Command::decode),
        pin("metadata_replies_v1", tidelog_metadata::decode_reply),
        pin("metadata_snapshot_v16", tidelog_metadata::Machine::decode),
        pin("mode_commands_v1", partition::ModeCommand::decode),
        pin("partition_command_v1", partition::Command::decode),
        pin("partition_snapshot_v8", partition::Machine::decode),
        pin("queue_commands_v1", tidelog_state::queue::Command::decode),
        pin("transaction_commands_v1", tidelog_state::transaction::Command::decode),
    ];
    check("bytes/tagged_layout_v26.hex", &samples.concat());
}

/// Checks that truncated, extended or corrupted bytes decode to an error or another value, and
/// never panic. The value must also fit the tagged layout.
pub(crate) fn survives_corruption<T: TaggedLayout + PartialEq + std::fmt::Debug>(
    bytes: &[u8],
    decode: impl Fn(&[u8]) -> Result<T, DecodeError>,
) {
    assert_eq!(decode(&decode(bytes).unwrap().encode_tagged()), decode(bytes));
    for end in 0..bytes.len() {
        decode(&bytes[..end]).unwrap_err();
    }
    let longer = [bytes, &[0]].concat();
    decode(&longer).unwrap_err();
    for bit in 0..bytes.len() * 8 {
        let mut flipped = bytes.to_vec();
        flipped[bit / 8] ^= 1 << (bit % 8);
        let _either = decode(&flipped);
    }
    let newer = [&[u8::MAX], &bytes[1..]].concat();
    assert!(matches!(decode(&newer), Err(DecodeError::NewerFormat { .. })));
}
