//! P25: no acknowledged record is given up while a disk has it, unless an operator asked for that.
//!
//! A partition gives a record up when it elects a leader that lacks it, because that leader overwrites
//! the other copies. So each election is checked against the partition's last acknowledged record,
//! which is the first one to go. The disks of stopped brokers count too.
//!
//! The check searches the raw bytes of the segments, so it hardly depends on the code under test.

use std::collections::BTreeSet;
use std::path::Path;

use bytes::Bytes;
use memchr::memmem;
use tidelog_log::dump;
use tidelog_log::sim::{Image, SimDisk};
use tidelog_types::BrokerId;

use crate::cluster::DATA_DIR;
use crate::disk::TracedDisk;

/// Checks the election of `leader` in the Raft group `group`. `disks` starts with that of broker 1, and
/// the operator has given up the records of the brokers in `given_up`.
pub(crate) fn check(
    disks: &[TracedDisk],
    (leader, group): (BrokerId, &str),
    acked: &str,
    given_up: &BTreeSet<BrokerId>,
) -> Result<(), String> {
    // Unsynced writes count too, because they survive a crash of the process.
    let has_it = |disk: &TracedDisk| {
        disk.look_at_durable(|image| holds(image, group, acked))
            || holds(&disk.image(), group, acked)
    };
    if has_it(&disks[leader.0 as usize - 1]) {
        return Ok(());
    }
    let mut disks = (1..).map(BrokerId).zip(disks);
    match disks.find(|(broker, disk)| !given_up.contains(broker) && has_it(disk)) {
        None => Ok(()),
        Some((holder, _)) => Err(format!(
            "broker {leader} leads {group} without {acked:?}, which broker {holder} has on its disk"
        )),
    }
}

fn holds(image: &Image, group: &str, value: &str) -> bool {
    let (data, dir) = (Path::new(DATA_DIR), Path::new(DATA_DIR).join(group));
    let logs = image.names(&dir).rev().filter(|file| file.ends_with(".log"));
    let has_value = |bytes: &[u8]| memmem::find(bytes, value.as_bytes()).is_some();
    if logs.filter_map(|file| image.bytes(&dir.join(file))).any(has_value) {
        return true;
    }
    // A journal file also has old data, of truncated and deleted logs, which the raw bytes don't show.
    let mut journals = image.names(data).filter(|file| file.ends_with(".journal"));
    journals.any(|file| image.bytes(&data.join(file)).is_some_and(has_value))
        && late_entries(image, &dir).is_some_and(|late| late.iter().any(|bytes| has_value(bytes)))
}

/// The writes that a replay of the journal would make to the active segment in `dir`.
fn late_entries(image: &Image, dir: &Path) -> Option<Vec<Bytes>> {
    let disk = SimDisk::of(image.clone());
    let active = image.names(dir).rfind(|file| file.ends_with(".log"))?;
    let segment = dump::segment(&disk, &dir.join(active)).ok()?;
    Some(segment.with_journal(&disk, Path::new(DATA_DIR)).ok()?.journaled().cloned().collect())
}

#[cfg(test)]
mod tests {
    use std::io::IoSlice;

    use tidelog_log::disk::{Disk, Open};

    use super::*;
    use crate::trace::Trace;

    fn disk(records: &str) -> TracedDisk {
        let disk = TracedDisk::new("broker", Trace::default());
        let dir = Path::new(DATA_DIR).join("topic-0");
        disk.create_dir(Path::new(DATA_DIR)).unwrap();
        disk.create_dir(&dir).unwrap();
        let file = disk.open(&dir.join("0.log"), Open::Create).unwrap();
        file.write_at(&[IoSlice::new(records.as_bytes())], 0).unwrap();
        disk
    }

    #[test]
    fn a_leader_without_a_record_that_another_disk_has_is_found() {
        let disks = [disk("first"), disk("first second"), disk("first")];
        let holds = |leader, acked, given_up: &[u32]| {
            let given_up = given_up.iter().copied().map(BrokerId).collect();
            check(&disks, (BrokerId(leader), "topic-0"), acked, &given_up).is_ok()
        };
        assert!(holds(2, "second", &[]));
        assert!(!holds(1, "second", &[]));
        assert!(!holds(1, "second", &[3]));
        assert!(holds(1, "second", &[2]), "the operator asked for it");
        assert!(holds(1, "third", &[]), "no disk has it");
    }
}
