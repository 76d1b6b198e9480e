//! SIGINT and SIGTERM, and a reader who has gone.

use std::{io, process, thread};

use rustix::event::{PollFd, PollFlags, poll};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::watch;

use crate::Failure;

/// What a process exits with when it is interrupted twice: 128 and the number of SIGINT.
const INTERRUPTED: i32 = 130;

/// Tells that the user wants the command to end.
///
/// The first signal asks for an orderly end, the second ends the process on the spot.
#[derive(Clone, Debug)]
pub(crate) struct Interrupt {
    asked: watch::Receiver<bool>,
}

impl Interrupt {
    /// Listens from now on. Wants a runtime.
    pub(crate) fn listen() -> Result<Self, Failure> {
        Self::listen_and(|_| {})
    }

    /// The same for a command that may have nothing to print for hours: it is also to end once nobody reads what it
    /// prints, as with `| head`, and not at the next line.
    pub(crate) fn listen_to_reader() -> Result<Self, Failure> {
        Self::listen_and(|ask| {
            let ask = ask.clone();
            // A thread, as the descriptor may be shared with processes that want it as it is.
            thread::spawn(move || {
                wait_until_unread();
                ask.send_replace(true);
            });
        })
    }

    fn listen_and(more: impl FnOnce(&watch::Sender<bool>)) -> Result<Self, Failure> {
        let listen =
            |kind| signal(kind).map_err(|error| Failure::because("listen for signals", &error));
        let mut interrupt = listen(SignalKind::interrupt())?;
        let mut terminate = listen(SignalKind::terminate())?;
        let (ask, asked) = watch::channel(false);
        more(&ask);
        tokio::spawn(async move {
            next(&mut interrupt, &mut terminate).await;
            ask.send_replace(true);
            next(&mut interrupt, &mut terminate).await;
            process::exit(INTERRUPTED);
        });
        Ok(Self { asked })
    }

    /// Waits for the first signal. Cancel safe.
    pub(crate) async fn asked(&mut self) {
        // The sender lives in a task that never ends, so an error means that the runtime stops.
        let _ = self.asked.wait_for(|asked| *asked).await;
    }

    /// Whether the first signal has come.
    pub(crate) fn was_asked(&self) -> bool {
        *self.asked.borrow()
    }
}

/// Blocks while somebody may read stdout; for ever where it is a file.
fn wait_until_unread() {
    let stdout = io::stdout();
    loop {
        // Errors are told without being asked for.
        let mut polled = [PollFd::new(&stdout, PollFlags::empty())];
        match poll(&mut polled, None) {
            Ok(_) | Err(rustix::io::Errno::INTR) if polled[0].revents().is_empty() => {}
            // macOS cannot poll devices such as terminals. That does not mean the reader is gone.
            Ok(_) if polled[0].revents().contains(PollFlags::NVAL) => loop {
                thread::park();
            },
            _ => return,
        }
    }
}

async fn next(interrupt: &mut Signal, terminate: &mut Signal) {
    tokio::select! {
        biased;
        _ = interrupt.recv() => {}
        _ = terminate.recv() => {}
    }
}
