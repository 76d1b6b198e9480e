//! Reads the votes and log ends that would survive a power failure now.

use std::collections::BTreeMap;
use std::path::Path;

use tidelog_log::disk::{Disk, Open};
use tidelog_log::sim::SimDisk;
use tidelog_log::{Vote, VoteRecord, dump};
use tidelog_types::{LogIndex, RaftGroupId, Term, TopicId};

use crate::cluster::DATA_DIR;
use crate::disk::TracedDisk;

/// The durable votes of a disk.
pub(crate) type Votes = BTreeMap<RaftGroupId, Vote>;

/// The directory suffix of a log that is being replaced.
const REPLACED: &str = ".old";

/// The file in which a node persists its votes.
const FILE: &str = "votes.log";

/// Returns the durable votes on `disk`. The map is empty if the file does not exist yet.
pub(crate) fn durable(disk: &TracedDisk) -> Result<Votes, String> {
    Ok(records(disk)?.into_iter().filter_map(|(group, it)| Some((group, it.vote?))).collect())
}

/// Returns each Raft group's durable mark: the index below which its log is known to be synced.
pub(crate) fn marks(disk: &TracedDisk) -> Result<Vec<(RaftGroupId, LogIndex)>, String> {
    Ok(records(disk)?.into_iter().map(|(group, record)| (group, record.mark)).collect())
}

/// Whether the Raft group is a partition of a user topic.
pub(crate) fn is_of_topic(group: &RaftGroupId) -> bool {
    *group != RaftGroupId::METADATA && group.topic != TopicId::CONSUMER_GROUPS
}

fn records(disk: &TracedDisk) -> Result<Vec<(RaftGroupId, VoteRecord)>, String> {
    let path = Path::new(DATA_DIR).join(FILE);
    let bytes = disk.look_at_durable(|image| image.bytes(&path).map(<[u8]>::to_vec));
    let Some(bytes) = bytes else { return Ok(Vec::new()) };
    // Copy only this file, because copying the whole disk for every check would be slow.
    let copy = copy_of(&bytes).map_err(|err| err.to_string())?;
    dump::votes(&copy, Path::new(FILE)).map_err(|err| err.to_string())
}

fn copy_of(bytes: &[u8]) -> std::io::Result<SimDisk> {
    let disk = SimDisk::new();
    let file = disk.open(Path::new(FILE), Open::Create)?;
    file.write_at(&[std::io::IoSlice::new(bytes)], 0)?;
    Ok(disk)
}

/// Returns the term of each Raft group's last durable entry, ignoring a corrupt tail.
pub(crate) fn last_terms(disk: &TracedDisk) -> BTreeMap<String, Term> {
    let disk = disk.durable();
    let data = Path::new(DATA_DIR);
    let last = |group: String| {
        let files = disk.list(&data.join(&group)).ok()?;
        let mut logs: Vec<_> = files.iter().filter(|file| file.ends_with(".log")).collect();
        logs.sort();
        // The newest segment may still be empty.
        let segments = logs.into_iter().rev();
        let last = segments.filter_map(|file| {
            let segment = dump::segment(&disk, &data.join(&group).join(file)).ok()?;
            let entries = segment.filter_map(|entry| entry.ok()?.ok());
            entries.map(|entry| entry.header.position.term).last()
        });
        let term = { last }.next()?;
        Some((group, term))
    };
    let groups = disk.list(data).unwrap_or_default().into_iter();
    groups
        .filter(|group| {
            !group.ends_with(REPLACED) && !group.ends_with(".copy") && !group.ends_with(".new")
        })
        .filter_map(last)
        .collect()
}
