//! Limits how often failed handshakes and logins are logged.

use std::sync::Mutex;
use std::time::Duration;

use tidelog_types::sync::MutexExt;
use tokio::time::Instant;

/// The shortest time between two warnings. A misconfigured client retries many times per second.
const INTERVAL: Duration = Duration::from_secs(1);

/// When the last warning was logged.
#[derive(Debug, Default)]
pub(crate) struct Warnings(Mutex<Option<Instant>>);

impl Warnings {
    /// Whether to log a warning now. If so, the next one is allowed after [`INTERVAL`].
    pub(crate) fn allow(&self) -> bool {
        let mut last = self.0.locked();
        let is_due = last.is_none_or(|last| last.elapsed() >= INTERVAL);
        if is_due {
            *last = Some(Instant::now());
        }
        is_due
    }
}
