//! Rack-aware, round-robin placement of the replicas of new partitions.

use std::collections::BTreeMap;

use tidelog_types::BrokerId;

/// A broker and the index of its rack, as one position in the placement ring.
#[derive(Clone, Copy, Debug)]
struct Slot {
    broker: BrokerId,
    rack: usize,
}

/// Chooses `replication_factor` brokers for each partition. The first is the preferred leader.
///
/// The brokers are arranged in a ring. The partitions' leaders are assigned round-robin, starting
/// at position `rotation`, so the number of leaders per broker differs by at most one.
///
/// Each follower comes from the rack with the fewest replicas of the partition. A broker without a
/// rack counts as its own rack. In a tie, the next broker in the ring wins. After each full round
/// of leaders, the search for followers starts one position later, so that every broker shares
/// partitions with all other brokers.
///
/// # Panics
/// If there are no brokers, or fewer brokers than `replication_factor`.
#[must_use]
pub fn place<'a>(
    brokers: impl Iterator<Item = (BrokerId, Option<&'a str>)>,
    partitions: u32,
    replication_factor: u32,
    rotation: u32,
) -> Vec<Vec<BrokerId>> {
    let (ring, racks) = build_ring(brokers);
    assert!(ring.len() >= replication_factor.max(1) as usize, "there is a broker for each replica");
    let slots = ring.len() as u64;
    let place_one = |partition: u32| {
        let leader = (u64::from(rotation) + u64::from(partition)) % slots;
        // A lap is a run of partitions in which each broker is the leader once. Start the first lap
        // at partition 0 instead of at the ring's first broker. Every full lap then spreads its
        // replicas evenly, whatever `rotation` is.
        let lap = u64::from(partition) / slots + u64::from(rotation) / slots;
        replicas(&ring, racks, leader as usize, lap, replication_factor as usize)
    };
    (0..partitions).map(place_one).collect()
}

/// Arranges the brokers in a ring that alternates between racks as far as possible. Also returns
/// the number of racks.
fn build_ring<'a>(
    brokers: impl Iterator<Item = (BrokerId, Option<&'a str>)>,
) -> (Vec<Slot>, usize) {
    let mut by_rack: BTreeMap<(Option<&str>, Option<BrokerId>), Vec<BrokerId>> = BTreeMap::new();
    for (broker, rack) in brokers {
        let alone = if rack.is_none() { Some(broker) } else { None };
        by_rack.entry((rack, alone)).or_default().push(broker);
    }
    by_rack.values_mut().for_each(|brokers| brokers.sort_unstable());
    let largest_rack = by_rack.values().map(Vec::len).max().unwrap_or(0);
    let row = |n: usize| {
        by_rack.values().enumerate().filter_map(move |(rack, brokers)| {
            brokers.get(n).map(|broker| Slot { broker: *broker, rack })
        })
    };
    ((0..largest_rack).flat_map(row).collect(), by_rack.len())
}

fn replicas(
    ring: &[Slot],
    racks: usize,
    leader: usize,
    lap: u64,
    replicas: usize,
) -> Vec<BrokerId> {
    // Search for followers among the brokers that come after the leader in the ring. `lap` counts
    // the full rounds of leaders so far, and each round starts the search one position later.
    let others = ring.len() - 1;
    let shift = if others == 0 { 0 } else { (lap % others as u64) as usize };
    let slot = |n: usize| ring[(leader + 1 + (shift + n) % others) % ring.len()];

    let mut in_rack = vec![0u32; racks];
    let mut taken = vec![false; others];
    let mut chosen = vec![ring[leader].broker];
    in_rack[ring[leader].rack] += 1;
    while chosen.len() < replicas {
        let free = (0..others).filter(|n| !taken[*n]);
        let next = free.min_by_key(|n| (in_rack[slot(*n).rack], *n));
        let next = next.expect("there are as many brokers as replicas");
        taken[next] = true;
        in_rack[slot(next).rack] += 1;
        chosen.push(slot(next).broker);
    }
    chosen
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn spread(counts: &BTreeMap<BrokerId, u32>) -> u32 {
        counts.values().max().unwrap() - counts.values().min().unwrap()
    }

    #[test]
    fn replicas_differ_and_loads_are_even() {
        for brokers in 1..=9u32 {
            for replication_factor in 1..=brokers.min(5) {
                let partitions = brokers * 4;
                let all = (1..=brokers).map(|id| (BrokerId(id), None));
                let placed = place(all, partitions, replication_factor, 5);
                let mut leaders = BTreeMap::new();
                let mut held = BTreeMap::new();
                for replicas in &placed {
                    let distinct: BTreeSet<_> = replicas.iter().collect();
                    assert_eq!(distinct.len(), replication_factor as usize);
                    *leaders.entry(replicas[0]).or_default() += 1;
                    replicas.iter().for_each(|id| *held.entry(*id).or_default() += 1);
                }
                assert_eq!(leaders.len(), brokers as usize);
                assert_eq!(spread(&leaders), 0, "leaders on {brokers} brokers");
                assert_eq!(spread(&held), 0, "replicas on {brokers} brokers");
            }
        }
    }

    #[test]
    fn leaders_of_any_number_of_partitions_differ_by_one() {
        for partitions in 1..40 {
            let all = (1..=7).map(|id| (BrokerId(id), None));
            let mut leaders: BTreeMap<_, u32> = (1..=7).map(|id| (BrokerId(id), 0)).collect();
            for replicas in place(all, partitions, 3, partitions * 13) {
                *leaders.get_mut(&replicas[0]).unwrap() += 1;
            }
            assert!(spread(&leaders) <= 1);
        }
    }

    #[test]
    fn no_rack_holds_two_replicas_while_another_holds_none() {
        let racks = ["a", "a", "a", "b", "b", "c"];
        let brokers = || (0..6u32).map(|id| (BrokerId(id), Some(racks[id as usize])));
        for replicas in place(brokers(), 60, 3, 0) {
            let used: BTreeSet<_> = replicas.iter().map(|id| racks[id.0 as usize]).collect();
            assert_eq!(used.len(), 3, "{replicas:?}");
        }
        for replicas in place(brokers(), 60, 5, 0) {
            let in_a = replicas.iter().filter(|id| racks[id.0 as usize] == "a").count();
            assert_eq!(in_a, 2, "{replicas:?}");
        }
    }
}
