//! The one budget of disk space for all work that writes a second copy of data.
//!
//! Such work reserves its bytes first, from the free space above `free_min`. It lowers the reservation
//! as it writes, and stops if producers have taken the space meanwhile. Work that does not fit fails at
//! once, and its owner retries. Until then the budget lists it as waiting.
//!
//! The metadata and the coordinators need no reservation. They are small, and the space below `free_min`
//! is kept for them.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tidelog_types::sync::MutexExt;
use tidelog_types::{RaftGroupId, canary};
use tokio::time::Instant;
use tracing::warn;

/// Refused work counts as waiting for this long. Its owner retries sooner.
const WAITS_FOR: Duration = Duration::from_secs(30);

/// How long after the last reservation the disk may still hold the files that its copy replaced.
const SETTLES_IN: Duration = Duration::from_secs(2);

/// New work must also find room for its size divided by this, for indexes and partly filled blocks.
const OVERHEAD_SHARE: u64 = 32;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, derive_more::Display)]
pub(crate) enum Work {
    /// The records of a snapshot.
    #[display("the copy from the leader")]
    Copy,
    #[display("the repair")]
    Repair,
    /// The log of a new replica.
    #[display("the move")]
    Move,
    #[display("compaction")]
    Compaction,
}

/// Work does not fit on the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{work} waits for disk space: it needs {needed} bytes, and {available} are available above storage.free_min; free some space, or move the partition elsewhere"
)]
pub struct NoSpace {
    work: Work,
    needed: u64,
    available: u64,
    /// Whether no other work will return space to the budget.
    is_alone: bool,
}

impl NoSpace {
    /// Whether the work can fit only if its replica first deletes `bytes` of its own.
    pub(crate) const fn needs_freed(&self, bytes: u64) -> bool {
        self.is_alone && self.needed <= self.available.saturating_add(bytes)
    }
}

#[derive(Debug)]
pub(crate) struct SpaceBudget {
    free_min: u64,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// The free bytes at the last measurement, and the value of `spent` just before it.
    measured: Option<(u64, u64)>,
    /// The total of all bytes that have left reservations. They count as written.
    spent: u64,
    reserved: u64,
    spent_at: Option<Instant>,
    waiting: BTreeMap<(RaftGroupId, Work), (NoSpace, Instant)>,
}

impl State {
    fn free(&self) -> u64 {
        self.measured.map_or(0, |(free, spent)| free.saturating_sub(self.spent - spent))
    }

    fn is_idle(&self) -> bool {
        self.reserved == 0 && self.spent_at.is_none_or(|at| at.elapsed() >= SETTLES_IN)
    }

    fn spend(&mut self, bytes: u64) {
        self.reserved = self.reserved.checked_sub(bytes).expect("only reserved bytes are spent");
        self.spent += bytes;
        self.spent_at = if bytes > 0 { Some(Instant::now()) } else { self.spent_at };
    }
}

impl SpaceBudget {
    pub(crate) fn new(free_min: u64) -> Arc<Self> {
        Arc::new(Self { free_min, state: Mutex::default() })
    }

    /// Call this before measuring free space. Pass the measurement to the returned closure.
    pub(crate) fn begin_measurement(self: &Arc<Self>) -> impl FnOnce(u64) + use<> {
        let (budget, spent) = (Arc::clone(self), self.state.locked().spent);
        move |free| budget.state.locked().measured = Some((free, spent))
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.state.locked().is_idle()
    }

    /// An empty reservation.
    pub(crate) fn open(self: &Arc<Self>, group: RaftGroupId, work: Work) -> Reservation {
        Reservation { budget: Arc::clone(self), group, work, bytes: 0 }
    }

    /// The work that was refused recently, and has not started since.
    pub(crate) fn waiting(&self) -> Vec<(RaftGroupId, NoSpace)> {
        let mut state = self.state.locked();
        state.waiting.retain(|_, (_, at)| at.elapsed() < WAITS_FOR);
        state.waiting.iter().map(|((group, _), (refusal, _))| (*group, *refusal)).collect()
    }

    /// Forgets the waiting work of a deleted replica.
    pub(crate) fn forget(&self, group: RaftGroupId) {
        self.state.locked().waiting.retain(|(other, _), _| *other != group);
    }
}

/// The bytes that one piece of work may still write.
#[derive(Debug)]
pub(crate) struct Reservation {
    budget: Arc<SpaceBudget>,
    group: RaftGroupId,
    work: Work,
    bytes: u64,
}

impl Reservation {
    /// Declares that the work has `bytes` left to write. After an error, it must write nothing.
    pub(crate) fn resize(&mut self, bytes: u64) -> Result<(), NoSpace> {
        if self.group.topic.is_internal() || canary!(CopyNotReserved) {
            return Ok(());
        }
        let mut state = self.budget.state.locked();
        state.spend(self.bytes.saturating_sub(bytes));
        let held = self.bytes.min(bytes);
        self.bytes = held;
        let free = state.free();
        // Compaction frees space, so it must also run on a disk that already refuses records.
        let compacts = self.work == Work::Compaction;
        let is_low = free < self.budget.free_min;
        let floor = if compacts && is_low { free / 2 } else { self.budget.free_min };
        let available = free.saturating_sub(floor).saturating_sub(state.reserved - held);
        let needed = bytes.saturating_add(if held == 0 { bytes / OVERHEAD_SHARE } else { 0 });
        let fits = if bytes > held { needed <= available } else { bytes == 0 || free >= floor };
        let key = (self.group, self.work);
        if fits {
            state.reserved += bytes - held;
            self.bytes = bytes;
            if bytes > 0 {
                state.waiting.remove(&key);
            }
            return Ok(());
        }
        let is_alone = state.is_idle() && state.measured.is_some();
        let refusal = NoSpace { work: self.work, needed, available, is_alone };
        let before = state.waiting.insert(key, (refusal, Instant::now()));
        if before.is_none_or(|(_, at)| at.elapsed() >= WAITS_FOR) {
            warn!(group = %self.group, work = ?self.work, needed, available, "waiting for disk space");
        }
        Err(refusal)
    }

    /// Declares that the work has written `bytes`.
    pub(crate) fn spend(&mut self, bytes: u64) {
        let bytes = bytes.min(self.bytes);
        self.bytes -= bytes;
        self.budget.state.locked().spend(bytes);
    }

    /// Makes sure that the next `bytes` may be written, even if the work was underestimated.
    pub(crate) fn cover(&mut self, bytes: u64) -> Result<(), NoSpace> {
        self.resize(self.bytes.max(bytes))
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.spend(self.bytes);
    }
}

#[cfg(test)]
mod tests {
    use tidelog_types::{PartitionId, TopicId};

    use super::*;

    fn group(partition: u32) -> RaftGroupId {
        RaftGroupId::new(TopicId(1 << 100), PartitionId(partition))
    }

    fn with_free(free: u64) -> Arc<SpaceBudget> {
        let budget = SpaceBudget::new(1_000);
        budget.begin_measurement()(free);
        budget
    }

    #[test]
    fn work_that_does_not_fit_waits_until_the_space_is_measured_as_free() {
        let budget = with_free(2_000);
        let (mut first, mut second) =
            (budget.open(group(0), Work::Copy), budget.open(group(1), Work::Move));
        first.resize(600).unwrap();
        let refusal = second.resize(600).unwrap_err();
        assert_eq!((refusal.available, refusal.needs_freed(600)), (400, false));
        let measured = budget.begin_measurement();
        drop(first);
        measured(2_000);
        assert!(second.resize(600).is_err(), "the measurement may have missed the writes");
        assert_eq!(budget.waiting().len(), 1);

        budget.begin_measurement()(2_000);
        second.resize(600).unwrap();
        assert_eq!(budget.waiting(), []);
    }

    #[test]
    fn a_copy_stops_when_producers_have_taken_its_space() {
        let budget = with_free(2_000);
        let mut copy = budget.open(group(0), Work::Copy);
        copy.resize(600).unwrap();
        budget.begin_measurement()(999);
        assert!(copy.cover(100).is_err());
    }

    #[test]
    fn only_compaction_and_internal_raft_groups_use_the_space_below_the_minimum() {
        let budget = with_free(800);
        assert!(budget.open(group(0), Work::Repair).resize(1).is_err());
        assert!(budget.open(RaftGroupId::METADATA, Work::Repair).resize(700).is_ok());
        assert!(budget.open(group(0), Work::Compaction).resize(401).is_err());
        assert!(budget.open(group(0), Work::Compaction).resize(380).is_ok());
    }
}
