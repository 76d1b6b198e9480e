//! The time of a broker's removal, which revokes its TLS certificates.

use tidelog_metadata::{BrokerSpec, Command, Machine, Software};
use tidelog_state::ClusterId;
use tidelog_types::{BrokerId, FeatureLevel, FeatureLevels, Incarnation, LogPosition, Timestamp};

use crate::bytes::survives_corruption;
use crate::golden::{check, hex};

const BROKER: BrokerId = BrokerId(2);

fn apply(machine: &mut Machine, command: &Command, now: i64) {
    let last = machine.applied().unwrap_or_default();
    let position = LogPosition { index: last.index.next(), ..last };
    machine.apply(position, command, Timestamp(now)).reply.unwrap();
}

fn cluster(level: FeatureLevel) -> Machine {
    let levels = FeatureLevels { min: FeatureLevel::FIRST, max: FeatureLevel::TLS };
    let broker = |id| BrokerSpec {
        id: BrokerId(id),
        incarnation: Incarnation(1),
        rack: None,
        addresses: Vec::new(),
        software: Some(Software::new("0.1.0", "4f2a", levels)),
    };
    let (mut machine, brokers) = (Machine::new(), (1..=2).map(broker).collect());
    apply(&mut machine, &Command::FormCluster { cluster: ClusterId(1), level, brokers }, 0);
    machine
}

fn remove(machine: &mut Machine, now: i64) {
    apply(machine, &Command::DrainBroker { broker: BROKER, draining: true }, now);
    apply(machine, &Command::RemoveBroker { broker: BROKER }, now);
}

#[test]
fn time_survives_the_reuse_of_the_id_and_never_moves_back() {
    let mut machine = cluster(FeatureLevel::TLS);
    assert_eq!(machine.encode()[0], 4, "a cluster without removals keeps the older format");
    for (token, now, expected) in [(1, 5_000, 5_000), (2, 3_000, 5_000), (3, 9_000, 9_000)] {
        remove(&mut machine, now);
        apply(&mut machine, &Command::RenewBroker { broker: BROKER, token }, now + 1);
        assert_eq!(machine.removed_at(BROKER), Some(Timestamp(expected)));
    }
    assert_eq!(machine.removed_at(BrokerId(1)), None);

    let bytes = machine.encode();
    assert_eq!(Machine::decode(&bytes), Ok(machine));
    check("bytes/metadata_snapshot_v6.hex", &hex(&bytes));
    survives_corruption(&bytes, Machine::decode);
}

#[test]
fn lower_feature_level_records_no_time_so_that_older_brokers_can_read_the_snapshot() {
    let mut machine = cluster(FeatureLevel::KAFKA);
    remove(&mut machine, 5_000);
    assert_eq!((machine.removed_at(BROKER), machine.encode()[0]), (None, 4));
}
