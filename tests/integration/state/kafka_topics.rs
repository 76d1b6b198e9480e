//! What the feature level `kafka` adds to topics: all of Kafka's configs, and explicit replica
//! assignments.

use std::time::Duration;

use tidelog_metadata::{
    AssignmentTarget, BrokerSpec, Command, ConfigChange, ConfigScope, ConfigSource, ConfigSpec,
    Machine, Outcome, Reply, Software,
};
use tidelog_state::ClusterId;
use tidelog_types::{
    BrokerId, ErrorCode, FeatureLevel, FeatureLevels, Incarnation, LogPosition, Timestamp, TopicId,
};

use crate::golden::{check, hex};

const ORDERS: TopicId = TopicId(300);
const TOPIC: ConfigScope = ConfigScope::Topic(ORDERS);
const BEFORE_KAFKA: FeatureLevel = FeatureLevel(FeatureLevel::KAFKA.0 - 1);

/// Configs that only the level `kafka` accepts.
const KAFKA_ONLY: [(&str, &str); 14] = [
    ("cleanup.policy", ""),
    ("compression.type", "zstd"),
    ("flush.ms", "0"),
    ("follower.replication.throttled.replicas", "*"),
    ("leader.replication.throttled.replicas", "0:1,0:2"),
    ("max.message.bytes", "2147483647"),
    ("message.format.version", "2.8-IV1"),
    ("message.timestamp.after.max.ms", "3600000"),
    ("message.timestamp.type", "LogAppendTime"),
    ("min.insync.replicas", "16"),
    ("preallocate", "true"),
    ("retention.bytes", "-2"),
    ("retention.ms", "0"),
    ("segment.bytes", "14"),
];

/// Applies a command, after checking that it survives encoding.
fn apply(machine: &mut Machine, command: &Command) -> Reply {
    assert_eq!(Command::decode(&command.encode()).as_ref(), Ok(command));
    let last = machine.applied().unwrap_or_default();
    machine.apply(LogPosition { index: last.index.next(), ..last }, command, Timestamp(0)).reply
}

fn cluster(level: FeatureLevel) -> Machine {
    let levels = FeatureLevels { min: FeatureLevel::FIRST, max: level.max(FeatureLevel::KAFKA) };
    let broker = |id| BrokerSpec {
        id: BrokerId(id),
        incarnation: Incarnation(1),
        rack: None,
        addresses: Vec::new(),
        software: Some(Software::new("0.1.0", "4f2a", levels)),
    };
    let brokers = (1..=4).map(broker).collect();
    let mut machine = Machine::new();
    apply(&mut machine, &Command::FormCluster { cluster: ClusterId(1), level, brokers }).unwrap();
    machine
}

fn with_topic(level: FeatureLevel) -> Machine {
    let mut machine = cluster(level);
    let create = Command::CreateTopic {
        topic: ORDERS,
        name: "orders".to_owned(),
        partitions: None,
        replication_factor: Some(2),
        configs: Vec::new(),
        rotation: 0,
        unreachable: Vec::new(),
    };
    apply(&mut machine, &create).unwrap();
    machine
}

fn set(scope: ConfigScope, key: &str, value: Option<&str>) -> Command {
    let change = ConfigChange { key: key.to_owned(), value: value.map(str::to_owned) };
    Command::SetConfigs { scope, changes: vec![change] }
}

fn effective(machine: &Machine, name: &str) -> (String, ConfigSource) {
    let configs = machine.scoped_configs(TOPIC).unwrap();
    let config = configs.iter().find(|config| config.spec.name() == name).unwrap();
    (config.value(), config.source())
}

fn assign(target: AssignmentTarget, assignments: &[&[u32]]) -> Command {
    let assignments = assignments.iter().map(|ids| ids.iter().copied().map(BrokerId).collect());
    let (assignments, unreachable) = (assignments.collect(), vec![BrokerId(3)]);
    Command::CreateAssigned { topic: ORDERS, target, assignments, unreachable }
}

fn create_on(assignments: &[&[u32]]) -> Command {
    let configs = vec![("flush.ms".to_owned(), "5".to_owned())];
    assign(AssignmentTarget::NewTopic { name: "orders".to_owned(), configs }, assignments)
}

fn add_on(first_partition: u32, assignments: &[&[u32]]) -> Command {
    assign(AssignmentTarget::ExistingTopic { first_partition }, assignments)
}

fn replicas(machine: &Machine) -> Vec<Vec<u32>> {
    let partitions = machine.topic(ORDERS).unwrap().partitions.iter();
    partitions.map(|partition| partition.replicas.iter().map(|id| id.0).collect()).collect()
}

#[test]
fn below_the_level_kafkas_configs_are_rejected_as_before_and_the_broker_explains_why() {
    let mut machine = with_topic(BEFORE_KAFKA);
    for (key, value) in KAFKA_ONLY {
        let command = set(TOPIC, key, Some(value));
        assert_eq!(apply(&mut machine, &command).unwrap_err().code, ErrorCode::InvalidConfig);
        assert!(machine.admit(&command).unwrap_err().message.contains("finalize-upgrade"), "{key}");
    }
    assert!(apply(&mut machine, &set(TOPIC, "flush.ms", None)).is_err());
}

#[test]
fn a_snapshot_has_the_new_version_only_while_a_config_needs_it() {
    let mut machine = with_topic(FeatureLevel::KAFKA);
    for scope in [TOPIC, ConfigScope::Cluster] {
        for (key, value) in KAFKA_ONLY {
            apply(&mut machine, &set(scope, key, Some(value))).unwrap();
            assert_eq!(effective(&machine, key).0, value);
            let mut bytes = machine.encode();
            assert_eq!((bytes[0], Machine::decode(&bytes).as_ref()), (5, Ok(&machine)), "{key}");
            bytes[0] = 4;
            assert!(Machine::decode(&bytes).is_err(), "version 4 cannot hold {key}");
            apply(&mut machine, &set(scope, key, None)).unwrap();
            assert_eq!(machine.encode()[0], 4);
        }
    }
}

#[test]
fn every_config_can_be_set_to_its_default() {
    let mut machine = with_topic(FeatureLevel::BALANCER);
    for spec in ConfigSpec::all() {
        apply(&mut machine, &set(TOPIC, spec.name(), Some(&spec.default_value()))).unwrap();
        assert_eq!(effective(&machine, spec.name()), (spec.default_value(), ConfigSource::Topic));
    }
    let untouched = with_topic(FeatureLevel::KAFKA);
    assert_eq!(machine.topic_config(ORDERS), untouched.topic_config(ORDERS));
    assert_eq!(machine.timestamp_policy(ORDERS), untouched.timestamp_policy(ORDERS));
}

#[test]
fn values_outside_kafkas_ranges_are_rejected() {
    let mut machine = with_topic(FeatureLevel::KAFKA);
    let too_long = ["0:1"; 9_000].join(",");
    for (key, value) in [
        ("cleanup.policy", "shred"),
        ("compression.lz4.level", "18"),
        ("flush.ms", "-1"),
        ("leader.replication.throttled.replicas", "0:1,*"),
        ("leader.replication.throttled.replicas", &too_long),
        ("max.message.bytes", "2147483648"),
        ("message.format.version", "new"),
        ("message.timestamp.before.max.ms", "-1"),
        ("preallocate", "yes"),
        ("retention.hours", "1"),
        ("retention.ms", "-2"),
        ("segment.bytes", "13"),
    ] {
        let rejection = apply(&mut machine, &set(TOPIC, key, Some(value))).unwrap_err();
        assert_eq!(rejection.code, ErrorCode::InvalidConfig);
        assert!(rejection.message.contains(key), "{rejection}");
    }
}

#[test]
fn sizes_are_clamped_to_what_the_log_supports() {
    let mut machine = with_topic(FeatureLevel::KAFKA);
    for (value, batch, segment) in [("14", 14, 4096), ("2147483647", 16 << 20, 1 << 30)] {
        apply(&mut machine, &set(TOPIC, "max.message.bytes", Some(value))).unwrap();
        apply(&mut machine, &set(TOPIC, "segment.bytes", Some(value))).unwrap();
        let config = machine.topic_config(ORDERS).unwrap();
        assert_eq!((config.batch_bytes_max, config.segment_bytes), (batch, segment));
    }
}

#[test]
fn a_negative_size_or_an_empty_policy_keeps_all_records() {
    let mut machine = with_topic(FeatureLevel::KAFKA);
    apply(&mut machine, &set(TOPIC, "retention.ms", Some("0"))).unwrap();
    apply(&mut machine, &set(TOPIC, "retention.bytes", Some("-5"))).unwrap();
    let config = machine.topic_config(ORDERS).unwrap();
    assert_eq!((config.retention, config.retention_bytes), (Some(Duration::ZERO), None));
    apply(&mut machine, &set(TOPIC, "cleanup.policy", Some(""))).unwrap();
    let config = machine.topic_config(ORDERS).unwrap();
    assert_eq!((config.retention, config.compaction), (None, None));
}

#[test]
fn a_topic_inherits_the_timestamp_policy_unless_it_overrides_it() {
    const BEFORE: &str = "message.timestamp.before.max.ms";
    const TYPE: &str = "message.timestamp.type";
    let mut machine = with_topic(FeatureLevel::KAFKA);
    let policy = |machine: &Machine| {
        let policy = machine.timestamp_policy(ORDERS).unwrap();
        (policy.log_append_time, policy.before_max_ms, policy.after_max_ms)
    };
    assert_eq!(policy(&machine), (false, None, None));
    apply(&mut machine, &set(ConfigScope::Cluster, TYPE, Some("LogAppendTime"))).unwrap();
    apply(&mut machine, &set(ConfigScope::Cluster, BEFORE, Some("5"))).unwrap();
    assert_eq!(policy(&machine), (true, Some(5), None));
    apply(&mut machine, &set(TOPIC, TYPE, Some("CreateTime"))).unwrap();
    apply(&mut machine, &set(TOPIC, BEFORE, Some("9223372036854775807"))).unwrap();
    assert_eq!(policy(&machine), (false, None, None));
}

#[test]
fn assigned_partitions_get_their_replicas_in_order_and_a_retry_changes_nothing() {
    let mut machine = cluster(FeatureLevel::KAFKA);
    let created = Outcome::TopicCreated { topic: ORDERS, partitions: 2, replication_factor: 2 };
    for _ in 0..2 {
        assert_eq!(apply(&mut machine, &create_on(&[&[3, 1], &[2, 4]])), Ok(created.clone()));
    }
    for _ in 0..2 {
        let added = apply(&mut machine, &add_on(2, &[&[4, 3]]));
        assert_eq!(added, Ok(Outcome::PartitionsAdded { partitions: 3 }));
    }
    assert_eq!(replicas(&machine), [[3, 1], [2, 4], [4, 3]]);
    assert_eq!(effective(&machine, "flush.ms").0, "5");
    let first = &machine.topic(ORDERS).unwrap().partitions[0];
    assert_eq!(first.initializer.broker, BrokerId(1), "broker 3 is unreachable");
}

#[test]
fn an_invalid_assignment_creates_nothing() {
    let mut machine = cluster(FeatureLevel::KAFKA);
    apply(&mut machine, &Command::DrainBroker { broker: BrokerId(4), draining: true }).unwrap();
    for second in [&[][..], &[1], &[1, 1], &[1, 9], &[1, 4]] {
        let rejection = apply(&mut machine, &create_on(&[&[1, 2], second])).unwrap_err();
        assert_eq!(rejection.code, ErrorCode::InvalidReplicaAssignment, "{second:?}");
    }
    let rejection = apply(&mut machine, &create_on(&[])).unwrap_err();
    assert_eq!((rejection.code, machine.topics().len()), (ErrorCode::InvalidPartitions, 0));
}

#[test]
fn added_partitions_must_follow_the_last_one_and_keep_the_replication_factor() {
    let mut machine = with_topic(FeatureLevel::KAFKA);
    let before = replicas(&machine);
    for (command, code) in [
        (add_on(0, &[&[4, 3]]), ErrorCode::InvalidPartitions),
        (add_on(2, &[&[4, 3]]), ErrorCode::InvalidPartitions),
        (add_on(u32::MAX, &[&[4, 3]]), ErrorCode::InvalidPartitions),
        (add_on(1, &[&[1, 2, 3]]), ErrorCode::InvalidReplicaAssignment),
    ] {
        assert_eq!(apply(&mut machine, &command).unwrap_err().code, code, "{command:?}");
    }
    assert_eq!(replicas(&machine), before);
}

#[test]
fn an_assignment_is_not_proposed_below_the_level() {
    let rejection = cluster(BEFORE_KAFKA).permits(&create_on(&[&[1]])).unwrap_err();
    assert_eq!(rejection.code, ErrorCode::Unsupported);
}

#[test]
fn the_encodings_are_stable() {
    let mut machine = cluster(FeatureLevel::KAFKA);
    let commands = [create_on(&[&[3, 1]]), add_on(1, &[&[4, 3]])];
    for command in &commands {
        apply(&mut machine, command).unwrap();
    }
    let encoded = commands.map(|command| hex(&command.encode()));
    check("bytes/metadata_commands_assigned_v1.hex", &encoded.join("\n"));
    check("bytes/metadata_snapshot_v5.hex", &hex(&machine.encode()));
}

#[test]
fn deletion_protection_needs_its_level_and_holds_until_it_is_turned_off() {
    let protect = |value| set(TOPIC, "deletion.protection", Some(value));
    assert!(apply(&mut with_topic(FeatureLevel::TIERING), &protect("true")).is_err());
    let mut machine = with_topic(FeatureLevel::DELETION_PROTECTION);
    let delete = Command::DeleteTopic { topic: ORDERS };
    apply(&mut machine, &protect("true")).unwrap();
    assert_eq!(apply(&mut machine, &delete).unwrap_err().code, ErrorCode::PolicyViolation);
    apply(&mut machine, &protect("false")).unwrap();
    apply(&mut machine, &delete).unwrap();
}
