//! Finds the Raft groups that would not survive the loss of a rack.
//!
//! Raft needs more than Kafka does: no rack may hold half of a Raft group's voters.

use std::collections::{BTreeMap, BTreeSet};

use tidelog_types::{BrokerId, CollectTree};

use crate::Machine;

/// With fewer voters, a Raft group does not even survive the loss of a broker.
const VOTERS_MIN: usize = 3;

impl Machine {
    /// The racks that the brokers are in.
    #[must_use]
    pub fn racks(&self) -> BTreeSet<&str> {
        self.brokers().filter_map(|broker| broker.rack.as_deref()).collect_tree()
    }

    /// The rack without which these voters have no majority, although they would survive the loss of
    /// any one broker.
    #[must_use]
    pub fn essential_rack(&self, voters: impl IntoIterator<Item = BrokerId>) -> Option<&str> {
        let (mut in_rack, mut total) = (BTreeMap::<&str, usize>::new(), 0);
        for voter in voters {
            total += 1;
            if let Some(rack) = self.broker(voter).and_then(|broker| broker.rack.as_deref()) {
                *in_rack.entry(rack).or_default() += 1;
            }
        }
        let is_essential = |(_, count): &(&str, usize)| total >= VOTERS_MIN && 2 * count >= total;
        in_rack.into_iter().find(is_essential).map(|(rack, _)| rack)
    }
}
