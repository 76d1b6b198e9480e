//! Tests of the planner for partition moves.

use std::collections::{BTreeMap, BTreeSet};

use tidelog_metadata::plan::{
    Facts, Proposal, forecast, plan_evacuation, plan_rebalance, plan_replication_factor,
};
use tidelog_metadata::{BrokerSpec, Command, LeaderReport, Machine, Partition, RebuildForecast};
use tidelog_state::{ClusterId, Rejection};
use tidelog_types::{
    BrokerId, ErrorCode, FeatureLevel, Incarnation, LogIndex, LogPosition, RaftGroupId, Term,
    Timestamp, TopicId,
};

use crate::dice::{Dice, seeds};

/// A cluster whose partitions each have three replicas and have had a leader.
fn cluster(racks: &[Option<&str>], topics: &[u32], more: &[Option<&str>]) -> Machine {
    let spec = |(n, rack): (usize, &Option<&str>)| BrokerSpec {
        id: BrokerId(n as u32 + 1),
        incarnation: Incarnation(1),
        rack: rack.map(str::to_owned),
        addresses: Vec::new(),
        software: None,
    };
    let mut machine = Machine::new();
    let mut index = 0;
    let mut apply = |machine: &mut Machine, command: Command| {
        index += 1;
        let at = LogPosition { term: Term(1), index: LogIndex(index) };
        machine.apply(at, &command, Timestamp(0)).reply.unwrap();
    };
    let brokers: Vec<_> = racks.iter().enumerate().map(spec).collect();
    let form = Command::FormCluster { cluster: ClusterId(1), level: FeatureLevel::FIRST, brokers };
    apply(&mut machine, form);
    for (n, partitions) in topics.iter().enumerate() {
        let topic = TopicId(300 + n as u128);
        let create = Command::CreateTopic {
            topic,
            name: format!("t{n}"),
            partitions: Some(*partitions),
            replication_factor: Some(3),
            configs: Vec::new(),
            rotation: n as u32,
            unreachable: Vec::new(),
        };
        apply(&mut machine, create);
    }
    let report = |(group, partition): (RaftGroupId, &Partition)| LeaderReport {
        group,
        term: Term(1),
        leader: partition.voters[0],
    };
    let reports = machine.live_partitions().map(report).collect();
    apply(&mut machine, Command::ReportLeaders { reports });
    for (n, rack) in more.iter().enumerate() {
        let broker = spec((racks.len() + n, rack));
        let renew = Command::RenewBroker { broker: broker.id, token: 7 };
        apply(&mut machine, renew);
        apply(&mut machine, Command::RegisterBroker { broker });
    }
    machine
}

fn all(machine: &Machine) -> BTreeSet<BrokerId> {
    machine.brokers().map(|broker| broker.id).collect()
}

fn facts(live: &BTreeSet<BrokerId>, bytes: &BTreeMap<RaftGroupId, u64>) -> Facts {
    Facts { live: live.clone(), takers: live.clone(), bytes: bytes.clone(), ..Facts::default() }
}

fn rebalance(machine: &Machine, bytes: &BTreeMap<RaftGroupId, u64>) -> Proposal {
    plan_rebalance(machine, &facts(&all(machine), bytes), 1_000)
}

fn evacuate(machine: &Machine, from: &BTreeSet<BrokerId>, live: &BTreeSet<BrokerId>) -> Proposal {
    plan_evacuation(machine, &Facts { written_off: from.clone(), ..facts(live, &BTreeMap::new()) })
}

fn forecast_loss(
    machine: &Machine,
    lost: &BTreeSet<BrokerId>,
    live: &BTreeSet<BrokerId>,
) -> BTreeMap<BrokerId, RebuildForecast> {
    forecast(machine, &Facts { lost: lost.clone(), ..facts(live, &BTreeMap::new()) })
}

/// Applies the moves, and checks that the proposal has predicted each broker's replicas.
fn apply(machine: &Machine, Proposal { moves, loads, .. }: Proposal) -> Machine {
    let moves = moves.into_iter().map(|planned| planned.to).collect();
    let mut after = machine.clone();
    let at = after.applied().unwrap();
    let at = LogPosition { index: at.index.next(), ..at };
    after.apply(at, &Command::MovePartitions { moves }, Timestamp(0)).reply.unwrap();
    let held = counts(&after, <[_]>::to_vec);
    let told = loads.iter().map(|(id, (_, load))| (held[id.0 as usize - 1], load.replicas));
    assert!(told.into_iter().all(|(held, told)| held == told), "{loads:?}");
    after
}

fn counts(machine: &Machine, of: impl Fn(&[BrokerId]) -> Vec<BrokerId>) -> Vec<u64> {
    let mut counts: BTreeMap<BrokerId, u64> = all(machine).into_iter().map(|id| (id, 0)).collect();
    for (_, partition) in machine.live_partitions() {
        for id in of(&partition.replicas) {
            *counts.get_mut(&id).unwrap() += 1;
        }
    }
    counts.into_values().collect()
}

fn spread(counts: &[u64]) -> u64 {
    counts.iter().max().unwrap() - counts.iter().min().unwrap()
}

#[test]
fn new_brokers_get_their_share_and_little_moves() {
    let before = cluster(&[None; 3], &[12, 7, 5], &[None, None]);
    let after = apply(&before, rebalance(&before, &BTreeMap::new()));
    let held = counts(&after, <[_]>::to_vec);
    assert!(spread(&held) <= 1, "{held:?}");
    let led = counts(&after, |replicas| vec![replicas[0]]);
    assert!(spread(&led) <= 1, "{led:?}");
    // The only moves are those to the new brokers.
    let moved = after.live_partitions().zip(before.live_partitions()).map(|(new, old)| {
        new.1.replicas.iter().filter(|id| !old.1.replicas.contains(id)).count() as u64
    });
    assert_eq!(moved.sum::<u64>(), held[3] + held[4]);
    assert_eq!(rebalance(&after, &BTreeMap::new()).moves.len(), 0);
}

#[test]
fn a_balanced_cluster_stays_as_it_is() {
    let racks = [Some("a"), Some("a"), Some("b"), Some("b"), Some("c"), Some("c")];
    for machine in [cluster(&racks, &[12], &[]), cluster(&[None; 5], &[10, 5], &[])] {
        assert_eq!(rebalance(&machine, &BTreeMap::new()).moves, []);
    }
}

#[test]
fn any_cluster_is_balanced_and_spread_across_racks() {
    for round in seeds(200) {
        let mut dice = Dice(round);
        let names = [Some("a"), Some("b"), Some("c")];
        let racked = round % 2 == 0;
        let rack = |n: usize| if racked { names[n % 3] } else { None };
        let brokers: Vec<_> = (0..3 + dice.below(7)).map(rack).collect();
        let more: Vec<_> = (0..dice.below(4)).map(rack).collect();
        let topics: Vec<_> = (0..1 + dice.below(5)).map(|_| 1 + dice.below(19) as u32).collect();
        let before = cluster(&brokers, &topics, &more);
        let bytes: BTreeMap<_, _> =
            before.live_partitions().map(|(group, _)| (group, dice.below(1_000) as u64)).collect();
        let after = apply(&before, rebalance(&before, &bytes));
        let rack = |id: BrokerId| after.broker(id).unwrap().rack.clone();
        for (_, partition) in after.live_partitions() {
            let distinct: BTreeSet<_> = partition.replicas.iter().collect();
            assert_eq!(distinct.len(), 3);
            let racks: BTreeSet<_> = partition.replicas.iter().map(|id| rack(*id)).collect();
            assert!(!racked || racks.len() == 3, "{partition:?}");
        }
        let held = counts(&after, <[_]>::to_vec);
        // With racks of unequal size each replica has to stay in its rack.
        assert!(racked || spread(&held) <= 1, "{held:?} in round {round}");
        assert!(spread(&held) <= spread(&counts(&before, <[_]>::to_vec)));
        let led = counts(&after, |replicas| vec![replicas[0]]);
        assert!(spread(&led) <= 1, "{led:?} in round {round}");
        assert_eq!(rebalance(&after, &bytes).moves.len(), 0, "in round {round}");
    }
}

#[test]
fn bytes_are_spread_where_counts_are_even() {
    let machine = cluster(&[None; 4], &[8], &[]);
    let heavy = BrokerId(1);
    let bytes: BTreeMap<_, _> = machine
        .live_partitions()
        .map(|(group, p)| (group, if p.replicas.contains(&heavy) { 1_000 } else { 10 }))
        .collect();
    let on = |machine: &Machine| {
        let mut sums: BTreeMap<BrokerId, u64> = BTreeMap::new();
        for (group, partition) in machine.live_partitions() {
            partition.replicas.iter().for_each(|id| *sums.entry(*id).or_default() += bytes[&group]);
        }
        spread(&sums.into_values().collect::<Vec<_>>())
    };
    let after = apply(&machine, rebalance(&machine, &bytes));
    // Eighteen heavy replicas on four brokers.
    assert_eq!((on(&machine), on(&after)), (2 * 990, 990));
    assert!(spread(&counts(&after, <[_]>::to_vec)) <= 1);
}

#[test]
fn emptied_brokers_keep_nothing_and_the_others_share_it() {
    let machine = cluster(&[None; 3], &[12, 9], &[None, None]);
    let from = BTreeSet::from([BrokerId(1), BrokerId(2)]);
    let takers: BTreeSet<_> = all(&machine).difference(&from).copied().collect();
    let after = apply(&machine, evacuate(&machine, &from, &takers));
    let held = counts(&after, <[_]>::to_vec);
    assert_eq!(held, [0, 0, 21, 21, 21]);
    // No broker can take the replicas.
    let takers = BTreeSet::from([BrokerId(3)]);
    assert_eq!(evacuate(&machine, &from, &takers).moves, []);
}

fn ids(ids: &[u32]) -> BTreeSet<BrokerId> {
    ids.iter().map(|id| BrokerId(*id)).collect()
}

#[test]
fn the_forecast_says_where_replicas_go_or_why_they_cannot() {
    let four = cluster(&[None; 4], &[8], &[]);
    let live = ids(&[1, 2, 3]);
    let told = forecast_loss(&four, &ids(&[4]), &live);
    let told = &told[&BrokerId(4)];
    assert_eq!((told.replicas, told.moving), (6, 0));
    assert_eq!(told.onto.values().sum::<u32>(), 6, "{told:?}");
    assert!(told.onto.keys().all(|id| live.contains(id)), "{told:?}");

    // Every other broker already has a replica of each partition.
    let three = cluster(&[None; 3], &[5], &[]);
    let told = forecast_loss(&three, &ids(&[3]), &ids(&[1, 2]));
    let expected = RebuildForecast { replicas: 5, without_place: 5, ..RebuildForecast::default() };
    assert_eq!(told[&BrokerId(3)], expected);

    // A broker could take the replicas, but the partitions have no quorum to move them.
    let five = cluster(&[None; 3], &[5], &[None, None]);
    let told = forecast_loss(&five, &ids(&[2, 3]), &ids(&[1, 4, 5]));
    let expected = RebuildForecast { replicas: 5, without_quorum: 5, ..RebuildForecast::default() };
    assert_eq!(told, [(BrokerId(2), expected.clone()), (BrokerId(3), expected)].into());
}

#[test]
fn the_forecast_matches_the_plan() {
    let before = cluster(&[None; 4], &[7, 5], &[None]);
    let (from, live) = (ids(&[2]), ids(&[1, 3, 4, 5]));
    let told = forecast_loss(&before, &from, &live);
    let after = apply(&before, evacuate(&before, &from, &live));
    let grown = |id: &BrokerId| {
        let held = |machine: &Machine| counts(machine, <[_]>::to_vec)[id.0 as usize - 1];
        (held(&after) - held(&before)) as u32
    };
    let expected: BTreeMap<_, _> = live.iter().map(|id| (*id, grown(id))).collect();
    let expected = expected.into_iter().filter(|(_, more)| *more > 0).collect();
    assert_eq!(told[&BrokerId(2)].onto, expected);
    // The broker's replicas have a new target but have not moved yet.
    let told = &forecast_loss(&after, &from, &live)[&BrokerId(2)];
    assert_eq!(told.moving, counts(&before, <[_]>::to_vec)[1] as u32);
    assert_eq!(told.replicas, 0);
}

/// Plans a replication factor for topic `t0`, with these brokers alive.
fn plan_factor(
    machine: &Machine,
    factor: u32,
    live: &BTreeSet<BrokerId>,
) -> Result<Proposal, Rejection> {
    let topic = machine.topic_by_name("t0").unwrap();
    plan_replication_factor(machine, &facts(live, &BTreeMap::new()), topic, factor)
}

fn with_factor(machine: &Machine, factor: u32) -> Machine {
    apply(machine, plan_factor(machine, factor, &all(machine)).unwrap())
}

fn replicas_of(machine: &Machine, topic: &str) -> Vec<Vec<BrokerId>> {
    let partitions = &machine.topic_by_name(topic).unwrap().partitions;
    partitions.iter().map(|partition| partition.replicas.clone()).collect()
}

#[test]
fn a_new_replication_factor_keeps_leaders_and_balance_and_other_topics() {
    let before = cluster(&[None; 6], &[24, 6], &[]);
    for factor in 1..=6 {
        let after = with_factor(&before, factor);
        for (old, new) in replicas_of(&before, "t0").iter().zip(replicas_of(&after, "t0")) {
            assert_eq!((new.len(), new[0]), (factor as usize, old[0]));
            let kept = new.iter().filter(|id| old.contains(id)).count();
            assert_eq!(kept, old.len().min(new.len()), "{old:?} to {new:?} copies too much");
        }
        let held = counts(&after, <[_]>::to_vec);
        assert!(spread(&held) <= 2, "factor {factor}: {held:?}");
        assert_eq!(replicas_of(&after, "t1"), replicas_of(&before, "t1"));
        assert_eq!(plan_factor(&after, factor, &all(&after)).unwrap().moves, []);
    }
}

#[test]
fn a_new_replication_factor_spreads_replicas_over_racks() {
    let racks = [Some("a"), Some("a"), Some("a"), Some("b"), Some("b")];
    let before = cluster(&racks, &[20], &[]);
    for (factor, per_rack) in [(2, 1), (4, 2)] {
        for replicas in replicas_of(&with_factor(&before, factor), "t0") {
            let in_a = replicas.iter().filter(|id| id.0 <= 3).count();
            assert_eq!(in_a, per_rack, "{replicas:?}");
        }
    }
}

#[test]
fn a_lower_replication_factor_removes_dead_and_joining_replicas_first() {
    let machine = cluster(&[None; 3], &[6], &[None]);
    let live = BTreeSet::from([1, 3, 4].map(BrokerId));
    let moves = plan_factor(&machine, 2, &live).unwrap().moves;
    assert_eq!(moves.len(), 6);
    assert!(moves.iter().all(|one| !one.to.replicas.contains(&BrokerId(2))), "{moves:?}");

    let undone = with_factor(&with_factor(&machine, 4), 3);
    assert_eq!(replicas_of(&undone, "t0"), replicas_of(&machine, "t0"));
}

#[test]
fn a_replication_factor_needs_enough_live_brokers() {
    let machine = cluster(&[None; 3], &[2], &[None]);
    let live = BTreeSet::from([1, 2, 3].map(BrokerId));
    for (factor, words) in [(0, "1 to 15"), (16, "1 to 15"), (4, "t0/0 can have at most 3")] {
        let rejection = plan_factor(&machine, factor, &live).unwrap_err();
        assert_eq!(rejection.code, ErrorCode::InvalidReplicationFactor);
        assert!(rejection.message.contains(words), "{rejection}");
    }
}
