//! Graceful shutdown on SIGINT, SIGTERM, SIGHUP or a closed stdout.

use std::{io, process, thread};

use rustix::event::{PollFd, PollFlags, poll};
use tokio::sync::watch;

use crate::{Failure, Signals};

/// The exit code after a second signal: 128 plus the number of SIGINT.
const INTERRUPTED: i32 = 130;

/// Notifies a command that it should stop.
///
/// The first signal requests a graceful stop. The second exits the process immediately.
#[derive(Clone, Debug)]
pub struct Interrupt {
    requested: watch::Receiver<bool>,
}

impl Interrupt {
    /// Starts listening for signals. Must be called within a Tokio runtime.
    pub fn listen() -> Result<Self, Failure> {
        Self::listen_and(|_| {})
    }

    /// Like [`Self::listen`], but also triggers when the reader of stdout exits, as with `| head`.
    /// An idle command would otherwise only notice at its next write, possibly hours later.
    pub fn listen_with_stdout() -> Result<Self, Failure> {
        Self::listen_and(|request| {
            let request = request.clone();
            // Watch for stdout to close on a dedicated thread. Async I/O would have to make stdout
            // non-blocking, which would affect every process that shares it.
            thread::spawn(move || {
                wait_for_stdout_close();
                request.send_replace(true);
            });
        })
    }

    fn listen_and(more: impl FnOnce(&watch::Sender<bool>)) -> Result<Self, Failure> {
        let mut signals = Signals::listen()
            .map_err(|error| Failure::because("cannot install the signal handlers", &error))?;
        let (request, requested) = watch::channel(false);
        more(&request);
        tokio::spawn(async move {
            signals.next().await;
            request.send_replace(true);
            signals.next().await;
            process::exit(INTERRUPTED);
        });
        Ok(Self { requested })
    }

    /// Waits for the first signal. Cancel safe.
    pub async fn requested(&mut self) {
        // Ignore a closed channel. The task that listens for signals never finishes, so the channel
        // closes only when the runtime shuts down.
        let _ = self.requested.wait_for(|requested| *requested).await;
    }

    /// Runs `work`, or drops it and returns `None` as soon as a stop is requested.
    pub async fn race<T>(&mut self, work: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            () = self.requested() => None,
            done = work => Some(done),
        }
    }

    /// Returns whether a stop has been requested.
    pub fn is_requested(&self) -> bool {
        *self.requested.borrow()
    }
}

/// Blocks until the reader of stdout closes it. Never returns if stdout is a file.
fn wait_for_stdout_close() {
    let stdout = io::stdout();
    loop {
        // Pass an empty event mask. A closed pipe causes an error or hangup event, and poll()
        // reports those even if they are not requested.
        let mut polled = [PollFd::new(&stdout, PollFlags::empty())];
        match poll(&mut polled, None) {
            Ok(_) | Err(rustix::io::Errno::INTR) if polled[0].revents().is_empty() => {}
            // macOS cannot poll devices such as terminals, and returns NVAL for them. Stdout is
            // still open in that case, so block forever.
            Ok(_) if polled[0].revents().contains(PollFlags::NVAL) => loop {
                thread::park();
            },
            _ => return,
        }
    }
}
