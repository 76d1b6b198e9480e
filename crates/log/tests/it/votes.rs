//! The votes file.

use std::sync::Arc;

use tidelog_log::disk::{Disk, Open};
use tidelog_log::flusher::{InlineFlusher, StepFlusher};
use tidelog_log::sim::{Action, CrashPlan, Fault, SimDisk};
use tidelog_log::{OpenError, Vote, VotesLog};
use tidelog_types::{LogIndex, NodeId, PartitionId, RaftGroupId, Term};

use crate::support::*;

const HEAD_BYTES: u64 = 64;
const RECORD_BYTES: u64 = 88;

fn file() -> std::path::PathBuf {
    std::path::PathBuf::from("/votes.log")
}

fn open(disk: &SimDisk) -> Result<Arc<VotesLog>, OpenError> {
    VotesLog::open(Arc::new(disk.clone()), file(), Arc::new(InlineFlusher::default()), NODE)
}

fn vote(term: u64) -> Vote {
    Vote { term: Term(term), node: Some(NODE), committed: false }
}

fn other() -> RaftGroupId {
    RaftGroupId::new(group().topic, PartitionId(99))
}

#[test]
fn votes_survive_a_power_loss() {
    let disk = SimDisk::new();
    let votes = open(&disk).unwrap();
    votes.create(group(), must_succeed());
    votes.create(other(), must_succeed());
    for term in 1..20 {
        votes.save_vote(group(), vote(term), must_succeed());
    }
    votes.note_commit(other(), at(3, 8));
    votes.raise_mark(other(), LogIndex(7));
    disk.crash(CrashPlan::LoseAll);
    let votes = open(&disk).unwrap();
    assert_eq!(votes.get(group()).unwrap().vote, Some(vote(19)));
    let record = votes.get(other()).unwrap();
    assert_eq!((record.commit, record.mark), (None, LogIndex(0)), "only noted");

    votes.note_commit(other(), at(3, 8));
    votes.note_commit(other(), at(2, 9));
    votes.raise_mark(other(), LogIndex(7));
    votes.raise_mark(other(), LogIndex(5));
    votes.tick();
    disk.crash(CrashPlan::LoseAll);
    let record = open(&disk).unwrap().get(other()).unwrap();
    assert_eq!((record.commit, record.mark), (Some(at(3, 8)), LogIndex(7)));
}

#[test]
fn many_votes_share_one_sync() {
    let disk = SimDisk::new();
    let steps = Arc::new(StepFlusher::default());
    let votes = VotesLog::open(Arc::new(disk.clone()), file(), steps.clone(), NODE).unwrap();
    let completions = Completions::default();
    for n in 0..500 {
        let group = RaftGroupId::new(group().topic, PartitionId(n));
        votes.create(group, completions.done());
        votes.save_vote(group, vote(4), completions.done());
    }
    assert_eq!((steps.queued(), completions.ok()), (1, 0));
    steps.run();
    assert_eq!((completions.ok(), votes.stats().syncs()), (1000, 1));
    assert_eq!(open(&disk).unwrap().groups().len(), 500);
}

#[test]
fn a_vote_that_goes_back_is_rejected() {
    let votes = open(&SimDisk::new()).unwrap();
    let completions = Completions::default();
    votes.save_vote(group(), vote(1), completions.done());
    assert_eq!(completions.failed(), 1, "unknown group");
    votes.create(group(), must_succeed());
    votes.save_vote(group(), vote(5), must_succeed());
    votes.save_vote(group(), vote(4), completions.done());
    let rival = Vote { node: Some(NodeId::new(2, 1)), ..vote(5) };
    votes.save_vote(group(), rival, completions.done());
    assert_eq!(completions.failed(), 3);
    assert_eq!(votes.get(group()).unwrap().vote, Some(vote(5)));
    votes.save_vote(group(), Vote { committed: true, ..rival }, must_succeed());
}

#[test]
fn a_lowered_mark_is_durable_on_return() {
    let disk = SimDisk::new();
    let votes = open(&disk).unwrap();
    votes.create(group(), must_succeed());
    votes.raise_mark(group(), LogIndex(50));
    votes.tick();
    votes.lower_mark(group(), LogIndex(20)).unwrap();
    disk.crash(CrashPlan::LoseAll);
    assert_eq!(open(&disk).unwrap().get(group()).unwrap().mark, LogIndex(20));
}

#[test]
fn the_file_is_compacted_and_stays_small() {
    let disk = SimDisk::new();
    let votes = open(&disk).unwrap();
    for n in 0..10 {
        votes.create(RaftGroupId::new(group().topic, PartitionId(n)), must_succeed());
    }
    for term in 1..5000 {
        votes.save_vote(
            RaftGroupId::new(group().topic, PartitionId(term as u32 % 10)),
            vote(term),
            must_succeed(),
        );
    }
    assert!(disk.file_len(&file()).unwrap() < 70 * 1024);
    disk.crash(CrashPlan::LoseAll);
    let votes = open(&disk).unwrap();
    for (group, record) in votes.groups() {
        let newest = (4990..5000).find(|term| term % 10 == u64::from(group.partition.0)).unwrap();
        assert_eq!(record.vote, Some(vote(newest)));
    }
}

#[test]
fn deleted_groups_that_never_come_again_are_forgotten() {
    let disk = SimDisk::new();
    let votes = open(&disk).unwrap();
    let of = |n| RaftGroupId::new(group().topic, PartitionId(n));
    for n in 0..1000 {
        votes.create(of(n), must_succeed());
        votes.save_vote(of(n), vote(1), must_succeed());
        if n != 7 {
            votes.delete(of(n), must_succeed());
        }
    }
    // A replica that was reassigned may return, so it keeps its vote.
    votes.forget(|group| group != of(3));
    let known =
        |votes: &VotesLog| votes.groups().iter().map(|(group, _)| *group).collect::<Vec<_>>();
    assert_eq!(known(&votes), [of(3), of(7)]);
    for term in 2..3000 {
        votes.save_vote(of(7), vote(term), must_succeed());
    }
    disk.crash(CrashPlan::LoseAll);
    assert_eq!(known(&open(&disk).unwrap()), [of(3), of(7)]);
}

#[test]
fn damage_to_a_vote_that_was_sealed_is_an_error_at_every_bit() {
    let disk = SimDisk::new();
    let votes = open(&disk).unwrap();
    votes.create(group(), must_succeed());
    votes.save_vote(group(), vote(1), must_succeed());
    votes.save_vote(group(), vote(2), must_succeed());
    let newest = HEAD_BYTES + 2 * RECORD_BYTES;
    assert_eq!(disk.file_len(&file()).unwrap(), newest + RECORD_BYTES);
    let unsealed = disk.image();
    votes.tick();
    votes.tick();
    assert_eq!(disk.file_len(&file()).unwrap(), newest + 2 * RECORD_BYTES, "vouched for once");
    let sealed = disk.image();

    for bit in 0..RECORD_BYTES * 8 {
        let disk = SimDisk::of(sealed.clone());
        disk.flip(&file(), newest * 8 + bit).unwrap();
        assert!(matches!(open(&disk).unwrap_err(), OpenError::Corrupt { .. }), "bit {bit}");
        // The seal record holds no vote, so losing it is harmless.
        let disk = SimDisk::of(sealed.clone());
        disk.flip(&file(), (newest + RECORD_BYTES) * 8 + bit).unwrap();
        assert_eq!(open(&disk).unwrap().get(group()).unwrap().vote, Some(vote(2)), "bit {bit}");
        // Before the seal, corruption cannot be distinguished from a torn write.
        let disk = SimDisk::of(unsealed.clone());
        disk.flip(&file(), newest * 8 + bit).unwrap();
        assert_eq!(open(&disk).unwrap().get(group()).unwrap().vote, Some(vote(1)), "bit {bit}");
    }
    for bit in 0..HEAD_BYTES * 8 {
        let disk = SimDisk::of(sealed.clone());
        disk.flip(&file(), bit).unwrap();
        open(&disk).unwrap_err();
    }
}

#[test]
fn damage_to_a_compacted_file_is_an_error() {
    let disk = SimDisk::new();
    let votes = open(&disk).unwrap();
    votes.create(group(), must_succeed());
    let mut term = 1;
    while disk.file_len(&file()).unwrap() != HEAD_BYTES + RECORD_BYTES || term < 100 {
        votes.save_vote(group(), vote(term), must_succeed());
        term += 1;
    }
    disk.flip(&file(), (HEAD_BYTES + 60) * 8).unwrap();
    assert!(matches!(open(&disk).unwrap_err(), OpenError::Corrupt { .. }));
}

#[test]
fn damage_that_is_found_while_votes_are_open_is_written_over_at_every_bit() {
    let disk = SimDisk::new();
    let votes = open(&disk).unwrap();
    votes.create(group(), must_succeed());
    votes.create(other(), must_succeed());
    votes.save_vote(group(), vote(1), must_succeed());
    votes.tick();
    votes.save_vote(group(), vote(2), must_succeed());
    assert_eq!(votes.scrub().unwrap(), None);
    let bits = disk.file_len(&file()).unwrap() * 8;
    let mut last = 0;
    for bit in 0..bits {
        // Each scrub rewrites the file and may shorten it.
        let bits = disk.file_len(&file()).unwrap() * 8;
        disk.flip(&file(), bit % bits).unwrap();
        let damage = votes.scrub().unwrap();
        assert!(damage.is_some(), "bit {bit}");
        assert_eq!(votes.scrub().unwrap(), None, "bit {bit}");
        let crashed = SimDisk::resume(disk.timeline());
        crashed.crash(CrashPlan::LoseAll);
        assert_eq!(open(&crashed).unwrap().groups(), votes.groups(), "bit {bit}");
        last = bit;
    }
    assert!(last > 3_000, "{last}");
    votes.save_vote(group(), vote(3), must_succeed());
    assert_eq!(open(&disk).unwrap().get(group()).unwrap().vote, Some(vote(3)));
}

#[test]
fn a_read_error_other_than_eio_is_not_corruption() {
    let disk = SimDisk::new();
    let votes = open(&disk).unwrap();
    votes.create(group(), must_succeed());
    disk.fail_with_enospc(Fault { action: Action::Read, path: "votes".into(), after: 0, times: 1 });
    votes.scrub().unwrap_err();
    assert!(votes.poisoned().is_none());
    assert_eq!(votes.scrub().unwrap(), None);
    disk.fail(Fault { action: Action::Read, path: "votes".into(), after: 0, times: 2 });
    assert!(votes.scrub().unwrap().is_some(), "what the disk cannot read is");
    assert_eq!(votes.scrub().unwrap(), None);
}

/// Truncated records that reappeared after newer ones would be mistaken for the newest.
#[test]
fn a_truncation_whose_sync_failed_is_made_again() {
    let disk = SimDisk::new();
    open(&disk).unwrap().create(group(), must_succeed());
    let votes = disk.open(&file(), Open::Write).unwrap();
    votes.set_len(HEAD_BYTES).unwrap();
    disk.fail(Fault { action: Action::Sync, path: "votes".into(), after: 0, times: 1 });
    votes.sync_all().unwrap_err();
    let _open = open(&disk).unwrap();
    disk.crash(CrashPlan::LoseAll);
    assert!(open(&disk).unwrap().get(group()).is_none());
}

#[test]
fn votes_of_another_node_are_rejected() {
    let disk = SimDisk::new();
    open(&disk).unwrap();
    let stranger = NodeId::new(2, 1);
    let err = VotesLog::open(Arc::new(disk), file(), Arc::new(InlineFlusher::default()), stranger)
        .unwrap_err();
    assert!(matches!(err, OpenError::Foreign { .. }), "{err}");
}

#[test]
fn the_first_failure_poisons_the_votes() {
    for action in [Action::Write, Action::Sync] {
        let disk = SimDisk::new();
        let votes = open(&disk).unwrap();
        votes.create(group(), must_succeed());
        votes.save_vote(group(), vote(1), must_succeed());
        disk.fail(Fault { action, path: "votes".into(), after: 0, times: 1 });
        let completions = Completions::default();
        votes.save_vote(group(), vote(2), completions.done());
        votes.save_vote(group(), vote(3), completions.done());
        assert_eq!(completions.failed(), 2, "the second though the disk is well again");
        assert!(votes.poisoned().is_some());
        assert!(votes.lower_mark(group(), LogIndex(0)).is_err());
        disk.crash(CrashPlan::LoseAll);
        assert_eq!(open(&disk).unwrap().get(group()).unwrap().vote, Some(vote(1)));
    }
}
