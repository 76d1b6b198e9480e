//! Seeded tests of what the planner promises (P22).

use std::collections::BTreeSet;
use std::time::Instant;

use tidelog_metadata::plan::{Facts, Obstacle, next_moves, plan_rebalance};
use tidelog_metadata::{Command, MoveReason};
use tidelog_types::{BrokerId, FeatureLevel, RaftGroupId};

use super::world::{ALL_GOALS, GIB, World};
use crate::dice::{Dice, seeds};

fn for_seeds(count: u64, check: impl Fn(&mut Dice)) {
    for seed in seeds(count) {
        println!("SEED={seed}");
        check(&mut Dice(seed));
    }
}

#[test]
fn no_move_takes_a_disk_past_its_limit() {
    for_seeds(300, |dice| {
        let (mut world, mut fate) = (World::random(dice), Dice(dice.roll()));
        let mut disturbances = 6;
        world.settle(dice, |before, after| {
            let (peak_before, peak) = (before.peak(), after.peak());
            for (group, id) in after.arrivals(before) {
                let had_it = before
                    .machine
                    .partition(group)
                    .unwrap()
                    .voters
                    .iter()
                    .any(|it| it.broker == id);
                let percent =
                    if after.machine.move_reason(group).unwrap().is_necessary() { 90 } else { 80 };
                let limit = after.sizes[&id] / 100 * percent;
                // A necessary move may have taken room after this one.
                let alone = peak_before[&id] + after.bytes[&group];
                let has_room =
                    peak[&id] <= after.sizes[&id] / 100 * 90 && alone.min(peak[&id]) <= limit;
                assert!(had_it || has_room, "{group} takes broker {id} to {} bytes", peak[&id]);
                assert!(!after.lost.contains(&id), "{group} moves to the lost broker {id}");
            }
            if disturbances > 0 && fate.one_in(3) {
                disturbances -= 1;
                after.disturb(&mut fate);
            }
        });
    });
}

#[test]
fn with_constant_inputs_the_moves_end_and_none_undoes_another() {
    for_seeds(300, |dice| {
        let mut world = World::random(dice);
        let mut left = BTreeSet::new();
        world.settle(dice, |before, after| {
            for arrival in after.arrivals(before) {
                assert!(!left.contains(&arrival), "{arrival:?} returns");
            }
            left.extend(before.arrivals(after));
        });
        // They also end if no earlier move is remembered.
        world.settle(dice, |_, after| after.now.0 += 7_200_000);
    });
}

#[test]
fn every_goal_is_met_or_named() {
    for_seeds(300, |dice| {
        let mut world = World::random(dice);
        let shortfalls = world.settle(dice, |_, _| ()).shortfalls;
        let is_named =
            |id, reason| shortfalls.iter().any(|it| (it.broker, it.reason) == (id, reason));
        let assigned = world.machine.live_partitions().flat_map(|(_, it)| it.replicas.clone());
        let used = world.used();
        for id in BTreeSet::from_iter(assigned) {
            if world.lost.contains(&id) {
                assert!(is_named(id, MoveReason::Rebuild), "broker {id} is lost");
            } else if world.machine.broker(id).unwrap().is_draining {
                assert!(is_named(id, MoveReason::Drain), "broker {id} is draining");
            } else if used[&id] > world.sizes[&id] / 100 * 85 {
                let is_alone = world
                    .machine
                    .eligible_brokers()
                    .all(|it| it.id == id || world.lost.contains(&it.id));
                assert!(is_named(id, MoveReason::Relief) || is_alone, "broker {id} is too full");
            }
        }
    });
}

/// Whether the `replicas` fit on other brokers, by trying all placements.
fn can_place(world: &World, room: &mut [u64], replicas: &[RaftGroupId]) -> bool {
    let Some((group, rest)) = replicas.split_first() else { return true };
    let needed = world.bytes[group] + world.bytes[group] / 32 + (256 << 10);
    (0..room.len()).any(|at| {
        let holders = &world.machine.partition(*group).unwrap().replicas;
        if holders.contains(&BrokerId(at as u32 + 1)) || room[at] < needed {
            return false;
        }
        room[at] -= needed;
        let fits = can_place(world, room, rest);
        room[at] += needed;
        fits
    })
}

#[test]
fn a_small_drain_finishes_whenever_its_replicas_can_be_placed() {
    let outcomes = std::cell::RefCell::new(BTreeSet::new());
    for_seeds(500, |dice| {
        let brokers = Vec::from_iter(
            (0..4 + dice.below(3)).map(|_| ((90 + dice.below(60) as u64) * GIB, None)),
        );
        let mut world = World::new(FeatureLevel::BALANCER, &brokers);
        world.create(4 + dice.below(6) as u32, 3, || (1 + dice.below(30) as u64) * GIB);
        let broker = BrokerId(1);
        world.apply(&Command::DrainBroker { broker, draining: true }).unwrap();
        let hosted = |world: &World| {
            let hosted =
                world.machine.live_partitions().filter(|(_, it)| it.replicas.contains(&broker));
            Vec::from_iter(hosted.map(|(group, _)| group))
        };
        let room = |(id, used): (BrokerId, u64)| (world.sizes[&id] / 100 * 90).saturating_sub(used);
        let is_possible = can_place(
            &world,
            &mut Vec::from_iter(world.used().into_iter().map(room)),
            &hosted(&world),
        );
        let shortfalls = world.settle(dice, |_, _| ()).shortfalls;
        let lacks_room = shortfalls
            .iter()
            .any(|it| (it.reason, it.obstacle) == (MoveReason::Drain, Obstacle::Room));
        assert_eq!(lacks_room, !hosted(&world).is_empty());
        assert!(!(is_possible && lacks_room), "{shortfalls:?}");
        outcomes.borrow_mut().insert(lacks_room);
    });
    assert!(outcomes.borrow().len() == 2 || seeds(500).len() == 1, "all drains had one outcome");
}

#[test]
fn growth_evens_out_each_topic_and_copies_little_more_than_it_must() {
    for_seeds(100, |dice| {
        let racks = if dice.one_in(2) { [None; 3] } else { ["a", "b", "c"].map(Some) };
        let mut world = World::new(FeatureLevel::BALANCER, &racks.map(|rack| (1_000 * GIB, rack)));
        for _ in 0..2 + dice.below(5) {
            let typical = 1 << (20 + dice.below(12));
            world.create(6 + dice.below(30) as u32, 3, || (typical + dice.below(typical)) as u64);
        }
        racks.into_iter().for_each(|rack| world.join(1_000 * GIB, rack));
        let mut copied = 0;
        world.settle(dice, |before, after| {
            copied +=
                after.arrivals(before).iter().map(|(group, _)| after.bytes[group]).sum::<u64>();
        });
        for topic in world.machine.live_topics() {
            let count = |id| topic.partitions.iter().filter(|it| it.replicas.contains(id)).count();
            let counts = BTreeSet::from_iter(world.sizes.keys().map(count));
            assert!(counts.last().unwrap() - counts.first().unwrap() <= 1, "{counts:?}");
        }
        let necessary = world.bytes.values().sum::<u64>() * 3 / 2;
        println!(
            "figure copied bytes over necessary ones: {:.3}",
            copied as f64 / necessary as f64
        );
        assert!(copied * 10 <= necessary * 13, "{copied} bytes instead of {necessary}");
    });
}

#[test]
#[ignore = "a measurement, for an optimized build"]
fn planning_time_for_100_brokers_and_100_000_replicas() {
    let mut dice = Dice(1);
    let rack = |number: usize| Some(["a", "b", "c"][number % 3]);
    let brokers = Vec::from_iter((0..90).map(|number| (2_000 * GIB, rack(number))));
    let mut world = World::new(FeatureLevel::BALANCER, &brokers);
    for partitions in [[5; 1_000].as_slice(), &[100; 200], &[2_100; 4]].concat() {
        world.create(partitions, 3, || dice.below(2 << 30) as u64);
    }
    let measure = |world: &World, situation: &str| {
        let facts: Facts = world.facts();
        let start = Instant::now();
        let review = next_moves(&world.machine, &facts, ALL_GOALS).moves.len();
        let middle = Instant::now();
        let rebalance = plan_rebalance(&world.machine, &facts, 1_000).moves.len();
        let times = (middle - start, middle.elapsed());
        println!("figure {situation}: {review} and {rebalance} moves in {times:.2?}");
        assert!(review <= 500 && rebalance <= 1_000);
    };
    measure(&world, "as placed");
    (0..10).for_each(|number| world.join(2_000 * GIB, rack(number)));
    measure(&world, "ten new brokers");
    world.sizes.values_mut().take(30).for_each(|size| *size = 1_200 * GIB);
    measure(&world, "thirty full disks");
    world.lost.extend([40, 43, 46].map(BrokerId));
    measure(&world, "three lost brokers");
}
