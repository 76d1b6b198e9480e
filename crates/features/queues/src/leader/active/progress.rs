//! Reports a queue's counts to clients, the metrics and the health check.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use tidelog_core::features::Internals;
use tidelog_proto::v1::{QueueDrops, QueuePartition};
use tidelog_state::queue::History;
use tidelog_types::queue::DropReason;
use tidelog_types::sync::MutexExt;
use tidelog_types::{Offset, PartitionId, RaftGroupId};
use tokio::time::Instant;
use tracing::warn;

use crate::leader::Context;
use crate::leader::active::ActiveQueue;
use crate::{Queue, QueueRuntime};

/// The latest status of the queues in each partition that has a dispatcher.
#[derive(Debug, Default)]
pub struct ProgressBoard(pub(crate) Mutex<BTreeMap<RaftGroupId, Vec<QueueStatus>>>);

/// One queue in one partition.
#[derive(Clone, Debug)]
pub struct QueueStatus {
    pub queue: Arc<Queue>,
    pub partition: PartitionId,
    pub(crate) progress: QueuePartition,
    /// The size of the queue's table, which is smaller while other queues fill the partition's.
    pub(crate) entries_max: usize,
    /// When this leader last dropped a record, by reason.
    pub(crate) dropped_at: BTreeMap<DropReason, Instant>,
    /// When it last read a record whose key belongs in another partition.
    pub(crate) misplaced_at: Option<Instant>,
    /// The deliveries and acks under this leader.
    pub delivered: u64,
    pub acked: u64,
}

impl ProgressBoard {
    pub fn all(&self) -> Vec<QueueStatus> {
        self.0.locked().values().flatten().cloned().collect()
    }
}

/// A queue's counters as of the last committed round, and when they last rose.
#[derive(Debug)]
pub(crate) struct Reported {
    drops: BTreeMap<DropReason, u64>,
    misplaced: u64,
    dropped_at: BTreeMap<DropReason, Instant>,
    misplaced_at: Option<Instant>,
    pub(super) delivered: u64,
    pub(super) acked: u64,
}

impl Reported {
    pub(super) fn new(history: &History) -> Self {
        Self {
            drops: history.drops.clone(),
            misplaced: history.misplaced,
            dropped_at: BTreeMap::new(),
            misplaced_at: None,
            delivered: 0,
            acked: 0,
        }
    }
}

impl ActiveQueue {
    pub(super) fn progress(&self, cx: &Context) -> QueuePartition {
        let (table, counts) = (self.backlog.table(), self.backlog.counts());
        let first = table.entries.values().next().map(|entry| entry.timestamp);
        let head = self.head.as_ref().filter(|head| head.info.offset >= table.cursor);
        let drops = table.history.drops.iter();
        QueuePartition {
            ready: self.ready_max(cx),
            ready_min: Some(self.ready_min()),
            ready_bytes_min: self
                .backlog
                .queue()
                .settings
                .length_bytes_max
                .map(|_| self.backlog.ready_bytes_min()),
            leased: counts.leased as u64,
            delayed: counts.waiting as u64 + self.tally.delayed(),
            dying: counts.dying as u64,
            start_offset: table.first_unfinished().to_wire(),
            oldest_time_ms: first.or(head.map(|head| head.info.timestamp)).map(|time| time.0),
            dead_letter_error: self.dying.error(),
            consumers: self.consumers.count() as u32,
            drops: drops
                .map(|(reason, records)| QueueDrops {
                    reason: reason.name().into(),
                    records: *records,
                })
                .collect(),
            set_aside_count: self.dying.set_aside_count(),
            set_aside: self.dying.first_set_aside(),
            misplaced: table.history.misplaced,
        }
    }

    /// The records that certainly wait for a worker.
    pub(super) fn ready_min(&self) -> u64 {
        let deferred: u64 = self.backlog.table().lanes.values().map(|lane| lane.records).sum();
        self.backlog.counts().available as u64 + deferred + self.tally.ready
    }

    /// Those records, plus the offsets that were not looked at.
    pub(super) fn ready_max(&self, cx: &Context) -> u64 {
        let end = cx.partition.watermarks().progress.high_watermark;
        let table = self.backlog.table();
        let doubtful: u64 = table.lanes.values().map(|lane| lane.doubtful).sum();
        self.ready_min() + doubtful + self.tally.uncounted(cx, table.cursor..end)
    }

    /// An upper bound on the records between the cursor and `end` that no earlier purge has covered.
    pub(super) fn unread_below(&self, cx: &Context, end: Offset) -> u64 {
        let table = self.backlog.table();
        let start = table.cursor.max(table.history.start.end);
        let counted = self.tally.ready + self.tally.delayed();
        (counted + self.tally.uncounted(cx, start..end)).min(end.0.saturating_sub(start.0))
    }

    /// Adds what the last round has committed to the broker's counters.
    pub(crate) fn report(&mut self, cx: &Context) -> QueueStatus {
        let (queue, history) = (self.backlog.queue(), &self.backlog.table().history);
        let partition = cx.partition.group().partition;
        let reported = &mut self.reported;
        for (reason, total) in &history.drops {
            let added = total - reported.drops.insert(*reason, *total).unwrap_or_default();
            if added > 0 {
                cx.core.runtime::<QueueRuntime>().dropped(*reason).add(added);
                reported.dropped_at.insert(*reason, Instant::now());
            }
        }
        if std::mem::replace(&mut reported.misplaced, history.misplaced) < history.misplaced
            && reported.misplaced_at.replace(Instant::now()).is_none()
        {
            warn!(queue = %queue.name, %partition, "a key of an ordered queue is in the wrong partition: set key.hash on its topic");
        }
        QueueStatus {
            queue: Arc::clone(queue),
            partition,
            progress: self.progress(cx),
            entries_max: self.entries_max,
            dropped_at: self.reported.dropped_at.clone(),
            misplaced_at: self.reported.misplaced_at,
            delivered: self.reported.delivered,
            acked: self.reported.acked,
        }
    }
}
