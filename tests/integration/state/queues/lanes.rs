//! The lanes of a queue with priorities and a byte limit.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tidelog_state::partition::Machine;
use tidelog_state::queue::{Action, Backlog, Command, LeaseId, Queue, QueueSettings, RecordInfo};
use tidelog_types::queue::DropReason;
use tidelog_types::{Offset, Timestamp};

use super::{Replica, queue, record};
use crate::bytes::survives_corruption;
use crate::dice::{Dice, seeds};
use crate::golden::{check, hex};

const NOW: Timestamp = Timestamp(1_700_000_000_000);
const LEASE: LeaseId = LeaseId::new(7);
const PRIORITY_MAX: u8 = 3;
const RECORDS_MAX: u32 = 400;

/// A leader that reads a log in memory.
struct Leader {
    queue: Arc<Queue>,
    backlog: Backlog,
    replica: Replica,
    log: BTreeMap<Offset, RecordInfo>,
    compacted_end: Offset,
}

impl Leader {
    fn new() -> Self {
        let mut settings = QueueSettings::default();
        (settings.priority_max, settings.length_bytes_max) = (PRIORITY_MAX, Some(1 << 20));
        let mut queue = queue("jobs", settings);
        queue.owns_topic = true;
        let queue = Arc::new(queue);
        let backlog = Backlog::start(Arc::clone(&queue), Offset::ZERO);
        let replica = Replica::with_records(RECORDS_MAX);
        Self { queue, backlog, replica, log: BTreeMap::new(), compacted_end: Offset::ZERO }
    }

    fn append(&mut self, priority: u8, value_bytes: u32) -> Offset {
        let mut record = record(self.backlog.table().cursor.0, NOW);
        (record.priority, record.value_bytes) = (priority, value_bytes);
        self.log.insert(record.offset, record);
        self.backlog.defer(&record);
        record.offset
    }

    /// Gives each lane an available record.
    fn fill(&mut self) {
        self.backlog.doubt_lanes_below(self.compacted_end);
        for priority in 0..=PRIORITY_MAX {
            while let Some(lane) = self.backlog.table().lanes.get(&priority)
                && self.backlog.oldest_available(priority).is_none()
            {
                let next = self.log.range(lane.next..).next().map(|(_, record)| *record);
                if let Some(record) = next.filter(|it| self.backlog.priority_of(it) == priority) {
                    self.backlog.admit_from_lane(&record, NOW);
                }
                let end = next.map_or(Offset(u64::MAX), |record| record.offset.next());
                self.backlog.skip_lane_to(priority, end, self.compacted_end > Offset::ZERO);
            }
        }
    }

    fn take(&mut self) -> Option<Offset> {
        loop {
            self.fill();
            let offset = self.backlog.leasable().next()?;
            if self.log.contains_key(&offset) {
                self.backlog.lease(offset, LEASE, 1_000, NOW);
                self.backlog.settle(offset, LEASE, &Action::Ack, NOW);
                return Some(offset);
            }
            self.backlog.drop_record(offset, DropReason::Compacted);
        }
    }

    fn dropped(&self) -> u64 {
        self.backlog.table().history.drops.values().sum()
    }
}

#[test]
fn a_backlog_has_one_entry_for_each_priority_and_exact_counts() {
    let mut leader = Leader::new();
    (0..300).for_each(|number| _ = leader.append((number % 2) as u8, 10));
    leader.fill();
    assert_eq!(leader.backlog.table().entries.len(), 2);
    assert_eq!(leader.backlog.ready_bytes_min(), 3_000);
    assert_eq!(leader.backlog.purge(Offset(300)), 300);
    assert_eq!((leader.take(), leader.backlog.ready_bytes_min()), (None, 0));
}

#[test]
fn retention_spares_the_records_of_a_lane() {
    let mut leader = Leader::new();
    for priority in [1, 0, 1] {
        leader.append(priority, 10);
    }
    let first = leader.log[&Offset::ZERO];
    leader.backlog.admit_from_lane(&first, NOW);
    leader.backlog.skip_lane_to(1, Offset(1), false);
    leader.backlog.finish(Offset::ZERO);
    leader.replica.commit(&mut leader.backlog);
    leader.replica.apply(&Command::Retain { to: Offset(3) });
    assert_eq!(leader.replica.0.log_start(), Offset(1));
}

#[test]
fn a_length_limit_evicts_the_oldest_record_of_the_lowest_priority() {
    let mut leader = Leader::new();
    let [high, _, low] = [2, 1, 1].map(|priority| leader.append(priority, 10));
    leader.fill();
    let lowest = leader.append(0, 10);
    assert!(!leader.backlog.drop_head(NOW), "the record to evict has no entry yet");
    for evicted in [lowest, Offset(1)] {
        leader.fill();
        assert!(leader.backlog.drop_head(NOW));
        assert!(!leader.backlog.table().entries.contains_key(&evicted));
    }
    assert_eq!([leader.take(), leader.take(), leader.take()], [Some(high), Some(low), None]);
}

#[test]
fn lanes_keep_their_format() {
    let mut leader = Leader::new();
    for priority in [0, 9, 0, 9] {
        leader.append(priority, 0x0102);
    }
    leader.fill();
    leader.replica.commit(&mut leader.backlog);
    let bytes = leader.replica.0.encode();
    assert_eq!((bytes[0], Machine::decode(&bytes)), (6, Ok(leader.replica.0)));
    check("bytes/partition_snapshot_v6.hex", &hex(&bytes));
    survives_corruption(&bytes, Machine::decode);
}

/// The model is the set of unfinished records that still exist, in the order of delivery.
#[test]
fn lanes_deliver_in_order_and_count_every_loss() {
    for seed in seeds(200) {
        let (mut dice, mut leader) = (Dice(seed), Leader::new());
        let (mut model, mut lost) = (BTreeSet::<(u8, Offset)>::new(), 0);
        let is_calm = dice.one_in(3);
        for _ in 0..RECORDS_MAX {
            let cursor = leader.backlog.table().cursor;
            let (before, somewhere) =
                (model.len(), Offset(dice.below(cursor.0 as usize + 1) as u64));
            match dice.below(40) {
                0 if !is_calm => {
                    leader.log.retain(|offset, _| *offset >= somewhere);
                    leader.backlog.trim(somewhere);
                    model.retain(|(_, offset)| *offset >= somewhere);
                    lost += before - model.len();
                }
                1 if !is_calm => {
                    leader.backlog.purge(somewhere);
                    model.retain(|(_, offset)| *offset >= somewhere);
                    lost += before - model.len();
                }
                2 if !is_calm => {
                    leader.compacted_end = leader.compacted_end.max(somewhere);
                    leader.log.retain(|offset, _| *offset >= somewhere || dice.one_in(2));
                    leader.backlog.doubt_lanes_below(leader.compacted_end);
                    model.retain(|(_, offset)| leader.log.contains_key(offset));
                    lost += before - model.len();
                }
                3 => {
                    leader.replica.commit(&mut leader.backlog);
                    leader.backlog = leader.replica.fail_over(&leader.queue, NOW);
                }
                4..18 => assert_eq!(leader.take(), model.pop_first().map(|it| it.1), "seed {seed}"),
                _ => {
                    let priority = dice.below(6) as u8;
                    let offset = leader.append(priority, dice.below(50) as u32);
                    model.insert((PRIORITY_MAX - priority.min(PRIORITY_MAX), offset));
                }
            }
            let table = leader.backlog.table();
            let deferred = model.iter().filter(|(_, offset)| !table.entries.contains_key(offset));
            let deferred = deferred.count() as u64;
            let certain: u64 = table.lanes.values().map(|lane| lane.records).sum();
            let possible: u64 = table.lanes.values().map(|lane| lane.records_max()).sum();
            assert!((certain..=possible).contains(&deferred), "seed {seed}: {table:?}");
            if is_calm {
                let bytes = model.iter().map(|(_, offset)| leader.log[offset].value_bytes);
                assert_eq!(leader.backlog.ready_bytes_min(), u64::from(bytes.sum::<u32>()));
            }
        }
        let rest = Vec::from_iter(std::iter::from_fn(|| leader.take()));
        assert_eq!(rest, Vec::from_iter(model.into_iter().map(|it| it.1)), "seed {seed}");
        assert!(leader.dropped() >= lost as u64, "seed {seed}");
        assert!(!is_calm || leader.dropped() == 0, "seed {seed}");
    }
}
