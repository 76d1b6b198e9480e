//! What the balancer keeps in the metadata: the cluster's settings, and why each partition last moved.
//!
//! The [planner](crate::plan) decides what moves. A new controller continues from these tables.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

use imbl::OrdMap;
use tidelog_types::{BrokerId, FeatureLevel, RaftGroupId, Timestamp, Tree};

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
    pub(crate) time: Timestamp,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct BalancerTables {
    pub(crate) settings: BTreeMap<ClusterSetting, u64>,
    /// A manual move stays until the partition moves again, and any other for `CALM_MS` and until it
    /// has finished.
    pub(crate) moves: OrdMap<RaftGroupId, MoveRecord>,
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
        let settings = BTreeMap::from_items((level >= FeatureLevel::BALANCER).then_some(mode));
        Arc::new(Self { settings, moves: OrdMap::new() })
    }

    pub(crate) fn value(&self, setting: ClusterSetting) -> u64 {
        self.settings.get(&setting).copied().unwrap_or(setting.spec().1)
    }

    pub(crate) fn problem(&self) -> Option<String> {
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

/// A new target assignment for a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionMove {
    /// The partition's Raft group.
    pub group: RaftGroupId,
    /// The brokers that should hold a replica. The first is the preferred leader.
    pub replicas: Vec<BrokerId>,
}
