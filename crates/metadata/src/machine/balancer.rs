//! Applies the cluster's settings and the balancer's moves.

use std::sync::Arc;

use tidelog_state::Rejection;
use tidelog_types::{BrokerId, ErrorCode, RaftGroupId, Timestamp, TopicId};

use crate::balancer::{
    BalancerMode, BalancerTables, ClusterSetting, MoveReason, MoveRecord, PlannedMove,
};
use crate::{Change, Machine, Outcome, Partition, Reply};

impl Machine {
    /// The value that an operator has set, if any.
    #[must_use]
    pub fn explicit_setting(&self, setting: ClusterSetting) -> Option<u64> {
        self.balancer.settings.get(&setting).copied()
    }

    /// The value of a setting, without regard to the brokers' own keys.
    #[must_use]
    pub fn setting(&self, setting: ClusterSetting) -> u64 {
        self.balancer.value(setting)
    }

    /// Which moves the controller starts by itself.
    #[must_use]
    pub fn balancer_mode(&self) -> BalancerMode {
        [BalancerMode::Off, BalancerMode::On, BalancerMode::Paused]
            [self.setting(ClusterSetting::Mode) as usize]
    }

    /// Why a partition last moved, if the metadata still knows.
    #[must_use]
    pub fn move_reason(&self, group: RaftGroupId) -> Option<MoveReason> {
        self.move_record(group).map(|record| record.reason)
    }

    /// Whether the partition has no move in progress: the voters that its leader reported match its
    /// assigned replicas, and every removed replica has been told that it may delete its data.
    #[must_use]
    pub fn is_settled(&self, partition: &Partition) -> bool {
        partition.voters.len() == partition.replicas.len()
            && self.arriving(partition).next().is_none()
            && partition.leaving.iter().all(|leaving| leaving.released)
    }

    /// The assigned brokers that are not voters yet.
    pub fn arriving<'a>(&'a self, partition: &'a Partition) -> impl Iterator<Item = BrokerId> + 'a {
        let votes = |id| self.broker(id).is_some_and(|it| partition.voters.contains(&it.node()));
        partition.replicas.iter().copied().filter(move |id| !votes(*id))
    }

    pub(crate) fn move_record(&self, group: RaftGroupId) -> Option<&MoveRecord> {
        self.balancer.moves.get(&group)
    }

    pub(crate) fn set_cluster_settings(
        &mut self,
        changes: &[(ClusterSetting, Option<u64>)],
    ) -> Reply {
        let mut tables = BalancerTables::clone(&self.balancer);
        for (setting, value) in changes {
            match value {
                Some(value) => tables.settings.insert(*setting, *value),
                None => tables.settings.remove(setting),
            };
        }
        if let Some(problem) = tables.problem() {
            return Err(Rejection::new(ErrorCode::InvalidConfig, problem));
        }
        self.balancer = Arc::new(tables);
        Ok(Outcome::ConfigsSet)
    }

    /// Starts the planned moves that are still valid. So a plan never overwrites an operator's move.
    pub(crate) fn balance(
        &mut self,
        moves: &[PlannedMove],
        now: Timestamp,
        changes: &mut Vec<Change>,
    ) -> Outcome {
        self.forget_moves(|machine, group, record| {
            let is_over = machine.partition(group).is_none_or(|it| machine.is_settled(it));
            record.reason != MoveReason::Manual && !record.is_recent(now) && is_over
        });
        let mut changed = 0;
        for PlannedMove { to, revision, reason } in moves {
            let Some(known) = self.partition(to.group).filter(|it| it.revision == *revision) else {
                continue;
            };
            let earlier = self.move_record(to.group);
            let earlier = earlier.filter(|it| it.is_recent(now) && it.reason != MoveReason::Manual);
            let before = earlier.map_or(&known.replicas, |record| &record.before).clone();
            if self.move_partitions(std::slice::from_ref(to), changes).is_ok() {
                let record = MoveRecord { reason: *reason, before, time: now };
                Arc::make_mut(&mut self.balancer).moves.insert(to.group, record);
                changed += 1;
            }
        }
        Outcome::PartitionsMove { changed }
    }

    /// Notes that an operator has named the brokers of these partitions.
    pub(crate) fn pin(&mut self, groups: impl Iterator<Item = RaftGroupId>, time: Timestamp) {
        if !self.records_moves() {
            return;
        }
        let record = MoveRecord { reason: MoveReason::Manual, before: Vec::new(), time };
        for group in groups.filter(|group| !group.topic.is_internal()) {
            Arc::make_mut(&mut self.balancer).moves.insert(group, record.clone());
        }
    }

    pub(crate) fn forget_moves_of(&mut self, topic: TopicId) {
        let first = RaftGroupId::new(topic, tidelog_types::PartitionId(0));
        let groups = self.balancer.moves.range(first..).map(|(group, _)| *group);
        for group in Vec::from_iter(groups.take_while(|group| group.topic == topic)) {
            Arc::make_mut(&mut self.balancer).moves.remove(&group);
        }
    }

    fn forget_moves(&mut self, is_over: impl Fn(&Self, RaftGroupId, &MoveRecord) -> bool) {
        let over =
            self.balancer.moves.iter().filter(|(group, record)| is_over(self, **group, record));
        for group in Vec::from_iter(over.map(|(group, _)| *group)) {
            Arc::make_mut(&mut self.balancer).moves.remove(&group);
        }
    }
}
