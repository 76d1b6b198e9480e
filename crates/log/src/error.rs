//! The errors of this crate.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use tidelog_types::{LogIndex, Offset, RaftGroupId, Term};

use crate::disk;
use crate::full_disk::Failure;

/// How a caller should react to an [`Error`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorKind {
    /// Retry: the log changed concurrently, or the disk was full.
    Retry,
    /// The request is invalid. The log is unaffected.
    Invalid,
    /// The data on disk is corrupt. Quarantine the replica.
    Corrupt,
    /// The log has failed permanently. Take the replica offline.
    Fatal,
}

/// Why an operation on a log failed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Error {
    /// The offset is outside the retained range of the log.
    #[error("offset {offset} is out of range {log_start}..{written_end}")]
    OutOfRange {
        /// The requested offset.
        offset: Offset,
        /// The first offset that is retained.
        log_start: Offset,
        /// The first offset that has not been written to a segment file yet.
        written_end: Offset,
    },
    /// The entry was deleted from the start of the log.
    #[error("entry {index} was purged: the log now begins at index {first}")]
    Purged {
        /// The requested index.
        index: LogIndex,
        /// The first entry that is retained.
        first: LogIndex,
    },
    /// The entry was truncated, or its segment deleted, between the lookup and the read.
    #[error("entry {index} was removed from the log during the operation")]
    Gone {
        /// The index of the entry.
        index: LogIndex,
    },
    /// An appended entry does not directly follow the log's last entry.
    #[error(
        "cannot append index {index} in term {term}: the log ends at index {last_index} in term {last_term}"
    )]
    NotConsecutive {
        /// The term of the entry.
        term: Term,
        /// The index of the entry.
        index: LogIndex,
        /// The term of the log's last entry, or 0.
        last_term: Term,
        /// The index of the log's last entry. For an empty log, it is the first index minus one.
        last_index: i128,
    },
    /// The entry's body is not valid for its kind.
    #[error("entry {index} has a malformed body: {reason}")]
    BadBody {
        /// The index of the entry.
        index: LogIndex,
        /// A description of the problem.
        reason: String,
    },
    /// The checksum over the log up to this entry differs from the leader's, so one of the two logs
    /// is corrupt.
    #[error(
        "log differs from the leader's at entry {index}: checksum {chain:08x}, expected {expected:08x}"
    )]
    ChainMismatch {
        /// The index of the entry.
        index: LogIndex,
        /// The checksum that this replica computed.
        chain: u32,
        /// The checksum that the leader sent.
        expected: u32,
    },
    /// Data on disk is corrupt.
    #[error("{} is corrupt at byte {position}: {reason}", path.display())]
    Corrupt {
        /// The corrupt file.
        path: PathBuf,
        /// The byte position of the corruption.
        position: u64,
        /// A description of the problem.
        reason: String,
    },
    /// An earlier write or fsync failed. It is never retried, because the state of the file is
    /// unknown.
    #[error("the log accepts no more writes after an earlier failure")]
    Poisoned {
        /// The first failure.
        source: Arc<io::Error>,
    },
    /// The disk is full. The log is unchanged, and the operation can be retried.
    #[error("the disk is full or out of inodes")]
    Full,
    /// The operation, such as a checkpoint or a truncation, does not match the state of the log.
    #[error("{reason}")]
    Refused {
        /// Why the operation was rejected.
        reason: String,
    },
    /// A read or a directory operation failed.
    #[error("cannot {action} {}", path.display())]
    Io {
        /// The operation that failed.
        action: &'static str,
        /// The file or directory involved.
        path: PathBuf,
        /// The underlying I/O error.
        source: Arc<io::Error>,
    },
}

impl Error {
    /// How the caller should react to this error.
    #[must_use]
    pub const fn kind(&self) -> ErrorKind {
        match self {
            Self::Gone { .. } | Self::Full => ErrorKind::Retry,
            Self::OutOfRange { .. }
            | Self::Purged { .. }
            | Self::NotConsecutive { .. }
            | Self::BadBody { .. }
            | Self::Refused { .. } => ErrorKind::Invalid,
            Self::ChainMismatch { .. } | Self::Corrupt { .. } => ErrorKind::Corrupt,
            Self::Poisoned { .. } | Self::Io { .. } => ErrorKind::Fatal,
        }
    }

    /// Whether the data is corrupt, unreadable or missing, so that it can be repaired from another
    /// replica.
    #[must_use]
    pub fn is_damage(&self) -> bool {
        match self {
            Self::Io { source, .. } => {
                disk::is_unreadable(source) || source.kind() == io::ErrorKind::NotFound
            }
            _ => self.kind() == ErrorKind::Corrupt,
        }
    }

    /// Returns a function that wraps an I/O error from doing `action` on `path`, for `map_err`.
    pub fn io(action: &'static str, path: impl Into<PathBuf>) -> impl FnOnce(io::Error) -> Self {
        let path = path.into();
        move |source| Self::Io { action, path, source: Arc::new(source) }
    }
}

/// Why a log or the votes file could not be opened or created.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// Data that had been synced is corrupt or missing. The caller must quarantine the replica,
    /// because truncating the log at the corruption could lose committed entries.
    #[error("{} is corrupt at byte {position}: {reason}", path.display())]
    Corrupt {
        /// The corrupt file.
        path: PathBuf,
        /// The byte position of the corruption.
        position: u64,
        /// The first entry that is corrupt or missing, if known.
        index: Option<LogIndex>,
        /// A description of the problem.
        reason: String,
    },
    /// The file was written by a newer version of Tidelog.
    #[error(
        "{} has format {format}, but this version only reads formats up to {supported}: \
         start a newer version",
        path.display()
    )]
    NewerFormat {
        /// The file that is too new.
        path: PathBuf,
        /// The file's format version.
        format: u32,
        /// The newest format version that this build can read.
        supported: u32,
    },
    /// The log's directory is missing, or `votes.log` has no record of it, so the replica is lost.
    #[error("log of {group} is missing: {reason}")]
    Missing {
        /// The Raft group of the log.
        group: RaftGroupId,
        /// Which part is missing.
        reason: &'static str,
    },
    /// The log lost entries to corruption or a power loss, and has not refetched them yet.
    #[error(
        "log of {group} may have lost acknowledged entries and must catch up with the leader before it can be opened"
    )]
    Unfinished {
        /// The Raft group of the log.
        group: RaftGroupId,
    },
    /// The Raft group already has a log on this broker, or a record in `votes.log`.
    #[error("log of {group} already exists")]
    Exists {
        /// The Raft group of the log.
        group: RaftGroupId,
    },
    /// The votes file belongs to another node, for example because disks were swapped.
    #[error("{} belongs to node {found}, but this is node {expected}", path.display())]
    Foreign {
        /// The votes file.
        path: PathBuf,
        /// The node that wrote it.
        found: tidelog_types::NodeId,
        /// The id of this node.
        expected: tidelog_types::NodeId,
    },
    /// The disk is full. The operation can be retried.
    #[error("cannot {action} {}: the disk is full or out of inodes", path.display())]
    Full {
        /// The operation that failed.
        action: &'static str,
        /// The file or directory involved.
        path: PathBuf,
    },
    /// A file system operation failed.
    #[error("cannot {action} {}", path.display())]
    Io {
        /// The operation that failed.
        action: &'static str,
        /// The file or directory involved.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
}

impl OpenError {
    /// Returns a function that converts a failed write into `Full` or `Io`, for `map_err`.
    pub(crate) fn failed(
        action: &'static str,
        path: impl Into<PathBuf>,
    ) -> impl FnOnce(Failure) -> Self {
        let path = path.into();
        move |failure| match failure {
            Failure::Full(_) => Self::Full { action, path },
            Failure::Final(source) => Self::Io { action, path, source },
        }
    }

    pub(crate) fn io(
        action: &'static str,
        path: impl Into<PathBuf>,
    ) -> impl FnOnce(io::Error) -> Self {
        let path = path.into();
        move |source| Self::Io { action, path, source }
    }
}
