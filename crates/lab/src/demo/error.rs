//! Errors that abort the demo. A failed audit is reported as a result, not as an error.

use std::io;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;

use crate::local;

/// An error that aborts the demo.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A broker process could not be started or controlled.
    #[error(transparent)]
    Local(#[from] local::Error),
    /// A request to the cluster failed.
    #[error(transparent)]
    Client(#[from] tidelog_client::Error),
    /// A reader failed.
    #[error(transparent)]
    Read(#[from] tidelog_client::ReadError),
    /// A producer failed.
    #[error(transparent)]
    Produce(#[from] tidelog_client::ProduceError),
    /// A file or directory operation failed.
    #[error("cannot {action} {}", path.display())]
    Io {
        /// The operation that failed.
        action: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
    /// A partition did not elect a leader in time.
    #[error("{what} within {seconds} s")]
    TimedOut {
        /// The event that did not happen, such as "orders/1 did not elect a leader".
        what: String,
        /// The timeout in seconds.
        seconds: u64,
    },
    /// The verification process failed.
    #[error("the verification process failed with {0}")]
    ReadBack(ExitStatus),
    /// The output of the verification process could not be parsed.
    #[error("cannot parse the output of the verification process")]
    Verdict(#[source] serde_json::Error),
}

impl Error {
    /// Returns a function for `map_err` that wraps an I/O error with the failed action and `path`.
    pub(super) fn at(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self {
        let path = path.to_owned();
        move |source| Self::Io { action, path, source }
    }

    /// Converts an error from writing the file that lists the acknowledged records.
    pub(super) fn acks(source: io::Error) -> Self {
        Self::Io { action: "write", path: PathBuf::from("the ack file"), source }
    }
}
