//! The metadata of a backup, collected while verifying the whole file.

use std::io::BufRead;

use tidelog_terminal::record::Consumed;
use tidelog_types::TopicName;

use super::format::{Commit, End, Head};
use super::positions::Positions;
use super::reader::{Damage, Item, Reader};
use super::schemas::SchemaIds;

/// The extra bytes that the producer's buffer needs for each record and for each record header,
/// beyond the size of their data.
const RECORD_OVERHEAD: usize = 64;
const HEADER_OVERHEAD: usize = 16;

/// Everything in a verified backup except its records.
#[derive(Debug)]
pub(super) struct Contents {
    /// The topic's settings at the time of the export.
    pub(super) head: Head,
    /// The name of the exported topic.
    pub(super) topic: TopicName,
    /// The committed offsets of consumer groups.
    pub(super) commits: Vec<Commit>,
    /// Translates the committed offsets into offsets of the imported topic.
    pub(super) positions: Positions,
    /// The offset range and checksum of each partition.
    pub(super) end: End,
    /// The size of the largest record in the backup, in bytes.
    pub(super) record_bytes_max: usize,
    /// The schema ids that the values start with. The other ids of the backup are those of keys.
    pub(super) value_ids: SchemaIds,
}

impl Contents {
    /// Reads and verifies a whole backup.
    ///
    /// # Errors
    /// Fails if the file is corrupt or truncated.
    pub(super) fn check(input: impl BufRead) -> Result<Self, Damage> {
        let mut reader = Reader::open(input)?;
        let (mut commits, mut record_bytes_max) = (Vec::new(), 0);
        let mut positions = Positions::default();
        let mut value_ids = SchemaIds::default();
        reader.head().queues.iter().for_each(|queue| queue.add_offsets_to(&mut positions));
        while let Some(item) = reader.next()? {
            match item {
                Item::Commit(commit) => {
                    positions.add_commit(commit.partition, commit.offset);
                    commits.push(commit);
                }
                Item::Record(record) => {
                    positions.add_record(record.partition.0, record.offset.0);
                    value_ids.add(record.content.value.as_deref());
                    record_bytes_max = record_bytes_max.max(bytes(&record));
                }
            }
        }
        let end = reader.end().cloned().expect("the reader has reached the end marker");
        let (head, topic) = (reader.head().clone(), reader.topic().clone());
        Ok(Self { head, topic, commits, positions, end, record_bytes_max, value_ids })
    }
}

fn bytes(record: &Consumed) -> usize {
    let length = |bytes: &Option<bytes::Bytes>| bytes.as_ref().map_or(0, |bytes| bytes.len());
    let content = &record.content;
    let header = |(name, value): &(String, _)| name.len() + length(value) + HEADER_OVERHEAD;
    let headers: usize = content.headers.iter().map(header).sum();
    length(&content.key) + length(&content.value) + headers + RECORD_OVERHEAD
}
