//! Late entries, which only the journal and the cache have. A seeded model checks that no reader, crash
//! or full disk can tell them from stored ones.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use tidelog_log::flusher::InlineFlusher;
use tidelog_log::sim::{Action, CrashPlan, Fault, SimDisk};
use tidelog_log::{Log, dump};
use tidelog_types::batch::Info;
use tidelog_types::{Durability, LogIndex, Offset, Timestamp};

use crate::journal::{Fixture, LOGS, create_logs, id, open};
use crate::support::*;

/// One log, and the batch of each of its entries. Each batch has one record.
struct Replica {
    log: Arc<Log>,
    batches: Vec<Bytes>,
    acked: Arc<AtomicU64>,
}

struct World {
    disk: SimDisk,
    node: Node,
    replicas: Vec<Replica>,
    rng: Rng,
    time: i64,
    generations: Arc<AtomicU64>,
}

impl World {
    fn new(seed: u64) -> Self {
        let (disk, mut rng, generations) = (SimDisk::new(), Rng(seed), Arc::default());
        let node = start(&disk, &mut rng, &generations);
        let replica = |log| Replica { log, batches: Vec::new(), acked: Arc::default() };
        let replicas = create_logs(&node).into_iter().map(replica).collect();
        Self { disk, node, replicas, rng, time: 0, generations }
    }

    fn step(&mut self) {
        let number = self.rng.below(u64::from(LOGS)) as usize;
        let log = Arc::clone(&self.replicas[number].log);
        match self.rng.below(100) {
            0..40 => self.append(number),
            40..70 => {
                let steps = self.node.steps.as_ref().unwrap();
                steps.step(self.rng.below(steps.queued().max(1) as u64) as usize);
            }
            70..85 => self.read(number),
            85..87 => self.node.env.votes.tick(),
            87..89 => self.node.env.votes.journal().drain().unwrap(),
            89..91 => self.truncate(number),
            91..94 if self.replicas[number].acked.load(Ordering::Relaxed) > 0 => {
                self.node.step();
                put_checkpoints(&log);
                self.node.step();
                log.age_recycled(4).then(|| log.drop_recycled().unwrap());
                log.purge(LogIndex(u64::MAX - 1)).unwrap();
            }
            94 => self.restart(),
            95 => self.fill_disk_and_kill(),
            96 => self.reopen(number),
            97 => log.expect_readers(self.rng.below(2) == 0),
            _ => self.node.config.cache.age(),
        }
    }

    fn append(&mut self, number: usize) {
        let Replica { log, batches, acked } = &mut self.replicas[number];
        let bytes = [10, 10, 300, 300, 4_000, 9_000, 70_000, 140_000][self.rng.below(8) as usize];
        self.time += 10;
        batches.push(batch(1, bytes, self.time));
        let (index, acked) = (batches.len() as u64 - 1, Arc::clone(acked));
        let done = move |result: Result<(), _>| {
            if result.is_ok() {
                acked.store(index + 1, Ordering::Relaxed);
            }
        };
        let entry = records(1, index, index, &batches[index as usize..]);
        log.append(vec![entry], Box::new(done)).unwrap();
    }

    /// Reads from a random offset in each way that the log offers.
    fn read(&mut self, number: usize) {
        let Replica { log, batches, .. } = &self.replicas[number];
        let (start, end) = (log.log_start(), log.written_end());
        if start == end {
            return;
        }
        let from = start.0 + self.rng.below(end.0 - start.0);
        let read = log.read(Offset(from), end, [1, 100_000][self.rng.below(2) as usize]).unwrap();
        assert!(!read.batches.is_empty());
        for (found, offset) in read.batches.iter().zip(from..) {
            assert_eq!(Info::read(found).unwrap().base_offset, Offset(offset));
            assert!(found[16..] == batches[offset as usize][16..]);
        }
        let time = Info::read(&batches[from as usize]).unwrap().max_timestamp;
        assert_eq!(log.offset_at(time, start..end).unwrap(), Some((Offset(from), time)));
        let appended = log.append_time_at(Offset(from), end).unwrap();
        assert_eq!(appended, Some(Timestamp(1_000_000 + from as i64)));
        assert_eq!(log.position_of(LogIndex(from)).unwrap(), Some(at(1, from)));
    }

    fn truncate(&mut self, number: usize) {
        self.node.step();
        let Replica { log, batches, acked } = &mut self.replicas[number];
        // Raft never truncates the entry that a checkpoint was taken for.
        let kept = log.newest_checkpoint_position().map_or(0, |last| last.index.0 + 2);
        let end = (batches.len() as u64).saturating_sub(self.rng.below(4)).max(kept);
        log.truncate_after(end.checked_sub(1).map(LogIndex)).unwrap();
        batches.truncate(end as usize);
        acked.store(batches.len() as u64, Ordering::Relaxed);
    }

    fn reopen(&mut self, number: usize) {
        self.replicas[number].log.retire();
        self.open(number);
    }

    /// Another program takes all free space, and the broker dies.
    fn fill_disk_and_kill(&mut self) {
        self.disk.limit(0);
        self.node.step();
        assert!(self.replicas.iter().all(|replica| replica.log.poisoned().is_none()));
        self.disk.kill();
        self.recover();
        self.disk.limit(u64::MAX);
    }

    fn restart(&mut self) {
        let is_kill = self.rng.below(2) == 0;
        if is_kill {
            self.disk.kill();
        } else {
            self.disk.crash(CrashPlan::Random(self.rng.below(u64::MAX)));
        }
        self.recover();
        for Replica { log, .. } in &self.replicas {
            let is_torn = Log::has_torn_marker(&self.node.env, log.group()).unwrap();
            assert!(!(is_kill && is_torn), "a kill between two writes tears nothing");
            log.clear_torn_marker().unwrap();
        }
    }

    fn recover(&mut self) {
        self.node = start(&self.disk, &mut self.rng, &self.generations);
        (0..self.replicas.len()).for_each(|number| self.open(number));
    }

    fn open(&mut self, number: usize) {
        let Replica { log, batches, acked } = &mut self.replicas[number];
        *log = open(&self.node, number as u32).unwrap();
        let end = log.log_tail().next_index().0;
        assert!(end >= acked.swap(end, Ordering::Relaxed), "an acked entry is lost");
        batches.truncate(end as usize);
        for (position, _, body) in contents(log) {
            assert!(body[0] == batches[position.index.0 as usize][16..]);
        }
    }
}

fn start(disk: &SimDisk, rng: &mut Rng, generations: &Arc<AtomicU64>) -> Node {
    let cache_bytes = [0, 100_000, 64 << 20][rng.below(3) as usize];
    let mut node = Node::stepped(disk).segment_bytes(400_000).cache_bytes(cache_bytes);
    let next = Arc::clone(generations);
    node.env.generations = Arc::new(move || 1 + next.fetch_add(1, Ordering::Relaxed));
    node.env.votes.journal().set_logs_min(Some(1));
    node.env.votes.journal().enable_reuse(Arc::clone(&node.env.generations));
    node
}

#[test]
fn late_entries_are_as_durable_and_readable_as_stored_ones() {
    let seeds = std::env::var("TIDELOG_SEEDS").map_or(30, |seeds| seeds.parse().unwrap());
    for seed in 0..seeds {
        println!("seed {seed}");
        let mut world = World::new(seed);
        (0..600).for_each(|_| world.step());
        let cache = Arc::clone(&world.node.config.cache);
        world.node.step();
        drop(world);
        assert_eq!(cache.used(), 0);
    }
}

/// How many entries the first log has in its segment, and how many only in the journal.
fn stored_and_late(it: &Fixture) -> (usize, usize) {
    let path = data().join(id(0).to_string()).join(format!("{:020}.log", 0));
    let segment = dump::segment(&it.disk, &path).unwrap().with_journal(&it.disk, &data()).unwrap();
    let entries = Vec::from_iter(segment.map(|entry| entry.unwrap().unwrap()));
    let late = entries.iter().filter(|entry| entry.is_late).count();
    (entries.len() - late, late)
}

#[test]
fn small_entries_reach_their_segment_in_one_large_write() {
    let it = Fixture::with_cache(64 << 20);
    for round in 1..27 {
        it.round_of(10_000);
        assert_eq!(stored_and_late(&it), if round < 26 { (0, round) } else { (round, 0) });
    }
    it.round();
    assert_eq!(stored_and_late(&it), (26, 1));
    it.node.env.votes.journal().drain().unwrap();
    assert_eq!(stored_and_late(&it), (27, 0));
}

#[test]
fn late_entries_take_at_most_about_half_of_the_cache() {
    let it = Fixture::with_cache(200_000);
    for _ in 0..20 {
        it.round_of(10_000);
        assert!(stored_and_late(&it).1 < 2 && it.node.config.cache.used() <= 200_000);
    }
}

#[test]
fn a_log_that_is_dropped_with_late_entries_is_restored_from_the_journal() {
    let mut it = Fixture::new();
    it.round();
    it.logs.clear();
    it.node.env.votes.journal().drain().unwrap();
    it.assert_survives(1);
}

#[test]
fn an_entry_without_an_fsync_survives_a_kill_behind_late_ones() {
    let it = Fixture::new();
    it.round();
    it.logs.iter().for_each(|log| log.set_durability(Durability::Replicated));
    it.node.step();
    assert_eq!((it.round(), stored_and_late(&it)), (0, (2, 0)));
}

/// A copy-on-write file system needs new space to overwrite a block.
#[test]
fn late_entries_wait_in_the_journal_if_their_reserved_space_is_gone() {
    let it = Fixture::new();
    it.round();
    let (action, path) = (Action::Write, id(2).to_string());
    it.disk.fail_with_enospc(Fault { action, path, after: 0, times: u64::MAX });
    assert!(it.node.env.votes.journal().drain().is_err());
    assert!(it.logs[2].poisoned().is_none());
    it.disk.kill();
    let flusher = Arc::new(InlineFlusher::default());
    assert!(Node::with(Arc::new(it.disk.clone()), data(), flusher, None).is_err());
    it.disk.heal();
    it.assert_survives(1);
}
