//! Injects bit flips at positions where the broker must detect them, or must ask its peers.

use std::path::{Path, PathBuf};

use memchr::memmem;
use tidelog_log::disk::Disk;
use tidelog_log::dump;
use tidelog_log::sim::SimDisk;
use tidelog_types::RaftGroupId;

use crate::cluster::DATA_DIR;
use crate::dice::Dice;
use crate::disk::TracedDisk;
use crate::votes;

/// The minimum size of an entry's envelope, which is followed by the body and padding.
const ENVELOPE_BYTES: u64 = 80;

/// The location of a log entry on disk.
struct Target {
    group: RaftGroupId,
    path: PathBuf,
    position: u64,
    bytes: u64,
}

impl Target {
    /// Picks a random bit of the entry.
    fn bit(&self, dice: &mut Dice) -> (PathBuf, u64) {
        let byte = self.position + dice.within(0..self.bytes);
        (self.path.clone(), byte * 8 + dice.within(0..8))
    }
}

/// Flips a bit in a topic entry on the `disk` of a stopped machine, and returns the entry's Raft
/// group.
///
/// Only entries after the newest checkpoint qualify, because startup does not read earlier ones.
pub(crate) fn flip(disk: &TracedDisk, dice: &mut Dice) -> Option<String> {
    let mut targets = targets(disk, from_start)?;
    targets.retain(|target| votes::is_of_topic(&target.group));
    let target = pick(&targets, dice)?;
    disk.flip(&[target.bit(dice)]).ok()?;
    Some(target.group.to_string())
}

/// Flips up to `most` bits in any logs on a running broker's `disk`. Returns whether it flipped
/// any.
pub(crate) fn decay(disk: &TracedDisk, most: u64, dice: &mut Dice) -> bool {
    let targets = targets(disk, all).unwrap_or_default();
    let picked =
        (0..dice.within(1..most + 1)).filter_map(|_| Some(pick(&targets, dice)?.bit(dice)));
    let bits: Vec<_> = picked.collect();
    !bits.is_empty() && disk.flip(&bits).is_ok()
}

/// Flips a bit in each copy of the record `value` on the `disk` of a stopped machine, in the segments
/// and in the journal. Returns whether there was any.
pub(crate) fn flip_record(disk: &TracedDisk, value: &str) -> bool {
    let (image, data) = (disk.image(), Path::new(DATA_DIR));
    let mut paths = Vec::from_iter(image.names(data).map(|name| data.join(name)));
    for dir in paths.clone() {
        paths.extend(image.names(&dir).map(|name| dir.join(name)));
    }
    let mut bits = Vec::new();
    for path in paths {
        let copies = memmem::find_iter(image.bytes(&path).unwrap_or_default(), value);
        bits.extend(copies.map(|at| (path.clone(), at as u64 * 8)));
    }
    !bits.is_empty() && disk.flip(&bits).is_ok()
}

fn pick<'a>(targets: &'a [Target], dice: &mut Dice) -> Option<&'a Target> {
    targets.get(dice.within(0..targets.len().max(1) as u64) as usize)
}

/// Lists the entries below each log's durable mark. The broker treats corruption above the mark as
/// an incomplete write.
fn targets(disk: &TracedDisk, of: fn(&SimDisk, &Path) -> Vec<PathBuf>) -> Option<Vec<Target>> {
    let marks = votes::marks(disk).ok()?;
    let disk = disk.durable();
    let mut targets = Vec::new();
    for (group, mark) in marks {
        for path in of(&disk, &Path::new(DATA_DIR).join(group.to_string())) {
            let Ok(entries) = dump::segment(&disk, &path) else { continue };
            let entries = entries.filter_map(|entry| entry.ok()?.ok());
            targets.extend(entries.filter(|entry| entry.header.position.index < mark).map(
                |entry| Target {
                    group,
                    path: path.clone(),
                    position: entry.position,
                    bytes: ENVELOPE_BYTES + u64::from(entry.header.body_bytes),
                },
            ));
        }
    }
    Some(targets)
}

/// All segments of a log.
fn all(disk: &SimDisk, dir: &Path) -> Vec<PathBuf> {
    let files = disk.list(dir).unwrap_or_default();
    files.iter().filter(|file| file.ends_with(".log")).map(|file| dir.join(file)).collect()
}

/// The segments from the newest checkpoint onwards.
fn from_start(disk: &SimDisk, dir: &Path) -> Vec<PathBuf> {
    let files = disk.list(dir).unwrap_or_default();
    let start = files.iter().filter_map(|file| file.strip_suffix(".start")).max();
    let logs = files.iter().filter_map(|file| Some((file.strip_suffix(".log")?, file)));
    logs.filter(|(stem, _)| Some(*stem) >= start).map(|(_, file)| dir.join(file)).collect()
}
