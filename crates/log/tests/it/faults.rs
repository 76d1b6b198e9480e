//! Disk failures: the log stops, and never acknowledges a write that failed.

use tidelog_log::sim::{Action, CrashPlan, Fault, SimDisk};
use tidelog_log::{Error, ErrorKind, Vote};
use tidelog_types::{LogIndex, NodeId, Term};

use crate::support::*;

/// Appends until an append fails, and returns how many succeeded.
fn append_until_failure(log: &tidelog_log::Log, completions: &Completions) -> usize {
    for _ in 0..200 {
        let entry = next_records(&log.log_tail(), 1, 2, 100);
        if log.append(vec![entry], completions.done()).is_err() {
            break;
        }
    }
    completions.ok()
}

#[test]
fn the_first_failure_poisons_the_log_and_nothing_is_lost() {
    let actions = [
        (Action::Write, ".log"),
        (Action::Sync, ".log"),
        (Action::SyncDir, ""),
        (Action::Open, ".log"),
    ];
    for (action, path) in actions {
        for after in 0..6 {
            let disk = SimDisk::new();
            let node = Node::start(&disk);
            let log = node.create();
            disk.fail(Fault { action, path: path.into(), after, times: 1 });
            let completions = Completions::default();
            let acked = append_until_failure(&log, &completions);
            assert!(completions.failed() >= 1, "{action:?} {after}");
            assert!(log.poisoned().is_some());
            assert_eq!(log.synced_end(), LogIndex(acked as u64));

            // Even after the disk recovers, the log must not retry.
            disk.heal();
            let later = Completions::default();
            let err = log.append(vec![noop(9, log.log_tail().next_index().0)], later.done());
            assert!(matches!(err.unwrap_err(), Error::Poisoned { .. }));
            log.after_flush(later.done());
            assert_eq!((later.ok(), later.failed()), (0, 2));
            assert_eq!(log.truncate_after(None).unwrap_err().kind(), ErrorKind::Fatal);
            assert_eq!(log.purge(LogIndex(0)).unwrap_err().kind(), ErrorKind::Fatal);

            disk.crash(CrashPlan::LoseAll);
            let opened = Node::start(&disk).open();
            assert_eq!(all(&opened.log).len(), acked, "{action:?} {after}");
        }
    }
}

#[test]
fn no_read_that_fails_once_keeps_a_log_from_being_opened_and_read() {
    for after in 0..100 {
        let disk = SimDisk::new();
        fill(&Node::start(&disk).create(), 1, 30);
        disk.fail(Fault { action: Action::Read, path: String::new(), after, times: 1 });
        let log = Node::start(&disk).cache_bytes(0).open().log;
        assert_eq!(all(&log).len(), 30, "read {after}");
    }
}

#[test]
fn a_file_that_fails_to_open_once_is_not_damaged() {
    for after in 0..30 {
        let disk = SimDisk::new();
        fill(&Node::start(&disk).create(), 1, 30);
        let log = Node::start(&disk).cache_bytes(0).open().log;
        disk.fail(Fault { action: Action::Open, path: String::new(), after, times: 1 });
        assert_eq!(all(&log).len(), 30, "file {after}");
    }
}

#[test]
fn a_failed_read_is_an_error_and_not_the_end_of_the_log() {
    let disk = SimDisk::new();
    let node = Node::start(&disk).cache_bytes(0);
    let log = node.create();
    fill(&log, 1, 30);
    disk.fail(Fault { action: Action::Read, path: ".log".into(), after: 0, times: 6 });
    assert_eq!(log.read(offset(0), offset(60), 100).unwrap_err().kind(), ErrorKind::Corrupt);
    assert!(log.entries(LogIndex(3)..LogIndex(9), 100).is_err());
    assert!(log.position_of(LogIndex(2)).is_err());
    assert_eq!(all(&log).len(), 30);
    fill(&log, 1, 1);
}

#[test]
fn a_failure_while_a_log_is_truncated_leaves_a_log_that_opens() {
    let actions = [Action::Open, Action::Write, Action::Sync, Action::SyncDir, Action::Rename];
    type Truncation = fn(&tidelog_log::Log) -> Result<(), Error>;
    let truncations: [(&str, Truncation, std::ops::RangeInclusive<usize>); 2] = [
        ("truncate", |log| log.truncate_after(Some(LogIndex(7))), 8..=30),
        ("purge", |log| log.purge(LogIndex(29)), 1..=30),
    ];
    for (name, cut, left) in truncations {
        for action in actions {
            for after in 0..12 {
                let disk = SimDisk::new();
                let node = Node::start(&disk);
                let log = node.create();
                fill(&log, 1, 30);
                put_checkpoints(&log);
                node.env.votes.tick();
                let before = contents(&log);
                disk.fail(Fault { action, path: String::new(), after, times: 1 });
                let failed = cut(&log).is_err();
                let poisoned = log.poisoned().is_some() || node.env.votes.poisoned().is_some();
                assert!(failed || !poisoned);
                if failed && !poisoned {
                    assert_eq!(contents(&log), before, "what could not be begun changes nothing");
                }
                for plan in [CrashPlan::LoseAll, CrashPlan::KeepAll] {
                    let copy = SimDisk::resume(disk.timeline());
                    copy.crash(plan);
                    let log = Node::start(&copy).open().log;
                    let after = contents(&log);
                    assert!(left.contains(&after.len()), "{name} {action:?}: {}", after.len());
                    assert!(before.windows(after.len()).any(|window| window == after));
                }
            }
        }
    }
}

/// After a failed fsync, the page cache still shows the data but marks it clean. A process that
/// restarts without a reboot must not assume that its own fsync covers that data.
#[test]
fn what_a_failed_sync_left_in_the_page_cache_is_written_again() {
    for path in ["0000.log", "votes.log"] {
        let disk = SimDisk::new();
        let node = Node::start(&disk);
        let log = node.create();
        fill(&log, 1, 3);
        disk.fail(Fault { action: Action::Sync, path: path.into(), after: 0, times: 1 });
        let vote = Vote { term: Term(7), node: Some(NodeId::new(1, 1)), committed: false };
        node.env.votes.save_vote(group(), vote, any());
        let entry = next_records(&log.log_tail(), 1, 2, 100);
        log.append(vec![entry], any()).unwrap();
        disk.kill();

        let seen = |node: Node| {
            let log = node.open().log;
            (all(&log).len(), node.env.votes.get(group()).unwrap().vote)
        };
        let found = seen(Node::start(&disk));
        disk.crash(CrashPlan::LoseAll);
        assert_eq!(seen(Node::start(&disk)), found, "after a failed sync of {path}");
    }
}
