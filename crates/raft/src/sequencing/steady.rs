//! The time by which a leader forgets producers.

use std::time::Duration;

use tidelog_state::partition::PRODUCER_KEPT_MS_MIN;
use tidelog_types::Timestamp;
use tokio::time::Instant;

/// A clock that is so much further ahead than before has leapt again; one that is less so only runs fast.
const LEAP_MS_MIN: i64 = 1_000;

/// A clock that follows another one, but its leaps only once they have lasted for so long that who was silent before them
/// may be forgotten.
#[derive(Debug, Default)]
pub(super) struct Steady {
    /// All looks are measured from there, for what is rounded off between two would add up.
    since: Option<Look>,
    /// The first look after the last leap.
    leapt: Option<Look>,
}

/// What a clock showed, and when.
#[derive(Clone, Copy, Debug)]
struct Look {
    time: Timestamp,
    at: Instant,
}

impl Look {
    fn at_once(time: Timestamp) -> Self {
        Self { time, at: Instant::now() }
    }

    /// What the clock shows now, if it has not leapt.
    fn now(self) -> Timestamp {
        let passed = i64::try_from(self.at.elapsed().as_millis()).unwrap_or(i64::MAX);
        Timestamp(self.time.0.saturating_add(passed))
    }
}

impl Steady {
    /// The time when the clock shows `now`.
    pub(super) fn look(&mut self, now: Timestamp) -> Timestamp {
        let since = *self.since.get_or_insert_with(|| Look::at_once(now));
        if now <= since.now() {
            self.leapt = None;
            return now;
        }
        let same = self.leapt.filter(|leapt| now.0 <= leapt.now().0.saturating_add(LEAP_MS_MIN));
        let leapt = *self.leapt.insert(same.unwrap_or_else(|| Look::at_once(now)));
        if leapt.at.elapsed() < Duration::from_millis(PRODUCER_KEPT_MS_MIN as u64) {
            return since.now();
        }
        (self.since, self.leapt) = (Some(leapt), None);
        now.min(leapt.now())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_steady_clock_leaves_leaps_out_and_takes_them_back() {
        let mut steady = Steady::default();
        assert_eq!(steady.look(Timestamp(1_000)), Timestamp(1_000));
        tokio::time::advance(Duration::from_millis(50)).await;
        assert_eq!(steady.look(Timestamp(1_050)), Timestamp(1_050));
        tokio::time::advance(Duration::from_millis(50)).await;
        assert_eq!(steady.look(Timestamp(700_100)), Timestamp(1_100), "it has leapt");
        tokio::time::advance(Duration::from_millis(50)).await;
        assert_eq!(steady.look(Timestamp(1_150)), Timestamp(1_150), "and is right again");
        assert_eq!(steady.look(Timestamp(150)), Timestamp(150), "or behind");
    }

    #[tokio::test(start_paused = true)]
    async fn a_steady_clock_believes_a_leap_that_lasts() {
        const KEPT: Duration = Duration::from_millis(PRODUCER_KEPT_MS_MIN as u64);
        const HOUR: i64 = 60 * 60 * 1_000;
        let (mut steady, begun) = (Steady::default(), Instant::now());
        let passed = || begun.elapsed().as_millis() as i64;
        let mut look = |ahead: i64| steady.look(Timestamp(passed() + ahead)).0 - passed();
        assert_eq!((look(0), look(HOUR)), (0, 0));
        tokio::time::advance(KEPT / 2).await;
        assert_eq!(look(2 * HOUR), 0, "it has leapt again");
        tokio::time::advance(KEPT / 2).await;
        assert_eq!(look(2 * HOUR), 0);
        tokio::time::advance(KEPT / 2).await;
        assert_eq!((look(2 * HOUR), look(3 * HOUR)), (2 * HOUR, 2 * HOUR));
    }

    #[tokio::test(start_paused = true)]
    async fn a_steady_clock_keeps_up_however_often_it_is_looked_at() {
        let (mut steady, begun) = (Steady::default(), Instant::now());
        for _ in 0..10_000 {
            let now = Timestamp(begun.elapsed().as_millis() as i64);
            assert_eq!(steady.look(now), now);
            tokio::time::advance(Duration::from_micros(700)).await;
        }
    }
}
