//! Journal files that are reused, so that old frames follow the current ones.

use std::io::IoSlice;
use std::path::PathBuf;
use std::sync::Arc;

use tidelog_log::disk::{self, Disk, Open};
use tidelog_log::sim::{Action, CrashPlan, Op, SimDisk};
use tidelog_types::LogIndex;

use crate::journal::{FRAME_BYTES, Fixture, LOGS, marked_logs, open};
use crate::support::*;

/// The number of frames that the spare file of [`with_spare`] has held.
const OLD_FRAMES: u64 = 8;

fn with_spare() -> (Fixture, PathBuf) {
    let it = Fixture::new();
    let journal = it.node.env.votes.journal();
    journal.enable_reuse(Arc::clone(&it.node.env.generations));
    (0..OLD_FRAMES).for_each(|_| _ = it.round());
    journal.drain().unwrap();
    let [path] = it.files().try_into().unwrap();
    (it, path)
}

fn all_logs() -> Vec<u32> {
    Vec::from_iter(0..LOGS)
}

#[test]
fn a_drained_file_is_overwritten_without_zeros_and_does_not_grow() {
    let (it, path) = with_spare();
    assert_eq!(it.disk.file_len(&path).unwrap(), OLD_FRAMES * FRAME_BYTES);
    it.disk.record();
    assert_eq!([it.round(), it.round()], [1, 1]);
    let is_write_or_sync = |op: &Op| matches!(op, Op::Write { .. } | Op::Sync { .. });
    assert!(it.disk.recorded().iter().all(is_write_or_sync));
    assert_eq!(it.node.env.votes.journal().disk_bytes(), OLD_FRAMES * FRAME_BYTES);
    assert_eq!(it.files(), [path]);
    it.assert_survives(OLD_FRAMES + 2);
}

#[test]
fn old_frames_are_neither_replayed_nor_damage() {
    for rounds in 0..OLD_FRAMES + 2 {
        let (it, _) = with_spare();
        it.logs.iter().for_each(|log| log.truncate_after(Some(LogIndex(0))).unwrap());
        (0..rounds).for_each(|_| _ = it.round_of(50));
        it.disk.crash(CrashPlan::LoseAll);
        assert_eq!(marked_logs(&SimDisk::of(it.disk.image())), [0; 0], "after {rounds} rounds");
        it.assert_survives(1 + rounds);
    }
}

#[test]
fn no_flipped_bit_in_a_reused_file_loses_an_entry_unnoticed() {
    let (it, path) = with_spare();
    it.round();
    it.round();
    let expected = contents(&it.logs[0]);
    it.disk.crash(CrashPlan::LoseAll);
    let (image, mut noticed) = (it.disk.image(), 0);
    let is_tried = |byte: &u64| byte % FRAME_BYTES < 200 || byte.is_multiple_of(31);
    for byte in (0..5 * FRAME_BYTES).filter(is_tried) {
        let disk = SimDisk::of(image.clone());
        disk.flip(&path, byte * 8 + byte % 8).unwrap();
        let is_marked = marked_logs(&disk).contains(&0);
        let is_complete = open(&Node::start(&disk), 0).is_ok_and(|log| contents(&log) == expected);
        assert!(is_complete || is_marked, "byte {byte}");
        assert!(byte < 4 * FRAME_BYTES || !is_marked, "byte {byte} is old data");
        noticed += u32::from(is_marked);
    }
    assert!(noticed > 400, "only {noticed} bytes were in frames");
}

#[test]
fn a_block_of_zeros_or_of_old_data_in_place_of_a_frame_is_noticed() {
    let (it, path) = with_spare();
    let old = disk::read_all(&it.disk, &path).unwrap();
    it.round();
    it.round();
    it.disk.crash(CrashPlan::LoseAll);
    let zeros = &[0; FRAME_BYTES as usize][..];
    let lost_write = &old[FRAME_BYTES as usize..][..FRAME_BYTES as usize];
    for (block, bytes) in [(0, zeros), (1, zeros), (2, zeros), (1, lost_write), (2, lost_write)] {
        let disk = SimDisk::of(it.disk.image());
        let file = disk.open(&path, Open::Write).unwrap();
        file.write_at(&[IoSlice::new(bytes)], block * FRAME_BYTES).unwrap();
        assert_eq!(marked_logs(&disk), all_logs(), "block {block}");
    }
}

#[test]
fn a_torn_frame_over_old_data_marks_only_its_own_logs() {
    let (it, path) = with_spare();
    let old = disk::read_all(&it.disk, &path).unwrap();
    it.round_among(&it.logs[1..3], 5_000);
    it.disk.crash(CrashPlan::LoseAll);
    for kept in [512, FRAME_BYTES, FRAME_BYTES + 512] {
        let (disk, from) = (SimDisk::of(it.disk.image()), FRAME_BYTES + kept);
        let file = disk.open(&path, Open::Write).unwrap();
        file.write_at(&[IoSlice::new(&old[from as usize..])], from).unwrap();
        assert_eq!(marked_logs(&disk), [1, 2], "{kept} bytes");
    }
}

#[test]
fn the_spare_file_is_deleted_when_the_journal_is_idle_off_or_short_of_space() {
    let (it, _) = with_spare();
    it.tick(29);
    assert_eq!(it.files().len(), 1);
    it.tick(1);
    assert!(it.files().is_empty());

    let (it, _) = with_spare();
    it.node.env.votes.journal().set_low_on_space(true);
    it.tick(1);
    assert!(it.files().is_empty());

    let (it, _) = with_spare();
    let journal = it.node.env.votes.journal();
    journal.set_logs_min(None);
    assert!(!journal.is_empty());
    journal.drain().unwrap();
    assert!(journal.is_empty() && it.files().is_empty());
}

#[test]
fn a_file_that_has_failed_or_is_corrupt_is_not_reused() {
    for action in [Action::Write, Action::Sync] {
        for fails_in_drain in [false, true] {
            let (it, _) = with_spare();
            it.round();
            it.fail(action, ".journal", 1);
            if !fails_in_drain {
                it.round();
            }
            it.node.env.votes.journal().drain().unwrap();
            assert!(it.files().is_empty(), "{action:?}, {fails_in_drain}");
            it.assert_survives(OLD_FRAMES + 2 - u64::from(fails_in_drain));
        }
    }
    let (it, path) = with_spare();
    it.round();
    assert_eq!(it.node.env.votes.journal().scrub().unwrap(), None);
    it.disk.flip(&path, (FRAME_BYTES + 300) * 8).unwrap();
    assert!(it.node.env.votes.journal().scrub().unwrap().is_some());
    assert!(it.files().is_empty());
}
