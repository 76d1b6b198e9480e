//! Rolling the active segment before it is full. A requested roll happens at the next append.

use std::sync::atomic::Ordering;
use std::time::Duration;

use tidelog_types::{Offset, Timestamp};

use super::state::State;
use super::{Log, lock};
use crate::disk;
use crate::error::Error;
use crate::segment::Head;

impl Log {
    /// Sets the segment size limit. It applies from the next append, including to the active
    /// segment.
    pub fn set_segment_bytes(&self, bytes: u64) {
        self.segment_bytes.store(bytes, Ordering::Relaxed);
    }

    /// Requests a roll of the active segment if `met`, the error from a read, shows that the
    /// segment is unreadable. The roll closes the segment, and only closed segments can be
    /// repaired.
    pub fn close_unreadable(&self, met: &Error) {
        let Error::Io { path, source, .. } = met else { return };
        let is_last = *path == self.state().last().path;
        if disk::is_unreadable(source) && is_last {
            self.close_last();
        }
    }

    /// Requests a roll, unless the active segment is empty.
    pub fn close_last(&self) {
        let mut state = self.state();
        state.rolls |= state.may_roll();
    }

    /// Checks without I/O whether the active segment might be older than `age`. If it returns
    /// `false`, there is no need to call [`Log::roll_after`].
    #[must_use]
    pub fn may_roll_after(&self, age: Duration, now: Timestamp) -> bool {
        let state = self.state();
        // The header has the time of the record before the segment. That can overstate the segment's
        // age, but never understates it.
        let known = *lock(&state.last().first_record);
        let since = known.unwrap_or(state.last().head.log_tail.append_time);
        state.holds_records() && state.may_roll() && since <= oldest(age, now)
    }

    /// Requests a roll if the active segment's first record was appended more than `age` before
    /// `now` (Kafka's `segment.ms`). No-ops and membership changes don't count, because they have
    /// no time of their own. May block.
    ///
    /// # Errors
    /// That record's entry is corrupt or cannot be read.
    pub fn roll_after(&self, age: Duration, now: Timestamp) -> Result<(), Error> {
        if !self.may_roll_after(age, now) {
            return Ok(());
        }
        let first = self.state().last().base_offset();
        let Some(time) = self.append_time_at(first, Offset(u64::MAX))? else { return Ok(()) };
        let mut state = self.state();
        // If the log was rolled or truncated in the meantime, leave the decision to the next call.
        if state.last().base_offset() == first && state.may_roll() {
            *lock(&state.last().first_record) = Some(time);
            state.rolls = time <= oldest(age, now);
        }
        Ok(())
    }

    /// Requests a roll if the active segment has records and all of them are older than `age` at
    /// `now`. Does no I/O.
    ///
    /// Returns `true` if the segment has expired and its roll had already been requested. A roll
    /// happens only at the next append, so the leader should then append an entry. Waiting for a
    /// second call gives the other replicas time to request the same roll.
    pub fn roll_expired(&self, age: Duration, now: Timestamp) -> bool {
        let mut state = self.state();
        let is_expired = state.log_tail.append_time < oldest(age, now) && state.planned.is_empty();
        if !state.holds_records() || !is_expired {
            return false;
        }
        std::mem::replace(&mut state.rolls, true)
    }

    /// Requests a roll if the active segment starts below offset `to`, so that compaction can reach
    /// those records.
    pub fn roll_below(&self, to: Offset) {
        let mut state = self.state();
        if state.last().base_offset() < to && state.may_roll() {
            state.rolls = true;
        }
    }
}

impl State {
    fn holds_records(&self) -> bool {
        self.last().base_offset() < self.written.next_offset
    }

    /// Whether the active segment has entries and no roll is pending yet.
    fn may_roll(&self) -> bool {
        !self.rolls && self.planned.is_empty() && self.last().end() > Head::BYTES as u64
    }
}

fn oldest(age: Duration, now: Timestamp) -> Timestamp {
    Timestamp(now.0.saturating_sub(i64::try_from(age.as_millis()).unwrap_or(i64::MAX)))
}
