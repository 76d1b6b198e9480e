//! What a restore needs of a partition, apart from its records.
//!
//! ```text
//! version u8 = 1 | high_watermark u64 | gaps list of (start u64, end u64)
//! | queues | histories | lanes, see `queue/table.rs`
//! ```

use tidelog_types::{Gaps, Offset};

use super::VERSION;
use crate::DecodeError;
use crate::codec::{Reader, Writer};
use crate::partition::{read_range, write_range};
use crate::queue::Tables;

/// The state that is uploaded with each manifest.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct PartitionBackup {
    /// The high watermark. The records between the archive's end and this offset were not uploaded.
    pub high_watermark: Offset,
    /// The gaps that failovers and restores have left.
    pub gaps: Gaps,
    /// The progress of the queues.
    pub queues: Tables,
}

impl PartitionBackup {
    /// Encodes the state.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut writer = Writer::new(VERSION);
        writer.u64(self.high_watermark.0);
        writer.list(self.gaps.iter(), write_range);
        self.queues.write(&mut writer);
        self.queues.write_histories(&mut writer);
        self.queues.write_lanes(&mut writer);
        writer.finish()
    }

    /// The inverse of [`PartitionBackup::encode`].
    ///
    /// # Errors
    /// If the bytes are malformed or have a newer format version.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        Reader::new("partition backup", VERSION, bytes)?.read_all(|reader| {
            let high_watermark = Offset(reader.u64()?);
            let gaps = reader.list(read_range)?.into_iter().collect();
            let mut queues = Tables::read(reader)?;
            queues.read_histories(reader)?;
            queues.read_lanes(reader)?;
            Ok(Self { high_watermark, gaps, queues })
        })
    }
}
