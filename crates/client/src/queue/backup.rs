//! Copies a queue's definition and progress out of a cluster, and into one.

use std::time::Duration;

use tidelog_proto::v1;
use tidelog_proto::v1::queue_backup_service_client::QueueBackupServiceClient;
use tidelog_types::{Offset, PartitionId, Timestamp, TopicName};

use super::{Queue, call, offset};
use crate::Error;

/// The extra time that a broker gets, because an import reads every unfinished record.
const READ_TIME: Duration = Duration::from_secs(35);

/// What [`Queue::import`] needs to restore one partition of a queue.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ExportedQueue {
    /// The queue's settings, and the exchanges and bindings that lead to it, as JSON.
    pub definition: String,
    /// The number of such exchanges that are left out, because the client may not describe them.
    pub hidden_exchanges: u32,
    /// The progress.
    pub checkpoint: Checkpoint,
}

/// The progress of a queue in one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Checkpoint {
    /// All records from this offset on are unfinished.
    pub next: Offset,
    /// The unfinished records below it, by offset.
    pub unfinished: Vec<Unfinished>,
    /// For a queue with priorities or a byte limit, the further unfinished records below it, by
    /// priority.
    pub lanes: Vec<Lane>,
}

impl Checkpoint {
    /// Creates a checkpoint.
    #[must_use]
    pub const fn new(next: Offset, unfinished: Vec<Unfinished>) -> Self {
        Self { next, unfinished, lanes: Vec::new() }
    }
}

/// The records of one priority from an offset up to [`Checkpoint::next`], apart from those with a
/// delay. They are all unfinished.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Lane {
    /// The priority.
    pub priority: u8,
    /// The offset.
    pub next: Offset,
    /// An upper bound on the number of records.
    pub records_max: u64,
}

impl Lane {
    /// Creates a lane.
    #[must_use]
    pub const fn new(priority: u8, next: Offset, records_max: u64) -> Self {
        Self { priority, next, records_max }
    }
}

/// A record that a queue has read, and not finished.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Unfinished {
    /// Its offset.
    pub offset: Offset,
    /// How often it was delivered.
    pub deliveries: u32,
    /// How many of those deliveries count against the delivery limit.
    pub failures: u32,
    /// Until when it is delayed.
    pub due: Option<Timestamp>,
}

impl Unfinished {
    /// A ready record that was never delivered.
    #[must_use]
    pub const fn new(offset: Offset) -> Self {
        Self { offset, deliveries: 0, failures: 0, due: None }
    }
}

impl Queue {
    /// Returns the queue's definition, and its progress in one partition. Returns `None` for an
    /// exclusive queue, which ends with its connection.
    ///
    /// # Errors
    /// If the queue does not exist, or the cluster is below the feature level `protection`.
    pub async fn export(&self, partition: PartitionId) -> Result<Option<ExportedQueue>, Error> {
        let request = v1::ExportQueueRequest {
            queue: self.wire_name(),
            partition: partition.0,
            with_routes: true,
            with_source_defaults: true,
        };
        let v1::ExportQueueResponse { definition, hidden_exchanges, checkpoint } =
            call!(self.calls, QueueBackupServiceClient::export_queue, request, READ_TIME).await?;
        let Some(checkpoint) = checkpoint else { return Ok(None) };
        let decode = |record: v1::UnfinishedRecord| {
            let v1::UnfinishedRecord { deliveries, failures, .. } = record;
            let due = record.due_time_ms.map(Timestamp);
            Ok(Unfinished { offset: offset(record.offset)?, deliveries, failures, due })
        };
        let unfinished =
            checkpoint.unfinished.into_iter().map(decode).collect::<Result<_, Error>>()?;
        let decode = |lane: v1::QueueLane| {
            let priority = lane.priority.try_into().unwrap_or(u8::MAX);
            Ok(Lane::new(priority, offset(lane.next_offset)?, lane.records_max))
        };
        let lanes = checkpoint.lanes.into_iter().map(decode).collect::<Result<_, Error>>()?;
        let checkpoint = Checkpoint { next: offset(checkpoint.next_offset)?, unfinished, lanes };
        Ok(Some(ExportedQueue { definition, hidden_exchanges, checkpoint }))
    }

    /// Creates the queue on `topic` unless it exists, with its exchanges and bindings, and replaces
    /// its progress in one partition. The checkpoint must have the offsets of that topic.
    ///
    /// # Errors
    /// If the topic does not exist, or the queue exists on another topic.
    pub async fn import(
        &self,
        topic: &TopicName,
        definition: &str,
        partition: PartitionId,
        checkpoint: &Checkpoint,
    ) -> Result<(), Error> {
        let encode = |record: &Unfinished| v1::UnfinishedRecord {
            offset: record.offset.to_wire(),
            deliveries: record.deliveries,
            failures: record.failures,
            due_time_ms: record.due.map(|due| due.0),
        };
        let encode_lane = |lane: &Lane| v1::QueueLane {
            priority: lane.priority.into(),
            next_offset: lane.next.to_wire(),
            records_max: lane.records_max,
        };
        let request = v1::ImportQueueRequest {
            queue: self.wire_name(),
            topic: topic.to_string(),
            definition: definition.to_owned(),
            partition: partition.0,
            checkpoint: Some(v1::QueueCheckpoint {
                next_offset: checkpoint.next.to_wire(),
                unfinished: checkpoint.unfinished.iter().map(encode).collect(),
                lanes: checkpoint.lanes.iter().map(encode_lane).collect(),
            }),
        };
        call!(self.calls, QueueBackupServiceClient::import_queue, request, READ_TIME)
            .await
            .map(drop)
    }
}
