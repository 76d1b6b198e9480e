//! The backup file format: one topic per file, as JSON lines.
//!
//! ```json
//! {"tidelog_backup":1,"topic":"orders","cluster":"6f1c…","exported":"2026-11-02T10:00:00.000Z",
//!  "partitions":2,"replication_factor":3,"configs":{"retention.ms":"5000"}}
//! {"group":"billing","partition":0,"offset":40,"metadata":""}
//! {"topic":"orders","partition":0,"offset":37,"timestamp":"…","key":"c42","value":"…","headers":[]}
//! {"block":1,"crc32c":"8a2c41f0"}
//! {"end":{"records":1,"groups":1,"partitions":[{"partition":0,"start":37,"end":38,"crc32c":"…"},
//!  {"partition":1,"start":5,"end":5,"crc32c":"00000000"}]},"crc32c":"03d1c5aa"}
//! ```
//! (Long lines are wrapped in this example only.)
//!
//! - The file holds a header, the committed offsets, the records and an end marker, in that order.
//!   Every line ends with a line feed.
//! - From version 2, the header can hold the topic's `queues`, and the end marker the `schemas` whose
//!   ids its records start with. From version 3, the end marker can also hold the topic's `subjects`,
//!   and a schema its `references`. A cluster is exported in the version of its feature level, which its
//!   own release can read.
//! - Records use the format of `consume --json` and are in offset order within each partition.
//!   Compaction leaves gaps between offsets. For a partition with gaps, the end marker also holds
//!   the number of `records`.
//! - A `block` line is written at least every 1,000 lines or 1 MiB. It holds the number of records
//!   so far, and a checksum that lets a reader detect corruption early.
//! - Each `block` or `end` line finishes with a `crc32c` field. This is the CRC-32C of all
//!   preceding bytes of the file, as 8 lowercase hex digits, so it covers every earlier line and
//!   their order. Only `"}` and a line feed follow the digits.
//! - The `end` line is the end marker, and holds the totals. A partition's `crc32c` is computed by
//!   [`Sums`], and is 0 if the partition has no records. A file is invalid if the end marker is
//!   missing or is followed by more data.
//! - Checksums ignore changes that editors and git make: a BOM, UTF-16, CRLF, blank lines, and a
//!   missing final line feed.
//!
//! [`Sums`]: super::sums::Sums

use std::collections::BTreeMap;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::sums::Sum;

/// The latest format version. Increase it for any change that an older reader would misinterpret.
pub const VERSION: u32 = 3;
/// A block is the run of lines between two checksum lines. It ends when it reaches either of these
/// limits.
pub(super) const BLOCK_LINES_MAX: u64 = 1_000;
pub(super) const BLOCK_BYTES_MAX: u64 = 1 << 20;
/// The maximum line length, which fits a 64 MiB record in which JSON escapes every byte. It limits
/// memory use when a file has no line breaks.
pub(super) const LINE_BYTES_MAX: u64 = 512 << 20;

/// The text before and after the checksum on a `block` or `end` line.
pub(super) const BEFORE_CHECKSUM: &str = ",\"crc32c\":\"";
pub(super) const AFTER_CHECKSUM: &str = "\"}\n";
/// The number of hex digits in a checksum.
pub(super) const CHECKSUM_DIGITS: usize = 8;

/// The prefixes that identify each kind of line.
pub(super) const GROUP: &[u8] = b"{\"group\":";
pub(super) const BLOCK: &[u8] = b"{\"block\":";
pub(super) const END: &[u8] = b"{\"end\":";

/// The header line, which describes the topic at the time of the export.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Head {
    /// The version of the format.
    pub(super) tidelog_backup: u32,
    /// Name of the topic.
    pub(super) topic: String,
    /// Id of the cluster.
    pub(super) cluster: String,
    /// When the export began, as RFC 3339.
    pub(super) exported: String,
    /// The number of partitions.
    pub(super) partitions: u32,
    /// The replication factor.
    pub(super) replication_factor: u32,
    /// The configs that are set on the topic itself, rather than inherited from the defaults.
    pub(super) configs: BTreeMap<String, String>,
    /// The queues on the topic.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) queues: Vec<SavedQueue>,
}

/// A queue on the exported topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct SavedQueue {
    pub(super) name: String,
    pub(super) namespace: String,
    /// Its settings, exchanges and bindings, as the broker has exported them.
    pub(super) definition: String,
    /// Its progress in each partition, in order.
    pub(super) partitions: Vec<SavedProgress>,
}

/// A queue's progress in one partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct SavedProgress {
    /// All records from this offset on are unfinished.
    pub(super) next: u64,
    /// The unfinished records below it, by offset.
    pub(super) unfinished: Vec<SavedEntry>,
    /// For a queue with priorities or a byte limit, the further unfinished records below it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) lanes: Vec<SavedLane>,
}

/// The undelayed records of one priority from the offset `next` on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct SavedLane {
    pub(super) priority: u8,
    pub(super) next: u64,
    pub(super) records_max: u64,
}

/// An unfinished record that its queue has read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct SavedEntry {
    pub(super) offset: u64,
    pub(super) deliveries: u32,
    pub(super) failures: u32,
    /// Until when it is delayed, in milliseconds since the Unix epoch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) due_ms: Option<i64>,
}

/// What a schema id meant in the exported cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct SavedSchema {
    pub(super) id: u32,
    pub(super) format: String,
    pub(super) text: String,
    /// The name and the text of each schema that it refers to.
    pub(super) dependencies: Vec<(String, String)>,
    /// The name, the subject and the version of each schema that it refers to directly.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) references: Vec<(String, String, u32)>,
}

/// The topic's subjects, `TOPIC-key` and `TOPIC-value`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct SavedSubjects {
    /// Their versions, and those that any schema of the backup refers to. Each follows its references.
    pub(super) versions: Vec<SavedVersion>,
    /// The effective settings of those that have a version.
    pub(super) settings: BTreeMap<String, SavedSettings>,
}

/// A version of a subject that is not deleted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct SavedVersion {
    pub(super) subject: String,
    pub(super) version: u32,
    pub(super) schema: SavedSchema,
}

/// The settings of a subject.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct SavedSettings {
    pub(super) compatibility: String,
    pub(super) mode: String,
}

impl SavedSubjects {
    fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// A group's committed offset for one partition of the exported topic.
///
/// The leader epoch is omitted because it would be meaningless in the imported topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Commit {
    /// Id of the group.
    pub(super) group: String,
    /// The partition.
    pub(super) partition: u32,
    /// The next offset to consume.
    pub(super) offset: u64,
    /// The metadata that was committed with the offset.
    pub(super) metadata: String,
}

/// The last line of a backup (the end marker), which holds the totals for the whole file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct End {
    /// The total number of records.
    pub(super) records: u64,
    /// The number of committed offsets.
    pub(super) groups: u64,
    /// All partitions, in order.
    pub(super) partitions: Vec<PartitionEnd>,
    /// The registered schemas whose ids the keys or values start with.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) schemas: Vec<SavedSchema>,
    /// The topic's subjects.
    #[serde(default, skip_serializing_if = "SavedSubjects::is_empty")]
    pub(super) subjects: SavedSubjects,
}

/// The summary of one partition, as stored in the last line of a backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct PartitionEnd {
    /// The partition number.
    pub(super) partition: u32,
    /// The offset of the first record, or `end` if the partition is empty.
    pub(super) start: u64,
    /// The offset up to which the partition was exported, exclusive.
    pub(super) end: u64,
    /// The number of records. Set only if gaps in the offsets make it less than `end - start`.
    #[serde(rename = "records", default, skip_serializing_if = "Option::is_none")]
    pub(super) sparse_records: Option<u64>,
    /// The checksum of the partition's records.
    #[serde(rename = "crc32c")]
    pub(super) crc: Crc,
}

impl PartitionEnd {
    /// Summarizes a partition that was exported up to offset `end`. `sum` holds the offset range,
    /// count and checksum of the exported records, if there were any. Returns `None` if an exported
    /// record has an offset of `end` or higher.
    pub(super) fn new(partition: u32, sum: Option<&Sum>, end: u64) -> Option<Self> {
        let Some(sum) = sum else {
            return Some(Self { partition, start: end, end, sparse_records: None, crc: Crc(0) });
        };
        let start = sum.first.0;
        (sum.end().0 <= end).then(|| Self {
            partition,
            start,
            end,
            sparse_records: (sum.records < end - start).then_some(sum.records),
            crc: Crc(sum.crc),
        })
    }

    /// The number of records.
    pub(super) fn records(&self) -> u64 {
        self.sparse_records.unwrap_or(self.end - self.start)
    }
}

/// A checksum, formatted as 8 hex digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, derive_more::Display)]
#[display("{_0:08x}")]
pub(super) struct Crc(pub(super) u32);

impl Serialize for Crc {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Crc {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        let crc = u32::from_str_radix(&text, 16).ok().map(Self);
        let written = crc.filter(|crc| crc.to_string() == text);
        written.ok_or_else(|| serde::de::Error::custom("a checksum must be 8 lowercase hex digits"))
    }
}

/// Serializes the first part of a line that ends in a checksum (a `block` or `end` line). The
/// caller appends the checksum's digits and closes the JSON object.
pub(super) fn open(name: &str, value: &impl Serialize) -> serde_json::Result<Vec<u8>> {
    let mut line = serde_json::to_vec(&BTreeMap::from([(name, value)]))?;
    line.pop();
    line.extend(BEFORE_CHECKSUM.as_bytes());
    Ok(line)
}
