//! The command that changes a partition's archive.

use tidelog_types::Term;

use super::{Archive, PartitionBackup};
use crate::codec::{DecodeError, Reader, Writer};

/// The byte that precedes the command, and that no other command of a partition starts with.
const TAG: u8 = 24;

/// Replaces the [`Archive`], and advances the log start offset to its start. It needs the feature
/// level `tiering`.
#[derive(Clone, Debug, PartialEq, Eq)]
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
        matches!(bytes, [_, TAG, ..])
    }
}

encode_and_decode!(ArchiveCommand, "archive command");

stored! {
    struct ArchiveCommand { term as AfterTag, archive, restored was Encoded };
}

struct AfterTag;

impl AfterTag {
    fn write(writer: &mut Writer, term: &Term) {
        writer.tag(TAG).write(term);
    }

    fn read(reader: &mut Reader<'_>) -> Result<Term, DecodeError> {
        if reader.skip_tag(TAG) { reader.read() } else { Err(reader.malformed()) }
    }
}

/// The legacy layout of the backup: optional bytes, with their own format version.
struct Encoded;

impl Encoded {
    fn write(writer: &mut Writer, backup: &Option<PartitionBackup>) {
        writer.write(&backup.is_some());
        backup.iter().for_each(|backup| writer.blob(&backup.encode()));
    }

    fn read(reader: &mut Reader<'_>) -> Result<Option<PartitionBackup>, DecodeError> {
        reader.read::<bool>()?.then(|| PartitionBackup::decode(reader.blob()?)).transpose()
    }
}
