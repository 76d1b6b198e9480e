//! The journal: one fsync for the small writes of many logs.

use std::io::IoSlice;
use std::path::PathBuf;
use std::sync::Arc;

use tidelog_log::disk::{self, Disk, Open};
use tidelog_log::flusher::{InlineFlusher, ThreadFlusher};
use tidelog_log::sim::{Action, CrashPlan, Fault, SimDisk};
use tidelog_log::{Log, OpenError, Salvaged};
use tidelog_types::{LogIndex, PartitionId, RaftGroupId};

use crate::support::*;

pub(crate) const LOGS: u32 = 5;

/// The distance between frames that hold one small write for each log.
pub(crate) const FRAME_BYTES: u64 = 4096;

/// How often a replay writes and syncs a segment before it gives up.
const REPLAY_ATTEMPTS: u64 = 3;

/// A node with several logs, all of which use the journal.
pub(crate) struct Fixture {
    pub(crate) disk: SimDisk,
    pub(crate) node: Node,
    pub(crate) logs: Vec<Arc<Log>>,
    completions: Completions,
}

impl Fixture {
    pub(crate) fn new() -> Self {
        Self::with_cache(1 << 20)
    }

    pub(crate) fn with_cache(bytes: u64) -> Self {
        let disk = SimDisk::new();
        let node = Node::stepped(&disk).segment_bytes(1 << 20).cache_bytes(bytes);
        let logs = create_logs(&node);
        node.env.votes.journal().set_logs_min(Some(1));
        Self { disk, node, logs, completions: Completions::default() }
    }

    /// Appends one entry to every log, flushes them, and returns the number of fsyncs.
    pub(crate) fn round_of(&self, value_bytes: usize) -> u64 {
        self.round_among(&self.logs, value_bytes)
    }

    pub(crate) fn round_among(&self, logs: &[Arc<Log>], value_bytes: usize) -> u64 {
        let before = self.node.env.votes.stats().syncs();
        for log in logs {
            let entry = next_records(&log.log_tail(), 1, 1, value_bytes);
            drop(log.append(vec![entry], self.completions.done()));
        }
        self.node.step();
        self.node.env.votes.stats().syncs() - before
    }

    pub(crate) fn round(&self) -> u64 {
        self.round_of(100)
    }

    pub(crate) fn tick(&self, times: u32) {
        for _ in 0..times {
            self.node.env.votes.tick();
            self.node.step();
        }
    }

    pub(crate) fn files(&self) -> Vec<PathBuf> {
        let names = self.disk.list(&data()).unwrap().into_iter();
        names.filter(|name| name.ends_with(".journal")).map(|name| data().join(name)).collect()
    }

    pub(crate) fn fail(&self, action: Action, path: &str, times: u64) {
        self.disk.fail(Fault { action, path: path.into(), after: 0, times: times as _ });
    }

    /// Cuts the power, and checks that every log has exactly `entries` entries.
    pub(crate) fn assert_survives(&self, entries: u64) {
        self.disk.crash(CrashPlan::LoseAll);
        let node = Node::start(&self.disk);
        assert_eq!(self.files(), Vec::<PathBuf>::new(), "startup deletes the journal");
        for number in 0..LOGS {
            let log = open(&node, number).unwrap();
            assert_eq!(contents(&log).len() as u64, entries, "log {number}");
        }
    }
}

pub(crate) fn id(number: u32) -> RaftGroupId {
    RaftGroupId::new(group().topic, PartitionId(number))
}

/// A part of the paths of a log's files. It also matches a file that was opened before the log's
/// directory was renamed into place.
fn files_of(number: u32) -> String {
    id(number).to_string()
}

pub(crate) fn create_logs(node: &Node) -> Vec<Arc<Log>> {
    let create = |n| Log::create(node.env.clone(), id(n), node.config.clone()).unwrap();
    (0..LOGS).map(create).collect()
}

pub(crate) fn open(node: &Node, number: u32) -> Result<Arc<Log>, OpenError> {
    Log::open(node.env.clone(), id(number), node.config.clone()).map(|opened| opened.log)
}

#[test]
fn one_fsync_makes_the_writes_of_all_logs_durable() {
    let it = Fixture::new();
    assert_eq!([it.round(), it.round(), it.round()], [1, 1, 1]);
    assert_eq!(it.completions.ok(), 3 * LOGS as usize);
    assert_eq!(it.node.env.votes.in_flight().oldest(), None);
    it.assert_survives(3);
}

#[test]
fn logs_sync_their_own_segments_unless_enough_of_them_are_active() {
    for logs_min in [None, Some(LOGS as usize + 1)] {
        let it = Fixture::new();
        it.node.env.votes.journal().set_logs_min(logs_min);
        assert_eq!([it.round(), it.round()], [u64::from(LOGS); 2]);
        assert!(it.files().is_empty());
    }
    let it = Fixture::new();
    it.node.env.votes.journal().set_logs_min(Some(LOGS as usize));
    it.round();
    it.tick(1);
    assert_eq!(it.round(), 1);
}

#[test]
fn large_writes_are_not_written_twice() {
    let it = Fixture::new();
    assert_eq!(it.round_of(200_000), u64::from(LOGS));
    assert!(it.files().is_empty());
}

#[test]
fn a_round_that_exceeds_one_frame_is_split() {
    let mut it = Fixture::new();
    let create = |n| Log::create(it.node.env.clone(), id(n), it.node.config.clone()).unwrap();
    it.logs.extend((LOGS..20).map(create));
    assert_eq!(it.round_of(100_000), 2);
    it.assert_survives(1);
}

#[test]
fn the_journal_is_deleted_once_it_is_unused() {
    let it = Fixture::new();
    it.round();
    it.tick(1);
    assert_eq!(it.files().len(), 1);
    it.tick(1);
    assert!(it.files().is_empty());
    it.assert_survives(1);
}

#[test]
fn a_journal_in_use_is_replaced_after_30_ticks() {
    let it = Fixture::new();
    it.round();
    let first = it.files();
    for _ in 0..30 {
        assert_eq!(it.files(), first);
        it.tick(1);
        assert_eq!(it.round(), 1);
    }
    assert!(it.files().len() == 1 && it.files() != first, "{:?}", it.files());
    it.assert_survives(31);
}

#[test]
fn a_busy_journal_is_replaced_once_it_has_32_writes_per_log() {
    let mut it = Fixture::new();
    it.node = Node::stepped(&it.disk).segment_bytes(8 << 20);
    it.logs = (0..LOGS).map(|number| open(&it.node, number).unwrap()).collect();
    it.node.env.votes.journal().set_logs_min(Some(1));
    for _ in 1..32 {
        assert_eq!(it.round_of(100_000), 1);
    }
    assert_eq!(it.round_of(100_000), 1 + u64::from(LOGS));
    assert!(it.files().is_empty());
    it.assert_survives(32);
}

#[test]
fn the_segments_of_dropped_logs_are_synced_too() {
    let mut it = Fixture::new();
    it.round();
    it.logs.drain(..).for_each(|log| log.retire());
    it.node.env.votes.journal().drain().unwrap();
    it.assert_survives(1);
}

#[test]
fn a_recreated_log_does_not_get_the_entries_of_the_deleted_one() {
    let mut it = Fixture::new();
    it.round();
    for log in it.logs.drain(..) {
        log.retire();
        Log::delete(&it.node.env, log.group()).unwrap();
    }
    create_logs(&it.node);
    assert_eq!(it.files().len(), 1);
    it.assert_survives(0);
}

#[test]
fn the_journal_keeps_no_file_of_a_deleted_log_open() {
    let mut it = Fixture::new();
    it.round();
    let before = it.disk.handles();
    for log in it.logs.drain(..) {
        log.retire();
        Log::delete(&it.node.env, log.group()).unwrap();
    }
    assert_eq!(before - it.disk.handles(), LOGS as usize);
}

#[test]
fn truncated_entries_do_not_come_back() {
    let it = Fixture::new();
    it.round();
    it.round();
    it.logs.iter().for_each(|log| log.truncate_after(Some(LogIndex(0))).unwrap());
    it.assert_survives(1);
}

#[test]
fn a_failed_journal_falls_back_to_syncing_the_segments() {
    for action in [Action::Open, Action::Write, Action::Sync] {
        let it = Fixture::new();
        it.fail(action, ".journal", 1);
        assert_eq!([it.round(), it.round()], [u64::from(LOGS); 2], "{action:?}");
        it.tick(10);
        assert_eq!(it.round(), 1, "the journal is used again after {action:?} failed");
        assert_eq!(it.completions.ok(), 3 * LOGS as usize);
        it.assert_survives(3);
    }
}

#[test]
fn a_disk_without_room_for_the_journal_still_takes_entries() {
    let it = Fixture::new();
    let used: usize = it.disk.image().listing().iter().map(|(_, bytes)| bytes).sum();
    it.disk.limit(used as u64 + u64::from(LOGS) * 4096);
    it.round();
    assert_eq!(it.completions.ok(), LOGS as usize);
    assert!(it.files().is_empty());
    it.disk.limit(u64::MAX);
    it.assert_survives(1);
}

#[test]
fn a_full_disk_makes_journaled_appends_wait() {
    let it = Fixture::new();
    it.round();
    it.disk.limit(0);
    it.round_of(5_000);
    assert_eq!(it.completions.all().len(), LOGS as usize);
    assert!(it.logs.iter().all(|log| log.waits_for_space()));
    it.disk.limit(u64::MAX);
    it.node.env.votes.space_waiters().try_again(&*it.node.env.flusher);
    it.node.step();
    assert_eq!(it.completions.ok(), 2 * LOGS as usize);
    it.assert_survives(2);
}

#[test]
fn low_disk_space_deletes_the_journal() {
    let it = Fixture::new();
    it.round();
    it.node.env.votes.journal().set_low_on_space(true);
    assert_eq!(it.round(), u64::from(LOGS));
    it.tick(1);
    assert!(it.files().is_empty());
    it.assert_survives(2);
}

#[test]
fn a_failed_write_to_one_segment_fails_only_its_log() {
    let it = Fixture::new();
    it.fail(Action::Write, &files_of(2), 1);
    it.round();
    assert_eq!((it.completions.ok(), it.completions.failed()), (LOGS as usize - 1, 1));
    assert!(it.logs[2].poisoned().is_some());
}

#[test]
fn a_segment_whose_fsync_failed_is_rewritten_from_the_journal() {
    let it = Fixture::new();
    it.round();
    it.fail(Action::Sync, &files_of(2), 1);
    it.node.env.votes.journal().drain().unwrap();
    let stopped: Vec<_> = it.logs.iter().map(|log| log.poisoned().is_some()).collect();
    assert_eq!(stopped, [false, false, true, false, false]);
    assert!(it.files().is_empty());
    it.assert_survives(1);
}

#[test]
fn a_transient_error_during_a_replay_loses_no_entry() {
    for action in [Action::Open, Action::Read, Action::Write, Action::Sync] {
        for times in 1..REPLAY_ATTEMPTS {
            let it = Fixture::new();
            it.round();
            it.round();
            it.disk.crash(CrashPlan::LoseAll);
            it.fail(action, &files_of(2), times);
            drop(Node::start(&it.disk));
            it.assert_survives(2);
        }
    }
}

#[test]
fn a_log_that_cannot_be_restored_must_catch_up() {
    let it = Fixture::new();
    it.round();
    it.disk.crash(CrashPlan::LoseAll);
    it.fail(Action::Sync, &files_of(2), REPLAY_ATTEMPTS);
    let node = Node::start(&it.disk);
    assert!(matches!(open(&node, 2), Err(OpenError::Unfinished { .. })));
    assert_eq!(contents(&open(&node, 1).unwrap()).len(), 1);
}

/// After a failed fsync, the replayed entries can be read from the page cache but are not on disk.
#[test]
fn catching_up_makes_the_entries_of_a_failed_replay_durable() {
    let it = Fixture::new();
    it.round();
    it.round();
    it.tick(1);
    it.disk.crash(CrashPlan::LoseAll);
    it.fail(Action::Sync, &files_of(2), REPLAY_ATTEMPTS);
    let node = Node::start(&it.disk);
    let Ok(Salvaged::Prefix(log)) = Log::salvage(&node.env, id(2), &node.config) else {
        panic!("the log has no entries");
    };
    assert_eq!(contents(&log).len(), 2);
    log.finish_salvage().unwrap();
    it.assert_survives(2);
}

#[test]
fn the_journal_is_kept_until_a_drain_succeeds() {
    let it = Fixture::new();
    it.round();
    it.fail(Action::Sync, "", 100);
    assert!(it.node.env.votes.journal().drain().is_err());
    assert_eq!(it.files().len(), 1);
    it.disk.heal();
    it.node.env.votes.journal().drain().unwrap();
    assert!(it.files().is_empty());
    it.assert_survives(1);
}

/// Corruption after a power loss can destroy the only copy of an acknowledged entry on this broker.
/// Then the log must not open as if it were complete.
#[test]
fn no_flipped_bit_loses_an_entry_unnoticed() {
    let it = Fixture::new();
    it.round();
    it.round();
    let (path, expected) = (it.files().remove(0), contents(&it.logs[0]));
    it.disk.crash(CrashPlan::LoseAll);
    let (image, mut noticed) = (it.disk.image(), 0);
    for byte in (0..2 * FRAME_BYTES).step_by(7) {
        let disk = SimDisk::of(image.clone());
        disk.flip(&path, byte * 8 + byte % 8).unwrap();
        let node = Node::start(&disk);
        let is_complete = match open(&node, 0) {
            Ok(log) => contents(&log) == expected,
            Err(OpenError::Corrupt { .. }) => false,
            Err(err) => panic!("byte {byte}: {err}"),
        };
        let is_marked = Log::has_torn_marker(&node.env, id(0)).unwrap();
        assert!(is_complete || is_marked, "byte {byte}");
        noticed += u32::from(is_marked);
    }
    assert!(noticed > 100, "only {noticed} bytes were in frames");
}

/// The logs that must compare their end with their replicas after a restart on `disk`.
pub(crate) fn marked_logs(disk: &SimDisk) -> Vec<u32> {
    let node = Node::start(disk);
    (0..LOGS).filter(|number| Log::has_torn_marker(&node.env, id(*number)).unwrap()).collect()
}

/// Writes one frame for all logs, and then one of several blocks for logs 1 and 2. Returns the
/// disk after a power loss, the journal's path, and the size of the second frame.
fn frames_of_different_logs() -> (SimDisk, PathBuf, u64) {
    let it = Fixture::new();
    it.round();
    it.round_among(&it.logs[1..3], 5_000);
    let path = it.files().remove(0);
    it.disk.crash(CrashPlan::LoseAll);
    let bytes = disk::read_all(&it.disk, &path).unwrap();
    let size = u32::from_be_bytes(bytes[FRAME_BYTES as usize + 24..][..4].try_into().unwrap());
    (it.disk, path, u64::from(size))
}

/// The size of a frame's header and a manifest of two logs.
const LISTED_BYTES: u64 = 32 + 48 + 2 * 20 + 4;

#[test]
fn a_torn_frame_marks_only_its_own_logs() {
    let (disk, path, size) = frames_of_different_logs();
    let whole = disk::read_all(&disk, &path).unwrap();
    for kept in [LISTED_BYTES, 512, FRAME_BYTES, size - 2_000] {
        for length in [(FRAME_BYTES + kept) as usize, whole.len()] {
            let (disk, mut torn) = (SimDisk::of(disk.image()), whole.clone());
            torn.truncate((FRAME_BYTES + kept) as usize);
            torn.resize(length, 0);
            disk::replace(&disk, &path, &torn).unwrap();
            assert_eq!(marked_logs(&disk), [1, 2], "{kept} bytes, in a file of {length}");
        }
    }
}

#[test]
fn a_corrupt_frame_marks_all_logs_unless_its_manifest_is_intact() {
    let (disk, path, size) = frames_of_different_logs();
    for byte in (0..LISTED_BYTES).chain((LISTED_BYTES..size).step_by(97)) {
        let disk = SimDisk::of(disk.image());
        disk.flip(&path, (FRAME_BYTES + byte) * 8 + byte % 8).unwrap();
        // The manifest does not depend on the frame's format and checksum.
        let is_listed = (8..16).contains(&byte) || byte >= LISTED_BYTES;
        let expected = if is_listed { vec![1, 2] } else { Vec::from_iter(0..LOGS) };
        assert_eq!(marked_logs(&disk), expected, "byte {byte}");
    }
}

#[test]
fn an_intact_manifest_does_not_hide_other_damage() {
    let (disk, path, size) = frames_of_different_logs();
    disk.flip(&path, (FRAME_BYTES + size - 8) * 8).unwrap();
    let next_frame = (FRAME_BYTES + size).next_multiple_of(FRAME_BYTES);
    for (position, bytes) in
        [(0, [0; FRAME_BYTES as usize]), (next_frame, [7; FRAME_BYTES as usize])]
    {
        let disk = SimDisk::of(disk.image());
        let file = disk.open(&path, Open::Write).unwrap();
        file.write_at(&[IoSlice::new(&bytes)], position).unwrap();
        assert_eq!(marked_logs(&disk), Vec::from_iter(0..LOGS), "at {position}");
    }
}

#[test]
fn a_frame_that_was_overwritten_with_zeros_is_noticed() {
    let it = Fixture::new();
    it.round();
    it.round();
    let file = it.disk.open(&it.files()[0], Open::Write).unwrap();
    file.write_at(&[IoSlice::new(&[0; FRAME_BYTES as usize])], 0).unwrap();
    let node = Node::start(&it.disk);
    assert!(Log::has_torn_marker(&node.env, id(0)).unwrap());
}

#[test]
fn scrubbing_replaces_a_corrupt_journal() {
    let it = Fixture::new();
    it.round();
    it.round();
    let journal = it.node.env.votes.journal();
    assert_eq!(journal.scrub().unwrap(), None);
    it.disk.flip(&it.files()[0], (FRAME_BYTES + 100) * 8).unwrap();
    let damage = journal.scrub().unwrap().unwrap();
    assert!(damage.ends_with("is corrupt at byte 4096"), "{damage}");
    assert!(it.files().is_empty());
    it.assert_survives(2);
}

#[test]
fn a_journal_of_a_newer_version_is_kept_and_stops_the_startup() {
    let it = Fixture::new();
    it.round();
    let path = it.files().remove(0);
    let mut bytes = disk::read_all(&it.disk, &path).unwrap();
    let end = u32::from_be_bytes(bytes[24..28].try_into().unwrap()) as usize;
    bytes[11] = 3;
    let crc = crc32c::crc32c_append(crc32c::crc32c(&bytes[..12]), &bytes[16..end]);
    bytes[12..16].copy_from_slice(&crc.to_be_bytes());
    disk::replace(&it.disk, &path, &bytes).unwrap();
    let flusher = Arc::new(InlineFlusher::default());
    let err = Node::with(Arc::new(it.disk.clone()), data(), flusher, None).err().unwrap();
    assert!(matches!(err, OpenError::NewerFormat { format: 3, .. }), "{err}");
    assert_eq!(it.files(), [path]);
}

#[test]
fn concurrent_appends_truncations_and_drains_keep_every_acknowledged_entry() {
    let disk = SimDisk::new();
    let flusher = Arc::new(ThreadFlusher::new(4).unwrap());
    let node = Node::with(Arc::new(disk.clone()), data(), flusher.clone(), None).unwrap();
    let (logs, journal) = (create_logs(&node), Arc::clone(node.env.votes.journal()));
    journal.set_logs_min(Some(1));
    let write = |log: &Log| {
        let mut rng = Rng(u64::from(log.group().partition.0));
        for _ in 0..300 {
            let (acks, acked) = std::sync::mpsc::channel();
            let entry = next_records(&log.log_tail(), 1, 1, rng.below(300) as usize);
            log.append(vec![entry], Box::new(move |result| acks.send(result).unwrap())).unwrap();
            acked.recv().unwrap().unwrap();
            match (rng.below(30), log.log_tail().last.and_then(|last| last.index.previous())) {
                (0, Some(last)) => log.truncate_after(Some(last)).unwrap(),
                (1, _) => journal.drain().unwrap(),
                _ => {}
            }
        }
    };
    std::thread::scope(|scope| logs.iter().for_each(|log| drop(scope.spawn(|| write(log)))));
    logs.iter().for_each(|log| log.retire());
    let expected: Vec<_> = logs.iter().map(|log| contents(log)).collect();
    let restarted = Node::start(&SimDisk::of(disk.with_durable(Clone::clone)));
    for (number, expected) in (0..LOGS).zip(expected) {
        assert!(contents(&open(&restarted, number).unwrap()) == expected, "log {number}");
    }
}
