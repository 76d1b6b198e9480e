//! Tests of the balancer's planner and of what it keeps in the metadata.

mod healing;
mod properties;
mod world;

use tidelog_metadata::plan::{
    Facts, Goals, check_room, next_moves, plan_replication_factor, reverts, worst_loss,
};
use tidelog_metadata::{
    BalancerMode, ClusterSetting, Command, Machine, MoveReason, Outcome, PartitionMove, PlannedMove,
};
use tidelog_types::{BrokerId, ErrorCode, FeatureLevel, PartitionId, RaftGroupId, TopicId};

use self::world::{ALL_GOALS, GIB, World};
use crate::bytes::survives_corruption;
use crate::dice::Dice;
use crate::golden::{check, hex};

fn to(topic: TopicId, partition: u32, replicas: [u32; 3]) -> PartitionMove {
    let group = RaftGroupId::new(topic, PartitionId(partition));
    PartitionMove { group, replicas: replicas.map(BrokerId).into() }
}

fn set(setting: ClusterSetting, value: u64) -> Command {
    Command::SetClusterSettings { changes: vec![(setting, Some(value))] }
}

/// Three brokers with a topic, and two empty ones.
fn grown() -> (World, TopicId) {
    let mut world = World::with_equal_brokers(3);
    let topic = world.create(4, 3, || GIB);
    (0..2).for_each(|_| world.join(1_000 * GIB, None));
    (world, topic)
}

/// The facts in which no copy to broker 4 can finish.
fn blocked(world: &World) -> Facts {
    let mut facts = world.facts();
    let broker = BrokerId(4);
    facts.live.remove(&broker);
    facts.takers.remove(&broker);
    let arriving = world.machine.live_partitions().filter(|(_, it)| it.replicas.contains(&broker));
    facts.blocked = arriving.map(|(group, _)| (group, broker)).collect();
    assert!(!facts.blocked.is_empty());
    facts
}

#[test]
fn the_balancer_is_on_in_a_new_cluster_and_off_in_an_upgraded_one() {
    assert_eq!(World::with_equal_brokers(3).machine.balancer_mode(), BalancerMode::On);
    let mut world = World::new(FeatureLevel::FAILOVERS, &[(GIB, None)]);
    let turn_on = set(ClusterSetting::Mode, BalancerMode::On as u64);
    assert_eq!(world.apply(&turn_on).unwrap_err().code, ErrorCode::Unsupported);
    world.apply(&Command::FinalizeUpgrade { level: FeatureLevel::BALANCER }).unwrap();
    assert_eq!(world.machine.balancer_mode(), BalancerMode::Off);
    world.apply(&turn_on).unwrap();
    assert_eq!(world.machine.balancer_mode(), BalancerMode::On);
}

#[test]
fn thresholds_that_would_make_moves_undo_each_other_are_refused() {
    let mut world = World::with_equal_brokers(3);
    let refusal = world.apply(&set(ClusterSetting::DiskHigh, 70)).unwrap_err();
    let expected =
        "balancer.disk_move_max_percent (80) must not exceed balancer.disk_high_percent (70)";
    assert_eq!(refusal.message, expected);
    assert!(world.apply(&set(ClusterSetting::Mode, 3)).is_err());
}

#[test]
fn a_stale_plan_does_not_overwrite_an_operators_move() {
    let (mut world, topic) = grown();
    let moves = next_moves(&world.machine, &world.facts(), ALL_GOALS).moves;
    let manual = Vec::from_iter((0..4).map(|partition| to(topic, partition, [1, 2, 5])));
    world.apply(&Command::MovePartitions { moves: manual }).unwrap();
    assert!(!moves.is_empty());
    assert_eq!(
        world.apply(&Command::Balance { moves }),
        Ok(Outcome::PartitionsMove { changed: 0 })
    );
    // The balancer keeps that assignment, however uneven and old it is.
    world.settle(&mut Dice(1), |before, after| {
        assert_eq!(after.arrivals(before), []);
        after.now.0 += 7_200_000;
    });
}

#[test]
fn a_blocked_move_is_reverted_or_redirected_unless_it_is_manual() {
    let (mut world, _) = grown();
    let start = world.clone();
    world.review();
    let moves = next_moves(&world.machine, &blocked(&world), ALL_GOALS).moves;
    assert!(
        !moves.is_empty() && moves.iter().all(|it| it.reason == MoveReason::Revert),
        "{moves:?}"
    );
    world.apply(&Command::Balance { moves: reverts(&world.machine) }).unwrap();
    assert_eq!(world.arrivals(&start), []);
    let reverted = |group| world.machine.move_reason(group) == Some(MoveReason::Revert);
    let moves = next_moves(&world.machine, &world.facts(), ALL_GOALS).moves;
    let repeats =
        |it: &&PlannedMove| reverted(it.to.group) && it.to.replicas.iter().any(|id| id.0 > 3);
    assert_eq!(moves.iter().find(repeats), None);

    let (mut world, _) = grown();
    world.apply(&Command::DrainBroker { broker: BrokerId(1), draining: true }).unwrap();
    world.review();
    assert_eq!(reverts(&world.machine), []);
    let mut cancelled = world.clone();
    cancelled.apply(&Command::DrainBroker { broker: BrokerId(1), draining: false }).unwrap();
    assert_eq!(reverts(&cancelled.machine).len(), 4);
    let moves = next_moves(&world.machine, &blocked(&world), ALL_GOALS).moves;
    assert!(
        !moves.is_empty() && moves.iter().all(|it| it.to.replicas.contains(&BrokerId(5))),
        "{moves:?}"
    );

    let (mut world, topic) = grown();
    world.apply(&Command::MovePartitions { moves: vec![to(topic, 0, [1, 2, 4])] }).unwrap();
    let moves = next_moves(&world.machine, &blocked(&world), ALL_GOALS).moves;
    assert!(moves.iter().all(|it| it.to.group.partition != PartitionId(0)), "{moves:?}");
}

#[test]
fn an_operators_moves_may_fill_a_disk_only_to_its_reserve() {
    let (mut world, topic) = grown();
    world.sizes.insert(BrokerId(4), 3 * GIB);
    let moves = [0, 1].map(|partition| to(topic, partition, [1, 2, 4]));
    assert_eq!(check_room(&world.machine, &world.facts(), &moves[..1]), Ok(()));
    let refusal = check_room(&world.machine, &world.facts(), &moves).unwrap_err();
    assert!(refusal.message.starts_with("cannot move t0/1 to broker 4"), "{refusal:?}");
}

#[test]
fn the_planner_finds_topics_whose_names_and_ids_sort_differently() {
    let mut world = World::with_equal_brokers(3);
    // The names t10 to t29 sort among t1 to t3.
    let topics = Vec::from_iter((0..30).map(|_| world.create(2, 3, || GIB)));
    world.join(GIB / 2, None);
    let (machine, facts) = (&world.machine, world.facts());
    for id in topics {
        let plan = plan_replication_factor(machine, &facts, machine.topic(id).unwrap(), 1);
        assert_eq!(plan.unwrap().moves.len(), 2, "{id}");
        assert!(check_room(machine, &facts, &[to(id, 1, [1, 2, 4])]).is_err(), "{id}");
    }
}

#[test]
fn a_full_disk_is_not_relieved_onto_its_own_file_system() {
    let (world, _) = grown();
    let mut facts = world.facts();
    for disk in facts.disks.values_mut() {
        (disk.free, disk.file_system) = (disk.total / 20, 9);
    }
    let proposal = next_moves(&world.machine, &facts, ALL_GOALS);
    assert!(proposal.moves.iter().all(|it| it.reason == MoveReason::Evenness), "{proposal:?}");
    assert_eq!(proposal.shortfalls, []);
}

#[test]
fn a_relief_ends_at_the_low_mark_and_begins_again_only_at_the_high_mark() {
    let mut world = World::with_equal_brokers(3);
    let full = BrokerId(1);
    let goals = Goals { evenness: false, ..ALL_GOALS };
    world.create(300, 1, || 2 * GIB);
    world.sizes.insert(full, 220 * GIB);
    let mut dice = Dice(1);
    while !world.review().relieving.is_empty() {
        while world.finish_some(&mut dice) {}
    }
    while world.finish_some(&mut dice) {}
    let used = world.used()[&full];
    assert!(used <= 220 * GIB * 75 / 100, "{}", used / GIB);

    world.sizes.insert(full, used * 100 / 84);
    let mut facts = world.facts();
    assert_eq!(next_moves(&world.machine, &facts, goals).moves, []);
    facts.disks.get_mut(&full).unwrap().free -= 10 * GIB;
    assert_ne!(next_moves(&world.machine, &facts, goals).moves, []);
    facts.journals.insert(full, 10 * GIB);
    assert_eq!(next_moves(&world.machine, &facts, goals).moves, []);
}

#[test]
fn a_loss_that_the_other_disks_could_not_absorb_is_foreseen() {
    let mut world = World::with_equal_brokers(4);
    world.create(4, 3, || 200 * GIB);
    assert_eq!(worst_loss(&world.machine, &world.facts()), None);
    world.bytes.values_mut().for_each(|bytes| *bytes = 250 * GIB);
    assert_eq!(worst_loss(&world.machine, &world.facts()), Some((BrokerId(4), 300 * GIB)));

    // Most of the room is on two brokers, which have most of the partitions already.
    world.sizes.insert(BrokerId(1), 9_000 * GIB);
    world.sizes.insert(BrokerId(2), 9_000 * GIB);
    assert!(worst_loss(&world.machine, &world.facts()).is_some());
}

#[test]
fn the_balancers_commands_and_tables_keep_their_bytes() {
    let (mut world, topic) = grown();
    let moves = next_moves(&world.machine, &world.facts(), ALL_GOALS).moves;
    let commands = [
        Command::SetClusterSettings {
            changes: ClusterSetting::ALL.map(|it| (it, Some(*it.range().end()))).into(),
        },
        Command::Balance { moves },
        Command::MovePartitions { moves: vec![to(topic, 0, [1, 2, 4])] },
    ];
    let mut text = String::new();
    for command in commands {
        assert_eq!(Command::decode(&command.encode()).as_ref(), Ok(&command));
        text += &format!("{}\n", hex(&command.encode()));
        world.apply(&command).unwrap();
    }
    let snapshot = world.machine.encode();
    assert_eq!(Machine::decode(&snapshot), Ok(world.machine));
    survives_corruption(&snapshot, Machine::decode);
    check("bytes/balancer.hex", &(text + &hex(&snapshot)));
}
