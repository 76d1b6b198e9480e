//! The error for one topic, partition or other resource in a Kafka admin request.

use tidelog_kafka_wire::code;
use tidelog_listener::Error;

use crate::errors;

/// The maximum length of an error message. Messages can quote very long strings from the request.
const MESSAGE_CHARACTERS_MAX: usize = 1_000;

/// A Kafka error code and its message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Failure {
    pub(super) code: i16,
    pub(super) message: String,
}

impl Failure {
    pub(super) fn new(code: i16, message: impl AsRef<str>) -> Self {
        Self { code, message: message.as_ref().chars().take(MESSAGE_CHARACTERS_MAX).collect() }
    }

    pub(super) fn invalid_request(message: impl AsRef<str>) -> Self {
        Self::new(code::INVALID_REQUEST, message)
    }

    pub(super) fn invalid_config(message: impl AsRef<str>) -> Self {
        Self::new(code::INVALID_CONFIG, message)
    }

    /// The error for a topic or resource that a request names more than once.
    pub(super) fn repeated() -> Self {
        Self::invalid_request("the request names this item more than once")
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self::new(errors::code(&error), error.message)
    }
}

/// The `error_code` and `error_message` fields for a result.
pub(super) fn fields<T>(result: &Result<T, Failure>) -> (i16, Option<String>) {
    match result {
        Ok(_) => (code::NONE, None),
        Err(failure) => (failure.code, Some(failure.message.clone())),
    }
}
