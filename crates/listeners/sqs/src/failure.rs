//! The errors of SQS.

use hyper::StatusCode;
use tidelog_listener::Error;
use tidelog_types::ErrorCode;

/// A failed action, or a failed entry of a batch.
#[derive(Clone, Debug)]
pub(crate) struct Failure {
    pub(crate) status: StatusCode,
    /// The name of the error's shape in the API model.
    pub(crate) kind: &'static str,
    pub(crate) message: String,
}

impl Failure {
    pub(crate) fn new(kind: &'static str, message: impl Into<String>) -> Self {
        Self { status: StatusCode::BAD_REQUEST, kind, message: message.into() }
    }

    pub(crate) fn invalid(message: impl Into<String>) -> Self {
        Self::new("InvalidParameterValue", message)
    }

    pub(crate) fn missing(parameter: &str) -> Self {
        Self::new("MissingParameter", format!("the request has no {parameter}"))
    }

    /// A move task, or one of its queues, does not exist.
    pub(crate) fn not_found(message: impl Into<String>) -> Self {
        Self { status: StatusCode::NOT_FOUND, ..Self::new("ResourceNotFoundException", message) }
    }

    pub(crate) fn unsupported(feature: &str) -> Self {
        Self::new("UnsupportedOperation", format!("Tidelog does not support {feature}"))
    }

    /// The error's code in the query protocol.
    pub(crate) fn query_code(&self) -> String {
        match self.kind {
            "QueueDoesNotExist" => "AWS.SimpleQueueService.NonExistentQueue".to_owned(),
            "QueueNameExists" => "QueueAlreadyExists".to_owned(),
            "BatchEntryIdsNotDistinct"
            | "BatchRequestTooLong"
            | "EmptyBatchRequest"
            | "InvalidBatchEntryId"
            | "MessageNotInflight"
            | "TooManyEntriesInBatchRequest"
            | "UnsupportedOperation" => {
                format!("AWS.SimpleQueueService.{}", self.kind)
            }
            kind => kind.to_owned(),
        }
    }

    /// Who is at fault, in the words of the query protocol.
    pub(crate) fn fault(&self) -> &'static str {
        if self.status.is_server_error() { "Receiver" } else { "Sender" }
    }
}

impl From<Error> for Failure {
    /// SDKs retry every error with a status of 500 or above.
    fn from(error: Error) -> Self {
        use ErrorCode as Code;
        let (status, kind) = match error.error_code() {
            Ok(Code::ResourceNotFound) => (StatusCode::BAD_REQUEST, "QueueDoesNotExist"),
            Ok(Code::Unauthenticated) => (StatusCode::FORBIDDEN, "InvalidClientTokenId"),
            Ok(
                Code::TopicAuthorizationFailed | Code::GroupAuthorizationFailed | Code::QueueLocked,
            ) => (StatusCode::FORBIDDEN, "AccessDenied"),
            Ok(Code::QuotaExceeded) => (StatusCode::BAD_REQUEST, "RequestThrottled"),
            Ok(Code::QueueFull) => (StatusCode::FORBIDDEN, "OverLimit"),
            Ok(Code::Unsupported) => (StatusCode::BAD_REQUEST, "UnsupportedOperation"),
            Ok(Code::UnknownServerError) => (StatusCode::INTERNAL_SERVER_ERROR, "InternalFailure"),
            _ if error.retriable => (StatusCode::SERVICE_UNAVAILABLE, "ServiceUnavailable"),
            _ => (StatusCode::BAD_REQUEST, "InvalidParameterValue"),
        };
        Self { status, kind, message: error.message }
    }
}

impl From<serde_json::Error> for Failure {
    fn from(error: serde_json::Error) -> Self {
        let message = format!("{:.500}", error.to_string());
        Self::new(
            if message.starts_with("missing field") {
                "MissingParameter"
            } else {
                "InvalidParameterValue"
            },
            message,
        )
    }
}
