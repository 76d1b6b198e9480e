//! The commands in a partition's log, and their encoding.
//!
//! ```text
//! version u8 = 1 | tag u8 | body
//!                  1 trim:     to u64
//!                  2 compact:  to u64 | mature_to u64 | tombstones_to u64
//! ```

use tidelog_types::Offset;

use super::Goal;
use crate::DecodeError;
use crate::codec::{Reader, Writer};

const VERSION: u8 = 1;
const TRIM: u8 = 1;
const COMPACT: u8 = 2;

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

impl Command {
    /// Encodes the command for the Raft log.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut writer = Writer::new(VERSION);
        match self {
            Self::Trim { to } => {
                writer.u8(TRIM);
                writer.u64(to.0);
            }
            Self::Compact(Goal { to, mature_to, tombstones_to }) => {
                writer.u8(COMPACT);
                writer.u64(to.0);
                writer.u64(mature_to.0);
                writer.u64(tombstones_to.0);
            }
        }
        writer.finish()
    }

    /// The inverse of [`Command::encode`].
    ///
    /// # Errors
    /// If the bytes are malformed or have a newer format version.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut reader = Reader::new("partition command", VERSION, bytes)?;
        let command = match reader.u8()? {
            TRIM => Self::Trim { to: Offset(reader.u64()?) },
            COMPACT => Self::Compact(Goal {
                to: Offset(reader.u64()?),
                mature_to: Offset(reader.u64()?),
                tombstones_to: Offset(reader.u64()?),
            }),
            _ => return Err(reader.malformed()),
        };
        reader.finish()?;
        Ok(command)
    }
}
