//! The command that changes a partition's archive.
//!
//! ```text
//! version u8 = 1 | tag u8 = 24 | term u64 | archive | option (length u32, partition backup)
//! ```

use tidelog_types::Term;

use super::{Archive, PartitionBackup};
use crate::DecodeError;
use crate::codec::{Reader, Writer};

const VERSION: u8 = 1;
const TAG: u8 = 24;

/// Replaces the [`Archive`], and advances the log start offset to its start. It needs the feature
/// level `tiering`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ArchiveCommand {
    /// The term in which the leader prepared the change. The command is void in any other.
    pub term: Term,
    /// The new state, with the revision that it replaces. The command is void at any other.
    pub archive: Archive,
    /// For a restore: the state that the partition takes over.
    pub restored: Option<PartitionBackup>,
}

impl ArchiveCommand {
    /// A change that restores nothing.
    #[must_use]
    pub const fn new(term: Term, archive: Archive) -> Self {
        Self { term, archive, restored: None }
    }

    /// Whether `bytes` are such a command, and not another command of a partition.
    #[must_use]
    pub fn is_encoded_in(bytes: &[u8]) -> bool {
        bytes.starts_with(&[VERSION, TAG])
    }

    /// Encodes the command for the Raft log.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut writer = Writer::new(VERSION);
        writer.tag(TAG).u64(self.term.0);
        self.archive.write(&mut writer);
        writer.option(self.restored.as_ref(), |writer, backup| writer.blob(&backup.encode()));
        writer.finish()
    }

    /// The inverse of [`ArchiveCommand::encode`].
    ///
    /// # Errors
    /// If the bytes are malformed or have a newer format version.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        Reader::new("archive command", VERSION, bytes)?.read_all(|reader| match reader.u8()? {
            TAG => Ok(Self {
                term: Term(reader.u64()?),
                archive: Archive::read(reader)?,
                restored: reader.option(|reader| PartitionBackup::decode(reader.blob()?))?,
            }),
            _ => Err(reader.malformed()),
        })
    }
}
