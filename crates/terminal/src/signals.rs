//! The signals that ask a command to stop.

use std::future::pending;
use std::{fs, io};

use tokio::signal::unix::{Signal, SignalKind, signal};

/// Receives SIGINT, SIGTERM and SIGHUP.
#[derive(Debug)]
pub struct Signals {
    interrupt: Signal,
    terminate: Signal,
    /// `None` if SIGHUP must not stop the process, or has already arrived.
    hangup: Option<Signal>,
}

impl Signals {
    /// Must be called within a Tokio runtime.
    pub fn listen() -> io::Result<Self> {
        Ok(Self {
            interrupt: signal(SignalKind::interrupt())?,
            terminate: signal(SignalKind::terminate())?,
            hangup: is_hangup_fatal().then(|| signal(SignalKind::hangup())).transpose()?,
        })
    }

    /// Waits for a signal. A terminal that closes can send SIGHUP twice, so only the first counts.
    /// Cancel safe.
    pub async fn next(&mut self) {
        let hangup = async {
            let Some(signal) = &mut self.hangup else { return pending().await };
            signal.recv().await;
            self.hangup = None;
        };
        tokio::select! {
            biased;
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
            () = hangup => {}
        }
    }
}

/// Whether SIGHUP is known not to be ignored. `nohup` ignores it, and a handler would undo that.
fn is_hangup_fatal() -> bool {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let ignored = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    // The mask is in hexadecimal, and its lowest bit is SIGHUP.
    ignored.and_then(|mask| mask.chars().last()?.to_digit(16)).is_some_and(|bits| bits & 1 == 0)
}
