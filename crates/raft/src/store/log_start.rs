//! Where a partition's local log must start, and what the replica may delete.
//!
//! A directory cannot say where its log should start: a lost first segment looks like retention. So
//! the replica compares it with the replicated log start offset. A follower also learns that offset
//! from its leader's requests. It can then judge a log that it has not applied yet, and a full follower
//! can free space without receiving the trim.
//!
//! A snapshot also deletes records: it replaces a follower's log. While the archive is damaged, that log
//! may be the last good copy, so the leader holds the snapshot back.

use std::collections::BTreeSet;
use std::sync::Mutex;

use tidelog_state::archive::Damage;
use tidelog_state::partition::Machine;
use tidelog_types::sync::MutexExt;
use tidelog_types::{BrokerId, Offset, Term, canary};

/// The committed start of a partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Bounds {
    /// The log start offset.
    pub(crate) offset: Offset,
    /// The first offset that every replica must have on its disk. The archive has those between.
    pub(crate) required: Offset,
}

impl Bounds {
    /// Fails if a log or a snapshot that starts at `first` lacks required records.
    pub(crate) fn check(self, first: Offset) -> Result<(), Missing> {
        // This check would hide `SnapshotWithoutRecords`: the replica would restore the records.
        let is_skipped = canary!(LogStartTrusted) || canary!(SnapshotWithoutRecords);
        if first <= self.required || is_skipped {
            return Ok(());
        }
        Err(Missing { start: self.required, end: first })
    }

    fn max(self, other: Self) -> Self {
        Self { offset: self.offset.max(other.offset), required: self.required.max(other.required) }
    }
}

/// The offsets that a log lacks before its first segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the records at offsets {start} to {} are missing", end.0 - 1)]
pub(crate) struct Missing {
    pub(crate) start: Offset,
    pub(crate) end: Offset,
}

/// What one replica knows about the start of its partition. Other Raft groups have no bounds.
#[derive(Debug, Default)]
pub(crate) struct LogStart(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    applied: Option<Bounds>,
    applied_term: Term,
    /// What the leader of `told_term` has reported. A later term discards it, because an unsafe recovery
    /// can undo a trim.
    told: Option<Bounds>,
    told_term: Term,
    is_discarding: bool,
    hold: Option<Box<Hold>>,
}

/// Damage in the archive, for which snapshots wait.
#[derive(Debug)]
struct Hold {
    damage: Damage,
    /// The followers whose logs may be replaced nevertheless.
    released: BTreeSet<BrokerId>,
}

impl State {
    fn told(&self) -> Option<Bounds> {
        self.told.filter(|_| self.told_term >= self.applied_term)
    }
}

impl LogStart {
    pub(crate) fn publish(&self, machine: &Machine) {
        let offset = machine.log_start();
        let mut state = self.0.locked();
        state.applied =
            Some(Bounds { offset, required: offset.max(machine.archive().evictable_end) });
        state.applied_term = machine.applied().unwrap_or_default().term;
        let archive = machine.archive();
        if archive.damage.is_empty() || !archive.damage.overlaps(offset..archive.evictable_end) {
            state.hold = None;
        } else if state.hold.as_ref().is_none_or(|hold| hold.damage != archive.damage) {
            state.hold = Some(Box::new(Hold { damage: archive.damage, released: BTreeSet::new() }));
        }
    }

    /// Whether the leader of `term` must not replace the log of `follower`. Until the leader has applied
    /// an entry of that term, it may need the follower to commit one.
    pub(crate) fn holds_snapshot(&self, term: Term, follower: BrokerId) -> bool {
        let state = self.0.locked();
        state.applied_term == term
            && state.hold.as_ref().is_some_and(|hold| !hold.released.contains(&follower))
    }

    /// The damage for which snapshots wait.
    pub(crate) fn held_for(&self) -> Option<Damage> {
        self.0.locked().hold.as_ref().map(|hold| hold.damage)
    }

    /// Lets exactly `followers` get a snapshot, until the damage is no longer `damage`.
    pub(crate) fn release(&self, damage: &Damage, followers: BTreeSet<BrokerId>) {
        if let Some(hold) = self.0.locked().hold.as_mut().filter(|hold| hold.damage == *damage) {
            hold.released = followers;
        }
    }

    /// Records a request from the leader of `term`.
    pub(crate) fn learn(&self, term: Term, bounds: Option<Bounds>) {
        let mut state = self.0.locked();
        if term > state.told_term {
            (state.told, state.told_term) = (bounds, term);
        } else if let Some(bounds) = bounds.filter(|_| term == state.told_term) {
            state.told = Some(bounds.max(state.told.unwrap_or_default()));
        }
    }

    /// The bounds that this replica may report as the leader of `term`. Until it has applied an entry
    /// of that term, it may not know every committed trim.
    pub(crate) fn as_leader(&self, term: Term) -> Option<Bounds> {
        let state = self.0.locked();
        state.applied.filter(|_| state.applied_term == term)
    }

    /// The highest bounds that are known to be committed.
    pub(crate) fn known(&self) -> Option<Bounds> {
        let state = self.0.locked();
        Some(state.applied?.max(state.told().unwrap_or_default()))
    }

    /// Whether the current leader has reported its bounds.
    pub(crate) fn is_told(&self) -> bool {
        self.0.locked().told().is_some()
    }

    /// The offset below which records may be deleted, whatever the state machine has applied.
    pub(crate) fn deletable_end(&self) -> Offset {
        let state = self.0.locked();
        if state.is_discarding { Offset(u64::MAX) } else { state.told().unwrap_or_default().offset }
    }

    /// Lets the replica delete all closed segments, to make room for a copy that replaces them.
    pub(crate) fn set_discarding(&self, is_discarding: bool) {
        self.0.locked().is_discarding = is_discarding;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(offset: u64) -> Option<Bounds> {
        Some(Bounds { offset: Offset(offset), required: Offset(offset) })
    }

    #[test]
    fn a_follower_keeps_the_highest_start_of_its_current_leader() {
        let start = LogStart::default();
        start.publish(&Machine::new());
        for (term, told, deletable) in
            [(2, at(50), 50), (2, at(40), 50), (2, None, 50), (1, at(90), 50), (3, None, 0)]
        {
            start.learn(Term(term), told);
            assert_eq!(start.deletable_end(), Offset(deletable), "after {told:?} in term {term}");
            assert_eq!(start.known(), at(deletable));
        }
    }

    #[test]
    fn a_log_may_start_before_the_required_offset_but_not_after_it() {
        let bounds = Bounds { offset: Offset(10), required: Offset(30) };
        assert_eq!(bounds.check(Offset(30)), Ok(()));
        assert_eq!(
            bounds.check(Offset(35)).unwrap_err().to_string(),
            "the records at offsets 30 to 34 are missing"
        );
    }
}
