//! A full disk: writes wait for space, are never acknowledged early, and are not lost.

use bytes::Bytes;
use tidelog_log::sim::{Action, CrashPlan, Fault, SimDisk};
use tidelog_log::{Checkpoint, Error, ErrorKind, Log, LogTail, OpenError, Vote};
use tidelog_types::{LogIndex, NodeId, PartitionId, RaftGroupId, Term};

use crate::support::*;

/// The size of a segment header.
const HEAD_BYTES: u64 = 128;

/// The size of a vote record on disk.
const RECORD_BYTES: u64 = 88;

/// Limits the disk so that exactly this many bytes are free.
fn leave(disk: &SimDisk, free_bytes: u64) {
    disk.limit(used(disk) + free_bytes);
}

fn used(disk: &SimDisk) -> u64 {
    disk.image().listing().iter().map(|(_, bytes)| *bytes as u64).sum()
}

/// Removes the disk's limit and retries the waiting writes.
fn free(disk: &SimDisk, node: &Node) {
    disk.limit(u64::MAX);
    node.env.votes.space_waiters().try_again(&*node.env.flusher);
    assert_eq!(node.env.votes.space_waiters().waiter_count(), 0);
}

/// Appends entries, and checkpoints for the segments that they start.
fn append(log: &Log, count: usize, completions: &Completions) {
    for _ in 0..count {
        log.append(vec![next_records(&log.log_tail(), 1, 2, 100)], completions.done()).unwrap();
        if log.needs_checkpoint_at(log.log_tail().last.unwrap().index) {
            put_checkpoints(log);
        }
    }
}

fn vote(term: u64) -> Vote {
    Vote { term: Term(term), node: Some(NodeId::new(1, 1)), committed: false }
}

#[test]
fn writes_resume_once_space_is_freed() {
    let mut stuck_in_a_new_segment = 0;
    for free_bytes in (0..9000).step_by(137) {
        let disk = SimDisk::new();
        let node = Node::start(&disk);
        let log = node.create();
        leave(&disk, free_bytes);
        let completions = Completions::default();
        append(&log, 100, &completions);
        let acked = completions.ok();
        assert!(completions.all().len() == acked && acked < 100, "free bytes {free_bytes}");
        assert!(log.synced_end() >= LogIndex(acked as u64));
        assert!(log.poisoned().is_none());
        assert_eq!(node.env.votes.space_waiters().waiter_count(), 1);
        stuck_in_a_new_segment += usize::from(log.segments().last().unwrap().bytes == HEAD_BYTES);

        // Waiting entries are readable, and a failed retry uses no disk space.
        node.env.votes.space_waiters().try_again(&*node.env.flusher);
        assert_eq!((completions.ok(), completions.failed(), all(&log).len()), (acked, 0, 100));
        let held: u64 = log.segments().iter().map(|segment| segment.bytes).sum();
        assert!(used(&disk) - held < 1500, "free bytes {free_bytes}: partial writes are truncated");

        let crashed = SimDisk::resume(disk.timeline());
        crashed.crash(CrashPlan::LoseAll);
        assert!(all(&Node::start(&crashed).open().log).len() >= acked, "free bytes {free_bytes}");

        free(&disk, &node);
        assert_eq!((completions.ok(), completions.failed()), (100, 0), "free bytes {free_bytes}");
        let held = contents(&log);
        append(&log, 30, &completions);
        assert_eq!(log.synced_end(), LogIndex(130));
        disk.crash(CrashPlan::LoseAll);
        let log = Node::start(&disk).open().log;
        assert_eq!(contents(&log)[..100], held, "free bytes {free_bytes}");
        assert_eq!(all(&log).len(), 130);
    }
    assert!(stuck_in_a_new_segment > 3, "{stuck_in_a_new_segment} of the tries");
}

#[test]
fn a_full_disk_may_fill_up_again_and_again() {
    let disk = SimDisk::new();
    let node = Node::start(&disk);
    let log = node.create();
    let completions = Completions::default();
    for round in 1..=50 {
        leave(&disk, round * 61);
        append(&log, 40, &completions);
        assert_eq!(node.env.votes.space_waiters().waiter_count(), 1, "round {round}");
        // Free some space, but not enough for all waiting entries.
        leave(&disk, 700);
        node.env.votes.space_waiters().try_again(&*node.env.flusher);
        assert_eq!(node.env.votes.space_waiters().waiter_count(), 1, "round {round}");
        free(&disk, &node);
        assert_eq!((completions.ok() as u64, completions.failed()), (round * 40, 0));
    }
    let held = contents(&log);
    assert!(log.segments().iter().skip(1).all(|segment| segment.started));
    disk.crash(CrashPlan::LoseAll);
    assert_eq!(contents(&Node::start(&disk).open().log), held);
}

#[test]
fn a_full_disk_rejects_to_truncate_and_to_reset_and_changes_nothing() {
    let disk = SimDisk::new();
    let node = Node::start(&disk);
    let log = node.create();
    append(&log, 20, &Completions::default());
    let log_tail = LogTail { last: Some(at(3, 89)), ..log.log_tail() };
    let start = Checkpoint {
        index: LogIndex(90),
        frontier: log_tail,
        machine: Bytes::from_static(b"state"),
    };
    let rejects = |cut: &dyn Fn() -> Result<(), Error>| {
        let before = contents(&log);
        let err = cut().unwrap_err();
        assert!(matches!(err, Error::Full), "{err}");
        assert_eq!(err.kind(), ErrorKind::Retry);
        assert_eq!(contents(&log), before);
        assert!(log.poisoned().is_none());
    };
    // The votes file has no space for the lowered durable mark.
    leave(&disk, 0);
    rejects(&|| log.truncate_after(Some(LogIndex(9))));
    rejects(&|| log.reset(start.clone()));
    free(&disk, &node);
    // There is space neither for the pending entries nor for a new log.
    leave(&disk, 90);
    let completions = Completions::default();
    append(&log, 40, &completions);
    assert!(completions.all().len() < 40, "preallocated space takes some of them");
    rejects(&|| log.truncate_after(Some(LogIndex(9))));
    rejects(&|| log.reset(start.clone()));
    free(&disk, &node);
    assert_eq!(completions.ok(), 40);
    leave(&disk, 120);
    rejects(&|| log.reset(start.clone()));
    disk.limit(u64::MAX);

    log.truncate_after(Some(LogIndex(9))).unwrap();
    assert_eq!(all(&log).len(), 10);
    log.reset(start).unwrap();
    disk.crash(CrashPlan::LoseAll);
    assert_eq!(Node::start(&disk).open().log.first_index(), LogIndex(90));
}

#[test]
fn a_log_that_is_to_be_closed_waits_no_more() {
    let disk = SimDisk::new();
    let node = Node::start(&disk);
    let log = node.create();
    leave(&disk, 300);
    let completions = Completions::default();
    append(&log, 3, &completions);
    assert!(completions.failed() == 0 && log.waits_for_space());
    log.set_wait_on_full_disk(false);
    assert_eq!(completions.all().len(), 3);
    let err = completions.all().into_iter().find_map(Result::err).unwrap();
    assert!(err.contains("no storage space"), "{err}");
    disk.limit(u64::MAX);
    let acked = completions.ok();
    let rejected = log.append(vec![noop(9, log.log_tail().next_index().0)], completions.done());
    assert!(matches!(rejected.unwrap_err(), Error::Poisoned { .. }));
    // After one last retry, nothing is registered as waiting.
    node.env.votes.space_waiters().try_again(&*node.env.flusher);
    assert_eq!(node.env.votes.space_waiters().waiter_count(), 0);
    disk.crash(CrashPlan::KeepAll);
    assert_eq!(all(&Node::start(&disk).open().log).len(), acked);

    // A log that never hit a full disk closes normally, and waiting can be turned back on.
    let calm_disk = SimDisk::new();
    let calm = Node::start(&calm_disk);
    let log = calm.create();
    log.set_wait_on_full_disk(false);
    append(&log, 1, &completions);
    assert_eq!(completions.ok(), acked + 1);
    log.set_wait_on_full_disk(true);
    leave(&calm_disk, 0);
    append(&log, 1, &completions);
    free(&calm_disk, &calm);
    assert_eq!(completions.ok(), acked + 2);
}

#[test]
fn a_log_that_was_retired_leaves_its_directory_alone() {
    let disk = SimDisk::new();
    let node = Node::start(&disk);
    let log = node.create();
    disk.fail_with_enospc(Fault { action: Action::Open, path: ".idx".into(), after: 0, times: 1 });
    append(&log, 30, &Completions::default());
    log.retire();
    let before = disk.image().listing();
    node.env.votes.space_waiters().try_again(&*node.env.flusher);
    log.after_flush(any());
    node.env.flusher.submit(log);
    assert_eq!(disk.image().listing(), before);
}

#[test]
fn votes_wait_for_space() {
    let disk = SimDisk::new();
    let node = Node::start(&disk);
    drop(node.create());
    let votes = &node.env.votes;
    let other = RaftGroupId::new(group().topic, PartitionId(77));
    votes.create(other, must_succeed());
    leave(&disk, 40);
    let completions = Completions::default();
    let before = used(&disk);
    for term in 1..=3 {
        votes.save_vote(group(), vote(term), completions.done());
    }
    votes.tick();
    assert_eq!((completions.all().len(), votes.space_waiters().waiter_count()), (0, 1));
    assert_eq!(used(&disk), before, "the partial write is truncated");
    assert!(
        votes.lower_mark(group(), LogIndex(0)).is_err(),
        "nobody may rely on what is not written"
    );
    let crashed = SimDisk::resume(disk.timeline());
    crashed.crash(CrashPlan::LoseAll);
    let reopened = Node::start(&crashed);
    assert_eq!(reopened.env.votes.get(group()).unwrap().vote, None, "nobody was told of one");

    // A log cannot be opened while its vote record is waiting for space.
    assert!(matches!(node.try_open().unwrap_err(), OpenError::Full { .. }));

    free(&disk, &node);
    assert_eq!((completions.ok(), completions.failed()), (3, 0));
    drop(node.open());
    leave(&disk, 0);
    votes.save_vote(other, vote(1), completions.done());
    assert_eq!(votes.space_waiters().waiter_count(), 1);
    assert!(node.try_open().is_ok(), "its record is written");
    free(&disk, &node);
    disk.crash(CrashPlan::LoseAll);
    let reopened = Node::start(&disk);
    assert_eq!(reopened.env.votes.get(group()).unwrap().vote, Some(vote(3)));
    assert_eq!(reopened.env.votes.get(other).unwrap().vote, Some(vote(1)));
}

/// Creating or renaming a file can also fail with ENOSPC.
#[test]
fn file_creation_and_rename_wait_for_space() {
    let cases = [
        (Action::Open, ".log"),
        (Action::Open, ".tmp"),
        (Action::Open, ".idx"),
        (Action::Rename, ".tmp"),
    ];
    for (action, path) in cases {
        let mut waited = 0;
        for after in 0..4 {
            let disk = SimDisk::new();
            let node = Node::start(&disk);
            let log = node.create();
            // The checkpoint that follows the entry triggers an immediate retry, so fail that too.
            let times = if path == ".log" { 2 } else { 1 };
            // Skip the removal of an old temporary file, which comes first and needs no space.
            let after = if action == Action::Rename { 1 + 2 * after } else { after };
            disk.fail_with_enospc(Fault { action, path: path.into(), after, times });
            let completions = Completions::default();
            for _ in 0..60 {
                append(&log, 1, &completions);
                waited += node.env.votes.space_waiters().waiter_count();
                node.env.votes.space_waiters().try_again(&*node.env.flusher);
                assert_eq!(
                    node.env.votes.space_waiters().waiter_count(),
                    0,
                    "{action:?} {path} {after}"
                );
            }
            assert_eq!(
                (completions.ok(), completions.failed()),
                (60, 0),
                "{action:?} {path} {after}"
            );
            assert!(log.segments().iter().all(|segment| segment.started));
            let names = disk.image().names(&dir()).filter(|name| name.ends_with(".tmp")).count();
            assert_eq!(names, 0);
            let held = contents(&log);
            disk.crash(CrashPlan::LoseAll);
            assert_eq!(contents(&Node::start(&disk).open().log), held);
        }
        assert_eq!(
            waited > 0,
            path != ".idx",
            "{action:?} {path}: an index is waited for by nobody"
        );
    }
}

/// After an fsync fails with ENOSPC the file's state is unknown, so only a newly created file can
/// be retried.
#[test]
fn a_sync_that_finds_no_space_is_final() {
    let disk = SimDisk::new();
    let node = Node::start(&disk);
    let log = node.create();
    disk.fail_with_enospc(Fault { action: Action::Sync, path: ".log".into(), after: 0, times: 1 });
    let completions = Completions::default();
    append(&log, 1, &completions);
    assert_eq!(completions.failed(), 1);
    assert!(log.poisoned().is_some());
    disk.fail_with_enospc(Fault { action: Action::Sync, path: "votes".into(), after: 0, times: 1 });
    node.env.votes.save_vote(group(), vote(1), completions.done());
    assert_eq!(completions.failed(), 2);
    assert!(node.env.votes.poisoned().is_some());
}

/// After a power loss during a wait or a retry, the log opens with all acknowledged entries.
#[test]
fn power_may_go_while_something_waits() {
    for seed in 0..400 {
        let mut rng = Rng(seed);
        let disk = SimDisk::new();
        let node = Node::start(&disk);
        let log = node.create();
        let completions = Completions::default();
        append(&log, rng.below(9) as usize, &completions);
        leave(&disk, rng.below(4000));
        append(&log, 40, &completions);
        if rng.below(2) == 0 {
            leave(&disk, rng.below(900));
            node.env.votes.space_waiters().try_again(&*node.env.flusher);
        }
        let acked = completions.ok();
        assert_eq!(completions.failed(), 0);
        let held = contents(&log);
        disk.crash(CrashPlan::Random(seed));
        disk.limit(u64::MAX);
        let node = Node::start(&disk);
        let log = node.open().log;
        let found = contents(&log);
        assert!(found.len() >= acked && held.starts_with(&found), "seed {seed}");
        append(&log, 20, &completions);
        assert_eq!(completions.failed(), 0);
    }
}

/// The disk has no space to compact the votes file, but enough to append one record.
#[test]
fn votes_are_appended_to_where_there_is_no_space_to_rewrite_them() {
    let disk = SimDisk::new();
    let node = Node::start(&disk);
    drop(node.create());
    let votes = &node.env.votes;
    let file = data().join("votes.log");
    let mut term = 0;
    let mut save = |done| {
        term += 1;
        votes.save_vote(group(), vote(term), done);
        disk.file_len(&file).unwrap()
    };
    // Grow the file until one more record triggers compaction, and leave space for only that
    // record.
    while save(must_succeed()) <= 64 * 1024 - RECORD_BYTES {}
    leave(&disk, RECORD_BYTES + 12);
    let completions = Completions::default();
    let longest = save(completions.done());
    assert!(longest > 64 * 1024, "{longest}");
    assert_eq!(completions.ok(), 1);
    disk.limit(u64::MAX);
    assert!(save(must_succeed()) < longest);
}

#[test]
fn damaged_votes_are_rewritten_once_there_is_space() {
    let disk = SimDisk::new();
    let node = Node::start(&disk);
    drop(node.create());
    let votes = &node.env.votes;
    votes.save_vote(group(), vote(1), must_succeed());
    votes.tick();
    leave(&disk, RECORD_BYTES);
    disk.flip(&data().join("votes.log"), (HEAD_BYTES / 2 + 70) * 8).unwrap();
    votes.scrub().unwrap_err();
    let completions = Completions::default();
    votes.save_vote(group(), vote(2), completions.done());
    assert_eq!(completions.all().len(), 0, "a vote is not appended to a corrupt file");
    free(&disk, &node);
    assert_eq!((completions.ok(), votes.scrub().unwrap()), (1, None));
    disk.crash(CrashPlan::LoseAll);
    assert_eq!(Node::start(&disk).env.votes.get(group()).unwrap().vote, Some(vote(2)));
}

#[test]
fn a_log_whose_vote_record_found_no_space_is_finished_later() {
    let mut finished = 0;
    for free_bytes in (0..1000).step_by(8) {
        let disk = SimDisk::new();
        let node = Node::start(&disk);
        leave(&disk, free_bytes);
        let made = Log::create(node.env.clone(), group(), node.config.clone());
        if made.is_ok() {
            break;
        }
        assert_eq!(disk.image().names(&dir()).count(), 0, "free bytes {free_bytes}");
        // Open the log if it has a vote record, as a broker does. The disk is still full.
        let known = |node: &Node| node.env.votes.get(group()).is_some();
        if known(&node) {
            assert!(
                matches!(node.try_open().unwrap_err(), OpenError::Full { .. }),
                "free bytes {free_bytes}"
            );
        }
        for crash in [true, false] {
            let copy = SimDisk::resume(disk.timeline());
            let node = if crash {
                copy.crash(CrashPlan::LoseAll);
                copy.limit(u64::MAX);
                Node::start(&copy)
            } else {
                disk.limit(u64::MAX);
                Node { env: node.env.clone(), config: node.config.clone(), ..Node::start(&copy) }
            };
            let log = if known(&node) { node.open().log } else { node.create() };
            finished += usize::from(known(&node));
            let completions = Completions::default();
            append(&log, 3, &completions);
            assert_eq!(completions.ok(), 3, "free bytes {free_bytes}");
        }
    }
    assert!(finished > 0);
}

#[test]
fn a_full_disk_opens_what_is_on_it() {
    let disk = SimDisk::new();
    let node = Node::start(&disk);
    let log = node.create();
    append(&log, 60, &Completions::default());
    let held = contents(&log);
    drop((log, node));
    disk.crash(CrashPlan::LoseAll);
    leave(&disk, 0);
    let node = Node::start(&disk);
    let log = node.open().log;
    assert_eq!(contents(&log), held);
    // Opening the log freed its preallocated space, so fill the disk again.
    leave(&disk, 0);
    let completions = Completions::default();
    append(&log, 1, &completions);
    assert_eq!(completions.all().len(), 0);
    free(&disk, &node);
    assert_eq!(completions.ok(), 1);
}
