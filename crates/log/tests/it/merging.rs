//! Released segments are merged, copied and repaired without changing what readers get.

use std::sync::Arc;
use std::time::Duration;

use tidelog_log::disk::Disk;
use tidelog_log::sim::SimDisk;
use tidelog_log::{
    CompactLimits, Compacted, Compaction, CopiedLog, Error, Log, OpenError, Salvaged, Scrub,
    Scrubbed,
};
use tidelog_types::{LogIndex, Offset};

use crate::compaction::{Model, append, expected, finish, goal, read_from, same, scrubbed};
use crate::repair::sent;
use crate::support::*;

/// Takes the compacted segments out of the Raft log.
pub(crate) fn release(log: &Log) {
    put_checkpoints(log);
    let first =
        log.segments().into_iter().rfind(|segment| segment.base_offset <= log.compacted().to);
    log.request_release(LogIndex::ZERO);
    if let Some(last) = first.and_then(|first| first.first_index.previous()) {
        log.purge(last).unwrap();
    }
}

/// Compacts and releases all closed segments.
pub(crate) fn compact_and_release(log: &Arc<Log>) {
    compact(log, Compacted { to: log.segments().pop().unwrap().base_offset, ..log.compacted() });
    release(log);
}

pub(crate) fn shrink(log: &Arc<Log>) {
    compact_and_release(log);
    compact(log, log.compacted());
}

pub(crate) fn random_log(node: &Node, seed: u64, entries: usize) -> Arc<Log> {
    let (log, mut rng) = (node.create(), Rng(seed));
    (0..entries).for_each(|_| append(&log, &mut rng, &mut Model::new()));
    log
}

/// Copies the snapshot of `leader`, as a follower does.
pub(crate) fn copy(leader: &Log, follower: &Arc<Log>) -> CopiedLog {
    let mut copy = follower.begin_copy(leader.log_start()).unwrap();
    let end = leader.released_to();
    for end in leader.snapshot_segments(end).into_iter().chain([end]) {
        copy.roll().unwrap();
        while copy.offsets().end < end {
            copy.push(leader.read_shared(copy.offsets().end, end, 900).unwrap()).unwrap();
        }
    }
    copy.finish(leader.oldest_checkpoint().unwrap().unwrap()).unwrap()
}

#[test]
fn a_read_passes_emptied_batches_at_a_constant_cost() {
    let log = Node::start(&SimDisk::new()).create();
    fill(&log, 1, 250);
    fill(&log, 2, 250);
    let to = log.segments().pop().unwrap().base_offset;
    compact(&log, Compacted { to, tombstones_to: Offset::ZERO });
    assert_eq!(log.read(Offset::ZERO, to, 1 << 20).unwrap().batches.len(), 2);
    let run = log.read_shared(Offset(3), Offset(701), 1 << 20).unwrap();
    assert_eq!(
        (run.len(), run[0].base_offset(), run[0].next_offset(), run[0].leader_epoch()),
        (1, Offset(3), Offset(701), 2)
    );
}

#[test]
fn the_size_follows_the_keys() {
    let [young, old] = [3, 30].map(|rounds| {
        let disk = SimDisk::new();
        let log = Node::start(&disk).create();
        for term in 1..=rounds {
            fill(&log, term, 100);
            log.close_last();
            fill(&log, term, 1);
            shrink(&log);
        }
        (log.bytes(), disk.list(&dir()).unwrap().len())
    });
    assert_eq!(young, old);
}

#[test]
fn random_lives_keep_the_newest_record_of_each_key() {
    let (mut copies, mut repairs) = (0, 0);
    for seed in 0..150 {
        let (mut rng, mut model, mut disk) = (Rng(seed), Model::new(), SimDisk::new());
        let mut log = Node::start(&disk).create();
        let mut reached = Compacted::default();
        for round in 0..12 {
            (0..rng.below(25)).for_each(|_| append(&log, &mut rng, &mut model));
            let next = goal(&log, &mut rng);
            reached = Compacted {
                to: reached.to.max(next.to),
                tombstones_to: reached.tombstones_to.max(next.tombstones_to),
            };
            // A copy may have the goal in its active segment.
            log.roll_below(reached.to);
            append(&log, &mut rng, &mut model);
            let tail = log.log_tail();
            let limits =
                CompactLimits { keys_bytes_max: [300, 1 << 20][rng.below(2) as usize], ..LIMITS };
            finish(Compaction::new(Arc::clone(&log), reached, limits)).unwrap();
            assert!(
                !Compaction::new(Arc::clone(&log), reached, limits)
                    .with_merge_window(Some(Duration::ZERO))
                    .has_work()
            );
            match rng.below(5) {
                0 => log = Node::start(&disk).open().log,
                1 if log.released_to() > Offset::ZERO => {
                    disk = SimDisk::new();
                    let follower = Node::start(&disk).create();
                    copy(&log, &follower).install().unwrap();
                    follower
                        .append(sent(&log, log.first_index()..tail.next_index()), must_succeed())
                        .unwrap();
                    log = follower;
                    copies += 1;
                }
                2 if log.released_to() > Offset::ZERO => {
                    corrupt_and_repair(&log, &disk, &mut rng);
                    repairs += 1;
                }
                _ => release(&log),
            }
            assert_eq!(log.log_tail(), tail);
            same(
                &read_from(&log, 0),
                &expected(&model, reached),
                &format!("seed {seed}, round {round}"),
            );
            read_all(&log);
            scrubbed(&log);
        }
    }
    assert!(copies > 100 && repairs > 100, "{copies} copies, {repairs} repairs");
}

fn corrupt_and_repair(log: &Arc<Log>, disk: &SimDisk, rng: &mut Rng) {
    let twin = Node::start(&SimDisk::of(disk.image())).open().log;
    let mut released = log.segments();
    released.retain(|segment| segment.first_index < log.first_index());
    let segment = &released[rng.below(released.len() as u64) as usize];
    disk.flip(&path(segment.first_index.0, "log"), rng.below(segment.bytes * 8)).unwrap();
    let mut scrub = Scrub::of_segment(Arc::clone(log), segment.first_index);
    let found = std::iter::repeat_with(|| scrub.step(500).unwrap())
        .find(|step| !matches!(step, Scrubbed::Clean(_)));
    assert_ne!(found, Some(Scrubbed::Over));
    let mut repair = log.repair_records(segment.first_index).unwrap();
    while !repair.wanted().is_empty() {
        repair
            .push(twin.read_shared(repair.wanted().start, repair.wanted().end, 100).unwrap())
            .unwrap();
    }
    repair.finish().unwrap();
}

#[test]
fn raft_sees_released_entries_as_purged() {
    let node = Node::start(&SimDisk::new());
    let log = random_log(&node, 1, 60);
    shrink(&log);
    let purged = log.purged().unwrap();
    assert!(matches!(log.load(purged.index..log.first_index(), 1), Err(Error::Purged { .. })));
    assert_eq!(log.position_of(purged.index).unwrap(), Some(purged));
    assert_eq!(log.position_of(LogIndex(1)).unwrap(), None);
    log.remove_checkpoint(log.first_index()).unwrap_err();
    log.truncate_after(Some(purged.index)).unwrap();
    fill(&log, 99, 1);
    assert_eq!(read_all(&node.open().log), read_all(&log));
}

#[test]
fn retention_deletes_merged_segments_one_window_at_a_time() {
    let node = Node::start(&SimDisk::new());
    let log = node.create();
    fill(&log, 1, 200);
    compact_and_release(&log);
    let pass = Compaction::new(Arc::clone(&log), log.compacted(), LIMITS);
    finish(pass.with_merge_window(Some(Duration::from_millis(50)))).unwrap();
    let segments = log.segments();
    assert_eq!(segments.len(), 5);
    for segment in &segments[1..] {
        assert!(
            !log.keep_from(Offset(segment.base_offset.0 - 1)) && log.keep_from(segment.base_offset)
        );
        log.delete_released().unwrap();
        assert_eq!(node.open().log.log_start(), segment.base_offset);
    }
}

#[test]
fn a_missing_file_after_a_merged_segment_is_corruption() {
    for (from_end, extension) in [(1, "log"), (1, "start"), (2, "log")] {
        let disk = SimDisk::new();
        let node = Node::start(&disk);
        let log = random_log(&node, 2, 100);
        shrink(&log);
        let segments = log.segments();
        assert!(segments.len() > 2);
        disk.remove_file(&path(segments[segments.len() - from_end].first_index.0, extension))
            .unwrap();
        assert!(matches!(node.try_open(), Err(OpenError::Corrupt { .. })));
        assert!(matches!(Log::salvage(&node.env, group(), &node.config), Ok(Salvaged::Nothing)));
    }
}

#[test]
fn a_copy_rejects_gaps_and_an_early_end() {
    let leader = random_log(&Node::start(&SimDisk::new()), 3, 60);
    shrink(&leader);
    let disk = SimDisk::new();
    let follower = Node::start(&disk).create();
    let mut copy = follower.begin_copy(Offset::ZERO).unwrap();
    follower.begin_copy(Offset::ZERO).unwrap_err();
    copy.push(leader.read_shared(Offset(50), leader.released_to(), 1).unwrap()).unwrap_err();
    copy.finish(leader.oldest_checkpoint().unwrap().unwrap()).unwrap_err();
    assert!(!follower.is_copying() && disk.list(&data()).unwrap().len() == 2);
}
