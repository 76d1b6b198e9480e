//! The error of starting a node or opening a replica.

use std::io;

use tidelog_log as log;
use tidelog_types::RaftGroupId;

/// Why a node or a replica failed to start.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A Raft log, or the file with this node's Raft votes, cannot be opened.
    #[error("cannot open the log of {what}")]
    Log {
        /// Which log: a Raft group's id, or a description.
        what: String,
        /// The cause.
        source: log::OpenError,
    },
    /// The replica's files are corrupt or partly missing, so it must not vote.
    #[error("replica {group} is quarantined: {reason}")]
    Quarantined {
        /// The replica's Raft group.
        group: RaftGroupId,
        /// A description of the damage.
        reason: String,
        /// Whether [`Node::repair`] can repair the replica: its vote is intact and it lacks only
        /// entries.
        is_repairable: bool,
    },
    /// openraft failed to start.
    #[error("cannot start the replica of {group}: {reason}")]
    Engine {
        /// The replica's Raft group.
        group: RaftGroupId,
        /// The error from openraft.
        reason: String,
    },
    /// The disk or a thread failed.
    #[error("{0}")]
    Io(#[from] io::Error),
}
