//! Deferred sync: appends that complete before they are synced.

use std::sync::Arc;

use tidelog_log::disk::Disk;
use tidelog_log::sim::{Action, CrashPlan, Fault, SimDisk};
use tidelog_log::{Log, OpenError, Salvaged};
use tidelog_types::{Durability, LogIndex, Offset, PartitionId, RaftGroupId};

use crate::support::*;

/// Creates a log with deferred sync.
fn with_deferred_sync(node: &Node) -> Arc<Log> {
    let log = node.create();
    log.set_durability(Durability::Replicated);
    assert!(node.env.votes.get(group()).unwrap().runs_ahead);
    log
}

fn append(log: &Log, count: usize, completions: &Completions) {
    for _ in 0..count {
        log.append(vec![next_records(&log.log_tail(), 1, 1, 50)], completions.done()).unwrap();
    }
}

#[test]
fn records_are_completed_once_written_and_synced_with_the_next_tick() {
    let disk = SimDisk::new();
    let node = Node::start(&disk).segment_bytes(1 << 20);
    let (log, completions) = (with_deferred_sync(&node), Completions::default());
    let syncs = node.env.votes.stats().syncs();
    append(&log, 5, &completions);
    assert_eq!(
        (completions.ok(), log.written_end(), log.synced_end()),
        (5, Offset(5), LogIndex(0))
    );
    assert_eq!((node.env.votes.stats().syncs(), log.unsynced()), (syncs, 5));
    let unsynced = SimDisk::resume(disk.timeline());
    unsynced.crash(CrashPlan::LoseAll);
    assert_eq!(Node::start(&unsynced).open().log.log_tail().next_index(), LogIndex(0));

    node.env.votes.tick();
    assert_eq!((log.synced_end(), log.unsynced()), (LogIndex(5), 0));
    node.env.votes.tick();
    disk.crash(CrashPlan::LoseAll);
    let node = Node::start(&disk);
    assert_eq!(node.open().log.log_tail().next_index(), LogIndex(5));
    assert!(node.env.votes.get(group()).unwrap().mark >= LogIndex(5));
}

#[test]
fn only_large_writes_are_synced_before_the_tick() {
    let node = Node::start(&SimDisk::new()).segment_bytes(1 << 30);
    let other = RaftGroupId::new(group().topic, PartitionId(0));
    let quiet = Log::create(node.env.clone(), other, node.config.clone()).unwrap();
    quiet.set_durability(Durability::Replicated);
    append(&quiet, 1, &Completions::default());

    let log = with_deferred_sync(&node);
    let append_mib = |_| {
        log.append(vec![next_records(&log.log_tail(), 1, 1, 1 << 20)], must_succeed()).unwrap();
        log.unsynced()
    };
    assert_eq!([(); 9].map(append_mib), [1, 2, 3, 0, 1, 2, 3, 0, 1]);
    assert_eq!(quiet.unsynced(), 1);
}

#[test]
fn syncs_are_deferred_only_while_enabled_and_recorded() {
    let disk = SimDisk::new();
    let node = Node::stepped(&disk);
    let log = node.create();
    log.set_durability(Durability::Replicated);
    let completions = Completions::default();
    append(&log, 1, &completions);
    disk.fail(Fault { action: Action::Sync, path: "votes.log".into(), after: 0, times: 1 });
    node.step();
    assert_eq!((completions.ok(), log.unsynced()), (1, 0), "it was synced, for the votes fail");

    let disk = SimDisk::new();
    let node = Node::start(&disk);
    let (log, completions) = (with_deferred_sync(&node), Completions::default());
    log.set_durability(Durability::Fsync);
    append(&log, 2, &completions);
    assert_eq!((completions.ok(), log.unsynced()), (2, 0));
}

#[test]
fn commands_and_after_flush_always_sync() {
    let disk = SimDisk::new();
    let node = Node::start(&disk).segment_bytes(1 << 20);
    let (log, completions) = (with_deferred_sync(&node), Completions::default());
    append(&log, 3, &completions);
    log.append(vec![command(1, 3, b"trim")], completions.done()).unwrap();
    assert_eq!((completions.ok(), log.unsynced()), (4, 0));
    append(&log, 3, &completions);
    assert_eq!(log.unsynced(), 3);
    log.after_flush(completions.done());
    assert_eq!((completions.ok(), log.unsynced()), (8, 0));
}

#[test]
fn a_segment_is_synced_before_the_next_one_is_begun() {
    let disk = SimDisk::new();
    let node = Node::start(&disk).segment_bytes(1024);
    let (log, completions) = (with_deferred_sync(&node), Completions::default());
    append(&log, 40, &completions);
    let last = log.segments().pop().unwrap();
    assert!(log.segments().len() > 3 && log.synced_end() >= last.first_index);
}

/// The kernel may drop pages that it failed to write, so entries can be lost without a power loss.
#[test]
fn a_sync_that_fails_later_ends_the_log_and_it_has_to_catch_up() {
    let disk = SimDisk::new();
    let node = Node::start(&disk).segment_bytes(1 << 20);
    let (log, completions) = (with_deferred_sync(&node), Completions::default());
    append(&log, 2, &completions);
    disk.fail(Fault { action: Action::Sync, path: "0.log".into(), after: 0, times: 1 });
    node.env.votes.tick();
    assert!(log.poisoned().is_some() && node.env.votes.poisoned().is_none());
    let rejected = log.append(vec![next_records(&log.log_tail(), 1, 1, 50)], completions.done());
    assert!(rejected.is_err());
    assert_eq!((completions.ok(), completions.failed()), (2, 1));
    let node = Node::start(&disk);
    assert!(matches!(node.try_open(), Err(OpenError::Unfinished { .. })));
    assert!(Log::is_behind(&node.env, group()).unwrap());
}

/// After any power loss, the log opens with all its synced entries and is never reported as
/// corrupt.
#[test]
fn a_power_loss_tears_and_never_damages() {
    for seed in 0..400 {
        let disk = SimDisk::new();
        let node = Node::start(&disk).segment_bytes(2048);
        let (log, completions) = (with_deferred_sync(&node), Completions::default());
        for n in 0..(seed % 40) {
            append(&log, 1 + (n as usize * 7 + seed as usize) % 4, &completions);
            if (n + seed) % 5 == 0 {
                node.env.votes.tick();
            }
            if (n + seed) % 11 == 0 && log.log_tail().next_index() > LogIndex(3) {
                let keep = LogIndex(log.log_tail().next_index().0 - 2);
                log.truncate_after(Some(keep)).unwrap();
            }
        }
        let (synced, end) = (log.synced_end(), log.log_tail().next_index());
        disk.crash(CrashPlan::Random(seed));
        let opened = Node::start(&disk).try_open();
        let opened = opened.unwrap_or_else(|err| panic!("seed {seed}: {err}"));
        let left = opened.log.log_tail().next_index();
        assert!((synced..=end).contains(&left), "seed {seed}: {synced} <= {left} <= {end}");
    }
}

#[test]
fn a_log_that_is_behind_opens_once_it_has_caught_up() {
    let disk = SimDisk::new();
    let node = Node::start(&disk).segment_bytes(1 << 20);
    let (log, completions) = (with_deferred_sync(&node), Completions::default());
    append(&log, 4, &completions);
    node.env.votes.tick();
    append(&log, 4, &completions);
    disk.crash(CrashPlan::LoseAll);

    let node = Node::start(&disk);
    Log::mark_behind(&node.env, group()).unwrap();
    disk.crash(CrashPlan::LoseAll);
    let node = Node::start(&disk);
    assert!(matches!(node.try_open(), Err(OpenError::Unfinished { .. })));
    let salvaged = Log::salvage(&node.env, group(), &node.config).unwrap();
    assert!(Log::is_behind(&node.env, group()).unwrap());
    let Salvaged::Prefix(log) = salvaged else { panic!("{salvaged:?}") };
    assert_eq!(log.log_tail().next_index(), LogIndex(4));
    append(&log, 4, &completions);
    assert!(matches!(node.try_open(), Err(OpenError::Unfinished { .. })));
    log.finish_salvage().unwrap();
    log.retire();
    disk.crash(CrashPlan::LoseAll);
    assert_eq!(Node::start(&disk).open().log.log_tail().next_index(), LogIndex(8));
}

/// Corruption overrides the "behind" marker, because more than the unsynced end may be missing.
#[test]
fn a_log_that_is_behind_and_damaged_is_damaged() {
    let disk = SimDisk::new();
    let node = Node::start(&disk).segment_bytes(1 << 20);
    let (log, completions) = (with_deferred_sync(&node), Completions::default());
    append(&log, 8, &completions);
    node.env.votes.tick();
    node.env.votes.tick();
    disk.crash(CrashPlan::LoseAll);
    disk.flip(&path(0, "log"), 8 * 400).unwrap();
    let node = Node::start(&disk);
    Log::mark_behind(&node.env, group()).unwrap();
    Log::salvage(&node.env, group(), &node.config).unwrap();
    assert!(!Log::is_behind(&node.env, group()).unwrap());
    assert!(matches!(node.try_open(), Err(OpenError::Unfinished { .. })));
}

#[test]
fn a_log_that_is_behind_and_has_lost_its_files_is_damaged() {
    let disk = SimDisk::new();
    let node = Node::start(&disk).segment_bytes(1 << 20);
    let (log, completions) = (with_deferred_sync(&node), Completions::default());
    append(&log, 8, &completions);
    node.env.votes.tick();
    node.env.votes.tick();
    disk.crash(CrashPlan::LoseAll);
    let node = Node::start(&disk);
    Log::mark_behind(&node.env, group()).unwrap();
    disk.remove_file(&path(0, "log")).unwrap();
    let salvaged = Log::salvage(&node.env, group(), &node.config).unwrap();
    assert!(matches!(salvaged, Salvaged::Nothing));
    assert!(!Log::is_behind(&node.env, group()).unwrap());
}
