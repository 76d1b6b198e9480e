//! Flips a bit in every byte of every file of a log. Sampling could miss a field that is only a few
//! bytes long.

use std::sync::Arc;

use tidelog_log::disk::Disk;
use tidelog_log::sim::SimDisk;
use tidelog_log::{Compacted, Damage, DamagedFile, Log, OpenError};
use tidelog_types::{LogIndex, Offset};

use crate::compaction;
use crate::repair::{bytes_of, refill, repair_segment, scrub_all, written};
use crate::support::*;

#[test]
fn a_flip_in_every_byte_of_every_file_is_repaired_whether_the_log_is_open_or_not() {
    let whole = written();
    let twin = Node::start(&whole).open().log;
    // Purge, so that the first segment needs a checkpoint.
    twin.purge(LogIndex(twin.segments()[1].first_index.0 - 1)).unwrap();
    flip_every_byte(&whole, &twin);
}

#[test]
fn a_flip_in_every_byte_of_a_compacted_log_is_repaired_too() {
    let whole = SimDisk::new();
    let node = Node::start(&whole);
    let log = node.create();
    let (mut rng, mut model) = (Rng(4), compaction::Model::new());
    while log.segments().len() < 4 {
        compaction::append(&log, &mut rng, &mut model);
        put_checkpoints(&log);
    }
    let to = log.segments().last().unwrap().base_offset;
    let report = compact(&log, Compacted { to, tombstones_to: Offset(to.0 / 2) });
    assert!(report.removed > 0, "{report:?}");
    node.env.votes.tick();
    drop((log, node));
    // Reopening truncates the preallocated space, where a flipped bit would corrupt nothing.
    let twin = Node::start(&whole).open().log;
    flip_every_byte(&whole, &twin);
}

/// Flips each byte in a copy of `whole`, and checks that repair makes the copy equal to `twin`, the
/// intact log.
fn flip_every_byte(whole: &SimDisk, twin: &Log) {
    let (template, entries) = (whole.image(), contents(twin));
    let mut flips = 0;
    for name in whole.list(&dir()).unwrap() {
        let file = dir().join(&name);
        // The compaction progress file is only read at startup, and is ignored if it is invalid.
        let is_hint = name == "compacted";
        let states: &[bool] = if is_hint { &[false] } else { &[false, true] };
        let bytes = 0..whole.file_len(&file).unwrap();
        for (byte, is_open) in bytes.flat_map(|byte| states.iter().map(move |it| (byte, *it))) {
            let case = format!("{name} at {byte}, open: {is_open}");
            let disk = SimDisk::of(template.clone());
            let open = is_open.then(|| Node::start(&disk).open().log);
            disk.flip(&file, byte * 8 + byte % 8).unwrap();
            let damaged = bytes_of(&disk, &file);
            let (log, is_found) = heal(&disk, open, twin);
            if log.compacted() != twin.compacted() {
                compact(&log, twin.compacted());
            }
            // A corrupt index is rebuilt without being reported.
            assert!(is_found || is_hint || name.ends_with(".idx"), "{case}");
            assert!(!disk.exists(&file).unwrap() || bytes_of(&disk, &file) != damaged, "{case}");
            assert_eq!(scrub_all(&log), (vec![], 0), "{case}");
            assert_eq!(contents(&log), entries, "{case}");
            flips += 1;
        }
    }
    println!("figure flips: {flips}");
}

/// Repairs corruption as a broker does, whether or not the log is `open`. Returns the repaired log
/// and whether corruption was found.
fn heal(disk: &SimDisk, open: Option<Arc<Log>>, twin: &Log) -> (Arc<Log>, bool) {
    let refilled = || {
        refill(disk, twin, false);
        (Node::start(disk).open().log, true)
    };
    let reopen = || match Node::start(disk).try_open() {
        Ok(opened) => (opened.log, !opened.damaged_starts.is_empty()),
        Err(OpenError::Corrupt { .. }) => refilled(),
        Err(err) => panic!("{err}"),
    };
    let (log, was_met) = open.map_or_else(reopen, |log| (log, false));
    let (found, zeroed) = scrub_all(&log);
    for Damage { segment, place, is_last, .. } in &found {
        match place {
            DamagedFile::Start => log.remove_checkpoint(*segment).unwrap(),
            DamagedFile::Entries if !is_last => drop(repair_segment(&log, *segment, twin).unwrap()),
            DamagedFile::Entries | DamagedFile::FirstStart => {
                log.retire();
                return refilled();
            }
        }
    }
    (log, was_met || found.len() + zeroed > 0)
}
