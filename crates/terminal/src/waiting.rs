//! Paces a command that repeats a call until the cluster is ready, and says what it waits for.

use std::time::Duration;

use tidelog_text::escape_controls;
use tokio::time::{Instant, sleep};

use crate::Failure;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// A reason often has a number that changes with every poll.
const REPORT_INTERVAL: Duration = Duration::from_secs(3);

/// One wait.
#[derive(Debug)]
pub struct Waiting {
    began: Instant,
    timeout: Duration,
    reported: Option<(String, Instant)>,
}

impl Waiting {
    /// Creates the state for a wait that ends after `timeout`.
    pub fn new(timeout: Duration) -> Self {
        Self { began: Instant::now(), timeout, reported: None }
    }

    /// Reports `reason` on stderr if it is news, and pauses. Fails once the time is up.
    pub async fn pause(&mut self, reason: String) -> Result<(), Failure> {
        if self.began.elapsed() >= self.timeout {
            return Err(Failure::new(format!("timed out: {reason}"))
                .next_step("run the command again to continue"));
        }
        if self
            .reported
            .as_ref()
            .is_none_or(|(last, time)| *last != reason && time.elapsed() >= REPORT_INTERVAL)
        {
            eprintln!("waiting: {}", escape_controls(&reason));
            self.reported = Some((reason, Instant::now()));
        }
        sleep(POLL_INTERVAL).await;
        Ok(())
    }
}
