//! The planner restores redundancy first, whatever else is moving or broken.

use tidelog_metadata::plan::{Obstacle, next_moves};
use tidelog_metadata::{Command, MoveReason};
use tidelog_types::{BrokerId, PartitionId, RaftGroupId};

use super::world::{ALL_GOALS, GIB, World};
use super::{grown, to};
use crate::dice::Dice;

/// Broker 5 receives four optional copies, and one partition has a replica on the small broker 4.
fn evening_out() -> (World, RaftGroupId) {
    let mut world = World::with_equal_brokers(3);
    world.create(8, 3, || 4 * GIB);
    let pinned = to(world.create(1, 3, || GIB), 0, [1, 2, 4]);
    let group = pinned.group;
    world.join(6 * GIB, None);
    world.apply(&Command::MovePartitions { moves: vec![pinned] }).unwrap();
    while world.finish_some(&mut Dice(world.now.0 as u64)) {
        world.now.0 += 1;
    }
    world.join(1_000 * GIB, None);
    assert_eq!(world.review().moves.len(), 4);
    (world, group)
}

#[test]
fn a_rebuild_displaces_the_optional_copies() {
    let (mut world, pinned) = evening_out();
    world.lost.insert(BrokerId(4));
    let moves = world.review().moves;
    let reasons = Vec::from_iter(moves.iter().map(|planned| planned.reason));
    assert_eq!(moves[0].to.group, pinned);
    assert_eq!(reasons, [[MoveReason::Rebuild].as_slice(), &[MoveReason::Revert; 4]].concat());
    assert_eq!(world.review().moves, []);
}

#[test]
fn a_drain_does_not_wait_for_the_optional_copies() {
    let (mut world, pinned) = evening_out();
    world.apply(&Command::DrainBroker { broker: BrokerId(4), draining: true }).unwrap();
    let moves = world.review().moves;
    assert_eq!(
        Vec::from_iter(moves.iter().map(|it| (it.to.group, it.reason))),
        [(pinned, MoveReason::Drain)]
    );
}

#[test]
fn a_replica_that_stays_out_of_service_is_rebuilt_where_no_copy_has_failed() {
    let (world, topic) = grown();
    let group = RaftGroupId::new(topic, PartitionId(2));
    for (failed, expected) in [(4, 5), (5, 4)] {
        let mut facts = world.facts();
        facts.broken.insert((group, BrokerId(1)));
        facts.abandoned.insert((group, BrokerId(failed)), 1);
        let [planned] = &next_moves(&world.machine, &facts, ALL_GOALS).moves[..] else { panic!() };
        assert_eq!((planned.to.group, planned.reason), (group, MoveReason::Rebuild));
        let has = |id| planned.to.replicas.contains(&BrokerId(id));
        assert!(has(expected) && !has(1), "{planned:?}");

        facts.broken.insert((group, BrokerId(2)));
        let moves = next_moves(&world.machine, &facts, ALL_GOALS).moves;
        assert!(moves.iter().all(|it| it.to.group != group), "it has no majority: {moves:?}");
    }
}

#[test]
fn a_blocked_rebuild_goes_neither_back_to_the_failed_replica_nor_to_the_same_receiver() {
    for number in 0..4 {
        let (mut world, topic) = grown();
        let group = RaftGroupId::new(topic, PartitionId(number));
        let plan = |world: &World, blocked: Option<BrokerId>| {
            let mut facts = world.facts();
            facts.broken.insert((group, BrokerId(1)));
            facts.blocked.extend(blocked.map(|id| (group, id)));
            // Every other broker ranks below the failed replica's.
            facts
                .abandoned
                .extend(blocked.iter().flat_map(|_| [4, 5].map(|id| ((group, BrokerId(id)), 1))));
            let moves = next_moves(&world.machine, &facts, ALL_GOALS).moves;
            moves.into_iter().find(|planned| planned.to.group == group).unwrap()
        };
        let first = plan(&world, None);
        let receiver = *first.to.replicas.iter().max().unwrap();
        world.apply(&Command::Balance { moves: vec![first] }).unwrap();
        let mut replicas = plan(&world, Some(receiver)).to.replicas;
        replicas.sort_unstable();
        assert_eq!(replicas, [2, 3, 9 - receiver.0].map(BrokerId));
    }
}

#[test]
fn failed_storage_is_not_called_a_lack_of_room() {
    let (mut world, _) = grown();
    world.lost.insert(BrokerId(1));
    let mut facts = world.facts();
    facts.failed = [4, 5].map(BrokerId).into();
    facts.takers.retain(|id| id.0 < 4);
    let shortfalls = next_moves(&world.machine, &facts, ALL_GOALS).shortfalls;
    assert_eq!(Vec::from_iter(shortfalls.iter().map(|it| it.obstacle)), [Obstacle::Storage]);
}

#[test]
fn a_new_preferred_leader_does_not_let_a_reverted_move_repeat() {
    let (mut world, _) = grown();
    world.review();
    let moves = tidelog_metadata::plan::reverts(&world.machine);
    let reverted = Vec::from_iter(moves.iter().map(|planned| planned.to.group));
    world.apply(&Command::Balance { moves }).unwrap();
    world.settle(&mut Dice(1), |_, after| {
        for group in &reverted {
            assert_eq!(after.machine.move_reason(*group), Some(MoveReason::Revert));
        }
    });
}
