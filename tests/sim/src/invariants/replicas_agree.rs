//! Once faults and writes have stopped, the replicas of a Raft group hold identical, uncorrupted
//! entries. Entries are compared by their chained checksums. Merged segments have no Raft entries, so
//! replicas with any must also have the same newest committed record of each key.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::path::Path;

use tidelog_log::disk::{Disk, read_all};
use tidelog_log::{dump, sim::SimDisk};
use tidelog_types::Offset;
use tidelog_types::batch::{BatchKind, SharedBatch, each_key};
use tidelog_types::transaction::AbortedSet;

use super::replicas_hold_the_retained::{self, body};
use crate::cluster::DATA_DIR;
use crate::disk::TracedDisk;

/// The entries of one replica: index, term and chained checksum.
type Entries = Vec<(u64, u64, u32)>;

/// Checks that all replicas of each Raft group hold the same durable entries, including corrupted
/// replicas, which must have been repaired. Each partition needs at least `copies_min` replicas.
/// Each of the `disks` is paired with its broker id.
pub(crate) fn check(
    disks: &[(u32, &TracedDisk)],
    copies_min: impl Fn(&str) -> usize,
) -> Result<(), String> {
    let mut groups: BTreeMap<String, Vec<(u32, Entries)>> = BTreeMap::new();
    let mut merged = BTreeSet::new();
    let disks = Vec::from_iter(disks.iter().map(|(broker, disk)| (*broker, disk.durable())));
    for (broker, disk) in &disks {
        let mut groups_here = disk.list(Path::new(DATA_DIR)).unwrap_or_default();
        // Skip `<group>.old` and `<group>.new`, which are used while a replica is being replaced.
        groups_here.retain(|name| !name.contains('.'));
        for group in groups_here {
            let dir = Path::new(DATA_DIR).join(&group);
            if let Ok(files) = disk.list(&dir) {
                let (entries, has_merged) = entries(disk, &dir, &files)?;
                merged.extend(has_merged.then_some(dir));
                groups.entry(group).or_default().push((*broker, entries));
            }
        }
    }
    groups.iter().try_for_each(|(group, replicas)| {
        // The number of metadata voters depends on the number of brokers.
        if group != "metadata" && replicas.len() < copies_min(group) {
            return Err(format!("{group} has {} replicas", replicas.len()));
        }
        agree(group, replicas)
    })?;
    groups.keys().map(|group| Path::new(DATA_DIR).join(group)).try_for_each(|dir| {
        let start = replicas_hold_the_retained::check(&disks, &dir)?;
        if merged.contains(&dir) { tables_agree(&disks, &dir, start) } else { Ok(()) }
    })
}

fn tables_agree(disks: &[(u32, SimDisk)], dir: &Path, start: Offset) -> Result<(), String> {
    let tables = disks.iter().filter(|(_, disk)| disk.list(dir).is_ok()).map(|(broker, disk)| {
        table(disk, dir)
            .map(|mut table| (broker, table.split_off(&start.0)))
            .map_err(|err| format!("{}: {err}", dir.display()))
    });
    match tables.collect::<Result<Vec<_>, _>>()?.windows(2).find(|pair| pair[0].1 != pair[1].1) {
        Some(pair) => {
            Err(format!("{}: two brokers have different newest records: {pair:?}", dir.display()))
        }
        None => Ok(()),
    }
}

/// The offset of the newest committed record of each key that is not deleted.
fn table(disk: &SimDisk, dir: &Path) -> Result<BTreeSet<u64>, Box<dyn Error>> {
    let mut batches = Vec::new();
    for file in disk.list(dir)?.iter().filter(|file| file.ends_with(".log")) {
        let bytes = read_all(disk, &dir.join(file))?;
        for entry in dump::segment(disk, &dir.join(file))? {
            let entry = entry??;
            let mut rest = body(&bytes, &entry);
            for info in entry.batches.iter().filter(|_| !entry.header.void) {
                let (batch, later) = rest.split_at(info.bytes as usize);
                batches.push(SharedBatch::stamped(batch.to_vec().into()));
                rest = later;
            }
        }
    }
    let mut aborted = AbortedSet::default();
    batches
        .iter()
        .for_each(|batch| aborted.observe(batch.producer_id(), batch.base_offset(), batch.kind()));
    batches.retain(|batch| match batch.kind() {
        BatchKind::Transactional => !aborted.contains(batch.producer_id(), batch.base_offset()),
        kind => kind == BatchKind::Plain,
    });
    let mut newest = BTreeMap::new();
    for batch in batches {
        each_key(&batch.into_bytes(), 1 << 24, |record| {
            newest.insert(
                record.key.map(<[u8]>::to_vec),
                (!record.is_tombstone).then_some(record.offset.0),
            );
        })?;
    }
    Ok(newest.into_values().flatten().collect())
}

/// Returns the entries after the last merged segment, and whether there is one.
fn entries(disk: &SimDisk, dir: &Path, files: &[String]) -> Result<(Entries, bool), String> {
    let mut has_merged = false;
    let mut entries = Entries::new();
    for file in files.iter().filter(|file| file.ends_with(".log")) {
        let path = dir.join(file);
        let shown = |err: &dyn std::fmt::Display| format!("{}: {err}", path.display());
        let segment = dump::segment(disk, &path).map_err(|err| shown(&err))?;
        let is_merged = segment.merged_end().is_some();
        for entry in segment {
            let header = entry.map_err(|err| shown(&err))?.map_err(|err| shown(&err))?.header;
            entries.push((header.position.index.0, header.position.term.0, header.chain));
        }
        if is_merged {
            has_merged = true;
            entries.clear();
        }
    }
    Ok((entries, has_merged))
}

fn agree(group: &str, replicas: &[(u32, Entries)]) -> Result<(), String> {
    // Each replica applies retention on its own, so the logs may start at different indexes.
    let from =
        replicas.iter().filter_map(|(_, entries)| entries.first()).map(|entry| entry.0).max();
    let tail = |entries: &Entries| {
        let kept = entries.iter().filter(|entry| Some(entry.0) >= from);
        kept.copied().collect::<Entries>()
    };
    let Some((first, entries)) = replicas.first() else { return Ok(()) };
    let expected = tail(entries);
    for (other, entries) in &replicas[1..] {
        let found = tail(entries);
        if found != expected {
            let at = expected.iter().zip(&found).position(|(one, two)| one != two);
            let (one, two) = (expected.len(), found.len());
            return Err(format!(
                "{group}: brokers {first} and {other} hold {one} and {two} entries, and differ at \
                 {at:?}"
            ));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replica_that_lacks_or_changes_an_entry_is_found() {
        let whole: Entries = vec![(0, 1, 10), (1, 1, 20), (2, 2, 30)];
        let check =
            |other: &[(u64, u64, u32)]| agree("g", &[(1, whole.clone()), (2, other.into())]);
        assert_eq!(check(&whole), Ok(()));
        // A log may start later than the others, but must not end earlier.
        assert_eq!(check(&whole[1..]), Ok(()));
        assert!(check(&whole[..2]).is_err());
        assert!(check(&[(0, 1, 10), (1, 1, 21), (2, 2, 30)]).is_err());
    }
}
