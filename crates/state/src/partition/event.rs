//! The inputs and outputs of a partition's state machine.

use smallvec::SmallVec;
use tidelog_types::{Offset, Timestamp, batch};

use super::Command;

/// A committed entry, reduced to what the state machine needs.
#[derive(Clone, Copy, Debug)]
pub enum Event<'a> {
    /// The no-op entry that a leader appends at the start of its term (section 8 of the Raft
    /// paper).
    Blank,
    /// A Raft membership change. The state machine only advances past it.
    Membership,
    /// One or more record batches, stamped with their offsets.
    Records {
        /// The entry's sequence number within its term, starting at 0. If it is not the next
        /// expected number, the entry is skipped (see `void`) and the expected number stays the
        /// same.
        ordinal: u64,
        /// The offset of the entry's first record: the high watermark before it.
        base_offset: Offset,
        /// Whether the entry is skipped because its `ordinal` was out of order when it was
        /// appended. A skipped entry takes no offsets and has no effect.
        void: bool,
        /// When the leader appended the entry. If the leader's clock was behind the previous
        /// entry's append time, this is that entry's time instead.
        append_time: Timestamp,
        /// The headers of the entry's batches, in order.
        batches: &'a [batch::Info],
    },
    /// A retention or compaction command.
    Command {
        /// When the leader appended the entry. If the leader's clock was behind the previous
        /// entry's append time, this is that entry's time instead.
        append_time: Timestamp,
        /// The decoded command.
        command: Command,
    },
}

/// The result of applying an entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// There is no result to return to the proposer.
    None,
    /// The batches are committed.
    Appended {
        /// The offset of each batch's first record.
        base_offsets: SmallVec<Offset, 1>,
        /// When the batches were appended. It is never earlier than the time of a previous entry.
        append_time: Timestamp,
    },
    /// The entry was skipped because an entry that the leader proposed before it is missing from
    /// the log. The leader must put the skipped batches into a new entry.
    Void,
    /// A trim command was applied.
    Trimmed {
        /// The new log start offset.
        log_start: Offset,
    },
}
