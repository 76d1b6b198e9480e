//! Consumer groups. Any broker accepts a call and forwards it to the leader of the group's
//! coordinator. The calls of Kafka clients are in [`kafka`], and the leader's background tasks in
//! `coordinator`.

mod commit;
pub(crate) mod coordinator;
mod copied_offsets;
mod describe;
mod heartbeat;
pub mod kafka;
mod offset_checks;
mod offsets;
mod route;
mod subscribe;

use tidelog_raft::CommandError;
use tidelog_state::group::Command;
use tidelog_types::{ErrorCode, GroupName, MemberId};

pub(crate) use self::commit::commit_in_transaction;
pub use self::copied_offsets::COPIED;
pub(crate) use self::describe::list;
pub use self::route::to_coordinator;
use crate::coordinator::{LocalCoordinator, not_coordinator};
use crate::{Error, invalid};

/// Validates the member id of a request.
fn member_id(id: &str) -> Result<MemberId, Error> {
    MemberId::new(id).map_err(|err| invalid(err.to_string()))
}

/// Proposes a command whose outcome carries no data.
async fn propose(
    led: &LocalCoordinator,
    group: &GroupName,
    command: &Command,
) -> Result<(), Error> {
    led.propose(command).await.map(drop).map_err(|err| command_error(led, group, err))
}

/// Converts a failed coordinator command into a protocol error.
fn command_error(led: &LocalCoordinator, group: &GroupName, err: CommandError) -> Error {
    match err {
        CommandError::Refused(rejection) => Error::new(rejection.code, rejection.message),
        // This broker lost the leadership, or the command's outcome is unknown. In both cases, the
        // client can safely retry on the coordinator's next leader.
        CommandError::NotLeader { .. } => not_coordinator(&led.cluster, group),
        _ => not_coordinator(&led.cluster, group).with_maybe_written(true),
    }
}

fn group_not_found(group: &GroupName) -> Error {
    Error::new(ErrorCode::GroupIdNotFound, format!("group {group} does not exist"))
}
