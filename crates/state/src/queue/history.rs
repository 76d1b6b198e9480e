//! What has happened to a queue in one partition, beyond its unfinished records.

use std::collections::BTreeMap;

use tidelog_types::queue::DropReason;
use tidelog_types::{Offset, Timestamp};

use super::Boundary;

/// A queue's counters, and what its last start, seek or purge means for the records that it has not
/// read yet.
///
/// It is replicated from the feature level `protection` on. Below that level, only the leader has it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct History {
    /// The number of dropped records, by reason. No count is 0.
    pub drops: BTreeMap<DropReason, u64>,
    /// The number of records whose key belongs in another partition.
    pub misplaced: u64,
    /// The queue skips the records before this boundary.
    pub start: Boundary,
    /// What the last start or seek found in the log.
    pub replay: Replay,
}

inventory!(History {
    QueueHistory: drops, misplaced;
    QueueProgress: start;
    QueueTtls: replay;
});

/// The records that were already in the log when a queue started or was moved.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Replay {
    /// The end of those records.
    pub end: Offset,
    /// When that happened. Their TTL starts then.
    pub time: Timestamp,
    /// The end of the compacted records at that time. Gaps below it are not losses of the queue.
    pub compacted_end: Offset,
    /// The end of the records that came from a backup. Their append times are those of the import.
    pub imported_end: Offset,
}

stored! {
    struct History { drops, misplaced, start, replay };
    struct Replay { end, time, compacted_end, imported_end };
    type DropReason as u8 = |reason| *reason as u8, |tag| Self::ALL.get(usize::from(tag)).copied();
}
