//! Errors from managing local broker processes.

use std::io;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::time::Duration;

/// An error from a local cluster.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A file, directory or process is not accessible.
    #[error("cannot {action} {}", path.display())]
    Io {
        /// The operation that failed.
        action: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
    /// Not enough free ports were found.
    #[error(transparent)]
    NoPorts(io::Error),
    /// A signal could not be sent.
    #[error("cannot signal broker {broker}")]
    Signal {
        /// The broker id.
        broker: u32,
        /// The underlying error.
        source: io::Error,
    },
    /// A broker exited unexpectedly, or failed during shutdown.
    #[error("broker {broker} exited with {status}; last lines of {}:\n{tail}", log.display())]
    Exited {
        /// The broker id.
        broker: u32,
        /// The process's exit status.
        status: ExitStatus,
        /// The broker's log file.
        log: PathBuf,
        /// The last lines of the log.
        tail: String,
    },
    /// Waiting for a broker timed out.
    #[error("broker {broker} {missed} within {within:?}; its log is {}", log.display())]
    TimedOut {
        /// The broker id.
        broker: u32,
        /// What the broker failed to do, such as "did not exit".
        missed: &'static str,
        /// The timeout.
        within: Duration,
        /// The broker's log file.
        log: PathBuf,
    },
    /// A broker's metrics could not be fetched.
    #[error("cannot fetch the metrics of broker {broker}")]
    Metrics {
        /// The broker id.
        broker: u32,
        /// The underlying error.
        source: io::Error,
    },
    /// A directory has existing contents that this command cannot safely use.
    #[error("{} {problem}", dir.display())]
    Unfit {
        /// The directory.
        dir: PathBuf,
        /// The problem and how to fix it.
        problem: String,
    },
}

impl Error {
    /// Returns a function for `map_err` that wraps an I/O error with the failed action and `path`.
    pub(super) fn at(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self {
        let path = path.to_owned();
        move |source| Self::Io { action, path, source }
    }
}
