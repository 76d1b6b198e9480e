//! A partition's compaction goal: the replicated offsets up to which its replicas compact their
//! logs and remove tombstones.
//!
//! The leader advances the goal, and each replica compacts its own log up to it in the background.
//!
//! A tombstone can be removed only after every replica has removed the earlier records with its
//! key. Otherwise a replica that still has the old value, or copies it from another replica, would
//! bring the deleted key back. So the leader first checks that all replicas have compacted up to
//! some offset. The log below that offset is then called *mature*. Its tombstones can be removed
//! `delete.retention.ms` later.

use std::time::Duration;

use tidelog_types::{Offset, Timestamp};

/// The offsets up to which the replicas should compact their logs and remove tombstones.
///
/// Invariant: `tombstones_to <= mature.offset <= to <= high watermark`, and none of them decreases.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Compaction {
    /// Below this offset, only the latest record of each key is kept.
    pub to: Offset,
    /// Below this offset, tombstones are removed too.
    pub tombstones_to: Offset,
    /// The prefix of the log that all replicas have compacted, while its tombstones wait for
    /// `delete.retention.ms` to pass. `None` if no tombstones are waiting.
    pub mature: Option<Mature>,
}

/// A prefix of the log that all replicas have compacted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Mature {
    /// The exclusive end of the prefix.
    pub offset: Offset,
    /// When the leader recorded that all replicas had compacted it.
    pub since: Timestamp,
}

/// A topic's compaction settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CompactionPolicy {
    /// `min.cleanable.dirty.ratio` in thousandths: the fraction of the log that must be uncompacted
    /// before compaction runs again.
    pub dirty_permille_min: u16,
    /// `min.compaction.lag.ms`: records younger than this are not compacted.
    pub lag_min: Duration,
    /// `max.compaction.lag.ms`: records older than this are compacted regardless of the dirty
    /// ratio.
    pub lag_max: Option<Duration>,
    /// `delete.retention.ms`: how long a tombstone is kept after all replicas have compacted past
    /// it.
    pub delete_retention: Duration,
}

/// The facts about a closed segment that determine when compaction is due.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Closed {
    /// The offset after the segment's last record.
    pub end: Offset,
    /// The size of the segment.
    pub bytes: u64,
    /// The latest append time in this segment or any earlier one.
    pub append_time: Timestamp,
}

impl Compaction {
    /// The new offset to compact up to, if compaction is due at `now`. `closed` lists the closed
    /// segments, oldest first.
    #[must_use]
    pub fn due(
        &self,
        policy: &CompactionPolicy,
        now: Timestamp,
        closed: &[Closed],
    ) -> Option<Offset> {
        let settled = before(now, policy.lag_min);
        // If `min.compaction.lag.ms` is 0, ignore the segments' append times. They can be far in
        // the future if a leader's clock once jumped ahead, and would then block compaction.
        let is_settled =
            |segment: &&Closed| policy.lag_min.is_zero() || segment.append_time <= settled;
        let count = closed.iter().take_while(is_settled).count();
        let closed = &closed[..count];
        let to = closed.last()?.end;
        let clean = closed.partition_point(|segment| segment.end <= self.to);
        let (clean, dirty) = closed.split_at(clean);
        if to <= self.to {
            return None;
        }
        let bytes = |segments: &[Closed]| -> u128 {
            segments.iter().map(|segment| u128::from(segment.bytes)).sum()
        };
        let (clean_bytes, dirty_bytes) = (bytes(clean), bytes(dirty));
        let enough = dirty_bytes * 1000
            >= (clean_bytes + dirty_bytes) * u128::from(policy.dirty_permille_min);
        // Estimate the age of the oldest uncompacted record: it was appended no earlier than the
        // last record of the compacted segments.
        let oldest = clean.last().map_or(Timestamp(0), |segment| segment.append_time);
        let late = policy.lag_max.is_some_and(|lag| oldest <= before(now, lag));
        (enough || late).then_some(to)
    }

    /// The offset up to which tombstones can be removed, if their retention has passed at `now`.
    #[must_use]
    pub fn tombstones_due(&self, policy: &CompactionPolicy, now: Timestamp) -> Option<Offset> {
        let mature = self.mature?;
        (mature.since <= before(now, policy.delete_retention)).then_some(mature.offset)
    }

    /// The offset up to which all replicas must compact before `delete.retention.ms` can start for
    /// more tombstones. `None` while earlier tombstones are still waiting for that time to pass, or
    /// if tombstones are already being removed from the whole compacted range.
    #[must_use]
    pub fn to_mature(&self) -> Option<Offset> {
        (self.mature.is_none() && self.to > self.tombstones_to).then_some(self.to)
    }

    pub(super) fn apply(&mut self, goal: Goal, high_watermark: Offset, append_time: Timestamp) {
        self.to = goal.to.clamp(self.to, high_watermark);
        if let Some(mature) = self.mature
            && goal.tombstones_to >= mature.offset
        {
            self.tombstones_to = mature.offset;
            self.mature = None;
        }
        let offset = goal.mature_to.min(self.to);
        if self.mature.is_none() && offset > self.tombstones_to {
            self.mature = Some(Mature { offset, since: append_time });
        }
        assert!(
            self.is_consistent(high_watermark),
            "compaction offsets are out of order: {self:?}"
        );
    }

    /// Checks the invariant `tombstones_to <= mature.offset <= to <= high_watermark`.
    pub(super) fn is_consistent(&self, high_watermark: Offset) -> bool {
        let mature = self.mature.map_or(self.to, |mature| mature.offset);
        [self.tombstones_to, mature, self.to, high_watermark].is_sorted()
    }
}

/// The offsets to which a compaction command advances the partition's compaction state. An offset
/// below the current one has no effect.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Goal {
    /// Compact up to this offset, or up to the high watermark if that is lower.
    pub to: Offset,
    /// All replicas have compacted up to this offset.
    pub mature_to: Offset,
    /// Allows tombstones to be removed below this offset. It has an effect only if it covers the
    /// whole prefix that all replicas have compacted, [`Compaction::mature`].
    pub tombstones_to: Offset,
}

fn before(now: Timestamp, span: Duration) -> Timestamp {
    Timestamp(now.0.saturating_sub(i64::try_from(span.as_millis()).unwrap_or(i64::MAX)))
}

#[cfg(test)]
mod tests {
    use super::*;

    const POLICY: CompactionPolicy = CompactionPolicy {
        dirty_permille_min: 500,
        lag_min: Duration::ZERO,
        lag_max: None,
        delete_retention: Duration::from_millis(1_000),
    };

    fn segments(ends: &[(u64, u64, i64)]) -> Vec<Closed> {
        let closed = |(end, bytes, time): &(u64, u64, i64)| Closed {
            end: Offset(*end),
            bytes: *bytes,
            append_time: Timestamp(*time),
        };
        ends.iter().map(closed).collect()
    }

    fn at(to: u64) -> Compaction {
        Compaction { to: Offset(to), ..Compaction::default() }
    }

    #[test]
    fn a_log_is_compacted_once_enough_of_it_is_new() {
        let closed = segments(&[(10, 600, 100), (20, 500, 200), (30, 100, 300)]);
        let due = |to, policy| at(to).due(&policy, Timestamp(10_000), &closed);
        assert_eq!(due(0, POLICY), Some(Offset(30)));
        assert_eq!(due(10, POLICY), Some(Offset(30)), "600 of 1200 bytes are half");
        assert_eq!(due(20, POLICY), None, "100 of 1200 bytes are not");
        assert_eq!(due(30, POLICY), None, "nothing is new");
        let eager = CompactionPolicy { dirty_permille_min: 0, ..POLICY };
        assert_eq!(due(20, eager), Some(Offset(30)));
        assert_eq!(due(30, eager), None);
        assert_eq!(at(0).due(&POLICY, Timestamp(150), &closed), Some(Offset(30)), "no min lag");
        assert_eq!(at(0).due(&POLICY, Timestamp(10_000), &[]), None);
    }

    #[test]
    fn the_min_and_max_compaction_lags_are_honoured() {
        let closed = segments(&[(10, 600, 100), (20, 500, 200), (30, 100, 300)]);
        let patient = CompactionPolicy { lag_min: Duration::from_millis(50), ..POLICY };
        assert_eq!(at(0).due(&patient, Timestamp(260), &closed), Some(Offset(20)));
        let late = CompactionPolicy { lag_max: Some(Duration::from_millis(100)), ..POLICY };
        assert_eq!(at(20).due(&late, Timestamp(299), &closed), None);
        assert_eq!(at(20).due(&late, Timestamp(300), &closed), Some(Offset(30)));
    }

    #[test]
    fn tombstones_go_once_all_replicas_were_compacted_for_long_enough() {
        let mut state = at(0);
        let end = Offset(100);
        state.apply(Goal { to: Offset(40), ..Goal::default() }, end, Timestamp(1));
        assert_eq!(state.to_mature(), Some(Offset(40)));
        assert_eq!(state.tombstones_due(&POLICY, Timestamp(1 << 40)), None, "not mature yet");
        state.apply(Goal { mature_to: Offset(40), ..Goal::default() }, end, Timestamp(50));
        assert_eq!(state.to_mature(), None, "only one range waits at a time");
        // Raising the goal does not restart the retention of the waiting tombstones.
        state.apply(
            Goal { to: Offset(60), mature_to: Offset(60), ..Goal::default() },
            end,
            Timestamp(90),
        );
        assert_eq!(state.mature, Some(Mature { offset: Offset(40), since: Timestamp(50) }));
        assert_eq!(state.tombstones_due(&POLICY, Timestamp(1_049)), None);
        assert_eq!(state.tombstones_due(&POLICY, Timestamp(1_050)), Some(Offset(40)));
        let early = Goal { tombstones_to: Offset(39), ..Goal::default() };
        state.apply(early, end, Timestamp(1_050));
        assert_eq!(state.tombstones_to, Offset(0), "39 is below the mature offset");
        state.apply(Goal { tombstones_to: Offset(40), ..Goal::default() }, end, Timestamp(1_051));
        assert_eq!((state.tombstones_to, state.mature), (Offset(40), None));
        assert_eq!(state.to_mature(), Some(Offset(60)));
    }

    #[test]
    fn a_goal_stays_within_what_is_committed_and_never_moves_back() {
        let mut state = at(10);
        state.apply(
            Goal { to: Offset(500), mature_to: Offset(500), ..Goal::default() },
            Offset(90),
            Timestamp(5),
        );
        assert_eq!(state.to, Offset(90));
        assert_eq!(state.mature.map(|mature| mature.offset), Some(Offset(90)));
        state.apply(Goal { to: Offset(3), ..Goal::default() }, Offset(95), Timestamp(6));
        assert_eq!(state.to, Offset(90));
    }
}
