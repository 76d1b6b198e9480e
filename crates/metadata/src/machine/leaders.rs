//! Chooses a partition's preferred leader. Automatic transfers, Kafka's preferred election and the
//! planner all use this order, or they would undo each other's work.

use tidelog_types::{NodeId, RaftGroupId, TopicId};

use crate::Machine;
use crate::config_spec::LEADER_RACKS;

/// A value of the config `leader.racks`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LeaderRacks<'a>(&'a str);

impl LeaderRacks<'_> {
    pub(crate) const fn is_empty(self) -> bool {
        self.0.is_empty()
    }

    /// The position of `rack` in the list, if it is there.
    pub(crate) fn rank(self, rack: Option<&str>) -> Option<usize> {
        self.0.split_terminator(',').position(|listed| Some(listed) == rack)
    }
}

impl Machine {
    /// The replica that should lead a partition: the first one that `is_available` in the earliest
    /// rack of `leader.racks`, or else the first assigned one, available or not. Brokers that are
    /// being drained don't count.
    #[must_use]
    pub fn preferred_leader(
        &self,
        group: RaftGroupId,
        is_available: impl Fn(NodeId) -> bool,
    ) -> Option<NodeId> {
        let racks = self.leader_racks(group.topic);
        let assigned = self.partition(group)?.replicas.iter().filter_map(|id| self.broker(*id));
        let mut staying = assigned.filter(|broker| !broker.is_draining);
        let listed = staying
            .clone()
            .filter_map(|broker| Some((racks.rank(broker.rack.as_deref())?, broker.node())))
            .filter(|(_, node)| is_available(*node))
            .min_by_key(|(rank, _)| *rank);
        listed.map(|(_, node)| node).or_else(|| Some(staying.next()?.node()))
    }

    pub(crate) fn leader_racks(&self, topic: TopicId) -> LeaderRacks<'_> {
        let own = self.topic(topic).and_then(|topic| topic.configs.raw_value(LEADER_RACKS));
        LeaderRacks(own.or_else(|| self.configs.raw_value(LEADER_RACKS)).unwrap_or_default())
    }
}
