//! Timer coalescing for a node's periodic tasks.

use std::time::Duration;

use tokio::time::{Instant, Sleep, sleep_until};

/// Makes periodic tasks wake at the same moment, because waking the process costs more than running
/// most of these tasks. All timers share one start time, and each fires at multiples of its own
/// period after that time.
#[derive(Clone, Copy, Debug)]
pub struct Ticker {
    origin: Instant,
}

impl Ticker {
    pub(crate) fn from_now() -> Self {
        Self { origin: Instant::now() }
    }

    /// The first multiple of `period` that is later than `at`.
    pub(crate) fn after(self, at: Instant, period: Duration) -> Instant {
        let over = at.duration_since(self.origin).as_nanos().checked_rem(period.as_nanos());
        at + period - Duration::from_nanos(over.unwrap_or_default() as u64)
    }

    /// Completes at the next multiple of `period`, which may be much sooner than a full period.
    pub fn tick(self, period: Duration) -> Sleep {
        sleep_until(self.after(Instant::now(), period))
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[tokio::test(start_paused = true)]
    async fn tasks_that_start_at_different_times_wake_together() {
        let (ticker, origin) = (Ticker::from_now(), Instant::now());
        advance(70 * MS).await;
        let slow = ticker.tick(1_000 * MS);
        advance(60 * MS).await;
        let mut woke = Vec::new();
        for _ in 0..5 {
            ticker.tick(200 * MS).await;
            woke.push(origin.elapsed().as_millis());
            // Simulate the task's work.
            advance(13 * MS).await;
        }
        assert_eq!(woke, [200, 400, 600, 800, 1_000]);
        assert_eq!(slow.deadline(), origin + 1_000 * MS);
    }
}
