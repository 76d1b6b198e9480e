//! The racks, disks and settings of a run with `--only-balancer`.

use std::time::Duration;

use crate::dice::Dice;

/// Every broker's `storage.free_min`.
pub(crate) const RESERVE: u64 = 256 * KIB;

const KIB: u64 = 1 << 10;

/// What the balancer has to work with.
#[derive(Clone, Debug)]
pub(crate) struct Estate {
    /// The number of each broker's rack.
    pub(crate) racks: Vec<u32>,
    /// The size of each broker's disk.
    pub(crate) disks: Vec<u64>,
    /// The size of each partition of a topic that is written once, before the faults.
    pub(super) ballast: Vec<u64>,
    pub(crate) stable_for: Duration,
    pub(super) rebuild_after: Duration,
    pub(super) move_rate_max: u64,
}

impl Estate {
    /// The `initial` brokers have room for the ballast, but not always for the main topic, which grows by
    /// about 1 MB. The other `machines` have anything from no room to room for everything.
    pub(crate) fn draw(seed: u64, initial: u32, machines: u32) -> Self {
        let mut dice = Dice::new(seed, "estate");
        let ballast = Vec::from_iter((0..dice.within(3..9)).map(|_| dice.within(8..200) * KIB));
        let needed = ballast.iter().sum::<u64>() + RESERVE;
        let rack_count = dice.within(1..5);
        let racks = (0..machines).map(|_| dice.within(0..rack_count) as u32 + 1).collect();
        let disk = |index| match index < initial {
            true => needed + dice.within(400..2_400) * KIB,
            false => dice.pick(&[600, 800, 1_000, 1_400, 2_000, 4_000]) * KIB,
        };
        Self {
            disks: (0..machines).map(disk).collect(),
            racks,
            ballast,
            stable_for: dice.ms(1_000..3_000),
            rebuild_after: dice.ms(2_000..8_000),
            move_rate_max: dice.pick(&[200 * KIB, 0]),
        }
    }
}
