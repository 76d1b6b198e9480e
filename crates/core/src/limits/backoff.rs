//! Exponential backoff between the attempts of a request.

use std::time::Duration;

use tokio::time::{Instant, sleep_until};

const DELAY_MIN: Duration = Duration::from_millis(1);
const DELAY_MAX: Duration = Duration::from_millis(32);

/// The growing delay between retries of a request that a limit has rejected, or that has not
/// reached a leader.
///
/// Several budgets, queues and rate limits can reject a request. Retrying works for all of them,
/// and the code that frees capacity does not have to wake any waiting request.
#[derive(Debug)]
pub struct Backoff {
    delay: Duration,
    delay_max: Duration,
}

impl Default for Backoff {
    fn default() -> Self {
        Self::between(DELAY_MIN, DELAY_MAX)
    }
}

impl Backoff {
    /// Starts at `delay`, and doubles it up to `delay_max`.
    #[must_use]
    pub const fn between(delay: Duration, delay_max: Duration) -> Self {
        Self { delay, delay_max }
    }

    /// Returns the delay before the next attempt.
    pub fn next_delay(&mut self) -> Duration {
        let doubled = (self.delay * 2).min(self.delay_max);
        std::mem::replace(&mut self.delay, doubled)
    }

    /// Waits before the next attempt. Returns `false` at once if `deadline` would pass first.
    pub async fn wait(&mut self, deadline: Instant) -> bool {
        let until = Instant::now() + self.next_delay();
        if until >= deadline {
            return false;
        }
        sleep_until(until).await;
        true
    }
}
