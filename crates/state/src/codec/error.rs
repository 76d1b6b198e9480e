//! The error of every decoder in this crate.

/// Why bytes could not be decoded as a command, a reply or a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, derive_more::Display)]
pub enum DecodeError {
    /// A newer version of Tidelog wrote the bytes.
    #[display(
        "{what} has format version {version}, but this build reads only up to {known}: upgrade Tidelog"
    )]
    NewerFormat {
        /// The kind of value being decoded, such as "metadata snapshot".
        what: &'static str,
        /// The format version of the bytes.
        version: u8,
        /// The newest format version that this build can read.
        known: u8,
    },
    /// The bytes are truncated or otherwise invalid.
    #[display("malformed {what}")]
    Malformed {
        /// The kind of value being decoded, such as "metadata snapshot".
        what: &'static str,
    },
    /// A newer version of Tidelog wrote a field that this build does not know.
    #[display(
        "{what} has a field with the tag {tag}, which this build does not know: upgrade Tidelog"
    )]
    UnknownField {
        /// The kind of value being decoded, such as "metadata snapshot".
        what: &'static str,
        /// The field's tag.
        tag: u8,
    },
}

impl std::error::Error for DecodeError {}
