//! What the balancer keeps in the metadata: the cluster's settings, and why each partition last moved.
//!
//! The [planner](crate::plan) decides what moves. A new controller continues from these tables.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

use imbl::OrdMap;
use tidelog_state::Rejection;
use tidelog_types::{BrokerId, ErrorCode, FeatureLevel, RaftGroupId, Timestamp, TopicId};

use crate::{Change, Machine, Outcome, Partition, PartitionMove, Reply};

/// For this long after a move, the balancer does not undo it only to even out the load.
const CALM_MS: i64 = 3_600_000;
const YEAR_MS: u64 = 365 * 86_400_000;

/// A setting of the whole cluster. Its value is a [`BalancerMode`], milliseconds, a percentage or bytes
/// per second.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ClusterSetting {
    /// Which moves the controller starts by itself.
    Mode,
    /// How long the brokers must have been the same before the load is evened out.
    StableFor,
    /// A disk that is relieved sheds replicas down to this, and evening out fills none further.
    DiskLow,
    /// The most that relief and spreading over racks fill a disk.
    DiskMoveMax,
    /// A fuller disk is relieved.
    DiskHigh,
    /// The most that rebuilds and drains fill a disk.
    DiskRestoreMax,
    /// Replaces each broker's `replicas.move_rate_max`.
    MoveRateMax,
    /// Replaces each broker's `replicas.rebuild_after`.
    RebuildAfter,
}

/// Which moves the controller starts by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BalancerMode {
    /// Only those of the releases without a balancer. An upgraded cluster has this mode.
    Off,
    /// All. A new cluster has this mode.
    On,
    /// Only those of drains.
    Paused,
}

/// Why a partition moves, with the most urgent reason first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum MoveReason {
    /// An earlier move could not finish, or was cancelled.
    Revert,
    /// A broker is lost.
    Rebuild,
    /// A broker is draining.
    Drain,
    /// The replication factor changes.
    Factor,
    /// A disk is too full.
    Relief,
    /// A rack has too many of its replicas.
    Racks,
    /// The replicas or leaders are uneven.
    Evenness,
    /// An operator has named its brokers.
    Manual,
}

/// A move that the planner has chosen.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlannedMove {
    /// The partition and its new replicas.
    pub to: PartitionMove,
    /// The revision that the planner has seen. The move is skipped at any other.
    pub revision: u32,
    /// Why it moves.
    pub reason: MoveReason,
}

/// The recent moves of a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct MoveRecord {
    pub(crate) reason: MoveReason,
    /// The replicas before the first of those moves.
    pub(crate) before: Vec<BrokerId>,
    time: Timestamp,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct BalancerTables {
    settings: BTreeMap<ClusterSetting, u64>,
    /// A manual move stays until the partition moves again, and any other for `CALM_MS` and until it
    /// has finished.
    moves: OrdMap<RaftGroupId, MoveRecord>,
}

stored! {
    struct BalancerTables { settings, moves } check |tables| tables.problem().is_none();
    struct MoveRecord { reason, before, time };
    struct PlannedMove { to, revision, reason };
    enum ClusterSetting {
        1 => Mode, 2 => StableFor, 3 => DiskLow, 4 => DiskMoveMax, 5 => DiskHigh,
        6 => DiskRestoreMax, 7 => MoveRateMax, 8 => RebuildAfter,
    };
    enum MoveReason {
        1 => Revert, 2 => Rebuild, 3 => Drain, 4 => Factor, 5 => Relief, 6 => Racks, 7 => Evenness,
        8 => Manual,
    };
}

impl ClusterSetting {
    /// All settings.
    pub const ALL: [Self; 8] = [
        Self::Mode,
        Self::StableFor,
        Self::DiskLow,
        Self::DiskMoveMax,
        Self::DiskHigh,
        Self::DiskRestoreMax,
        Self::MoveRateMax,
        Self::RebuildAfter,
    ];

    /// The name that operators use.
    #[must_use]
    pub const fn name(self) -> &'static str {
        self.spec().0
    }

    /// The allowed values.
    #[must_use]
    pub const fn range(self) -> RangeInclusive<u64> {
        self.spec().2
    }

    const fn spec(self) -> (&'static str, u64, RangeInclusive<u64>) {
        match self {
            Self::Mode => ("balancer.mode", BalancerMode::Off as u64, 0..=2),
            Self::StableFor => ("balancer.stable_for", 300_000, 1_000..=YEAR_MS),
            Self::DiskLow => ("balancer.disk_low_percent", 75, 1..=100),
            Self::DiskMoveMax => ("balancer.disk_move_max_percent", 80, 1..=100),
            Self::DiskHigh => ("balancer.disk_high_percent", 85, 1..=100),
            Self::DiskRestoreMax => ("balancer.disk_restore_max_percent", 90, 1..=100),
            Self::MoveRateMax => ("replicas.move_rate_max", 100 << 20, 0..=10 << 30),
            Self::RebuildAfter => ("replicas.rebuild_after", 900_000, 0..=YEAR_MS),
        }
    }
}

impl MoveReason {
    /// Whether a partition lacks a replica, or will, unless the move finishes.
    #[must_use]
    pub const fn is_necessary(self) -> bool {
        matches!(self, Self::Rebuild | Self::Drain | Self::Factor)
    }
}

impl MoveRecord {
    pub(crate) const fn is_recent(&self, now: Timestamp) -> bool {
        now.0.saturating_sub(self.time.0) < CALM_MS
    }
}

impl BalancerTables {
    pub(crate) fn of_new_cluster(level: FeatureLevel) -> Arc<Self> {
        let mode = (ClusterSetting::Mode, BalancerMode::On as u64);
        let settings = BTreeMap::from_iter((level >= FeatureLevel::BALANCER).then_some(mode));
        Arc::new(Self { settings, moves: OrdMap::new() })
    }

    fn value(&self, setting: ClusterSetting) -> u64 {
        self.settings.get(&setting).copied().unwrap_or(setting.spec().1)
    }

    fn problem(&self) -> Option<String> {
        use ClusterSetting::{DiskHigh, DiskLow, DiskMoveMax, DiskRestoreMax};
        let mut settings = self.settings.iter();
        if let Some((setting, _)) = settings.find(|(key, value)| !key.range().contains(value)) {
            return Some(format!("{} is out of range", setting.name()));
        }
        // In any other order, the balancer would relieve the disks that it has just filled.
        let pairs =
            [(DiskLow, DiskMoveMax), (DiskMoveMax, DiskHigh), (DiskMoveMax, DiskRestoreMax)];
        let (lower, higher) = pairs.into_iter().find(|(a, b)| self.value(*a) > self.value(*b))?;
        let [lower, higher] =
            [lower, higher].map(|key| format!("{} ({})", key.name(), self.value(key)));
        Some(format!("{lower} must not exceed {higher}"))
    }
}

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
