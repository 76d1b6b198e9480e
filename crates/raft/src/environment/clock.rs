//! The wall clock, behind a trait so that simulations can replace it.

use std::fmt;
use std::time::{SystemTime, UNIX_EPOCH};

use tidelog_types::Timestamp;

/// A wall clock. No safety property depends on it.
pub trait Clock: Send + Sync + fmt::Debug + 'static {
    /// Milliseconds since the Unix epoch.
    fn now(&self) -> Timestamp;
}

/// The operating system's clock.
#[derive(Clone, Copy, Debug, Default)]
pub struct SystemClock;

impl Clock for SystemClock {
    fn now(&self) -> Timestamp {
        // Clamp a clock that is set before 1970 to the epoch.
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        Timestamp(since.as_millis() as i64)
    }
}
