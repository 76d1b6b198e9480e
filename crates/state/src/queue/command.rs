//! The queue commands in a partition's log, and their encoding.

use std::collections::BTreeMap;

use tidelog_types::Offset;

use super::{Entry, History, Lanes, QueueId};

/// The tags below this one belong to [`crate::partition::Command`].
const CHANGE: u8 = 64;

/// A command to the queues of one partition. It needs the feature level `queues`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// Changes the tables, if they are at `revision`.
    Change {
        /// The revision that the leader computed the changes from.
        revision: u64,
        /// The changes, which are applied in order.
        changes: Vec<TableChange>,
    },
    /// Like a trim, but stops at the first record that a queue retains.
    Retain {
        /// The highest new log start offset.
        to: Offset,
    },
}

/// A change to one queue's table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TableChange {
    /// Removes the table of a deleted queue.
    Remove(QueueId),
    /// Updates a table, or creates it.
    Update {
        /// The queue.
        queue: QueueId,
        /// See [`Table`](super::Table).
        cursor: Offset,
        /// See [`Table`](super::Table).
        retains: bool,
        /// See [`Table`](super::Table).
        has_had_consumer: bool,
        /// Whether to remove all entries first.
        clears: bool,
        /// The changed entries. `None` marks a finished record.
        entries: BTreeMap<Offset, Option<Entry>>,
    },
    /// Replaces the history of a table. It needs the feature level `protection`.
    UpdateHistory {
        /// The queue.
        queue: QueueId,
        /// The new history.
        history: Box<History>,
        /// The offsets that join or leave [`Table::dead_lettered`](super::Table::dead_lettered).
        dead_lettered: BTreeMap<Offset, bool>,
    },
    /// Replaces the lanes of a table. It needs the feature level `priorities`.
    UpdateLanes {
        /// The queue.
        queue: QueueId,
        /// The new lanes.
        lanes: Lanes,
    },
}

impl Command {
    /// Whether an entry of a partition's log is a queue command.
    #[must_use]
    pub fn is_encoded_in(bytes: &[u8]) -> bool {
        bytes.get(1).is_some_and(|tag| *tag >= CHANGE)
    }
}

encode_and_decode!(Command, "queue command");

stored! {
    enum Command { CHANGE => Change { revision, changes }, 65 => Retain { to } };
    enum TableChange {
        0 => Remove(queue),
        1 => Update { queue, cursor, retains, has_had_consumer, clears, entries },
        2 => UpdateHistory { queue, history, dead_lettered },
        3 => UpdateLanes { queue, lanes },
    };
}
