//! Counts how long a group has been abandoned, so that its offsets can expire.
//!
//! The count never uses a wall clock, because one that jumps ahead would delete offsets early. The
//! coordinator's leader measures intervals with its monotonic clock, and adds each to the count
//! with a command. The next leader continues from the count, so a failover loses only the interval
//! in progress, and can only delay the expiry.
//!
//! Each command names the [`Idle::mark`] at which its interval began. A join or a commit removes
//! the mark, so a command that was overtaken, or is repeated, has no effect.

use std::time::Duration;

use tidelog_types::LogIndex;

use super::Group;

/// How long a group has had no members, commits or transactions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Idle {
    /// The index of the log entry that last updated `time`.
    pub mark: LogIndex,
    /// The time that had been counted at that entry.
    pub time: Duration,
}

stored! {
    struct Idle { mark, time };
}

impl Group {
    /// How long the group has been abandoned. `None` if the leader has not started to count.
    #[must_use]
    pub const fn idle(&self) -> Option<Idle> {
        self.idle
    }

    /// Whether the group has neither members nor offsets in an open transaction.
    #[must_use]
    pub fn is_abandoned(&self) -> bool {
        self.member_count() == 0 && self.staged.is_empty()
    }

    /// Starts the count, or adds an interval that began at the mark `since`. Returns whether it did.
    pub(super) fn count_idle(
        &mut self,
        since: Option<LogIndex>,
        interval: Duration,
        mark: LogIndex,
    ) -> bool {
        if self.is_unused() || !self.is_abandoned() || self.idle.map(|idle| idle.mark) != since {
            return false;
        }
        let time = self.idle.map_or(Duration::ZERO, |idle| idle.time.saturating_add(interval));
        // Truncate the time to milliseconds, so that it survives a snapshot unchanged.
        self.idle = Some(Idle { mark, time: Duration::from_millis(millis(time)) });
        true
    }

    /// Empties the group, which deletes it, unless it was used after `mark`. Returns whether it did.
    pub(super) fn expire_offsets(&mut self, mark: LogIndex) -> bool {
        if self.idle.is_none_or(|idle| idle.mark != mark) {
            return false;
        }
        assert!(self.is_abandoned(), "a join or a commit removes the mark");
        *self = Self::at(self.epoch);
        true
    }
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
