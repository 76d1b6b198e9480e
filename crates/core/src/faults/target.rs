//! Classifies the file that a disk operation targets, by its name.

use std::path::Path;

/// Kinds of files, and directories.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Target {
    /// A log segment or a recycled segment.
    Segment,
    /// A segment's index.
    Index,
    /// The snapshot of a log's state machine as of the start of a segment.
    Start,
    /// The vote log: one file with the Raft term and vote, the commit index and the last synced log
    /// position of every Raft group.
    Votes,
    /// The temporary file that replaces the vote log.
    VotesCopy,
    /// The identity file, `node.toml`.
    Identity,
    /// A segment that is being rewritten by repair or compaction.
    Rewrite,
    /// Data that was moved out of a log and kept for the operator to inspect, or the file that
    /// marks a log as under repair.
    Aside,
    Directory,
}

impl Target {
    pub(super) const ALL: [Self; 9] = [
        Self::Segment,
        Self::Index,
        Self::Start,
        Self::Votes,
        Self::VotesCopy,
        Self::Identity,
        Self::Rewrite,
        Self::Aside,
        Self::Directory,
    ];

    /// The name in [`failpoint::STEPS`](tidelog_types::failpoint::STEPS).
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Segment => "segment",
            Self::Index => "index",
            Self::Start => "start",
            Self::Votes => "votes",
            Self::VotesCopy => "votes-copy",
            Self::Identity => "identity",
            Self::Rewrite => "rewrite",
            Self::Aside => "aside",
            Self::Directory => "directory",
        }
    }

    /// The kind of a path, by its name alone.
    pub(super) fn of(path: &Path) -> Self {
        let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        match name.split_once('.') {
            Some(("votes", "tmp")) => Self::VotesCopy,
            Some(("votes", _)) => Self::Votes,
            Some(("node", _)) => Self::Identity,
            Some((_, "log" | "spare")) => Self::Segment,
            Some((_, "idx")) => Self::Index,
            Some((_, "start" | "tmp")) => Self::Start,
            Some((_, rest)) if rest.ends_with(".rewritten") => Self::Rewrite,
            Some((_, "new" | "old" | "copy")) | None if name != "unfinished" => Self::Directory,
            _ => Self::Aside,
        }
    }
}
