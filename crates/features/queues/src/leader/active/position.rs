//! The operations that set or copy a queue's whole progress: start, seek, purge, export and restore.

use std::collections::BTreeSet;
use std::sync::Arc;

use prost::Message;
use tidelog_core::partition::resolve;
use tidelog_core::{Error, invalid};
use tidelog_proto::v1::offset_spec::Spec;
use tidelog_proto::v1::{OffsetSpec, QueueCheckpoint, QueueLane, UnfinishedRecord};
use tidelog_state::queue::{Backlog, Boundary, ENTRIES_PER_QUEUE_MAX, EntryState, Replay};
use tidelog_types::transaction::Isolation;
use tidelog_types::{Offset, Timestamp};

use crate::leader::Context;
use crate::leader::active::ActiveQueue;
use crate::leader::records::{IfRemote, Next};
use crate::{Queue, Start};

impl Context {
    /// Starts a queue in this partition.
    pub(crate) async fn start(&self, queue: Arc<Queue>) -> Result<Backlog, Error> {
        let is_new_partition = self.partition.group().partition.0 >= queue.initial_partitions;
        let log_start = self.partition.watermarks().progress.log_start;
        let boundary = match queue.start {
            Start::Latest if !is_new_partition && !self.began_with(&queue) => {
                self.end_boundary(&queue)
            }
            Start::Time(time) if !is_new_partition && !self.began_with(&queue) => {
                self.boundary_of(&queue, &Spec::TimeMs(time.0)).await?
            }
            _ => Boundary::new(log_start, []),
        };
        // A leader may start a queue long after its creation, when a client first asks for it.
        let mut replay = self.replay(Offset::ZERO);
        replay.time = queue.created;
        let mut backlog = Backlog::start(queue, boundary.start());
        backlog.restart(boundary, replay);
        if is_new_partition {
            // The queue may have consumers already. Wait for them as after a failover, or the first
            // to arrive would become this partition's single active consumer.
            backlog.note_consumer();
        }
        Ok(backlog)
    }

    /// Whether the topic was created together with the queue, which then gets all its records. A
    /// restored queue can own an older topic.
    fn began_with(&self, queue: &Queue) -> bool {
        let created = self.cluster.machine().topic(queue.topic).map(|topic| topic.created);
        queue.owns_topic && created == Some(queue.created)
    }

    async fn boundary_of(&self, queue: &Queue, spec: &Spec) -> Result<Boundary, Error> {
        let view = self.partition.watermarks();
        let offset = resolve(&self.partition, view, spec, Isolation::ReadUncommitted).await?;
        self.boundary_at(queue, offset).await
    }

    /// Describes the records that a queue finds in the log now.
    fn replay(&self, imported_end: Offset) -> Replay {
        let progress = self.partition.watermarks().progress;
        Replay {
            end: progress.high_watermark,
            time: self.core.now(),
            compacted_end: progress.compaction.to,
            imported_end,
        }
    }
}

impl ActiveQueue {
    pub(super) async fn seek(&mut self, cx: &Context, spec: &[u8]) -> Result<(), Error> {
        let spec: Option<Spec> = OffsetSpec::decode(spec).ok().and_then(|spec| spec.spec);
        let spec =
            spec.ok_or_else(|| invalid("the position must be an offset, a time or a bound"))?;
        let boundary = cx.boundary_of(self.backlog.queue(), &spec).await?;
        let imported_end = self.backlog.table().history.replay.imported_end;
        let unread = self.offsets_until(cx, boundary.end);
        self.backlog.seek_counted(boundary, cx.replay(imported_end), unread);
        self.forget_unread();
        Ok(())
    }

    /// The offsets from the cursor to `end`, without those in gaps.
    pub(super) fn offsets_until(&self, cx: &Context, end: Offset) -> u64 {
        let cursor = self.backlog.table().cursor;
        if cursor < end { cx.partition.write_state().gaps.records_in(cursor..end) } else { 0 }
    }

    /// Finishes the records before `boundary` that are waiting or can never be delivered, and
    /// returns their number.
    pub(super) fn purge(&mut self, cx: &Context, boundary: Boundary) -> u64 {
        let end = boundary.end.min(cx.partition.watermarks().progress.high_watermark);
        let unread = self.unread_below(cx, end);
        let purged = self.purge_undeliverable(end);
        let purged = purged + self.backlog.purge_before(Boundary::new(end, boundary.open), unread);
        self.forget_unread();
        purged
    }

    pub(super) async fn checkpoint(&mut self, cx: &Context) -> Result<QueueCheckpoint, Error> {
        let table = self.backlog.table();
        let unfinished = table.entries.iter().map(|(offset, entry)| UnfinishedRecord {
            offset: offset.to_wire(),
            deliveries: entry.deliveries,
            failures: entry.failures,
            due_time_ms: if let EntryState::Waiting(due) = entry.state {
                Some(due.0)
            } else {
                None
            },
        });
        let mut unfinished = Vec::from_iter(unfinished);
        let (cursor, lanes) = (table.cursor, table.lanes.clone());
        let start = lanes.values().map(|lane| lane.next).fold(cursor, Offset::min);
        let next = self.list_exempt_records(cx, start, &mut unfinished).await?;
        unfinished.sort_by_key(|record| record.offset);
        let lanes = Vec::from_iter(lanes.into_iter().map(|(priority, lane)| QueueLane {
            priority: priority.into(),
            next_offset: lane.next.max(next).to_wire(),
            records_max: lane.records_max(),
        }));
        Ok(QueueCheckpoint { next_offset: cursor.max(next).to_wire(), unfinished, lanes })
    }

    /// A purge or seek keeps the records of transactions that are still open. A checkpoint stores
    /// offsets, not transactions, so this lists those records, beginning at `start`. Returns the
    /// offset where the list ends.
    async fn list_exempt_records(
        &mut self,
        cx: &Context,
        start: Offset,
        unfinished: &mut Vec<UnfinishedRecord>,
    ) -> Result<Offset, Error> {
        let (mut next, skipped_end) = (start, self.backlog.table().history.start.end);
        while next < skipped_end && unfinished.len() < ENTRIES_PER_QUEUE_MAX {
            next = match self.records.next_or(cx, next, IfRemote::Wait).await? {
                Next::Record(record) if record.info.offset >= skipped_end => skipped_end,
                Next::Record(record) => {
                    let (table, offset) = (self.backlog.table(), record.info.offset);
                    let is_unread = offset >= table.cursor && self.includes(&record);
                    if (is_unread || self.is_in_lane(&record))
                        && !table.entries.contains_key(&offset)
                    {
                        unfinished.push(UnfinishedRecord {
                            offset: offset.to_wire(),
                            due_time_ms: record.info.due.map(|due| due.0),
                            ..UnfinishedRecord::default()
                        });
                    }
                    offset.next()
                }
                Next::GapUntil(end) => end,
                Next::End => break,
            };
        }
        Ok(next)
    }

    /// The offset of a record whose entry is as `saved`. A mirror restores a standby every few seconds, which
    /// must not read and replicate all its entries each time.
    fn unchanged(&self, saved: &UnfinishedRecord) -> Option<Offset> {
        let offset = Offset::from_wire(saved.offset).filter(|_| self.is_standby)?;
        let entry = self.backlog.table().entries.get(&offset)?;
        let state = saved
            .due_time_ms
            .map_or(EntryState::Available, |due| EntryState::Waiting(Timestamp(due)));
        (entry.state == state
            && entry.deliveries == saved.deliveries
            && entry.failures == saved.failures)
            .then_some(offset)
    }

    /// Replaces the progress with a checkpoint from a backup. If a read fails, nothing changes.
    pub(super) async fn restore(&mut self, cx: &Context, checkpoint: &[u8]) -> Result<(), Error> {
        let checkpoint =
            QueueCheckpoint::decode(checkpoint).map_err(|err| invalid(err.to_string()))?;
        let view = cx.partition.watermarks();
        let locate = async |offset| {
            resolve(&cx.partition, view, &Spec::Offset(offset), Isolation::ReadUncommitted).await
        };
        let cursor = locate(checkpoint.next_offset).await?;
        let now = cx.core.now();
        let mut unfinished = Vec::new();
        let mut kept = BTreeSet::new();
        for saved in checkpoint.unfinished {
            if let Some(offset) = self.unchanged(&saved).filter(|offset| *offset < cursor) {
                kept.insert(offset);
                continue;
            }
            let record =
                self.records.get_or(cx, locate(saved.offset).await?, IfRemote::Wait).await?;
            if let Some(mut info) = record.map(|record| record.info) {
                info.timestamp = now;
                info.due = saved.due_time_ms.map(Timestamp);
                unfinished.push((info, saved));
            }
        }
        let mut lanes = Vec::new();
        for QueueLane { priority, next_offset, records_max } in checkpoint.lanes {
            let priority = u8::try_from(priority).map_err(|err| invalid(err.to_string()))?;
            lanes.push((priority, locate(next_offset).await?, records_max));
        }
        // The queue skips all records before its boundary, so the lanes must begin after it.
        let start = lanes.iter().map(|(_, next, _)| *next).fold(cursor, Offset::min);
        self.backlog.restart_keeping(
            cursor,
            &kept,
            Boundary::new(start, []),
            cx.replay(view.progress.high_watermark),
        );
        for (info, saved) in unfinished {
            self.backlog.restore(&info, saved.deliveries, saved.failures, now);
        }
        for (priority, next, records) in lanes {
            self.backlog.restore_lane(priority, next, records);
        }
        self.forget_unread();
        Ok(())
    }
}
