//! Tracks how long each broker has been unreachable from the controller and from most others.
//!
//! The times are kept in memory and reset when the controller changes. A new controller counts from
//! its own election, so it never gives up on a broker based on time that it did not observe.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tidelog_metadata::Machine;
use tidelog_types::{BrokerId, CollectTree};
use tokio::time::Instant;

/// The time at which each unreachable broker was first seen to be down.
#[derive(Clone, Debug, Default)]
pub struct DownBrokers(BTreeMap<BrokerId, Instant>);

impl DownBrokers {
    /// Records which brokers are currently down.
    pub(crate) fn update(&mut self, machine: &Machine, live: &BTreeSet<BrokerId>) {
        self.0.retain(|id, _| machine.broker(*id).is_some() && !live.contains(id));
        for broker in machine.brokers().filter(|broker| !live.contains(&broker.id)) {
            self.0.entry(broker.id).or_insert_with(Instant::now);
        }
    }

    /// The brokers that have been down for at least `after`.
    pub fn longer_than(&self, after: Duration) -> BTreeSet<BrokerId> {
        let long = self.0.iter().filter(|(_, since)| since.elapsed() >= after);
        long.map(|(id, _)| *id).collect_tree()
    }

    /// How long a broker has been down.
    pub(crate) fn down_for(&self, id: BrokerId) -> Option<Duration> {
        self.0.get(&id).map(Instant::elapsed)
    }
}
