//! The gRPC services of one listener.
//!
//! Every call is first authorized by [`Api::allow`]. Leader addresses in a response are those of
//! the listener that received the call. A failed call returns a [`tidelog_proto::v1::Error`] inside
//! its gRPC status.

mod admin;
mod brokers;
mod create;
mod describe;
mod features;
mod fetch;
mod groups;
mod health;
mod log;
mod metadata;
mod moves;
mod offsets;
mod outages;
mod partitioner;
mod produce;
mod produce_lanes;
mod raft;
mod rebalance;
mod records;
mod recover;
mod stop;
mod topic_admin;
mod trim;

use std::sync::Arc;
use std::time::Duration;

use tidelog_proto::v1::Error;
use tidelog_state::metadata::Machine;
use tidelog_types::{BrokerId, ErrorCode, GroupId};
use tonic::{Code, Status};

pub(crate) use fetch::open as open_fetch;
pub(crate) use health::is_under_replicated;
pub(crate) use offsets::list as list_offsets;
pub(crate) use partitioner::by_key;
pub(crate) use produce::ProduceStream;
pub(crate) use raft::SwitchingRaft;

use crate::access::{Operation, Principal, Resource};
use crate::core::Core;
use crate::environment::ListenerName;

/// Implements all the services for one listener.
#[derive(Clone, Debug)]
pub(crate) struct Api {
    pub(crate) core: Arc<Core>,
    pub(crate) listener: ListenerName,
}

impl Api {
    pub(crate) fn new(core: Arc<Core>, listener: ListenerName) -> Self {
        Self { core, listener }
    }

    /// Checks that the caller is authorized to perform `operation` on `resource`.
    fn allow(&self, operation: Operation, resource: Resource<'_>) -> Result<(), Error> {
        let principal = match self.listener {
            ListenerName::Internal => Principal::Broker,
            ListenerName::Client | ListenerName::Http => Principal::Anonymous,
        };
        self.core.access.check(&principal, operation, resource)
    }

    /// Whether the call may be forwarded. A call from another broker is never forwarded again.
    fn may_forward(&self) -> bool {
        self.listener != ListenerName::Internal
    }
}

/// An `InvalidRequest` error.
fn invalid(message: impl Into<String>) -> Error {
    Error::new(ErrorCode::InvalidRequest, message)
}

/// The error for a request that names an unknown broker.
fn unknown_broker(machine: &Machine, id: BrokerId) -> Error {
    let all: Vec<_> = machine.brokers().map(|broker| broker.id.to_string()).collect();
    invalid(format!("there is no broker {id}: the cluster has brokers {}", all.join(", ")))
}

/// The name of a Raft group's topic. Empty for the metadata Raft group and for unknown topics.
fn topic_name(machine: &Machine, group: GroupId) -> String {
    machine.topic(group.topic).map(|topic| topic.name.to_string()).unwrap_or_default()
}

/// Rejects a request that has more than `most` items.
fn at_most(count: usize, max: usize, what: &str) -> Result<(), Error> {
    if count <= max {
        return Ok(());
    }
    Err(invalid(format!("{count} {what} in one call, at most {max} are allowed")))
}

/// Validates a request's duration in milliseconds. 0 selects the default.
fn time(ms: u32, default: Duration, max: Duration, what: &str) -> Result<Duration, Error> {
    let time = if ms == 0 { default } else { Duration::from_millis(ms.into()) };
    if time <= max {
        return Ok(time);
    }
    Err(invalid(format!("{what} is {ms} ms, at most {} are allowed", max.as_millis())))
}

/// Validates a request's size or count. 0 selects the default.
fn size(bytes: u32, default: usize, max: usize, what: &str) -> Result<usize, Error> {
    let size = if bytes == 0 { default } else { bytes as usize };
    if size <= max {
        return Ok(size);
    }
    Err(invalid(format!("{what} is {bytes}, at most {max} is allowed")))
}

/// Converts the status of a forwarded call into an error. A status without a Tidelog error usually
/// means a broken connection and yields `lost()`. The exception is an oversized response, which a
/// retry would not fix.
fn forwarded_error(status: &Status, lost: impl FnOnce() -> Error) -> Error {
    Error::from_status(status).unwrap_or_else(|| match status.code() {
        Code::OutOfRange => Error::new(ErrorCode::MessageTooLarge, status.message()),
        _ => lost(),
    })
}

/// The error for a background task that did not finish, which indicates a bug.
fn task_failed(err: std::io::Error) -> Error {
    Error::new(ErrorCode::UnknownServerError, err.to_string())
}

/// The error for a failed read of the metadata view, which indicates a disk failure or a bug.
fn view_failed(err: &std::io::Error) -> Error {
    Error::new(ErrorCode::StorageError, format!("cannot read the metadata view: {err}"))
}
