//! Converts between an [`Error`] and the gRPC status of a failed call or stream.
//!
//! The status follows gRPC's richer error model, so that standard libraries in other languages can
//! read it: `grpc-status-details-bin` holds a `google.rpc.Status`, which holds the `Error` in an
//! `Any`.

use prost::Message;
use tidelog_types::ErrorCode;
use tonic::{Code, Status};

use crate::v1::Error;

const TYPE_URL: &str = "type.googleapis.com/tidelog.v1.Error";

// A gRPC status carries two texts: a short summary and the error's full message. Both can quote
// user input, so both are truncated, because standard gRPC clients drop a status whose trailers
// exceed 8 KiB. The limits allow for the summary being sent twice: percent-encoded in
// `grpc-message`, and in base64 in the status details. The full message is sent once.
const SUMMARY_BYTES_MAX: usize = 512;
const MESSAGE_BYTES_MAX: usize = 3 << 10;

/// `google.rpc.Status`.
#[derive(Clone, PartialEq, Message)]
struct RpcStatus {
    #[prost(int32, tag = "1")]
    code: i32,
    #[prost(string, tag = "2")]
    message: String,
    #[prost(message, repeated, tag = "3")]
    details: Vec<Any>,
}

/// `google.protobuf.Any`.
#[derive(Clone, PartialEq, Message)]
struct Any {
    #[prost(string, tag = "1")]
    type_url: String,
    #[prost(bytes = "vec", tag = "2")]
    value: Vec<u8>,
}

impl From<Error> for Status {
    fn from(mut error: Error) -> Self {
        let code = error.error_code().map_or(Code::Unknown, grpc_code);
        let message = truncate(error.to_string(), SUMMARY_BYTES_MAX);
        error.message = truncate(error.message, MESSAGE_BYTES_MAX);
        let any = Any { type_url: TYPE_URL.to_owned(), value: error.encode_to_vec() };
        let details = RpcStatus { code: code.into(), message: message.clone(), details: vec![any] };
        Self::with_details(code, message, details.encode_to_vec().into())
    }
}

impl Error {
    /// Extracts the error from a status. Returns `None` if the status has none, for example because
    /// it came from a proxy or a broken connection.
    #[must_use]
    pub fn from_status(status: &Status) -> Option<Self> {
        let details = RpcStatus::decode(status.details()).ok()?;
        let any = details.details.into_iter().find(|any| any.type_url == TYPE_URL)?;
        Self::decode(any.value.as_slice()).ok()
    }
}

/// Shortens `text` to `bytes_max` bytes plus an ellipsis.
fn truncate(mut text: String, bytes_max: usize) -> String {
    if text.len() > bytes_max {
        let end = (0..=bytes_max).rfind(|end| text.is_char_boundary(*end)).unwrap_or_default();
        text.replace_range(end.., "...");
    }
    text
}

/// Maps an error code to a gRPC code. Proxies and generic clients retry on `UNAVAILABLE`, so it is
/// used for requests that can be sent again unchanged.
fn grpc_code(code: ErrorCode) -> Code {
    match code {
        ErrorCode::OffsetOutOfRange => Code::OutOfRange,
        ErrorCode::UnknownTopicOrPartition
        | ErrorCode::UnknownTopicId
        | ErrorCode::ResourceNotFound
        | ErrorCode::TransactionalIdNotFound
        | ErrorCode::GroupIdNotFound => Code::NotFound,
        ErrorCode::LeaderNotAvailable
        | ErrorCode::NotLeader
        | ErrorCode::FencedLeaderEpoch
        | ErrorCode::UnknownLeaderEpoch
        | ErrorCode::NotController
        | ErrorCode::NotCoordinator
        | ErrorCode::CoordinatorLoadInProgress
        | ErrorCode::CoordinatorNotAvailable
        | ErrorCode::BrokerNotAvailable
        | ErrorCode::OffsetNotAvailable
        | ErrorCode::ClusterNotFormed
        | ErrorCode::BrokerWiped
        | ErrorCode::ReassignmentInProgress
        | ErrorCode::ReplicaQuarantined
        | ErrorCode::ConcurrentTransactions
        | ErrorCode::UnstableOffsetCommit
        | ErrorCode::StorageError => Code::Unavailable,
        ErrorCode::ConditionFailed => Code::Aborted,
        ErrorCode::PolicyViolation
        | ErrorCode::MirrorSourceFailed
        | ErrorCode::RemoteStorageFailed => Code::FailedPrecondition,
        ErrorCode::RequestTimedOut => Code::DeadlineExceeded,
        ErrorCode::TopicAuthorizationFailed
        | ErrorCode::GroupAuthorizationFailed
        | ErrorCode::TransactionalIdAuthorizationFailed
        | ErrorCode::ClusterAuthorizationFailed => Code::PermissionDenied,
        ErrorCode::Unauthenticated | ErrorCode::ReauthenticationRequired => Code::Unauthenticated,
        ErrorCode::TopicAlreadyExists | ErrorCode::DuplicateResource => Code::AlreadyExists,
        ErrorCode::InvalidTopic
        | ErrorCode::InvalidTimestamp
        | ErrorCode::InvalidPartitions
        | ErrorCode::InvalidReplicationFactor
        | ErrorCode::InvalidReplicaAssignment
        | ErrorCode::InvalidConfig
        | ErrorCode::InvalidGroupId
        | ErrorCode::InvalidSessionTimeout
        | ErrorCode::InvalidTransactionTimeout
        | ErrorCode::InvalidCommitOffsetSize
        | ErrorCode::InvalidRegularExpression
        | ErrorCode::UnsupportedAssignor
        | ErrorCode::InvalidRequest
        | ErrorCode::InvalidRecord
        | ErrorCode::InvalidSchema
        | ErrorCode::UnacceptableCredential
        | ErrorCode::CorruptMessage
        | ErrorCode::MessageTooLarge => Code::InvalidArgument,
        ErrorCode::OutOfOrderSequence
        | ErrorCode::DuplicateSequence
        | ErrorCode::InvalidProducerEpoch
        | ErrorCode::UnknownProducerId
        | ErrorCode::UnknownMemberId
        | ErrorCode::IllegalGeneration
        | ErrorCode::InconsistentGroupProtocol
        | ErrorCode::RebalanceInProgress
        | ErrorCode::NonEmptyGroup
        | ErrorCode::QueueFull
        | ErrorCode::QueueLocked
        | ErrorCode::IncompatibleSchema
        | ErrorCode::FencedInstanceId
        | ErrorCode::UnreleasedInstanceId
        | ErrorCode::FencedMemberEpoch
        | ErrorCode::StaleMemberEpoch
        | ErrorCode::GroupSubscribedToTopic
        | ErrorCode::FeatureUpdateFailed
        | ErrorCode::SecurityDisabled
        | ErrorCode::InvalidTxnState
        | ErrorCode::InvalidProducerIdMapping
        | ErrorCode::ProducerFenced
        | ErrorCode::TransactionAbortable
        | ErrorCode::InconsistentClusterId => Code::FailedPrecondition,
        ErrorCode::UnsupportedCompression | ErrorCode::Unsupported => Code::Unimplemented,
        ErrorCode::ResourceExhausted
        | ErrorCode::StorageFull
        | ErrorCode::QuotaExceeded
        | ErrorCode::GroupMaxSizeReached => Code::ResourceExhausted,
        _ => Code::Unknown,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::v1::LeaderHint;

    #[test]
    fn an_error_comes_back_out_of_its_status() {
        let leader = LeaderHint { broker_id: 2, address: "b:7071".to_owned(), leader_epoch: 9 };
        let error = Error::new(ErrorCode::NotLeader, "broker 1 does not lead orders/0");
        let error = error.with_leader(Some(leader));
        let status = Status::from(error.clone());
        assert_eq!(status.code(), Code::Unavailable);
        assert_eq!(status.message(), "NOT_LEADER_OR_FOLLOWER: broker 1 does not lead orders/0");
        assert_eq!(Error::from_status(&status), Some(error));
    }

    #[test]
    fn a_long_message_fits_the_default_metadata_limit_of_clients() {
        let status = Status::from(Error::new(ErrorCode::InvalidGroupId, "€".repeat(100_000)));
        let mut trailers = tonic::codegen::http::HeaderMap::new();
        status.add_header(&mut trailers).unwrap();
        // RFC 9113, 6.5.2 counts 32 bytes of overhead per field.
        let sizes = trailers.iter().map(|(name, value)| name.as_str().len() + value.len() + 32);
        assert!(sizes.sum::<usize>() < 7 << 10);
        let error = Error::from_status(&status).unwrap();
        assert_eq!(error.error_code(), Ok(ErrorCode::InvalidGroupId));
        assert!(error.message.ends_with("€..."), "{}", error.message);
    }

    #[test]
    fn a_foreign_status_holds_no_error() {
        assert_eq!(Error::from_status(&Status::unavailable("proxy is down")), None);
        let garbage = Status::with_details(Code::Unknown, "", vec![0xff; 9].into());
        assert_eq!(Error::from_status(&garbage), None);
    }

    #[test]
    fn the_contract_lists_every_code_with_its_status_and_retriability() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../proto/tidelog/v1/common.proto");
        let contract = std::fs::read_to_string(path).unwrap();
        let (retriable, others) = contract.split_once("Codes that are not retriable").unwrap();
        for code in ErrorCode::ALL {
            let table = if Error::new(*code, "").retriable { retriable } else { others };
            let start = format!("// {:>4} {} ", code.number(), code.name());
            let row = table.lines().find_map(|line| line.strip_prefix(&start));
            let row = row.unwrap_or_else(|| panic!("{code} is missing or in the wrong table"));
            let listed = row.split_whitespace().next().unwrap().replace('_', "");
            assert_eq!(listed, format!("{:?}", grpc_code(*code)).to_uppercase(), "{code}");
        }
    }

    #[test]
    fn only_an_error_without_its_own_status_is_unknown() {
        for code in ErrorCode::ALL {
            let unknown = grpc_code(*code) == Code::Unknown;
            assert_eq!(unknown, *code == ErrorCode::UnknownServerError, "{code}");
        }
    }
}
