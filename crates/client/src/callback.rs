//! Runs the application's code, which may panic, hang or compute for a long time.

use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::FutureExt;
use tokio::time::{Instant, sleep};

use crate::monitor::{EventKind, Reporter};

/// A callback is reported when it has run for this long, and then at the interval.
const SLOW: Duration = Duration::from_secs(30);
const SLOW_INTERVAL: Duration = Duration::from_secs(10);

/// How long the application may run before the client's background tasks get a turn.
pub(crate) const TIME_SLICE: Duration = Duration::from_millis(10);

/// Awaits `callback`, and returns the message if it panics.
pub(crate) async fn catch_panic<T>(callback: impl Future<Output = T>) -> Result<T, String> {
    AssertUnwindSafe(callback).catch_unwind().await.map_err(|panic| {
        let text = panic.downcast_ref::<&str>().copied();
        match text.or_else(|| panic.downcast_ref::<String>().map(String::as_str)) {
            Some(text) => format!("panicked: {text}"),
            None => "panicked".to_owned(),
        }
    })
}

/// Like [`catch_panic`], and reports a slow callback under the name that `describe` returns.
pub(crate) async fn supervise<T>(
    reporter: &Reporter,
    kind: EventKind,
    describe: impl Fn() -> String,
    callback: impl Future<Output = T>,
) -> Result<T, String> {
    let (started, mut callback) = (Instant::now(), pin!(catch_panic(callback)));
    let mut pause = SLOW;
    loop {
        tokio::select! {
            biased;
            result = &mut callback => return result,
            () = sleep(pause) => {
                pause = SLOW_INTERVAL;
                let (name, seconds) = (describe(), started.elapsed().as_secs());
                reporter.report(kind, format_args!("{name}, for {seconds} s"));
            }
        }
    }
}

/// Makes a loop over buffered records yield to the runtime. With one worker thread, heartbeats and
/// commits would otherwise never run. Tokio's own budget counts 128 calls, however long each takes.
#[derive(Debug, Default)]
pub(crate) struct TimeSlice {
    /// `None` if the caller has just yielded.
    started: Option<Instant>,
}

impl TimeSlice {
    /// Returns the current time, or yields if the slice is over. It never yields twice in a row, so
    /// a caller that polls only now and then still gets its records.
    pub(crate) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Instant> {
        let now = Instant::now();
        if now < *self.started.get_or_insert(now) + TIME_SLICE {
            return Poll::Ready(now);
        }
        self.started = None;
        // The first poll schedules a wake-up for after the runtime has polled its sockets and timers.
        pin!(tokio::task::yield_now()).poll(cx).map(|()| now)
    }

    /// Passes on the result of the caller's poll. A pending poll has yielded too.
    pub(crate) fn pass<T>(&mut self, poll: Poll<T>) -> Poll<T> {
        if poll.is_pending() {
            self.started = None;
        }
        poll
    }
}
