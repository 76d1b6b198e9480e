//! The report of a completed import.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::Serialize;
use tidelog_types::TopicName;

use super::args::ImportArgs;
use super::contents::Contents;
use super::format::PartitionEnd;
use super::groups::Moved;
use crate::terminal::{Column, Page, plural};

/// A topic that was imported and verified against its file.
#[derive(Debug, Serialize)]
pub(super) struct Imported {
    topic: String,
    file: PathBuf,
    records: u64,
    /// The number of records that an earlier, interrupted import had already written.
    resumed: u64,
    /// The partitions' offset ranges in the file. In the new topic, each starts at 0.
    partitions: Vec<PartitionEnd>,
    groups: Vec<Moved>,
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
    pub(super) fn new(
        topic: &TopicName,
        args: &ImportArgs,
        contents: &Contents,
        held: Option<Vec<u64>>,
        groups: BTreeMap<String, Vec<Moved>>,
    ) -> Self {
        Self {
            topic: topic.to_string(),
            file: args.file.clone(),
            records: contents.end.records,
            resumed: held.into_iter().flatten().sum(),
            partitions: contents.end.partitions.clone(),
            groups: groups.into_values().flatten().collect(),
        }
    }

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
        let page = Page::new().table(PARTITION_COLUMNS, self.partitions.iter().map(row));
        let page = match self.groups.is_empty() {
            true => page,
            false => {
                page.heading("Groups").table(GROUP_COLUMNS, self.groups.iter().map(Moved::cells))
            }
        };
        let records = plural(self.records, "record");
        page.verdict(true, format!("{} holds {records}, verified against the backup", self.topic))
    }
}
