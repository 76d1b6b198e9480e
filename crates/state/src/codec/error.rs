//! The error of every decoder in this crate.

use std::fmt;

/// Why bytes could not be decoded as a command, a reply or a snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DecodeError {
    /// A newer version of Tidelog wrote the bytes.
    NewerFormat {
        /// The kind of value being decoded, such as "metadata snapshot".
        what: &'static str,
        /// The format version of the bytes.
        version: u8,
        /// The newest format version that this build can read.
        known: u8,
    },
    /// The bytes are truncated or otherwise invalid.
    Malformed {
        /// The kind of value being decoded, such as "metadata snapshot".
        what: &'static str,
    },
    /// A newer version of Tidelog wrote a field that this build does not know.
    UnknownField {
        /// The kind of value being decoded, such as "metadata snapshot".
        what: &'static str,
        /// The field's tag.
        tag: u8,
    },
}

impl fmt::Display for DecodeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NewerFormat { what, version, known } => {
                write!(
                    f,
                    "{what} has format version {version}, but this build reads only up to {known}: \
                     upgrade Tidelog"
                )
            }
            Self::UnknownField { what, tag } => write!(
                f,
                "{what} has a field with the tag {tag}, which this build does not know: upgrade Tidelog"
            ),
            Self::Malformed { what } => write!(f, "malformed {what}"),
        }
    }
}

impl std::error::Error for DecodeError {}
