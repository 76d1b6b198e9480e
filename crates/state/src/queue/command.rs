//! The queue commands in a partition's log, and their encoding.
//!
//! ```text
//! version u8 = 1 | tag u8 | body
//!                  64 change: revision u64 | list of changes
//!                  65 retain: to u64
//! change  0 remove: queue u64
//!         1 update: queue u64 | cursor u64 | retains u8 | has_had_consumer u8 | clears u8
//!                   | list of (offset u64, option entry), by offset
//!         2 update history: queue u64 | history | list of (offset u64, is dead-lettered u8), by offset
//!         3 update lanes: queue u64 | lanes
//! ```

use std::collections::BTreeMap;

use tidelog_types::Offset;

use super::{Entry, History, Lanes, QueueId, lanes};
use crate::DecodeError;
use crate::codec::{Reader, Writer};

const VERSION: u8 = 1;
/// The tags below this one belong to [`crate::partition::Command`].
const CHANGE: u8 = 64;
const RETAIN: u8 = 65;

/// A command to the queues of one partition. It needs the feature level `queues`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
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
#[non_exhaustive]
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

    /// Encodes the command for the Raft log.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut writer = Writer::new(VERSION);
        match self {
            Self::Change { revision, changes } => {
                writer.tag(CHANGE).u64(*revision);
                writer.list(changes.iter(), |writer, change| change.write(writer));
            }
            Self::Retain { to } => writer.tag(RETAIN).u64(to.0),
        }
        writer.finish()
    }

    /// The inverse of [`Command::encode`].
    ///
    /// # Errors
    /// If the bytes are malformed or have a newer format version.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        Reader::new("queue command", VERSION, bytes)?.read_all(|reader| match reader.u8()? {
            CHANGE => Ok(Self::Change {
                revision: reader.u64()?,
                changes: reader.list(TableChange::read)?,
            }),
            RETAIN => Ok(Self::Retain { to: Offset(reader.u64()?) }),
            _ => Err(reader.malformed()),
        })
    }
}

impl TableChange {
    fn write(&self, writer: &mut Writer) {
        match self {
            Self::Remove(queue) => writer.tag(0).u64(queue.0),
            Self::Update { queue, cursor, retains, has_had_consumer, clears, entries } => {
                writer.tag(1).u64(queue.0);
                writer.u64(cursor.0);
                [retains, has_had_consumer, clears].into_iter().for_each(|flag| writer.flag(*flag));
                writer.list(entries.iter(), |writer, (offset, entry)| {
                    writer.u64(offset.0);
                    writer.option(entry.as_ref(), |writer, entry| entry.write(writer));
                });
            }
            Self::UpdateHistory { queue, history, dead_lettered } => {
                writer.tag(2).u64(queue.0);
                history.write(writer);
                writer.list(dead_lettered.iter(), |writer, (offset, is_dead_lettered)| {
                    writer.u64(offset.0);
                    writer.flag(*is_dead_lettered);
                });
            }
            Self::UpdateLanes { queue, lanes } => {
                writer.tag(3).u64(queue.0);
                lanes::write(writer, lanes);
            }
        }
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        match reader.u8()? {
            0 => Ok(Self::Remove(QueueId(reader.u64()?))),
            1 => Ok(Self::Update {
                queue: QueueId(reader.u64()?),
                cursor: Offset(reader.u64()?),
                retains: reader.flag()?,
                has_had_consumer: reader.flag()?,
                clears: reader.flag()?,
                entries: reader.ascending_by_key(|reader| {
                    Ok((Offset(reader.u64()?), reader.option(Entry::read)?))
                })?,
            }),
            2 => Ok(Self::UpdateHistory {
                queue: QueueId(reader.u64()?),
                history: Box::new(History::read(reader)?),
                dead_lettered: reader
                    .ascending_by_key(|reader| Ok((Offset(reader.u64()?), reader.flag()?)))?,
            }),
            3 => {
                Ok(Self::UpdateLanes { queue: QueueId(reader.u64()?), lanes: lanes::read(reader)? })
            }
            _ => Err(reader.malformed()),
        }
    }
}
