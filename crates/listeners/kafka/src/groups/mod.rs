//! The consumer group APIs. Each handler converts between wire messages and one call of
//! [`tidelog_listener::kafka_groups`], which explains how groups work.

mod admin;
mod classic;
mod consumer;
mod find;
mod offsets;

use std::collections::BTreeSet;

use tidelog_kafka_wire::code;
use tidelog_listener::Error;
use tidelog_listener::kafka_groups::{Client, MemberRef};
use tidelog_types::{ErrorCode, Kind};

use crate::Context;
pub(crate) use admin::{consumer_group_describe, delete_groups, describe_groups, list_groups};
pub(crate) use classic::{heartbeat, join_group, leave_group, sync_group};
pub(crate) use consumer::consumer_group_heartbeat;
pub(crate) use find::find_coordinator;
pub(crate) use offsets::{commit_results, offset_commit, offset_delete, offset_fetch};

/// The id under which the offsets of the empty group id are stored. It is the default of Java
/// consumers before 2.2, which commit to it when they assign their own partitions.
const EMPTY_GROUP_ID: &str = "__empty_group_id";

/// The id of a group in the requests that accept an empty one. As in Kafka, no member can join it.
fn stored_id(id: &str) -> &str {
    if id.is_empty() { EMPTY_GROUP_ID } else { id }
}

/// The code that a group API returns for an error.
pub(crate) fn error_code(error: &Error) -> i16 {
    wire_code(error.error_code().unwrap_or(ErrorCode::UnknownServerError))
}

/// The Kafka error code for the result of a group call that returns no value: `NONE` on success.
fn result_code(result: &Result<(), Error>) -> i16 {
    result.as_ref().map_or_else(error_code, |()| code::NONE)
}

/// Converts an error code to one that Kafka clients expect from a group API. Clients pass an
/// unexpected code on to the application, even if it is retriable. Most transient errors therefore
/// become `NOT_COORDINATOR`, the only code that every client retries in every group API.
fn wire_code(error: ErrorCode) -> i16 {
    match error {
        ErrorCode::CoordinatorLoadInProgress | ErrorCode::ResourceExhausted => {
            code::COORDINATOR_LOAD_IN_PROGRESS
        }
        ErrorCode::InvalidCommitOffsetSize => code::OFFSET_METADATA_TOO_LARGE,
        ErrorCode::StaleMemberEpoch => code::STALE_MEMBER_EPOCH,
        ErrorCode::UnstableOffsetCommit => code::UNSTABLE_OFFSET_COMMIT,
        ErrorCode::Unsupported => code::UNSUPPORTED_VERSION,
        _ if matches!(error.kind(), Kind::Retry | Kind::Redirect) => code::NOT_COORDINATOR,
        _ if error.number() >= 1000 => code::UNKNOWN_SERVER_ERROR,
        _ => error.number() as i16,
    }
}

fn client(cx: &Context) -> Client<'_> {
    Client { id: &cx.session.caller().client_id, host: &cx.client_host }
}

pub(crate) fn member<'a>(id: &'a str, instance: Option<&'a String>) -> MemberRef<'a> {
    MemberRef { id, instance: instance.map(String::as_str) }
}

/// Drops repeated group ids. Otherwise a small request could cause a huge response by naming a
/// large group many times.
pub(crate) fn distinct_ids(mut ids: Vec<String>) -> Vec<String> {
    let mut seen = BTreeSet::new();
    ids.retain(|id| seen.insert(id.clone()));
    ids
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn transient_errors_become_codes_that_every_client_retries() {
        let transient = [
            ErrorCode::RequestTimedOut,
            ErrorCode::BrokerNotAvailable,
            ErrorCode::NotController,
            ErrorCode::ClusterNotFormed,
            ErrorCode::StorageFull,
        ];
        for error in transient {
            assert_eq!(wire_code(error), code::NOT_COORDINATOR, "{error}");
        }
        assert!(ErrorCode::ALL.iter().all(|error| wire_code(*error) < 1000));
        assert_eq!(wire_code(ErrorCode::RebalanceInProgress), code::REBALANCE_IN_PROGRESS);
    }
}
