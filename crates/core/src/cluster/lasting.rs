//! Times the faults of brokers and replicas, which the controller acts on only if they last.
//!
//! The times are kept in memory and reset when the controller changes. A new controller counts from
//! its own election, so it never gives up on a broker based on time that it did not observe.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tidelog_types::{BrokerId, CollectTree};
use tokio::time::Instant;

/// The brokers that are unreachable from the controller and from most others.
pub(crate) type DownBrokers = Lasting<BrokerId>;

/// Since when each broker or replica has been faulty without a break.
#[derive(Clone, Debug)]
pub struct Lasting<K>(BTreeMap<K, Instant>);

impl<K: Copy + Ord> Lasting<K> {
    pub(crate) const fn new() -> Self {
        Self(BTreeMap::new())
    }

    /// Records which are `faulty` now.
    pub(crate) fn update(&mut self, faulty: impl IntoIterator<Item = K>) {
        let since = |key: K| (key, self.0.get(&key).copied().unwrap_or_else(Instant::now));
        self.0 = faulty.into_iter().map(since).collect_tree();
    }

    /// Those that have been faulty for at least `after`.
    pub fn longer_than(&self, after: Duration) -> BTreeSet<K> {
        let long = self.0.iter().filter(|(_, since)| since.elapsed() >= after);
        long.map(|(key, _)| *key).collect_tree()
    }

    pub(crate) fn faulty_for(&self, key: K) -> Option<Duration> {
        self.0.get(&key).map(Instant::elapsed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_break_in_a_fault_restarts_its_timer() {
        let mut lasting = Lasting::new();
        for (faulty, due) in [(&[1, 2][..], &[][..]), (&[1], &[]), (&[1, 2], &[1]), (&[2], &[])] {
            lasting.update(faulty.iter().copied());
            assert_eq!(Vec::from_iter(lasting.longer_than(Duration::from_secs(2))), due);
            tokio::time::advance(Duration::from_secs(1)).await;
        }
    }
}
