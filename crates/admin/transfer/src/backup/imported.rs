//! The report of a completed import.

use std::path::PathBuf;

use serde::Serialize;
use tidelog_terminal::names::label;
use tidelog_terminal::{Column, Page, plural};

use super::format::PartitionEnd;
use super::groups::Moved;

/// A topic that was imported and verified against its file.
#[derive(Debug, Serialize)]
pub(super) struct Imported {
    pub(super) topic: String,
    pub(super) file: PathBuf,
    pub(super) records: u64,
    /// The number of records that an earlier, interrupted import had already written.
    pub(super) resumed: u64,
    /// The partitions' offset ranges in the file. In the new topic, each starts at 0.
    pub(super) partitions: Vec<PartitionEnd>,
    pub(super) groups: Vec<Moved>,
    pub(super) queues: Vec<RestoredQueue>,
}

/// A queue that was restored with its progress.
#[derive(Debug, Serialize)]
pub(super) struct RestoredQueue {
    pub(super) name: String,
    pub(super) namespace: String,
}

const PARTITION_COLUMNS: &[Column] = &[
    Column::number("PARTITION"),
    Column::number("RECORDS"),
    Column::number("FROM"),
    Column::number("TO"),
    Column::text("CRC32C"),
];
const GROUP_COLUMNS: &[Column] = &[
    Column::text("GROUP"),
    Column::number("PARTITION"),
    Column::number("FROM"),
    Column::number("TO"),
];

impl Imported {
    /// Lists each partition's first offset in the file and in the topic, then the group offsets.
    pub(super) fn page(&self) -> Page {
        let row = |at: &PartitionEnd| {
            let records = at.records().to_string();
            vec![
                at.partition.to_string(),
                records,
                at.start.to_string(),
                "0".into(),
                at.crc.to_string(),
            ]
        };
        let mut page = Page::new().table(PARTITION_COLUMNS, self.partitions.iter().map(row));
        if !self.groups.is_empty() {
            page =
                page.heading("Groups").table(GROUP_COLUMNS, self.groups.iter().map(Moved::cells));
        }
        for RestoredQueue { name, namespace } in &self.queues {
            let queue = label(name, namespace);
            page = page.sentence(format!("restored queue {queue} with its progress"));
        }
        let records = plural(self.records, "record");
        page.verdict(true, format!("{} holds {records}, verified against the backup", self.topic))
    }
}
