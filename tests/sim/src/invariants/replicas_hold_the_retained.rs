//! P1: once faults and writes have stopped, every replica starts at or before the first record that
//! must be on a disk. With [`replicas_agree`](super::replicas_agree), it then has every such record.
//!
//! The bound comes from the commands in the logs, so it does not depend on the code under test.

use std::error::Error;
use std::path::Path;

use tidelog_log::disk::{Disk, read_all};
use tidelog_log::dump::{self, DumpedEntry};
use tidelog_log::{Kind, sim::SimDisk};
use tidelog_state::archive::ArchiveCommand;
use tidelog_state::{partition, queue};
use tidelog_types::Offset;

/// Checks the replicas in `dir` on `disks`, and returns the offset below which they may differ.
pub(crate) fn check(disks: &[(u32, SimDisk)], dir: &Path) -> Result<Offset, String> {
    let (mut starts, mut deletable) = (Vec::new(), Offset::ZERO);
    for (broker, disk) in disks.iter().filter(|(_, disk)| disk.list(dir).is_ok()) {
        let (start, end) = read(disk, dir).map_err(|err| format!("{}: {err}", dir.display()))?;
        starts.push((start, *broker));
        deletable = deletable.max(end);
    }
    // A merge drops commands, so also accept a start that all replicas have reached. If all of them
    // have lost a record, the clients notice.
    let bound = starts.iter().min().map_or(deletable, |(start, _)| deletable.max(*start));
    match starts.iter().find(|(start, _)| *start > bound) {
        None => Ok(bound),
        Some((start, broker)) => {
            Err(format!("{}: broker {broker} lacks the offsets {bound}..{start}", dir.display()))
        }
    }
}

/// The body of an entry, given the bytes of its segment. Only the padding follows it.
pub(crate) fn body<'a>(segment: &'a [u8], entry: &DumpedEntry) -> &'a [u8] {
    let (end, bytes) = ((entry.position + entry.bytes) as usize, entry.body_bytes as usize);
    &segment[end - bytes.next_multiple_of(8)..][..bytes]
}

/// Returns a replica's first offset, and the offset below which its commands allow deletions.
fn read(disk: &SimDisk, dir: &Path) -> Result<(Offset, Offset), Box<dyn Error>> {
    let (mut start, mut deletable) = (None, Offset::ZERO);
    for file in disk.list(dir)?.iter().filter(|file| file.ends_with(".log")) {
        let bytes = read_all(disk, &dir.join(file))?;
        let segment = dump::segment(disk, &dir.join(file))?;
        start.get_or_insert(segment.head().frontier.next_offset);
        for entry in segment {
            let entry = entry??;
            if entry.header.kind == Kind::Command {
                deletable = deletable.max(deletes_below(body(&bytes, &entry)));
            }
        }
    }
    Ok((start.ok_or("the replica has no segment")?, deletable))
}

fn deletes_below(command: &[u8]) -> Offset {
    if let Ok(ArchiveCommand { archive, .. }) = ArchiveCommand::decode(command) {
        archive.evictable_end.max(archive.extent.start)
    } else if let Ok(queue::Command::Retain { to }) = queue::Command::decode(command) {
        to
    } else if let Ok(partition::Command::Trim { to }) = partition::Command::decode(command) {
        to
    } else {
        Offset::ZERO
    }
}
