//! The room on one broker's disk, and the marks up to which a move may fill it.

use tidelog_types::DiskUsage;

use crate::{ClusterSetting, Machine};

/// A level of disk usage. Each is a percentage, but keeps a multiple of the broker's reserve free.
/// That decides on a small disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mark {
    /// Relief ends here, and so does evening out.
    Low,
    /// Relief and spreading over racks may fill a disk to here.
    Move,
    /// A fuller disk is relieved.
    High,
    /// Rebuilds and drains may fill a disk to here.
    Restore,
    /// An operator's move may fill a disk to here. Above it, the broker refuses records.
    Reserve,
}

impl Mark {
    /// The used bytes at this mark.
    #[must_use]
    pub fn on(self, disk: &DiskUsage, machine: &Machine) -> u64 {
        let setting = match self {
            Self::Low => ClusterSetting::DiskLow,
            Self::Move => ClusterSetting::DiskMoveMax,
            Self::High => ClusterSetting::DiskHigh,
            Self::Restore => ClusterSetting::DiskRestoreMax,
            Self::Reserve => return self.by_reserve(disk),
        };
        (disk.total / 100 * machine.setting(setting)).min(self.by_reserve(disk))
    }

    pub(crate) const fn by_reserve(self, disk: &DiskUsage) -> u64 {
        let halves = match self {
            Self::Low => 5,
            Self::Move | Self::Restore => 4,
            Self::High => 3,
            Self::Reserve => 2,
        };
        disk.total.saturating_sub((disk.reserve / 2).saturating_mul(halves))
    }
}

/// A file system, which several brokers may share.
#[derive(Debug)]
pub(super) struct Room {
    pub(super) usage: DiskUsage,
    pub(crate) incoming: u64,
    pub(crate) outgoing: u64,
    pub(crate) journals: u64,
}

impl Room {
    /// The usage if all copies arrive before anything is deleted.
    pub(super) const fn peak(&self) -> u64 {
        self.usage.used().saturating_add(self.incoming)
    }

    /// The usage after all moves, once the journals are drained.
    pub(super) const fn eventual(&self) -> u64 {
        self.peak().saturating_sub(self.outgoing).saturating_sub(self.journals)
    }
}
