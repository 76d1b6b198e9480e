//! The result of a command that a state machine has rejected.

use tidelog_types::ErrorCode;

use crate::codec::{DecodeError, Reader, Stored, Writer};

/// The tag of a rejection in a reply. No outcome has it.
const REJECTED: u8 = 0;

/// Why a command was rejected. A rejected command changes nothing.
#[derive(Clone, Debug, PartialEq, Eq, derive_more::Display)]
#[display("{code}: {message}")]
pub struct Rejection {
    /// The error code, for programs.
    pub code: ErrorCode,
    /// One line for the user that says what was wrong and what is allowed.
    pub message: String,
}

impl Rejection {
    /// Whether a table of the state machine is full. The wording decides, because the encoding of a
    /// rejection is fixed, and these rejections share their codes with invalid requests.
    #[must_use]
    pub fn is_at_limit(&self) -> bool {
        matches!(self.code, ErrorCode::GroupMaxSizeReached | ErrorCode::ResourceExhausted)
            || self.message.contains(" its limit of ")
    }

    /// Creates a rejection.
    pub fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        Self { code, message: message.into() }
    }
}

impl std::error::Error for Rejection {}

impl<T: Stored> Stored for Result<T, Rejection> {
    fn write(&self, writer: &mut Writer) {
        match self {
            Ok(outcome) => writer.write(outcome),
            Err(rejection) => writer.tag(REJECTED).write(rejection),
        };
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        if reader.skip_tag(REJECTED) { reader.read().map(Err) } else { reader.read().map(Ok) }
    }
}

stored! {
    struct Rejection { code, message };
    type ErrorCode as i32 =
        |code| code.number(), |number| Self::from_number(number).or(Some(Self::UnknownServerError));
}
