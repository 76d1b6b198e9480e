//! Stops retention from deleting recent records when the leader's clock jumps forward.

use tidelog_types::Timestamp;

/// How far the clock may advance between two retention checks and still be trusted: 1 hour. A lower
/// limit delays retention after a long idle period, and a higher one lets a wrong clock delete more
/// records.
pub const CLOCK_STEP_MS_MAX: i64 = 60 * 60 * 1_000;

/// The error for a leader's clock that has jumped too far forward since the last retention check.
///
/// The check compares the clock with a reference time, which is the last trusted clock reading.
/// Each failed check moves the reference time forward by [`CLOCK_STEP_MS_MAX`], or by a thousandth
/// of the jump if that is more. If the clock was right after all, the reference time eventually
/// catches up and retention resumes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, derive_more::Display)]
#[display("the clock jumped {ahead_ms} ms forward; the limit is {CLOCK_STEP_MS_MAX} ms")]
pub struct ClockJump {
    /// How far the clock is ahead of the last trusted time.
    pub ahead_ms: i64,
}

impl std::error::Error for ClockJump {}

/// Detects forward clock jumps by comparing each reading with the previous one.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct TimeGuard {
    /// The last trusted time. Zero until the first check of a partition that has entries.
    reference: Timestamp,
}

impl TimeGuard {
    /// Checks that the clock reading `now` is safe to use for retention. The first call has no
    /// previous reading to compare with, so it uses `earlier`, which must not be far ahead of the
    /// real time. Don't pass the append time of the last log entry: the clock may already have
    /// jumped when that entry was appended.
    pub(super) fn admit(&mut self, now: Timestamp, earlier: Timestamp) -> Result<(), ClockJump> {
        const NONE: Timestamp = Timestamp(0);
        if self.reference == NONE {
            self.reference = earlier;
        }
        // There is no trusted time to compare with if the partition is empty. Accept any time then,
        // because retention has no records to delete.
        let is_empty = self.reference == NONE;
        let ahead_ms = now.0.saturating_sub(self.reference.0);
        if is_empty || ahead_ms <= CLOCK_STEP_MS_MAX {
            // Update the reference time even if the clock went back. Otherwise the reference would
            // stay in the future after a fast clock is corrected, and hide the next forward jump.
            self.reference = if is_empty { NONE } else { now };
            return Ok(());
        }
        self.reference.0 += CLOCK_STEP_MS_MAX.max(ahead_ms / 1_000);
        Err(ClockJump { ahead_ms })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl TimeGuard {
        fn since(reference: Timestamp) -> Self {
            Self { reference }
        }
    }

    #[test]
    fn a_jump_is_rejected_and_the_gap_closes_step_by_step() {
        let mut guard = TimeGuard::since(Timestamp(1));
        let mut admit = |at: i64| guard.admit(Timestamp(at), Timestamp(1));
        assert_eq!(admit(CLOCK_STEP_MS_MAX), Ok(()));
        let jump = CLOCK_STEP_MS_MAX * 4 + 1;
        let ahead = |steps: i64| Err(ClockJump { ahead_ms: CLOCK_STEP_MS_MAX * steps + 1 });
        assert_eq!(admit(jump), ahead(3));
        assert_eq!(admit(jump), ahead(2));
        assert_eq!(admit(jump), ahead(1));
        assert_eq!(admit(jump), Ok(()));
    }

    /// This happens if a machine boots at the Unix epoch and NTP sets its clock later.
    #[test]
    fn a_gap_of_decades_closes_within_a_day() {
        let today = CLOCK_STEP_MS_MAX * 24 * 365 * 56;
        let mut guard = TimeGuard::since(Timestamp(1));
        let checks = (0..).take_while(|_| guard.admit(Timestamp(today), Timestamp(1)).is_err());
        assert!(checks.count() < 24 * 60 * 6);
    }

    #[test]
    fn a_partition_that_was_empty_is_compared_with_its_first_append() {
        let today = CLOCK_STEP_MS_MAX * 24 * 365 * 56;
        let mut guard = TimeGuard::default();
        assert_eq!(guard.admit(Timestamp(today), Timestamp(0)), Ok(()), "there is nothing to trim");
        let append_time = Timestamp(today + 5);
        assert!(guard.admit(Timestamp(today + CLOCK_STEP_MS_MAX * 2), append_time).is_err());
        let mut guard = TimeGuard::default();
        assert_eq!(guard.admit(Timestamp(today + 10), append_time), Ok(()));
    }

    #[test]
    fn a_clock_set_back_is_the_new_reference() {
        let mut guard = TimeGuard::since(Timestamp(CLOCK_STEP_MS_MAX * 10));
        let append_time = Timestamp(CLOCK_STEP_MS_MAX * 10);
        assert_eq!(guard.admit(Timestamp(1), append_time), Ok(()));
        assert!(guard.admit(append_time, append_time).is_err());
    }
}
