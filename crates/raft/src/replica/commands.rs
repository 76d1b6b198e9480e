//! Proposes commands to the metadata Raft group and to coordinators.

use bytes::Bytes;
use openraft::errors::{ClientWriteError, RaftError};
use tidelog_state::Rejection;
use tidelog_types::{ErrorCode, NodeId};

use super::{Rejected, Replica};
use crate::config::{Outcome, Proposal};
use crate::environment::clock::Clock;

/// The maximum size of a command. The log rejects oversized entries and openraft stops on any
/// storage error, so oversized commands must be rejected before they are proposed.
const COMMAND_BYTES_MAX: usize = 8 << 20;

/// The maximum number of entries that may wait in memory for free space on the leader's disk.
/// Beyond it, the leader rejects commands.
const WAITING_MAX: u64 = 4_096;

/// Why a command failed, or why its outcome is unknown.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CommandError {
    /// This node is not the leader, or its disk is full and another node should lead. Nothing was
    /// written.
    #[error("this broker is not the leader of the Raft group")]
    NotLeader {
        /// The current leader, if known.
        hint: Option<NodeId>,
    },
    /// The state machine rejected the command.
    #[error(transparent)]
    Refused(#[from] Rejection),
    /// The command may still take effect. Every command is safe to retry.
    #[error("the write may or may not have been committed")]
    Unknown,
}

/// Proposes a command and waits until this node has applied it. Leader only. Dropping the future
/// does not cancel the command.
pub(crate) async fn propose(
    replica: &Replica,
    clock: &dyn Clock,
    body: Bytes,
) -> Result<Outcome, CommandError> {
    if body.len() > COMMAND_BYTES_MAX {
        let message = format!(
            "the request is {} bytes, which exceeds the limit of {COMMAND_BYTES_MAX} bytes",
            body.len()
        );
        return Err(Rejection { code: ErrorCode::MessageTooLarge, message }.into());
    }
    // If the leader's disk is full, the followers can still commit entries, but the leader must
    // keep its unwritten copies in memory. Limit how many it keeps.
    if replica.log.waits_for_space() && replica.log.unsynced() > WAITING_MAX {
        return Err(CommandError::NotLeader { hint: None });
    }
    replica.wake_leader().await;
    replica.count_proposal();
    let proposal = Proposal::Command { append_time: clock.now(), body };
    match replica.raft.client_write(proposal).await {
        Ok(written) => Ok(written.data),
        Err(RaftError::APIError(ClientWriteError::ForwardToLeader(to))) => {
            let hint = to.leader_id.filter(|leader| *leader != replica.me);
            Err(CommandError::NotLeader { hint })
        }
        Err(_) => Err(CommandError::Unknown),
    }
}

/// Waits until this node has applied everything that was committed before the call. Leader only.
pub(crate) async fn linearize(replica: &Replica) -> Result<(), CommandError> {
    replica.linearize().await.map_err(|rejected| match rejected {
        Rejected::NotLeader(hint) => CommandError::NotLeader { hint },
        Rejected::Other(_) => CommandError::Unknown,
    })
}
