//! A seeded random number generator (SplitMix64: Steele, Lea, Flood, OOPSLA 2014).

use std::ops::Range;
use std::time::Duration;

/// The state increment per draw.
pub(crate) const GAMMA: u64 = 0x9e37_79b9_7f4a_7c15;

/// The SplitMix64 output function, which scrambles the bits of `state`.
pub(crate) const fn mix(state: u64) -> u64 {
    let mut z = state;
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}

/// A deterministic random number generator.
#[derive(Clone, Debug)]
pub(crate) struct Dice(u64);

impl Dice {
    /// Creates an independent stream for `purpose`, so draws for other purposes don't affect it.
    pub(crate) fn new(seed: u64, purpose: &str) -> Self {
        let purpose = purpose.bytes().fold(0, |all, byte| mix(all ^ u64::from(byte)));
        Self(mix(seed) ^ purpose)
    }

    /// Returns a random number.
    pub(crate) fn roll(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(GAMMA);
        mix(self.0)
    }

    /// Returns a random number in `range`, which must not be empty.
    pub(crate) fn within(&mut self, range: Range<u64>) -> u64 {
        range.start + self.roll() % (range.end - range.start)
    }

    /// Returns true with a probability of `percent`.
    pub(crate) fn percent(&mut self, percent: u64) -> bool {
        self.within(0..100) < percent
    }

    /// Returns a random duration in the given range of milliseconds.
    pub(crate) fn ms(&mut self, ms: Range<u64>) -> Duration {
        Duration::from_millis(self.within(ms))
    }

    /// Returns a random element of `all`, which must not be empty.
    pub(crate) fn pick<T: Copy>(&mut self, all: &[T]) -> T {
        all[self.within(0..all.len() as u64) as usize]
    }
}
