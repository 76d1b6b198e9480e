//! The registry's errors, which carry the distinctions that Confluent's clients rely on.

use tidelog_core::Error;
use tidelog_types::ErrorCode;

/// Why the registry refused a request. Each value is the error code of Confluent's REST API.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Problem {
    /// The subject does not exist.
    SubjectNotFound = 40401,
    /// The version does not exist.
    VersionNotFound = 40402,
    /// The schema does not exist.
    SchemaNotFound = 40403,
    /// The subject is soft-deleted already.
    SubjectDeleted = 40404,
    /// The subject must be soft-deleted first.
    SubjectNotDeleted = 40405,
    /// The version is soft-deleted already.
    VersionDeleted = 40406,
    /// The version must be soft-deleted first.
    VersionNotDeleted = 40407,
    /// The subject has no compatibility level of its own.
    CompatibilityNotSet = 40408,
    /// The subject has no mode of its own.
    ModeNotSet = 40409,
    /// The schema breaks the compatibility level.
    Incompatible = 409,
    /// The schema does not parse, or is above a limit.
    InvalidSchema = 42201,
    /// The version is not a valid number.
    InvalidVersion = 42202,
    /// The compatibility level is unknown.
    InvalidCompatibility = 42203,
    /// The mode is unknown.
    InvalidMode = 42204,
    /// The mode forbids the change, or Tidelog does not support it.
    NotPermitted = 42205,
    /// Another schema refers to the version.
    Referenced = 42206,
    /// The subject's name is not allowed.
    InvalidSubject = 42208,
}

/// A failed call to the registry.
#[derive(Clone, Debug)]
pub struct RegistryError {
    /// The registry's reason. `None` for an error that any call can have, such as a timeout.
    pub problem: Option<Problem>,
    /// The same error for Tidelog's own clients.
    pub error: Error,
}

impl Problem {
    /// An error with this problem.
    pub fn because(self, message: impl Into<String>) -> RegistryError {
        let code = match self {
            Self::SubjectNotFound | Self::VersionNotFound | Self::SchemaNotFound => {
                ErrorCode::ResourceNotFound
            }
            Self::Incompatible => ErrorCode::IncompatibleSchema,
            Self::InvalidSchema => ErrorCode::InvalidSchema,
            _ => ErrorCode::InvalidRequest,
        };
        RegistryError { problem: Some(self), error: Error::new(code, message) }
    }
}

impl From<Error> for RegistryError {
    fn from(error: Error) -> Self {
        Self { problem: None, error }
    }
}

impl From<RegistryError> for Error {
    fn from(failure: RegistryError) -> Self {
        failure.error
    }
}

pub(crate) fn subject_not_found(subject: &str) -> RegistryError {
    Problem::SubjectNotFound.because(format!("subject {subject:?} does not exist"))
}

pub(crate) fn version_not_found(subject: &str, number: u32) -> RegistryError {
    Problem::VersionNotFound.because(format!("subject {subject:?} has no version {number}"))
}
