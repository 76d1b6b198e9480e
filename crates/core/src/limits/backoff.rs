//! Waiting for a limit to admit a request.

use std::time::Duration;

use tokio::time::{Instant, sleep_until};

const DELAY_MIN: Duration = Duration::from_millis(1);
const DELAY_MAX: Duration = Duration::from_millis(32);

/// The growing delay between attempts to pass a limit.
///
/// Several budgets, queues and rates can reject a request. Trying again covers all of them, and costs
/// nothing on the paths that release them.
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
