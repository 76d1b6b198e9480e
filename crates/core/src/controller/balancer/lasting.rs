//! Times the faults of running brokers, whose replicas are rebuilt elsewhere if a fault lasts.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tidelog_types::CollectTree;
use tokio::time::Instant;

/// Since when each broker or replica has been faulty without a break.
#[derive(Debug)]
pub(super) struct Lasting<K>(BTreeMap<K, Instant>);

impl<K: Copy + Ord> Lasting<K> {
    pub(super) const fn new() -> Self {
        Self(BTreeMap::new())
    }

    /// Notes which are `faulty` now, and returns those that have been for `after`. Zero means never.
    pub(super) fn update(&mut self, faulty: &BTreeSet<K>, after: Duration) -> BTreeSet<K> {
        let since = |key: &K| (*key, self.0.get(key).copied().unwrap_or_else(Instant::now));
        self.0 = faulty.iter().map(since).collect_tree();
        let due = self.0.iter().filter(|(_, since)| !after.is_zero() && since.elapsed() >= after);
        due.map(|(key, _)| *key).collect_tree()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_break_in_a_fault_restarts_its_timer() {
        let (mut lasting, after) = (Lasting::new(), Duration::from_secs(2));
        for (faulty, due) in [(&[1, 2][..], &[][..]), (&[1], &[]), (&[1, 2], &[1]), (&[2], &[])] {
            let faulty = faulty.iter().copied().collect_tree();
            assert_eq!(Vec::from_iter(lasting.update(&faulty, after)), due);
            tokio::time::advance(Duration::from_secs(1)).await;
        }
        assert!(lasting.update(&[2].into(), Duration::ZERO).is_empty());
    }
}
