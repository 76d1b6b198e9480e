//! Former names, kept so that existing code compiles.

use std::path::Path;
use std::sync::Arc;

use tidelog_types::{LogIndex, LogPosition};

use crate::disk::{DataLock, Disk, LockError};
use crate::dump::checkpoint;
use crate::flusher::InFlightFlushes;
use crate::formats::CHECKPOINT;
use crate::sim::{Fault, Image, SimDisk};
use crate::{
    Checkpoint, Error, Header, Log, LogTail, MalformedCheckpoint, OpenError, RECYCLE_ROUNDS,
    SegmentRepair, SpaceWaiters, VoteRecord, VotesLog,
};

/// The former name of [`LogTail`].
#[deprecated(note = "renamed to `LogTail`")]
pub type Frontier = LogTail;

/// The former name of [`VoteRecord`].
#[deprecated(note = "renamed to `VoteRecord`")]
pub type GroupRecord = VoteRecord;

/// The former name of [`MalformedCheckpoint`].
#[deprecated(note = "renamed to `MalformedCheckpoint`")]
pub type MalformedStart = MalformedCheckpoint;

/// The former name of [`SegmentRepair`].
#[deprecated(note = "renamed to `SegmentRepair`")]
pub type Mending = SegmentRepair;

/// The former name of [`SpaceWaiters`].
#[deprecated(note = "renamed to `SpaceWaiters`")]
pub type Room = SpaceWaiters;

/// The former name of [`Checkpoint`].
#[deprecated(note = "renamed to `Checkpoint`")]
pub type StartPoint = Checkpoint;

/// The former name of [`InFlightFlushes`].
#[deprecated(note = "renamed to `InFlightFlushes`")]
pub type Underway = InFlightFlushes;

/// The former name of [`RECYCLE_ROUNDS`].
#[deprecated(note = "renamed to `RECYCLE_ROUNDS`")]
pub const SPARE_ROUNDS: usize = RECYCLE_ROUNDS;

/// The former name of [`CHECKPOINT`].
#[deprecated(note = "renamed to `CHECKPOINT`")]
pub const START_POINT: u32 = CHECKPOINT;

/// The former name of [`checkpoint`].
#[deprecated(note = "renamed to `checkpoint`")]
pub fn start_point(disk: &dyn Disk, path: &Path) -> Result<Checkpoint, OpenError> {
    checkpoint(disk, path)
}

impl Header {
    /// The former name of [`Self::log_tail`].
    #[deprecated(note = "renamed to `log_tail`")]
    #[must_use]
    pub const fn frontier(&self) -> LogTail {
        self.log_tail()
    }
}

impl Log {
    /// The former name of [`Self::log_tail`].
    #[deprecated(note = "renamed to `log_tail`")]
    #[must_use]
    pub fn frontier(&self) -> LogTail {
        self.log_tail()
    }

    /// The former name of [`Self::set_wait_on_full_disk`].
    #[deprecated(note = "renamed to `set_wait_on_full_disk`")]
    pub fn be_patient(&self, wait: bool) {
        self.set_wait_on_full_disk(wait)
    }

    /// The former name of [`Self::waits_for_space`].
    #[deprecated(note = "renamed to `waits_for_space`")]
    #[must_use]
    pub fn waits_for_room(&self) -> bool {
        self.waits_for_space()
    }

    /// The former name of [`Self::repair_segment`].
    #[deprecated(note = "renamed to `repair_segment`")]
    pub fn mend(self: &Arc<Self>, first: LogIndex) -> Result<SegmentRepair, Error> {
        self.repair_segment(first)
    }

    /// The former name of [`Self::remove_checkpoint`].
    #[deprecated(note = "renamed to `remove_checkpoint`")]
    pub fn forget_start(&self, first: LogIndex) -> Result<(), Error> {
        self.remove_checkpoint(first)
    }

    /// The former name of [`Self::age_recycled`].
    #[deprecated(note = "renamed to `age_recycled`")]
    pub fn age_spares(&self, max: usize) -> bool {
        self.age_recycled(max)
    }

    /// The former name of [`Self::drop_recycled`].
    #[deprecated(note = "renamed to `drop_recycled`")]
    pub fn drop_spares(&self) -> Result<(), Error> {
        self.drop_recycled()
    }

    /// The former name of [`Self::needs_checkpoint_at`].
    #[deprecated(note = "renamed to `needs_checkpoint_at`")]
    #[must_use]
    pub fn starts_at(&self, index: LogIndex) -> bool {
        self.needs_checkpoint_at(index)
    }

    /// The former name of [`Self::put_checkpoint`].
    #[deprecated(note = "renamed to `put_checkpoint`")]
    pub fn put_start(&self, start: Checkpoint) -> Result<(), Error> {
        self.put_checkpoint(start)
    }

    /// The former name of [`Self::newest_checkpoint`].
    #[deprecated(note = "renamed to `newest_checkpoint`")]
    pub fn newest_start(&self) -> Result<Option<Checkpoint>, Error> {
        self.newest_checkpoint()
    }

    /// The former name of [`Self::oldest_checkpoint`].
    #[deprecated(note = "renamed to `oldest_checkpoint`")]
    pub fn oldest_start(&self) -> Result<Option<Checkpoint>, Error> {
        self.oldest_checkpoint()
    }

    /// The former name of [`Self::newest_checkpoint_position`].
    #[deprecated(note = "renamed to `newest_checkpoint_position`")]
    #[must_use]
    pub fn newest_start_position(&self) -> Option<LogPosition> {
        self.newest_checkpoint_position()
    }

    /// The former name of [`Self::checkpoint_at`].
    #[deprecated(note = "renamed to `checkpoint_at`")]
    pub fn start_at(&self, index: LogIndex) -> Result<Checkpoint, Error> {
        self.checkpoint_at(index)
    }
}

impl VotesLog {
    /// The former name of [`Self::waits_for_space`].
    #[deprecated(note = "renamed to `waits_for_space`")]
    #[must_use]
    pub fn waits_for_room(&self) -> bool {
        self.waits_for_space()
    }

    /// The former name of [`Self::space_waiters`].
    #[deprecated(note = "renamed to `space_waiters`")]
    #[must_use]
    pub const fn room(&self) -> &SpaceWaiters {
        self.space_waiters()
    }

    /// The former name of [`Self::in_flight`].
    #[deprecated(note = "renamed to `in_flight`")]
    #[must_use]
    pub const fn underway(&self) -> &InFlightFlushes {
        self.in_flight()
    }
}

impl SpaceWaiters {
    /// The former name of [`Self::waiter_count`].
    #[deprecated(note = "renamed to `waiter_count`")]
    #[must_use]
    pub fn awaited_by(&self) -> usize {
        self.waiter_count()
    }
}

impl DataLock {
    /// The former name of [`Self::check`].
    #[deprecated(note = "renamed to `check`")]
    pub fn look(data: &Path) -> Result<(), LockError> {
        Self::check(data)
    }
}

impl SimDisk {
    /// The former name of [`Self::with_durable`].
    #[deprecated(note = "renamed to `with_durable`")]
    pub fn look_at_durable<T>(&self, inspect: impl FnOnce(&Image) -> T) -> T {
        self.with_durable(inspect)
    }

    /// The former name of [`Self::fail_with_enospc`].
    #[deprecated(note = "renamed to `fail_with_enospc`")]
    pub fn refuse(&self, fault: Fault) {
        self.fail_with_enospc(fault)
    }
}
