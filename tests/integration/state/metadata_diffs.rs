//! Two versions of the metadata share their unchanged topics, and a comparison finds the others.

use std::collections::BTreeSet;

use tidelog_metadata::{BrokerSpec, Command, ConfigChange, ConfigScope, Machine};
use tidelog_state::ClusterId;
use tidelog_types::{BrokerId, FeatureLevel, Incarnation, LogPosition, NodeId, Timestamp, TopicId};

use crate::dice::{Dice, seeds};

const TOPICS: usize = 2_000;

fn apply(machine: &mut Machine, command: &Command) {
    let last = machine.applied().unwrap_or_default();
    machine.apply(LogPosition { index: last.index.next(), ..last }, command, Timestamp(0));
}

fn id(number: usize) -> TopicId {
    TopicId(1_000 + number as u128)
}

fn create(number: usize) -> Command {
    Command::CreateTopic {
        topic: id(number),
        name: format!("topic-{number}"),
        partitions: Some(1 + number as u32 % 3),
        replication_factor: None,
        configs: Vec::new(),
        rotation: 0,
        unreachable: Vec::new(),
    }
}

fn set_retention(scope: ConfigScope, hours: usize) -> Command {
    let change = ConfigChange {
        key: "retention.ms".to_owned(),
        value: Some((hours * 3_600_000).to_string()),
    };
    Command::SetConfigs { scope, changes: vec![change] }
}

/// A cluster with the topics of even numbers.
fn cluster() -> Machine {
    let broker = BrokerSpec {
        id: BrokerId(1),
        incarnation: Incarnation(1),
        rack: None,
        addresses: Vec::new(),
        software: None,
    };
    let mut machine = Machine::new();
    apply(
        &mut machine,
        &Command::FormCluster {
            cluster: ClusterId(1),
            level: FeatureLevel::FIRST,
            brokers: vec![broker],
        },
    );
    (0..TOPICS).step_by(2).for_each(|number| apply(&mut machine, &create(number)));
    assert_eq!(machine.topics().len(), TOPICS / 2);
    machine
}

fn random_command(dice: &mut Dice) -> Command {
    let number = dice.below(TOPICS);
    match dice.below(4) {
        0 => create(number),
        1 => Command::DeleteTopic { topic: id(number) },
        2 => Command::ReportDeleted {
            node: NodeId::new(1, 1),
            topics: (number..number + 20).map(id).collect(),
        },
        _ => set_retention(ConfigScope::Topic(id(number)), 1 + dice.below(3)),
    }
}

#[test]
fn a_comparison_with_any_earlier_version_finds_exactly_the_changed_topics() {
    for seed in seeds(4) {
        let mut dice = Dice(seed);
        let mut machine = cluster();
        let mut versions = vec![machine.clone()];
        for _ in 0..150 {
            (0..=dice.below(60)).for_each(|_| apply(&mut machine, &random_command(&mut dice)));
            if dice.one_in(50) {
                let restored = Machine::decode(&machine.encode()).unwrap();
                assert!(restored == machine, "seed {seed}");
                machine = restored;
            }
            let before = &versions[versions.len() - 1 - dice.below(versions.len().min(5))];
            let expected: BTreeSet<_> =
                (0..TOPICS).map(id).filter(|id| before.topic(*id) != machine.topic(*id)).collect();
            assert_eq!(machine.changed_topics(before), expected, "seed {seed}");
            versions.push(machine.clone());
        }
    }
}

#[test]
fn a_change_copies_only_its_own_topic() {
    let before = cluster();
    let (_, after) =
        before.preview(&set_retention(ConfigScope::Topic(id(2)), 1), Timestamp(0)).unwrap();
    let copied = before.topics().zip(after.topics()).filter(|(old, new)| !std::ptr::eq(*old, *new));
    assert_eq!(Vec::from_iter(copied.map(|(old, _)| old.id)), [id(2)]);
}

#[test]
fn a_new_default_changes_every_topic() {
    let before = cluster();
    let (_, after) = before.preview(&set_retention(ConfigScope::Cluster, 1), Timestamp(0)).unwrap();
    assert_eq!(after.changed_topics(&before).len(), TOPICS / 2);
}
