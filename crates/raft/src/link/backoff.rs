//! The pauses between attempts to connect to a peer.

use std::time::Duration;

const PAUSE_MIN: Duration = Duration::from_millis(10);
const PAUSE_MAX: Duration = Duration::from_millis(200);

/// If a connection lasted this long before it broke, the node reconnects without a pause.
const STABLE_AFTER: Duration = Duration::from_secs(1);

/// The next pause after each kind of failure.
pub(super) struct Backoff {
    dial_pause: Duration,
    /// The peer counts as live during this pause, so failed dials must not lengthen it.
    break_pause: Duration,
}

impl Backoff {
    pub(super) const fn new() -> Self {
        Self { dial_pause: PAUSE_MIN, break_pause: PAUSE_MIN }
    }

    pub(super) fn after_failed_dial(&mut self) -> Duration {
        take_and_double(&mut self.dial_pause)
    }

    /// Returns a pause if the connection broke right away, to avoid a tight reconnect loop.
    pub(super) fn after_break(&mut self, lasted: Duration) -> Option<Duration> {
        self.dial_pause = PAUSE_MIN;
        if lasted >= STABLE_AFTER {
            self.break_pause = PAUSE_MIN;
            return None;
        }
        Some(take_and_double(&mut self.break_pause))
    }
}

fn take_and_double(pause: &mut Duration) -> Duration {
    std::mem::replace(pause, (*pause * 2).min(PAUSE_MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_dials_do_not_lengthen_the_pause_after_a_break() {
        let mut backoff = Backoff::new();
        let pauses = [(); 7].map(|()| backoff.after_failed_dial().as_millis());
        assert_eq!(pauses, [10, 20, 40, 80, 160, 200, 200]);
        assert_eq!(backoff.after_break(Duration::ZERO), Some(PAUSE_MIN));
        assert_eq!(backoff.after_failed_dial(), PAUSE_MIN);
    }

    #[test]
    fn early_breaks_back_off_until_a_connection_is_stable() {
        let mut backoff = Backoff::new();
        let lifetimes = [Duration::ZERO, Duration::ZERO, STABLE_AFTER, Duration::ZERO];
        let pauses = lifetimes.map(|lasted| backoff.after_break(lasted));
        assert_eq!(pauses, [Some(PAUSE_MIN), Some(PAUSE_MIN * 2), None, Some(PAUSE_MIN)]);
    }
}
