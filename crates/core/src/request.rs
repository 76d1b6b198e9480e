//! Validates the fields that many requests have, and builds the errors that they share.

use std::time::Duration;

use tidelog_metadata::Machine;
use tidelog_types::transaction::Isolation;
use tidelog_types::{BrokerId, ErrorCode, GroupName, InvalidGroupText, RaftGroupId};
use tokio::time::Instant;

use crate::{Error, limits};

/// A partition, as a client names it.
#[derive(Clone, Copy, Debug)]
pub struct PartitionRef<'a> {
    pub(crate) topic: &'a str,
    pub(crate) partition: u32,
    pub(crate) topic_id: &'a str,
}

impl<'a> PartitionRef<'a> {
    /// Creates a reference to a partition. If `topic_id` is not empty, it must match the topic's
    /// id, which detects a topic that was deleted and re-created under the same name.
    #[must_use]
    pub const fn new(topic: &'a str, partition: u32, topic_id: &'a str) -> Self {
        Self { topic, partition, topic_id }
    }
}

/// Converts the `timeout_ms` of an admin request into a deadline.
pub fn admin_deadline(timeout_ms: u32) -> Result<Instant, Error> {
    let default = limits::ADMIN_TIMEOUT_DEFAULT;
    Ok(Instant::now() + time(timeout_ms, default, limits::TIMEOUT_MAX, "timeout_ms")?)
}

/// An `InvalidRequest` error.
pub fn invalid(message: impl Into<String>) -> Error {
    Error::new(ErrorCode::InvalidRequest, message)
}

/// The error for a request that names an unknown broker.
pub(crate) fn unknown_broker(machine: &Machine, id: BrokerId) -> Error {
    let all: Vec<_> = machine.brokers().map(|broker| broker.id.to_string()).collect();
    invalid(format!("there is no broker {id}: the cluster has brokers {}", all.join(", ")))
}

/// The name of a Raft group's topic. Empty for the metadata Raft group and for unknown topics.
pub(crate) fn topic_name(machine: &Machine, group: RaftGroupId) -> String {
    machine.topic(group.topic).map(|topic| topic.name.to_string()).unwrap_or_default()
}

/// Rejects a request that has more than `max` items.
pub fn at_most(count: usize, max: usize, what: &str) -> Result<(), Error> {
    if count <= max {
        return Ok(());
    }
    Err(invalid(format!("{count} {what} in one call, at most {max} are allowed")))
}

/// Validates a request's duration in milliseconds. 0 selects the default.
pub fn time(ms: u32, default: Duration, max: Duration, what: &str) -> Result<Duration, Error> {
    let time = if ms == 0 { default } else { Duration::from_millis(ms.into()) };
    if time <= max {
        return Ok(time);
    }
    Err(invalid(format!("{what} is {ms} ms, at most {} are allowed", max.as_millis())))
}

/// Validates the `isolation` field of a request.
pub fn isolation(number: i32) -> Result<Isolation, Error> {
    let known = tidelog_proto::v1::Isolation::try_from(number);
    known
        .map(Isolation::from)
        .map_err(|_| invalid(format!("isolation is {number}, but must be 0, 1 or 2")))
}

/// Validates a request's size or count. 0 selects the default.
pub fn size(bytes: u32, default: usize, max: usize, what: &str) -> Result<usize, Error> {
    let size = if bytes == 0 { default } else { bytes as usize };
    if size <= max {
        return Ok(size);
    }
    Err(invalid(format!("{what} is {bytes}, at most {max} is allowed")))
}

/// The error for a background task that did not finish, which indicates a bug.
pub fn task_failed(err: std::io::Error) -> Error {
    Error::new(ErrorCode::UnknownServerError, err.to_string())
}

/// The error for a failed read of this broker's stored topic and broker descriptions (the metadata
/// view), which indicates a disk failure or a bug.
pub(crate) fn view_failed(err: std::io::Error) -> Error {
    Error::new(
        ErrorCode::StorageError,
        format!("cannot read this broker's copy of the cluster metadata: {err}"),
    )
}

/// Validates the group id of a request.
pub fn group_name(id: &str) -> Result<GroupName, Error> {
    let rejected = |err: InvalidGroupText| Error::new(ErrorCode::InvalidGroupId, err.to_string());
    GroupName::new(id).map_err(rejected)
}
