//! The clock by which a leader expires idle producers. It ignores short-lived forward jumps, which
//! would expire active producers and lose their deduplication state.

use std::time::Duration;

use tidelog_state::partition::PRODUCER_KEPT_MS_MIN;
use tidelog_types::Timestamp;
use tokio::time::Instant;

/// Tells a second jump of the wall clock from drift. After one forward jump, the clock must gain
/// more than this many further milliseconds to count as having jumped again.
const JUMP_MS_MIN: i64 = 1_000;

/// A clock that follows the wall clock, but is slow to accept a forward jump. It ignores the jump
/// for `PRODUCER_KEPT_MS_MIN`, the minimum time for which an idle producer's state is kept. After
/// that time, any producer that has been idle since before the jump can safely be expired.
#[derive(Debug, Default)]
pub(super) struct SteadyClock {
    /// The baseline for detecting a jump: the wall clock should show this reading plus the time
    /// elapsed since. The baseline is not replaced at every reading, because rounding errors would
    /// then accumulate.
    since: Option<Reading>,
    /// The first reading after the latest jump.
    jumped: Option<Reading>,
}

/// A wall-clock reading, and when it was taken.
#[derive(Clone, Copy, Debug)]
struct Reading {
    time: Timestamp,
    at: Instant,
}

impl Reading {
    fn new(time: Timestamp) -> Self {
        Self { time, at: Instant::now() }
    }

    /// Predicts the wall clock, assuming that it has not jumped since this reading.
    fn now(self) -> Timestamp {
        let passed = i64::try_from(self.at.elapsed().as_millis()).unwrap_or(i64::MAX);
        Timestamp(self.time.0.saturating_add(passed))
    }
}

impl SteadyClock {
    /// Returns the wall-clock reading `now`, minus any forward jump that has not lasted long enough
    /// to be accepted.
    pub(super) fn read(&mut self, now: Timestamp) -> Timestamp {
        let since = *self.since.get_or_insert_with(|| Reading::new(now));
        if now <= since.now() {
            self.jumped = None;
            return now;
        }
        let same = self.jumped.filter(|jumped| now.0 <= jumped.now().0.saturating_add(JUMP_MS_MIN));
        let jumped = *self.jumped.insert(same.unwrap_or_else(|| Reading::new(now)));
        if jumped.at.elapsed() < Duration::from_millis(PRODUCER_KEPT_MS_MIN as u64) {
            return since.now();
        }
        (self.since, self.jumped) = (Some(jumped), None);
        now.min(jumped.now())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_steady_clock_ignores_a_brief_forward_jump() {
        let mut steady = SteadyClock::default();
        assert_eq!(steady.read(Timestamp(1_000)), Timestamp(1_000));
        tokio::time::advance(Duration::from_millis(50)).await;
        assert_eq!(steady.read(Timestamp(1_050)), Timestamp(1_050));
        tokio::time::advance(Duration::from_millis(50)).await;
        assert_eq!(steady.read(Timestamp(700_100)), Timestamp(1_100), "the jump is ignored");
        tokio::time::advance(Duration::from_millis(50)).await;
        assert_eq!(steady.read(Timestamp(1_150)), Timestamp(1_150), "the clock is correct again");
        assert_eq!(steady.read(Timestamp(150)), Timestamp(150), "a backward jump is accepted");
    }

    #[tokio::test(start_paused = true)]
    async fn a_steady_clock_accepts_a_lasting_jump() {
        const KEPT: Duration = Duration::from_millis(PRODUCER_KEPT_MS_MIN as u64);
        const HOUR: i64 = 60 * 60 * 1_000;
        let (mut steady, begun) = (SteadyClock::default(), Instant::now());
        let passed = || begun.elapsed().as_millis() as i64;
        let mut read = |ahead: i64| steady.read(Timestamp(passed() + ahead)).0 - passed();
        assert_eq!((read(0), read(HOUR)), (0, 0));
        tokio::time::advance(KEPT / 2).await;
        assert_eq!(read(2 * HOUR), 0, "a second jump restarts the wait");
        tokio::time::advance(KEPT / 2).await;
        assert_eq!(read(2 * HOUR), 0);
        tokio::time::advance(KEPT / 2).await;
        assert_eq!((read(2 * HOUR), read(3 * HOUR)), (2 * HOUR, 2 * HOUR));
    }

    #[tokio::test(start_paused = true)]
    async fn frequent_reads_do_not_slow_a_steady_clock() {
        let (mut steady, begun) = (SteadyClock::default(), Instant::now());
        for _ in 0..10_000 {
            let now = Timestamp(begun.elapsed().as_millis() as i64);
            assert_eq!(steady.read(now), now);
            tokio::time::advance(Duration::from_micros(700)).await;
        }
    }
}
