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
#[derive(Debug, Default)]
pub struct Backoff {
    delay: Duration,
}

impl Backoff {
    /// Waits before the next attempt. Returns `false` at once if `deadline` would pass first.
    pub async fn wait(&mut self, deadline: Instant) -> bool {
        self.delay = (self.delay * 2).clamp(DELAY_MIN, DELAY_MAX);
        let until = Instant::now() + self.delay;
        if until >= deadline {
            return false;
        }
        sleep_until(until).await;
        true
    }
}
