//! The commands in a partition's log, and their encoding.

use tidelog_types::Offset;

use super::Goal;

/// A command to one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Command {
    /// Deletes the records below `to` by advancing the log start offset.
    Trim {
        /// The new log start offset. It is clamped to `log_start..=high_watermark` when applied.
        to: Offset,
    },
    /// Advances the offsets up to which every replica compacts its log and removes tombstones.
    Compact(Goal),
}

encode_and_decode!(Command, "partition command");

stored! {
    enum Command { 1 => Trim { to }, 2 => Compact(goal) };
    struct Goal { to, mature_to, tombstones_to };
}
