//! Maps the errors of `tidelog-core` to the codes that Kafka clients expect.
//!
//! Tidelog's error codes below 1000 are the same as Kafka's. But for each API, a client handles
//! only the codes that Kafka sends for it. The Java consumer, for example, throws an exception on
//! any other code in a fetch response.

use tidelog_kafka_wire::code;
use tidelog_listener::{Core, Error};
use tidelog_types::ErrorCode;

/// Converts an error to a Kafka error code, for the APIs in which clients handle any code.
pub(crate) fn code(error: &Error) -> i16 {
    match error.error_code() {
        // The request may have taken effect. Report a timeout, so that the client does not treat it
        // as a definite failure.
        Ok(ErrorCode::UnknownServerError) if error.maybe_written => code::REQUEST_TIMED_OUT,
        Ok(ErrorCode::ResourceExhausted | ErrorCode::ClusterNotFormed) => code::REQUEST_TIMED_OUT,
        // The broker closes the connection after this response, and the client reconnects.
        Ok(ErrorCode::ReauthenticationRequired) => code::REQUEST_TIMED_OUT,
        Ok(ErrorCode::StorageFull | ErrorCode::ReplicaQuarantined) => code::KAFKA_STORAGE_ERROR,
        Ok(ErrorCode::Unsupported) => code::UNSUPPORTED_VERSION,
        _ if (1..1000).contains(&error.code) => error.code as i16,
        _ => code::UNKNOWN_SERVER_ERROR,
    }
}

/// Converts the error of a request to a partition's leader to a Kafka error code.
pub(crate) fn partition_code(error: &Error) -> i16 {
    match error.error_code() {
        Ok(
            ErrorCode::LeaderNotAvailable
            | ErrorCode::BrokerNotAvailable
            | ErrorCode::ClusterNotFormed,
        ) => code::NOT_LEADER_OR_FOLLOWER,
        // Not every producer retries Kafka's code for a quota.
        Ok(ErrorCode::QuotaExceeded) => code::REQUEST_TIMED_OUT,
        _ => code(error),
    }
}

/// Converts the error of a produced batch to a code that this `version` of `Produce` knows.
pub(crate) fn produce_code(error: &Error, version: i16) -> i16 {
    match partition_code(error) {
        // The transaction's coordinator is unavailable or busy. As in Kafka, send a code that every
        // producer retries.
        code::COORDINATOR_NOT_AVAILABLE | code::NOT_COORDINATOR | code::CONCURRENT_TRANSACTIONS => {
            code::NOT_ENOUGH_REPLICAS
        }
        code::TRANSACTION_ABORTABLE if version < 12 => code::INVALID_PRODUCER_EPOCH,
        code => code,
    }
}

/// Converts the error of a read or an offset lookup to a Kafka error code. Every transient error
/// becomes a code that makes the client refresh its metadata and retry.
pub(crate) fn read_code(error: &Error) -> i16 {
    match partition_code(error) {
        code::REQUEST_TIMED_OUT | code::OFFSET_NOT_AVAILABLE => code::NOT_LEADER_OR_FOLLOWER,
        // Corruption is temporary, because the broker repairs the replica. Return a code that makes
        // the client retry. A damaged object in the store is not, so the application must hear of it.
        code::CORRUPT_MESSAGE if error.retriable => code::KAFKA_STORAGE_ERROR,
        code::INVALID_TOPIC_EXCEPTION => code::UNKNOWN_TOPIC_OR_PARTITION,
        code => code,
    }
}

/// Replaces an "unknown topic" code with `NOT_LEADER_OR_FOLLOWER` while the broker is not ready,
/// because its metadata may be out of date. Some clients fail or drop their buffered records when
/// they are told that a topic does not exist.
pub(crate) fn unless_outdated(core: &Core, code: i16) -> i16 {
    let is_unknown = matches!(code, code::UNKNOWN_TOPIC_OR_PARTITION | code::UNKNOWN_TOPIC_ID);
    if is_unknown && core.not_ready().is_some() { code::NOT_LEADER_OR_FOLLOWER } else { code }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_error_looks_like_success_or_has_a_code_that_kafka_lacks() {
        for error in ErrorCode::ALL.iter().map(|code| Error::new(*code, "")) {
            for mapped in [code(&error), partition_code(&error), read_code(&error)] {
                assert!(mapped != code::NONE && mapped < 1000, "{}: {mapped}", error.name);
            }
        }
    }
}
