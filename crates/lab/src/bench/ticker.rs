//! A precise ticker for rate-limited sends. Tokio's timers fire up to a millisecond late, and that
//! delay would be counted as cluster latency.

use std::io;
use std::thread;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

/// The tick interval. Records are sent in one burst per tick, because a tick per record would
/// mostly measure timer overhead.
pub(super) const TICK: Duration = Duration::from_millis(1);

/// How late a Tokio timer may fire on an idle machine.
const TIMER_ERROR: Duration = Duration::from_millis(2);

/// A handle to the ticker. The ticker thread runs until all handles are dropped.
#[derive(Clone, Debug)]
pub(super) struct Ticker(watch::Receiver<Instant>);

impl Ticker {
    /// Starts the ticker thread, with the first tick at `begun`.
    pub(super) fn start(begun: Instant) -> io::Result<Self> {
        let (ticks, ticker) = watch::channel(begun);
        thread::Builder::new().name("ticker".to_owned()).spawn(move || {
            let mut next = begun;
            while ticks.send(next).is_ok() {
                next += TICK;
                thread::sleep(next.saturating_duration_since(Instant::now()));
            }
        })?;
        Ok(Self(ticker))
    }

    /// Waits for the first tick at or after `due`. Cancel safe.
    pub(super) async fn until(&mut self, due: Instant) {
        // Skip the ticks of a long wait. With many slow clients, waking each at every tick would
        // cost more CPU time than their records.
        if due > Instant::now() + TIMER_ERROR + TICK {
            sleep_until(due - TIMER_ERROR).await;
        }
        // This cannot fail, because the ticker thread runs while a receiver exists.
        let _ = self.0.wait_for(|now| *now >= due).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn nothing_is_early() {
        let begun = Instant::now();
        let mut ticker = Ticker::start(begun).unwrap();
        for due in [begun, begun + TICK * 5, begun + TICK * 3, begun + TICK * 20] {
            ticker.until(due).await;
            assert!(Instant::now() >= due);
        }
    }
}
