//! Errors that prevent a history from being checked. Rule violations are reported in the verdict
//! instead.

use std::io;

/// Why a history cannot be checked.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// Reading the input failed.
    #[error("{source_name}: cannot be read")]
    Read {
        /// Name of the file.
        source_name: String,
        /// The I/O error.
        source: io::Error,
    },
    /// A line cannot be parsed as an event.
    #[error("{source_name}:{line}: not an event")]
    NotAnEvent {
        /// Name of the file.
        source_name: String,
        /// The line number, starting at 1.
        line: u32,
        /// The parse error.
        source: serde_json::Error,
    },
    /// A line describes an impossible event.
    #[error("{source_name}:{line}: {what}")]
    Impossible {
        /// Name of the file.
        source_name: String,
        /// The line number, starting at 1.
        line: u32,
        /// Why the event is impossible.
        what: &'static str,
    },
    /// The history is empty, so a pass would be meaningless.
    #[error("the history has no events")]
    Empty,
}
