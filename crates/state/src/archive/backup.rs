//! What a restore needs of a partition, apart from its records.

use tidelog_types::{Gaps, LogIndex, Offset, Timestamp};

use super::VERSION;
use crate::codec::{self, DecodeError, Reader, Stored, Writer};
use crate::queue::Tables;

/// The legacy version of a [`PartitionBackup`] that has a [`Provenance`].
pub const BACKUP_VERSION: u8 = 2;

/// The state that is uploaded with each manifest.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PartitionBackup {
    /// The high watermark. The records between the archive's end and this offset were not uploaded.
    pub high_watermark: Offset,
    /// The gaps that failovers and restores have left.
    pub gaps: Gaps,
    /// The progress of the queues.
    pub queues: Tables,
    /// Set from the feature level `backups` on.
    pub provenance: Option<Provenance>,
}

/// Where in its partition's history a manifest was uploaded.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Provenance {
    /// The committed revision of the archive that the manifest changes.
    pub base_revision: LogIndex,
    /// The manifest lacks no retained record that was acknowledged before this time.
    pub complete_to: Timestamp,
    /// For a mirror: when it last had all records of its source.
    pub caught_up: Option<Timestamp>,
}

impl PartitionBackup {
    /// Encodes the state.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let version = self.provenance.map_or(VERSION, |_| BACKUP_VERSION);
        codec::encode(version, self)
    }

    /// The inverse of [`PartitionBackup::encode`].
    ///
    /// # Errors
    /// If the bytes are malformed or have a newer format version.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        codec::decode("partition backup", BACKUP_VERSION, bytes)
    }
}

stored! {
    struct PartitionBackup { high_watermark, gaps, queues & provenance was Sections };
    struct Provenance { base_revision, complete_to, caught_up };
}

/// The legacy layout: `queues | histories | lanes`, as in `queue/legacy.rs`. In version 2, the
/// provenance follows.
struct Sections;

impl Sections {
    fn write(writer: &mut Writer, queues: &Tables, provenance: &Option<Provenance>) {
        queues.write(writer);
        queues.write_histories(writer);
        queues.write_lanes(writer);
        provenance.iter().for_each(|provenance| provenance.write(writer));
    }

    fn read(reader: &mut Reader<'_>) -> Result<(Tables, Option<Provenance>), DecodeError> {
        let mut queues: Tables = reader.read()?;
        queues.read_histories(reader)?;
        queues.read_lanes(reader)?;
        Ok((queues, (reader.version() == BACKUP_VERSION).then(|| reader.read()).transpose()?))
    }
}
