//! The records that a runner has received but not finished, and the order in which they are handled.
//!
//! A lane is a sequence of records that must be handled one call at a time: those of one key, or of
//! one partition. Different lanes run concurrently. Each partition has its own budget, so a slow or
//! failing key pauses only its own partition.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tidelog_types::TopicPartition;
use tokio::time::Instant;

use crate::ConsumerRecord;
use crate::consumer::{Cursor, Pause, UNFINISHED_MAX};

/// The bytes that the partitions with unfinished records share, and the least that each one gets.
const BYTES_MAX: usize = 16 << 20;
const PARTITION_BYTES_MIN: usize = 256 << 10;
/// The bytes that each record counts in addition to its data.
const RECORD_BYTES: usize = 256;
/// The most records that are received at once, unless batches are larger.
const RECEIVED_MAX: usize = 100;

/// How records are passed to the handler.
#[derive(Clone, Copy, Debug)]
pub(super) enum Grouping {
    /// One record per call, in order within each key.
    Records,
    /// Several records per call, in order within each partition.
    Batches { max: usize, min: usize, wait: Duration },
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum LaneId {
    Key(TopicPartition, Bytes),
    Partition(TopicPartition),
    /// A single record without a key, which need not wait for any other record. The number makes it
    /// unique.
    Unordered(u64),
}

/// The records of one call. The lane starts no other call until they are passed to [`Lanes::finish`].
#[derive(Debug)]
pub(super) struct Work {
    lane: LaneId,
    pub(super) records: Vec<ConsumerRecord>,
}

/// Invariant: each lane is running, or else is in exactly one of `ready`, `suspended` and `lingering`.
pub(super) struct Lanes {
    grouping: Grouping,
    /// The waiting records of each lane, with their arrival times.
    lanes: HashMap<LaneId, VecDeque<(Instant, ConsumerRecord)>>,
    ready: VecDeque<LaneId>,
    /// The lanes whose partition is paused, or whose session has expired.
    suspended: Vec<LaneId>,
    /// The partitions whose batch is still too small, and until when it may grow.
    lingering: BTreeMap<TopicPartition, Instant>,
    backlogs: HashMap<TopicPartition, Backlog>,
    unordered: u64,
}

/// The unfinished records of one partition.
#[derive(Default)]
struct Backlog {
    records: usize,
    bytes: usize,
    /// The cursor that is paused because the budget is used up.
    paused: Option<Arc<Cursor>>,
}

impl Lanes {
    pub(super) fn new(grouping: Grouping) -> Self {
        let (lanes, ready, suspended, lingering, backlogs) = Default::default();
        Self { grouping, lanes, ready, suspended, lingering, backlogs, unordered: 0 }
    }

    /// How many records to receive at once.
    pub(super) fn received_max(&self) -> usize {
        match self.grouping {
            Grouping::Records => RECEIVED_MAX,
            Grouping::Batches { max, .. } => max.max(RECEIVED_MAX),
        }
    }

    /// Adds records of one partition.
    pub(super) fn add(&mut self, records: Vec<ConsumerRecord>) {
        let Some(cursor) = records.first().map(|record| Arc::clone(record.cursor())) else {
            return;
        };
        let (partition, now) = (&cursor.partition, Instant::now());
        let backlog = self.backlogs.entry(partition.clone()).or_default();
        backlog.records += records.len();
        backlog.bytes += records.iter().map(size).sum::<usize>();
        if self.is_full(partition) {
            cursor.pause(Pause::Backlog, true);
            self.backlogs.entry(partition.clone()).or_default().paused = Some(Arc::clone(&cursor));
        }
        for record in records {
            let id = self.lane_of(&record);
            let is_new = !self.lanes.contains_key(&id);
            self.lanes.entry(id.clone()).or_default().push_back((now, record));
            if is_new {
                self.ready.push_back(id);
            }
        }
        if self.lingering.remove(partition).is_some() {
            self.ready.push_back(LaneId::Partition(partition.clone()));
        }
    }

    fn lane_of(&mut self, record: &ConsumerRecord) -> LaneId {
        match (self.grouping, &record.key) {
            (Grouping::Batches { .. }, _) => LaneId::Partition(record.topic_partition()),
            (Grouping::Records, Some(key)) => LaneId::Key(record.topic_partition(), key.clone()),
            (Grouping::Records, None) => {
                self.unordered += 1;
                LaneId::Unordered(self.unordered)
            }
        }
    }

    fn is_full(&self, partition: &TopicPartition) -> bool {
        let Some(backlog) = self.backlogs.get(partition) else { return false };
        let bytes_max = (BYTES_MAX / self.backlogs.len()).max(PARTITION_BYTES_MIN);
        match self.grouping {
            // The last commit of the partition must be able to list its unfinished records.
            Grouping::Records => {
                backlog.records > UNFINISHED_MAX - RECEIVED_MAX || backlog.bytes >= bytes_max
            }
            // One batch runs while the next one fills.
            Grouping::Batches { max, .. } => {
                backlog.records >= max.saturating_mul(2)
                    || backlog.bytes >= bytes_max.max(BYTES_MAX / 4)
            }
        }
    }

    pub(super) fn has_ready(&self) -> bool {
        !self.ready.is_empty()
    }

    /// Builds the next call from the records that wait now.
    pub(super) fn next(&mut self) -> Option<Work> {
        while let Some(id) = self.ready.pop_front() {
            self.discard_stopped(&id);
            let Some((arrived, first)) = self.lanes[&id].front() else {
                self.lanes.remove(&id);
                continue;
            };
            let (waiting, cursor) = (self.lanes[&id].len(), first.cursor());
            let count = match self.grouping {
                _ if cursor.is_suspended() => {
                    self.suspended.push(id);
                    continue;
                }
                Grouping::Records => 1,
                Grouping::Batches { min, wait, .. }
                    if waiting < min
                        && arrived.elapsed() < wait
                        && !self.is_full(&cursor.partition) =>
                {
                    self.lingering.insert(cursor.partition.clone(), *arrived + wait);
                    continue;
                }
                Grouping::Batches { max, .. } => waiting.min(max),
            };
            let queue = self.lanes.get_mut(&id).expect("the lane has records");
            return Some(Work {
                records: queue.drain(..count).map(|(_, record)| record).collect(),
                lane: id,
            });
        }
        None
    }

    /// Ends a call, and lets its lane continue.
    pub(super) fn finish(&mut self, Work { lane, records }: Work) {
        records.iter().for_each(|record| self.uncount(record));
        if self.lanes[&lane].is_empty() {
            self.lanes.remove(&lane);
        } else {
            self.ready.push_back(lane);
        }
    }

    /// When the next small batch must start anyway.
    pub(super) fn linger_end(&self) -> Option<Instant> {
        self.lingering.values().min().copied()
    }

    /// Makes the lanes that wait for a time or for their partition check again.
    pub(super) fn wake(&mut self) {
        self.ready.extend(std::mem::take(&mut self.lingering).into_keys().map(LaneId::Partition));
        self.ready.extend(self.suspended.drain(..));
    }

    /// Drops the waiting records of partitions that have stopped, so that those can be released.
    pub(super) fn discard_all_stopped(&mut self) {
        let is_stopped = |queue: &VecDeque<(Instant, ConsumerRecord)>| {
            queue.front().is_some_and(|(_, record)| record.cursor().is_stopped())
        };
        let stopped = self.lanes.iter().filter(|(_, queue)| is_stopped(queue));
        for id in Vec::from_iter(stopped.map(|(id, _)| id.clone())) {
            self.discard_stopped(&id);
        }
    }

    /// A stopped cursor's records precede those of its successor, so they are at the front.
    fn discard_stopped(&mut self, id: &LaneId) {
        while let Some(queue) = self.lanes.get_mut(id)
            && queue.front().is_some_and(|(_, record)| record.cursor().is_stopped())
            && let Some((_, record)) = queue.pop_front()
        {
            self.uncount(&record);
        }
    }

    fn uncount(&mut self, record: &ConsumerRecord) {
        let partition = &record.cursor().partition;
        let backlog = self.backlogs.get_mut(partition).expect("every record is counted");
        (backlog.records, backlog.bytes) = (backlog.records - 1, backlog.bytes - size(record));
        let (is_empty, is_paused) = (backlog.records == 0, backlog.paused.is_some());
        if is_paused
            && !self.is_full(partition)
            && let Some(cursor) =
                self.backlogs.get_mut(partition).and_then(|backlog| backlog.paused.take())
        {
            cursor.pause(Pause::Backlog, false);
        }
        if is_empty {
            self.backlogs.remove(partition);
        }
    }
}

fn size(record: &ConsumerRecord) -> usize {
    let headers = record.headers.iter().map(|header| &header.value);
    let data = [&record.key, &record.value].into_iter().chain(headers).flatten();
    RECORD_BYTES + data.map(Bytes::len).sum::<usize>()
}
